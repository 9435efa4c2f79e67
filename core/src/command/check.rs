//! Stateless request validation. Errors have the same precedence as in etcd.
use super::duplicate_keys;
use crate::ClientError;
use detcd_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    range_request::{SortOrder, SortTarget},
    request_op::Request,
};

pub fn range(request: &RangeRequest) -> Result<(), ClientError> {
    if request.key.is_empty() {
        return Err(ClientError::EmptyKey);
    }
    let order = SortOrder::try_from(request.sort_order);
    let target = SortTarget::try_from(request.sort_target);
    if order.is_err() || target.is_err() { Err(ClientError::InvalidSortOption) } else { Ok(()) }
}

pub fn put(request: &PutRequest) -> Result<(), ClientError> {
    if request.key.is_empty() {
        Err(ClientError::EmptyKey)
    } else if request.ignore_value && !request.value.is_empty() {
        Err(ClientError::ValueProvided)
    } else if request.ignore_lease && request.lease != 0 {
        Err(ClientError::LeaseProvided)
    } else {
        Ok(())
    }
}

pub fn delete_range(request: &DeleteRangeRequest) -> Result<(), ClientError> {
    if request.key.is_empty() { Err(ClientError::EmptyKey) } else { Ok(()) }
}

/// `max_ops` limits each of the compare, success and failure lists. A nested transaction's limit is reduced by its
/// parent's longest list.
pub fn txn(request: &TxnRequest, max_ops: usize) -> Result<(), ClientError> {
    check_txn_structure(request, max_ops)?;
    duplicate_keys::check(&request.success)?;
    duplicate_keys::check(&request.failure)
}

fn check_txn_structure(request: &TxnRequest, max_ops: usize) -> Result<(), ClientError> {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    let nested_ops_max = max_ops.checked_sub(ops).ok_or(ClientError::TooManyOps)?;
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(ClientError::EmptyKey);
    }
    request.success.iter().chain(&request.failure).try_for_each(|op| check_operation(op, nested_ops_max))
}

fn check_operation(op: &RequestOp, max_ops: usize) -> Result<(), ClientError> {
    match &op.request {
        Some(Request::RequestRange(request)) => range(request),
        Some(Request::RequestPut(request)) => put(request),
        Some(Request::RequestDeleteRange(request)) => delete_range(request),
        Some(Request::RequestTxn(request)) => check_txn_structure(request, max_ops),
        // etcd rejects an empty operation with `KeyNotFound`.
        None => Err(ClientError::KeyNotFound),
    }
}

/// Whether the transaction can bypass the log because neither branch writes. As in etcd, a transaction with nested
/// transactions is never read-only.
pub fn is_read_only(request: &TxnRequest) -> bool {
    ranges(request).all(|range| range.is_some())
}

/// Whether every range in the transaction is serializable. True if it has no operations.
pub fn is_serializable(request: &TxnRequest) -> bool {
    ranges(request).flatten().all(|range| range.serializable)
}

/// Yields each operation of both branches: `Some` for a range request, `None` otherwise.
fn ranges(request: &TxnRequest) -> impl Iterator<Item = Option<&RangeRequest>> {
    request.success.iter().chain(&request.failure).map(|op| match &op.request {
        Some(Request::RequestRange(range)) => Some(range),
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_) | Request::RequestTxn(_)) | None => None,
    })
}
