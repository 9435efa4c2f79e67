//! The budgeted steps of a range read: scanning keys, counting them, and adding records to a response.
use super::{
    Pace, RangeAnswer,
    ahead::{BATCH, prefetch_heads, prefetch_values},
};
use crate::{
    KeyRange,
    store::{Counting, Keyspace, Pairs, Record},
};
use alloc::vec::Vec;

/// Refills `batch` with at most `pairs_max` records and prefetches their keys and revisions. Leaves `batch` empty at
/// the end of the key range.
pub async fn next_batch<'a>(
    pairs: &mut Pairs<'a>,
    most: usize,
    batch: &mut Vec<&'a Record>,
    pace: &mut Pace,
) {
    batch.clear();
    while batch.len() < most.min(BATCH) {
        if pace.is_spent() {
            if !batch.is_empty() {
                break;
            }
            pace.end_slice().await;
        }
        let Some((pair, visits)) = pairs.next_key() else { break };
        pace.charge(visits, 0);
        batch.extend(pair);
    }
    prefetch_heads(batch);
}

pub async fn count(keyspace: &Keyspace, interval: &KeyRange, at: i64, pace: &mut Pace) -> usize {
    let mut counting = Counting::new(keyspace, interval, at);
    while let Some(visits) = counting.step() {
        pace.spend(visits, 0).await;
    }
    counting.count()
}

/// Adds records to `response` until their encodings have used up `bytes_left`. Returns the number added.
pub async fn add_batch<A: RangeAnswer>(
    batch: &[&Record],
    keys_only: bool,
    answer: &mut A,
    room: &mut usize,
    pace: &mut Pace,
) -> usize {
    if A::READS_VALUES && !keys_only && *room > 0 {
        for record in batch {
            pace.before_value(record).await;
        }
        prefetch_values(batch);
    }
    for (added, record) in batch.iter().enumerate() {
        if *room == 0 {
            return added;
        }
        if A::READS_VALUES && pace.has_spent_bytes() {
            pace.end_slice().await;
        }
        let len = answer.add_pair(record, keys_only);
        pace.charge(0, if A::READS_VALUES { len } else { 0 });
        *room = room.saturating_sub(len);
    }
    batch.len()
}

/// Adds at most `pairs_max` leading key-value pairs to `response`, stopping once `bytes_left` is used up. Returns the
/// number added and the first record that was not added.
pub async fn add_first<'a, A: RangeAnswer>(
    mut pairs: Pairs<'a>,
    (most, keys_only): (usize, bool),
    answer: &mut A,
    room: &mut usize,
    pace: &mut Pace,
) -> (usize, Option<&'a Record>) {
    let (mut batch, mut taken) = (Vec::with_capacity(BATCH), 0);
    let expected = most.min(pairs.keys_max());
    loop {
        next_batch(&mut pairs, (most - taken).saturating_add(1), &mut batch, pace).await;
        let Some(first) = batch.first() else { return (taken, None) };
        if taken == 0 {
            answer.expect(expected, first, keys_only);
        }
        let added = add_batch(&batch[..batch.len().min(most - taken)], keys_only, answer, room, pace).await;
        taken += added;
        if let Some(left) = batch.get(added) {
            return (taken, Some(left));
        }
    }
}
