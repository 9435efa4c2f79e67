//! A transaction that only reads.
use super::{Pace, at_once, compare, header, range};
use crate::{ClientError, View, store::Keyspace};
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
        super::readable_in_txn(keyspace, range.revision)?;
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
