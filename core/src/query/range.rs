//! Evaluates Range requests, including limits, sorting and revision filters.
use super::{
    Pace, RangeAnswer,
    ahead::{BATCH, prefetch_heads},
    at_once, header, scan,
    sort::{Order, Sorter},
};
use crate::{
    ClientError, KeyRange, View, meter,
    store::{Keyspace, Record},
};
use alloc::vec::Vec;
use detcd_proto::etcdserverpb::{RangeRequest, RangeResponse, range_request::SortTarget};

/// A sort by value uses readahead if it reads at least 1/`READAHEAD_DENSITY_DIVISOR` of the stored values.
const DENSE_ONE_IN: usize = 8;

/// Evaluates a range without yielding. Fails with [`ClientError::FutureRev`] or [`ClientError::Compacted`] if the
/// revision cannot be read.
pub fn range(view: &View, request: &RangeRequest) -> Result<RangeResponse, ClientError> {
    view.keyspace.readable(request.revision)?;
    Ok(range_in(&view.keyspace, request))
}

/// Evaluates a range whose revision is already known to be readable.
pub(crate) fn range_in(keyspace: &Keyspace, request: &RangeRequest) -> RangeResponse {
    if request.range_end.is_empty() {
        get(keyspace, request)
    } else {
        at_once(read(keyspace, request, &mut Pace::unlimited()))
    }
}

/// Evaluates a Range request for a single key, without yielding.
pub fn get<A: RangeAnswer>(keyspace: &Keyspace, request: &RangeRequest) -> A {
    let (mut answer, found) = (A::default(), keyspace.get(&request.key, request.revision));
    if let Some(record) = found.filter(|record| !request.count_only && passes(request, record)) {
        answer.expect(1, record, request.keys_only);
        answer.add_pair(record, request.keys_only);
    }
    answer.end(false, found.is_some().into());
    answer.set_header(header(keyspace.revision()));
    answer
}

/// Evaluates a range in slices. Its revision must be readable.
pub async fn read<A: RangeAnswer>(keyspace: &Keyspace, request: &RangeRequest, pace: &mut Pace) -> A {
    let (interval, at, mut answer) = (interval(request), request.revision, A::default());
    let (most, mut room) = (limit(request).unwrap_or(usize::MAX), usize::MAX);
    let order = Order::of(request);
    // A scan that reaches the end of the key range also yields the count, which saves a second pass.
    let (more, count) = if request.count_only {
        (false, None)
    } else if !has_filters(request) && (order.is_natural() || walks_backwards(keyspace, request)) {
        let pairs = if order.descending {
            keyspace.range_backwards(&interval)
        } else {
            keyspace.range(&interval, at)
        };
        let (taken, left) =
            scan::add_first(pairs, (most, request.keys_only), &mut answer, &mut room, pace).await;
        (left.is_some(), left.is_none().then_some(taken))
    } else {
        let Selection { records, more, count } = select(keyspace, request, &interval, pace).await;
        if let Some(first) = records.first() {
            answer.expect(records.len(), first, request.keys_only);
        }
        for batch in records.chunks(BATCH) {
            prefetch_heads(batch);
            meter::records(batch.len());
            pace.spend(batch.len(), 0).await;
            scan::add_batch(batch, request.keys_only, &mut answer, &mut room, pace).await;
        }
        (more, count)
    };
    let count = match count {
        Some(count) => count,
        None => scan::count(keyspace, &interval, at, pace).await,
    };
    answer.end(more, count as i64);
    answer.set_header(header(keyspace.revision()));
    answer
}

/// The records that a sorted or filtered range returns, in response order.
struct Selection<'a> {
    records: Vec<&'a Record>,
    more: bool,
    /// The number of keys in the range, or `None` if the scan stopped early.
    count: Option<usize>,
}

async fn select<'a>(
    keyspace: &'a Keyspace,
    request: &RangeRequest,
    interval: &KeyRange,
    pace: &mut Pace,
) -> Selection<'a> {
    let (order, most) = (Order::of(request), limit(request).unwrap_or(usize::MAX));
    // Like etcd, read only `limit + 1` keys before sorting, unless the sort order or a filter requires a full scan.
    let stops_early = order.is_natural() || !(order.was_asked_for || has_filters(request));
    let wanted = if stops_early { most.saturating_add(1) } else { usize::MAX };
    let mut pairs = keyspace.range(interval, request.revision);
    let is_dense = wanted.min(pairs.keys_max()) >= keyspace.records() / DENSE_ONE_IN;
    let mut sorter = Sorter::new(order, most);
    // Files store mmapped values by revision. Reading in that order lets readahead avoid a page fault per value.
    let mut in_file_order =
        Sorter::new(Order { target: SortTarget::Mod, descending: false, was_asked_for: true }, usize::MAX);
    let (mut records, mut batch, mut walked, mut matched) = (Vec::new(), Vec::new(), 0, 0);
    while matched < wanted {
        scan::next_batch(&mut pairs, wanted - matched, &mut batch, pace).await;
        if batch.is_empty() {
            break;
        }
        walked += batch.len();
        for &record in batch.iter().filter(|record| passes(request, record)) {
            if order.is_natural() {
                records.push(record);
            } else if order.target != SortTarget::Value {
                sorter.add(matched, record, &[], pace).await;
            } else if record.is_cold() && is_dense {
                in_file_order.add(matched, record, &[], pace).await;
            } else {
                pace.spend(0, record.value_len()).await;
                pace.before_value(record).await;
                sorter.add(matched, record, record.value(), pace).await;
            }
            matched += 1;
        }
    }
    for entry in in_file_order.finish(pace).await {
        pace.spend(1, entry.record.value_len()).await;
        pace.before_value(entry.record).await;
        sorter.add(entry.nth, entry.record, entry.record.value_with_readahead(), pace).await;
    }
    records.extend(sorter.finish(pace).await.iter().map(|entry| entry.record));
    records.truncate(most);
    Selection { records, more: matched > most, count: (matched < wanted).then_some(walked) }
}

/// Whether a reverse scan can replace sorting: the request is descending by key and reads the latest revision.
pub(super) fn walks_backwards(keyspace: &Keyspace, request: &RangeRequest) -> bool {
    let order = Order::of(request);
    order.target == SortTarget::Key && order.descending && keyspace.is_newest(request.revision)
}

pub(super) fn interval(request: &RangeRequest) -> KeyRange {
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

pub(super) fn passes(request: &RangeRequest, record: &Record) -> bool {
    let at_most = |bound: i64, revision: i64| bound == 0 || revision <= bound;
    let at_least = |bound: i64, revision: i64| bound == 0 || revision >= bound;
    at_most(request.max_mod_revision, record.mod_revision())
        && at_least(request.min_mod_revision, record.mod_revision())
        && at_most(request.max_create_revision, record.create_revision())
        && at_least(request.min_create_revision, record.create_revision())
}

#[cfg(test)]
#[path = "range_tests.rs"]
mod tests;
