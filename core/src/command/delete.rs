//! Applies `DeleteRange` requests.
use super::job::StepContext;
use crate::{KeyRange, deferred::DeferredRead, query::header};
use alloc::{boxed::Box, vec::Vec};
use core::task::Poll;
use detcd_proto::etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse, RangeRequest};
#[cfg(test)]
use {
    super::job::{Command, Job},
    crate::{
        Reply, lease,
        store::{Change, Store},
    },
};

/// Applies a delete without pausing. If no key matches, it succeeds and creates no revision.
#[cfg(test)]
pub fn apply(
    store: &mut Store,
    leases: &mut lease::Table,
    request: &DeleteRangeRequest,
) -> (DeleteRangeResponse, Vec<Change>) {
    match Job::run(Command::Delete(request.clone()), store, leases) {
        Ok((Reply::DeleteRange(response), changes)) => (response, changes),
        other => unreachable!("a delete ended with {other:?}"),
    }
}

/// Deletes keys until the budget runs out. Resuming needs no cursor, because deleted keys are no longer in the range.
pub(super) fn execute(
    slice: &mut StepContext<'_>,
    request: &DeleteRangeRequest,
) -> Poll<DeleteRangeResponse> {
    let StepContext { write, leases, reads, deleted_count: paused, budget } = slice;
    let range = KeyRange::new(request.key.clone(), request.range_end.clone());
    let deleted_before = paused.take().unwrap_or_else(|| {
        let keyspace = write.keyspace();
        reads.record_operation(|| match request.prev_kv {
            false => None,
            true if range.is_single() => keyspace.current(&request.key).cloned().map(DeferredRead::Pair),
            true => {
                let (key, range_end) = (request.key.clone(), request.range_end.clone());
                let prev_kvs_request = RangeRequest { key, range_end, ..RangeRequest::default() };
                Some(DeferredRead::Range(Box::new((keyspace.clone(), prev_kvs_request))))
            }
        });
        0
    });
    let max = (**budget).max(1);
    let records = write.delete_range_limited(&range, max);
    for record in records.iter().filter(|record| record.lease() != 0) {
        leases.detach(record.lease(), record.key());
    }
    **budget = budget.saturating_sub(records.len().max(1));
    let deleted = deleted_before + records.len();
    if records.len() == max && !range.is_single() {
        **paused = Some(deleted);
        return Poll::Pending;
    }
    Poll::Ready(DeleteRangeResponse {
        header: header(write.revision()),
        deleted: deleted as i64,
        prev_kvs: Vec::new(),
    })
}
