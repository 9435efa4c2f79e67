//! The budgeted steps of a range read: scanning keys, counting them, and adding records to a response.
use super::{
    RangeSink, ReadBudget,
    prefetch::{RECORD_BATCH, prefetch_metadata, prefetch_values},
};
use crate::{
    KeyRange,
    store::{Keyspace, RangeCounter, RangeIter, RecordRef},
};
use alloc::vec::Vec;

/// Refills `batch` with at most `pairs_max` records and prefetches their keys and revisions. Leaves `batch` empty at
/// the end of the key range.
pub async fn next_batch<'a>(
    pairs: &mut RangeIter<'a>,
    pairs_max: usize,
    batch: &mut Vec<RecordRef<'a>>,
    budget: &mut ReadBudget,
) {
    batch.clear();
    while batch.len() < pairs_max.min(RECORD_BATCH) {
        if budget.is_spent() {
            if !batch.is_empty() {
                break;
            }
            budget.end_slice().await;
        }
        let Some((pair, visits)) = pairs.next_key() else { break };
        budget.charge(visits, 0);
        batch.extend(pair);
    }
    prefetch_metadata(batch);
}

pub async fn count(
    keyspace: &Keyspace,
    interval: &KeyRange,
    revision: i64,
    budget: &mut ReadBudget,
) -> usize {
    let mut counting = RangeCounter::new(keyspace, interval, revision);
    while let Some(visits) = counting.step() {
        budget.spend(visits, 0).await;
    }
    counting.count()
}

/// Adds records to `response` until their encodings have used up `bytes_left`. Returns the number added.
pub async fn add_batch<A: RangeSink>(
    batch: &[RecordRef<'_>],
    keys_only: bool,
    response: &mut A,
    bytes_left: &mut usize,
    budget: &mut ReadBudget,
) -> usize {
    if A::READS_VALUES && !keys_only && *bytes_left > 0 {
        for record in batch {
            budget.yield_if_not_resident(record).await;
        }
        prefetch_values(batch);
    }
    for (added, record) in batch.iter().enumerate() {
        if *bytes_left == 0 {
            return added;
        }
        if A::READS_VALUES && budget.is_byte_budget_spent() {
            budget.end_slice().await;
        }
        let len = response.add_pair(record, keys_only);
        budget.charge(0, if A::READS_VALUES { len } else { 0 });
        *bytes_left = bytes_left.saturating_sub(len);
    }
    batch.len()
}

/// Adds at most `pairs_max` leading key-value pairs to `response`, stopping once `bytes_left` is used up. Returns the
/// number added and the first record that was not added.
pub async fn add_leading_pairs<'a, A: RangeSink>(
    mut pairs: RangeIter<'a>,
    (pairs_max, keys_only): (usize, bool),
    response: &mut A,
    bytes_left: &mut usize,
    budget: &mut ReadBudget,
) -> (usize, Option<RecordRef<'a>>) {
    let (mut batch, mut total_added) = (Vec::with_capacity(RECORD_BATCH), 0);
    let expected = pairs_max.min(pairs.keys_max());
    loop {
        next_batch(&mut pairs, (pairs_max - total_added).saturating_add(1), &mut batch, budget).await;
        let Some(first) = batch.first() else { return (total_added, None) };
        if total_added == 0 {
            response.reserve_pairs(expected, first, keys_only);
        }
        let added = add_batch(
            &batch[..batch.len().min(pairs_max - total_added)],
            keys_only,
            response,
            bytes_left,
            budget,
        )
        .await;
        total_added += added;
        if let Some(next_record) = batch.get(added) {
            return (total_added, Some(next_record.clone()));
        }
    }
}
