//! Estimates of the memory that a request needs while it is served, in bytes. They read no value.
use super::range::{self, Order};
use crate::{KeyRange, store::Keyspace};
use detcd_proto::etcdserverpb::{DeleteRangeRequest, RangeRequest, TxnRequest, request_op::Request};

/// A pair of a response as a message, beside its bytes.
const PAIR: u64 = 160;
/// A deleted key beside its bytes: the tombstone, its entries in the trees, and the event.
const TOMBSTONE: u64 = 300;

/// The cost of a range that is answered at once.
pub fn of_range(keyspace: &Keyspace, request: &RangeRequest) -> u64 {
    if request.count_only {
        return 0;
    }
    let interval = KeyRange::new(request.key.clone(), request.range_end.clone());
    let limit = range::limit(request).unwrap_or(usize::MAX);
    let visited = if Order::of(request).is_natural() { limit } else { usize::MAX };
    let found = keyspace.range(&interval, request.revision).filter(|record| range::passes(request, record));
    let (mut total, mut longest) = (0, 0);
    for record in found.take(visited) {
        let len = record.encoded_len(request.keys_only) as u64 + PAIR;
        (total, longest) = (total + len, longest.max(len));
    }
    // Any of the pairs may be among the first of another order.
    total.min(longest.saturating_mul(limit as u64))
}

pub fn of_delete(keyspace: &Keyspace, request: &DeleteRangeRequest) -> u64 {
    let interval = KeyRange::new(request.key.clone(), request.range_end.clone());
    let key = keyspace.range(&interval, 0).next().map_or(0, |first| first.key().len() as u64);
    let tombstones = keyspace.count(&interval, 0) as u64 * (TOMBSTONE + key);
    let (key, range_end) = (request.key.clone(), request.range_end.clone());
    let read = RangeRequest { key, range_end, count_only: !request.prev_kv, ..RangeRequest::default() };
    tombstones + of_range(keyspace, &read)
}

/// The higher cost of the two branches.
pub fn of_txn(keyspace: &Keyspace, request: &TxnRequest) -> u64 {
    let branches = [&request.success, &request.failure].map(|branch| {
        let costs = branch.iter().map(|op| match &op.request {
            Some(Request::RequestRange(range)) => of_range(keyspace, range),
            Some(Request::RequestDeleteRange(delete)) => of_delete(keyspace, delete),
            Some(Request::RequestTxn(txn)) => of_txn(keyspace, txn),
            Some(Request::RequestPut(_)) | None => 0,
        });
        costs.sum()
    });
    u64::max(branches[0], branches[1])
}
