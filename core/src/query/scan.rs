//! The paced parts of every range: walking an interval, counting it, and adding records to a response.
use super::{
    Pace, RangeAnswer,
    ahead::{BATCH, prefetch_heads, prefetch_values},
};
use crate::{
    KeyRange,
    store::{Counting, Keyspace, Pairs, Record},
};
use alloc::vec::Vec;

/// Replaces `batch` with the next pairs, at most `most`, and prefetches their heads. Empty at the end of the interval.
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

/// Adds a batch of records to `answer`, until their encodings have used up `room` bytes. Returns how many it added.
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

/// Adds the first pairs of an interval to `answer`: at most `most`, and none after the pair that uses up `room` bytes.
/// Returns their number, and the first pair that is left.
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
