//! Estimates the cost of a request from the counts in the trees, without reading any value.
use super::{
    range,
    sort::{Order, SortEntry},
};
use crate::{KeyRange, deferred::DeferredRead, store::Keyspace};
use detcd_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest, range_request::SortTarget, request_op::Request,
};

// Not in `Limits`: an estimate, which is compared with a limit.
/// The memory overhead of a key-value pair in a response, in addition to its encoded bytes.
const PAIR_OVERHEAD_BYTES: u64 = 160;

/// Estimates the number of records that a range visits, in O(log n). Underestimates only a paginated read at a past
/// revision that skips many versions between its results.
pub fn estimate_range_visits(keyspace: &Keyspace, request: &RangeRequest) -> usize {
    if request.range_end.is_empty() {
        return 1;
    }
    let (order, interval) = (Order::from_request(request), range::key_range(request));
    let is_in_order =
        order.is_ascending_by_key() || !order.is_explicit || range::can_scan_backwards(keyspace, request);
    let page = match range::limit(request).filter(|_| is_in_order && !range::has_filters(request)) {
        _ if request.count_only => 0,
        Some(limit) => limit,
        None => usize::MAX,
    };
    if keyspace.is_newest(request.revision) {
        return page.min(keyspace.count(&interval, 0));
    }
    // Counting keys at a past revision either undoes the later changes or scans the range.
    page.saturating_add(keyspace.change_count_after(request.revision))
        .min(keyspace.history_entry_count(&interval))
}

/// Whether the compares and the more expensive branch of a read-only transaction are expected to visit at most
/// `visits_max` records.
pub fn txn_fits_budget(keyspace: &Keyspace, request: &TxnRequest, visits_max: usize) -> bool {
    let mut compares = request.compare.iter().map(|compare| match compare.range_end.is_empty() {
        true => 1,
        false => keyspace.count(&KeyRange::new(compare.key.clone(), compare.range_end.clone()), 0).max(1),
    });
    let Some(left) = compares.try_fold(visits_max, usize::checked_sub) else { return false };
    [&request.success, &request.failure].into_iter().all(|branch| {
        let mut visits = branch.iter().map(|op| match &op.request {
            Some(Request::RequestRange(range)) => estimate_range_visits(keyspace, range).max(1),
            // Not simulated: an operation other than a range; the transaction is read-only.
            _ => 1,
        });
        visits.try_fold(left, usize::checked_sub).is_some()
    })
}

/// Whether the deferred reads of a write are expected to visit at most `visits_max` records.
pub fn reads_fit_budget(reads: &[DeferredRead], visits_max: usize) -> bool {
    let mut visits = reads.iter().map(|read| match read {
        DeferredRead::Pair(_) => 1,
        DeferredRead::Range(captured) => estimate_range_visits(&captured.0, &captured.1).max(1),
    });
    visits.try_fold(visits_max, usize::checked_sub).is_some()
}

/// Estimates the memory for a fully buffered range response, in bytes, from at most `samples` records.
pub fn range_memory(keyspace: &Keyspace, request: &RangeRequest, samples: usize) -> u64 {
    if request.count_only {
        return 0;
    }
    let limit = range::limit(request).unwrap_or(usize::MAX);
    let is_page = Order::from_request(request).is_ascending_by_key() && !range::has_filters(request);
    let sampled_keys_max = if is_page && keyspace.is_newest(request.revision) { limit } else { usize::MAX };
    let (mut total, mut longest, mut pairs) = (0, 0, 0);
    for (record, weight) in
        keyspace.sample(&range::key_range(request), request.revision, sampled_keys_max, samples)
    {
        if range::passes_filters(request, &record) {
            let len = record.encoded_len(request.keys_only) as u64 + PAIR_OVERHEAD_BYTES;
            (total, longest) = (total + len * weight as u64, longest.max(len));
            pairs += weight;
        }
    }
    // One large sampled value can inflate the estimate, so cap it at the size of the keyspace.
    let total = total.min(keyspace.bytes_total() + PAIR_OVERHEAD_BYTES * keyspace.record_count() as u64);
    // Sorting by value first orders all on-disk records by file offset. Merge sort holds each entry twice.
    let sorted_count = match Order::from_request(request) {
        order if order.is_ascending_by_key() => 0,
        order if order.target == SortTarget::Value => pairs,
        _ => pairs.min(limit.saturating_mul(2)),
    };
    // With a custom sort order any pair can fall within the limit, so assume the longest.
    total.min(longest.saturating_mul(limit as u64)) + (2 * sorted_count * size_of::<SortEntry<'_>>()) as u64
}

/// Like [`range_memory`], for the `prev_kvs` of a delete. The memory for its tombstones was budgeted when the keys were
/// written.
pub fn delete_memory(keyspace: &Keyspace, request: &DeleteRangeRequest, samples: usize) -> u64 {
    let (key, range_end) = (request.key.clone(), request.range_end.clone());
    let read = RangeRequest { key, range_end, count_only: !request.prev_kv, ..RangeRequest::default() };
    range_memory(keyspace, &read, samples)
}

/// The bytes of the existing value that a put copies, for `ignore_value` and for `prev_kv`.
pub fn put_memory(keyspace: &Keyspace, request: &PutRequest) -> u64 {
    let copies = u64::from(request.ignore_value) + u64::from(request.prev_kv);
    let stored = if copies > 0 { keyspace.current(&request.key) } else { None };
    copies * stored.map_or(0, |stored| stored.value_len() as u64)
}

/// Like [`range_memory`], for a transaction's more expensive branch. The operations share the samples; each gets at
/// least one.
pub fn txn_memory(keyspace: &Keyspace, request: &TxnRequest, samples: usize) -> u64 {
    let samples = samples / (request.success.len() + request.failure.len()).max(1);
    let branches = [&request.success, &request.failure].map(|branch| {
        let costs = branch.iter().map(|op| match &op.request {
            Some(Request::RequestRange(range)) => range_memory(keyspace, range, samples),
            Some(Request::RequestDeleteRange(delete)) => delete_memory(keyspace, delete, samples),
            Some(Request::RequestTxn(txn)) => txn_memory(keyspace, txn, samples),
            Some(Request::RequestPut(put)) => put_memory(keyspace, put),
            // Not simulated: an operation without a request.
            None => 0,
        });
        costs.sum()
    });
    u64::max(branches[0], branches[1])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SeededBugs, store::Store};
    use alloc::{format, vec};

    fn range_of_all_keys(revision: i64) -> RangeRequest {
        RangeRequest { key: "k".into(), range_end: "l".into(), revision, ..RangeRequest::default() }
    }

    fn put_all(store: &mut Store, keys: usize) {
        for number in 0..keys {
            store.begin().put(format!("k{number:05}").as_bytes(), &[7; 100], 0);
        }
    }

    #[test]
    fn sampling_is_not_biased_towards_one_key_version() {
        let mut store = Store::new(SeededBugs::NONE);
        put_all(&mut store, 2560);
        put_all(&mut store, 2560);
        let past = range_of_all_keys(store.keyspace().revision());
        store.begin().put(b"other", b"", 0);
        let (estimate, exact) =
            (range_memory(store.keyspace(), &past, 256), range_memory(store.keyspace(), &past, 1 << 20));
        assert!((exact * 3 / 4..exact * 5 / 4).contains(&estimate), "{estimate} for {exact}");
    }

    #[test]
    fn one_large_value_does_not_make_a_range_larger_than_the_keyspace() {
        for large in 0..20 {
            let mut store = Store::new(SeededBugs::NONE);
            put_all(&mut store, 20);
            store.begin().put(format!("k{large:05}").as_bytes(), &vec![7; 100_000], 0);
            assert!(range_memory(store.keyspace(), &range_of_all_keys(0), 1) < 120_000);
        }
    }
}
