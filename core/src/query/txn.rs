//! Reads in transactions: a transaction that only reads, and the deferred reads of a write.
use super::{Pace, at_once, compare, header, range};
use crate::{
    ClientError, Reply, View,
    deferred::{Deferred, Read},
    store::Keyspace,
};
use alloc::vec::Vec;
use detcd_proto::etcdserverpb::{
    ResponseOp, TxnRequest, TxnResponse, request_op::Request, response_op::Response,
};

/// [`read_txn`] in one piece.
pub fn txn(view: &View, request: &TxnRequest) -> Result<TxnResponse, ClientError> {
    at_once(read_txn(&view.keyspace, request, &mut Pace::unlimited()))
}

/// Evaluates in slices a transaction for which [`is_read_only`](crate::command::check::is_read_only) is true.
///
/// # Panics
/// If it has anything but ranges in it.
pub async fn read_txn(
    keyspace: &Keyspace,
    request: &TxnRequest,
    pace: &mut Pace,
) -> Result<TxnResponse, ClientError> {
    let mut succeeded = true;
    for guard in &request.compare {
        succeeded = succeeded && compare::evaluate(keyspace, guard, pace).await;
    }
    let branch = if succeeded { &request.success } else { &request.failure };
    let mut ranges = Vec::with_capacity(branch.len());
    for op in branch {
        let Some(Request::RequestRange(range)) = &op.request else { panic!("the transaction is read-only") };
        readable_in_txn(keyspace, range.revision)?;
        ranges.push(range);
    }
    let mut responses = Vec::with_capacity(ranges.len());
    for range in ranges {
        pace.spend(1, 0).await;
        let response = Response::ResponseRange(range::read(keyspace, range, pace).await);
        responses.push(ResponseOp { response: Some(response) });
    }
    Ok(TxnResponse { header: header(keyspace.revision()), succeeded, responses })
}

/// [`Deferred::complete`] in slices.
pub async fn read_deferred(mut deferred: Deferred, pace: &mut Pace) -> Reply {
    let mut results = Vec::with_capacity(deferred.reads.len());
    for read in core::mem::take(&mut deferred.reads) {
        results.push(match &read {
            Read::Pair(record) => {
                pace.spend(1, record.value_len()).await;
                pace.before_value(record).await;
                read.evaluate()
            }
            Read::Range(captured) => {
                pace.spend(1, 0).await;
                range::read(&captured.0, &captured.1, pace).await
            }
        });
    }
    deferred.complete_with(results)
}

/// Whether a range inside a transaction may read at this revision. Unlike for a plain range, negative ones are
/// compacted.
pub(crate) fn readable_in_txn(keyspace: &Keyspace, revision: i64) -> Result<(), ClientError> {
    if revision > keyspace.revision() {
        Err(ClientError::FutureRev)
    } else if revision != 0 && revision < keyspace.compact_revision() {
        Err(ClientError::Compacted)
    } else {
        Ok(())
    }
}
