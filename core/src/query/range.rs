//! Evaluates Range requests, including limits, sorting and revision filters.
use super::{
    RangeSink, ReadBudget, header,
    prefetch::{RECORD_BATCH, prefetch_metadata},
    run_to_completion, scan,
    sort::{Order, Sorter},
};
use crate::{
    ClientError, KeyRange, View, meter,
    store::{Keyspace, Record, RecordRef},
};
use alloc::vec::Vec;
use detcd_proto::etcdserverpb::{RangeRequest, RangeResponse, range_request::SortTarget};

// Not in `Limits`: relative to a setting or a measurement.
/// A sort by value uses readahead if it reads at least 1/`READAHEAD_DENSITY_DIVISOR` of the stored values.
const READAHEAD_DENSITY_DIVISOR: usize = 8;

/// Evaluates a range without yielding. Fails with [`ClientError::FutureRev`] or [`ClientError::Compacted`] if the
/// revision cannot be read.
pub fn range(view: &View, request: &RangeRequest) -> Result<RangeResponse, ClientError> {
    view.keyspace.check_readable(request.revision)?;
    Ok(range_unchecked(&view.keyspace, request))
}

/// Evaluates a range whose revision is already known to be readable.
pub(crate) fn range_unchecked(keyspace: &Keyspace, request: &RangeRequest) -> RangeResponse {
    if request.range_end.is_empty() {
        get(keyspace, request)
    } else {
        run_to_completion(read(keyspace, request, &mut ReadBudget::unlimited()))
    }
}

/// Evaluates a Range request for a single key, without yielding.
pub fn get<A: RangeSink>(keyspace: &Keyspace, request: &RangeRequest) -> A {
    let (mut response, found) = (A::default(), keyspace.get(&request.key, request.revision));
    if let Some(record) =
        found.as_ref().filter(|record| !request.count_only && passes_filters(request, record))
    {
        response.reserve_pairs(1, record, request.keys_only);
        response.add_pair(record, request.keys_only);
    }
    response.finish(false, found.is_some().into());
    response.set_header(header(keyspace.revision()));
    response
}

/// Evaluates a range in slices. Its revision must be readable.
pub async fn read<A: RangeSink>(keyspace: &Keyspace, request: &RangeRequest, budget: &mut ReadBudget) -> A {
    let (key_range, revision, mut response) = (key_range(request), request.revision, A::default());
    let (pairs_max, mut bytes_left) = (limit(request).unwrap_or(usize::MAX), usize::MAX);
    let order = Order::from_request(request);
    // A scan that reaches the end of the key range also yields the count, which saves a second pass.
    let (more, count) = if request.count_only {
        (false, None)
    } else if !has_filters(request) && (order.is_ascending_by_key() || can_scan_backwards(keyspace, request))
    {
        let pairs = if order.descending {
            keyspace.range_backwards(&key_range)
        } else {
            keyspace.range(&key_range, revision)
        };
        let (pairs_added, next_record) = scan::add_leading_pairs(
            pairs,
            (pairs_max, request.keys_only),
            &mut response,
            &mut bytes_left,
            budget,
        )
        .await;
        (next_record.is_some(), next_record.is_none().then_some(pairs_added))
    } else {
        let Selection { records, more, count } = select(keyspace, request, &key_range, budget).await;
        if let Some(first) = records.first() {
            response.reserve_pairs(records.len(), first, request.keys_only);
        }
        for batch in records.chunks(RECORD_BATCH) {
            prefetch_metadata(batch);
            meter::records(batch.len());
            budget.spend(batch.len(), 0).await;
            scan::add_batch(batch, request.keys_only, &mut response, &mut bytes_left, budget).await;
        }
        (more, count)
    };
    let count = match count {
        Some(count) => count,
        None => scan::count(keyspace, &key_range, revision, budget).await,
    };
    response.finish(more, count as i64);
    response.set_header(header(keyspace.revision()));
    response
}

/// The records that a sorted or filtered range returns, in response order.
struct Selection<'a> {
    records: Vec<RecordRef<'a>>,
    more: bool,
    /// The number of keys in the range, or `None` if the scan stopped early.
    count: Option<usize>,
}

async fn select<'a>(
    keyspace: &'a Keyspace,
    request: &RangeRequest,
    key_range: &KeyRange,
    budget: &mut ReadBudget,
) -> Selection<'a> {
    let (order, pairs_max) = (Order::from_request(request), limit(request).unwrap_or(usize::MAX));
    // Like etcd, read only `limit + 1` keys before sorting, unless the sort order or a filter requires a full scan.
    let stops_early = order.is_ascending_by_key() || !(order.is_explicit || has_filters(request));
    let matches_max = if stops_early { pairs_max.saturating_add(1) } else { usize::MAX };
    let mut pairs = keyspace.range(key_range, request.revision);
    let is_dense = matches_max.min(pairs.keys_max()) >= keyspace.record_count() / READAHEAD_DENSITY_DIVISOR;
    let mut sorter = Sorter::new(order, pairs_max);
    // Files store mmapped values by revision. Reading in that order lets readahead avoid a page fault per value.
    let mut in_file_order =
        Sorter::new(Order { target: SortTarget::Mod, descending: false, is_explicit: true }, usize::MAX);
    let (mut records, mut batch, mut scanned_count, mut matched) = (Vec::new(), Vec::new(), 0, 0);
    while matched < matches_max {
        scan::next_batch(&mut pairs, matches_max - matched, &mut batch, budget).await;
        if batch.is_empty() {
            break;
        }
        scanned_count += batch.len();
        for record in batch.iter().filter(|record| passes_filters(request, record)) {
            if order.is_ascending_by_key() {
                records.push(record.clone());
            } else if order.target != SortTarget::Value {
                sorter.add(matched, record.clone(), &[], budget).await;
            } else if record.is_cold() && is_dense {
                in_file_order.add(matched, record.clone(), &[], budget).await;
            } else {
                budget.spend(0, record.value_len()).await;
                budget.yield_if_not_resident(record).await;
                sorter.add(matched, record.clone(), record.value(), budget).await;
            }
            matched += 1;
        }
    }
    for entry in in_file_order.finish(budget).await {
        budget.spend(1, entry.record.value_len()).await;
        budget.yield_if_not_resident(&entry.record).await;
        sorter
            .add(entry.key_position, entry.record.clone(), entry.record.value_with_readahead(), budget)
            .await;
    }
    records.extend(sorter.finish(budget).await.into_iter().map(|entry| entry.record));
    records.truncate(pairs_max);
    Selection { records, more: matched > pairs_max, count: (matched < matches_max).then_some(scanned_count) }
}

/// Whether a reverse scan can replace sorting: the request is descending by key and reads the latest revision.
pub(super) fn can_scan_backwards(keyspace: &Keyspace, request: &RangeRequest) -> bool {
    let order = Order::from_request(request);
    order.target == SortTarget::Key && order.descending && keyspace.is_newest(request.revision)
}

pub(super) fn key_range(request: &RangeRequest) -> KeyRange {
    KeyRange::new(request.key.clone(), request.range_end.clone())
}

/// The request's limit on returned keys, or `None` if it is unlimited.
pub(super) fn limit(request: &RangeRequest) -> Option<usize> {
    usize::try_from(request.limit).ok().filter(|limit| *limit > 0)
}

pub(super) fn has_filters(request: &RangeRequest) -> bool {
    request.max_mod_revision != 0
        || request.min_mod_revision != 0
        || request.max_create_revision != 0
        || request.min_create_revision != 0
}

pub(super) fn passes_filters(request: &RangeRequest, record: &Record) -> bool {
    let at_most = |bound: i64, revision: i64| bound == 0 || revision <= bound;
    let at_least = |bound: i64, revision: i64| bound == 0 || revision >= bound;
    at_most(request.max_mod_revision, record.mod_revision())
        && at_least(request.min_mod_revision, record.mod_revision())
        && at_most(request.max_create_revision, record.create_revision())
        && at_least(request.min_create_revision, record.create_revision())
}

#[cfg(test)]
mod tests;
