//! Reads in transactions: a transaction that only reads, and the deferred reads of a write.
use super::{ReadBudget, compare, header, range, run_to_completion};
use crate::{
    ClientError, Reply, View,
    deferred::{DeferredRead, DeferredReply},
    store::Keyspace,
};
use alloc::vec::Vec;
use detcd_proto::etcdserverpb::{
    ResponseOp, TxnRequest, TxnResponse, request_op::Request, response_op::Response,
};

/// Evaluates a read-only transaction without yielding.
pub fn txn(view: &View, request: &TxnRequest) -> Result<TxnResponse, ClientError> {
    run_to_completion(read_txn(&view.keyspace, request, &mut ReadBudget::unlimited()))
}

/// Evaluates a [read-only](crate::command::check::is_read_only) transaction, yielding between slices.
///
/// # Panics
/// If the chosen branch contains an operation other than a range.
pub async fn read_txn(
    keyspace: &Keyspace,
    request: &TxnRequest,
    budget: &mut ReadBudget,
) -> Result<TxnResponse, ClientError> {
    let mut succeeded = true;
    for guard in &request.compare {
        succeeded = succeeded && compare::evaluate(keyspace, guard, budget).await;
    }
    let branch = if succeeded { &request.success } else { &request.failure };
    let mut ranges = Vec::with_capacity(branch.len());
    for op in branch {
        // Not simulated: an operation other than a range; the transaction is read-only.
        let Some(Request::RequestRange(range)) = &op.request else { panic!("the transaction is read-only") };
        check_readable_in_txn(keyspace, range.revision)?;
        ranges.push(range);
    }
    let mut responses = Vec::with_capacity(ranges.len());
    for range in ranges {
        budget.spend(1, 0).await;
        let response = Response::ResponseRange(range::read(keyspace, range, budget).await);
        responses.push(ResponseOp { response: Some(response) });
    }
    Ok(TxnResponse { header: header(keyspace.revision()), succeeded, responses })
}

/// Evaluates the reads that a write's response needs, like [`Deferred::complete`], but yields between slices.
pub async fn read_deferred(mut deferred: DeferredReply, budget: &mut ReadBudget) -> Reply {
    let mut results = Vec::with_capacity(deferred.reads.len());
    for read in core::mem::take(&mut deferred.reads) {
        results.push(match &read {
            DeferredRead::Pair(record) => {
                budget.spend(1, record.value_len()).await;
                budget.yield_if_not_resident(record).await;
                read.evaluate()
            }
            DeferredRead::Range(captured) => {
                budget.spend(1, 0).await;
                range::read(&captured.0, &captured.1, budget).await
            }
        });
    }
    deferred.complete_with(results)
}

/// Checks that a range inside a transaction may read at `revision`. Unlike in a plain range, a negative revision counts
/// as compacted.
pub(crate) fn check_readable_in_txn(keyspace: &Keyspace, revision: i64) -> Result<(), ClientError> {
    if revision > keyspace.revision() {
        Err(ClientError::FutureRev)
    } else if revision != 0 && revision < keyspace.compact_revision() {
        Err(ClientError::Compacted)
    } else {
        Ok(())
    }
}
