//! Builds the history tree and the size counters from the change log. Sorting all changes is much faster than inserting
//! them one by one.
use super::{
    Keyspace, Record,
    change_log::ChangeLog,
    footprint::{ADD, Footprint, SUBTRACT},
    keyspace::{VersionState, fibonacci_hash},
    order::ByKey,
    tree::{AbbreviatedKey, Tree},
    version_run::{FOLD_ENTRIES_MIN, VersionRun},
};
use crate::meter;
use alloc::{collections::VecDeque, sync::Arc, vec::Vec};
use core::{cmp::Ordering, iter};

// Not in `Limits` (2 constants): a memory layout that simulated data exceeds.
/// The records are sorted in up to this many parts, one after the other: all at once would take as much memory as a long
/// history itself.
const PARTS_MAX: usize = 32;
/// The memory for sorting, per record: its part's number, and its share of a part that is a third too large.
pub(super) const SORT_BYTES: usize = 1 + size_of::<Version>() * 4 / 3 / PARTS_MAX;

/// A record with its abbreviated key, so that most comparisons need not read the full key.
type Version = (u64, Record);

fn compare((a_short, a): (u64, &Record), (b_short, b): &Version) -> Ordering {
    a_short.cmp(b_short).then_with(|| (a.key(), a.revision()).cmp(&(b.key(), b.revision())))
}

fn sorted(mut versions: Vec<Version>) -> Vec<Version> {
    versions.sort_unstable_by_key(|(abbreviated, _)| *abbreviated);
    for ties in versions.chunk_by_mut(|(a, _), (b, _)| a == b) {
        ties.sort_unstable_by(|(short, a), b| compare((*short, a), b));
    }
    versions
}

/// A sample sort by key and revision. All keys share their first `prefix_len` bytes.
fn sorted_versions(log: &ChangeLog, prefix_len: usize) -> impl Iterator<Item = Version> {
    let abbreviate = move |record: &Record| u64::abbreviate(record.key(), prefix_len);
    let version = move |record: Record| (abbreviate(&record), record);
    let parts = (log.len().isqrt() / 4).clamp(1, PARTS_MAX);
    let stride = log.len().div_ceil(2 * parts * parts).max(1);
    let positions = (0..log.len() / stride).map(|nth| nth * stride + fibonacci_hash(nth) % stride);
    let samples = positions.flat_map(|at| log.at_positions(at..at + 1));
    let samples = meter::unmetered(|| sorted(samples.map(|it| version(it.into_owned())).collect()));
    let bounds = Vec::from_iter((1..parts).map(|part| samples[part * samples.len() / parts].clone()));
    let (mut numbers, mut lens) = (Vec::with_capacity(log.len()), [0; PARTS_MAX]);
    for record in log.iter() {
        let abbreviated = abbreviate(&record);
        let part = bounds.partition_point(|bound| compare((abbreviated, &record), bound).is_ge());
        numbers.push(part as u8);
        lens[part] += 1;
    }
    (0..parts).flat_map(move |part| {
        let (mut versions, mut records) = (Vec::with_capacity(lens[part]), log.iter());
        let gaps = numbers.split(|number| usize::from(*number) == part);
        meter::unmetered(|| {
            versions.extend(gaps.map_while(|gap| records.nth(gap.len())).map(|it| version(it.into_owned())));
        });
        sorted(versions)
    })
}

impl Keyspace {
    pub(super) fn rebuild_history(&mut self) {
        let first = self.change_log.slice_starts().next().map_or(&[][..], Record::key);
        let (mut prefix_len, mut bytes, mut footprint) = (first.len(), 0, Footprint::default());
        for record in self.change_log.iter() {
            if !record.key().starts_with(&first[..prefix_len]) {
                prefix_len = record.key().iter().zip(first).take_while(|(a, b)| a == b).count();
            }
            // Count every record as live here, where memory access is sequential. Old versions are subtracted below.
            let shape = record.shape();
            bytes += footprint.count_record(ADD, &shape);
            footprint.count_live(ADD, &shape);
        }
        let mut sorted = sorted_versions(&self.change_log, prefix_len).peekable();
        let (mut live_bytes, mut run_bytes) = (bytes, 0);
        let mut versions = iter::from_fn(|| {
            let (short, record) = sorted.next()?;
            let is_last = sorted.peek().is_none_or(|next| next.0 != short || next.1.key() != record.key());
            if is_last && !record.is_tombstone() {
                return Some((record, is_last, VersionState::Live));
            }
            let shape = record.shape();
            live_bytes -= shape.stored_len();
            footprint.count_live(SUBTRACT, &shape);
            Some((record, is_last, VersionState::NotLive))
        })
        .peekable();
        let mut superseded = VecDeque::new();
        self.history = Tree::from_sorted(iter::from_fn(|| {
            while superseded.len() < FOLD_ENTRIES_MIN
                && let Some((record, ..)) = versions.next_if(|(_, is_last, _)| !is_last)
            {
                superseded.push_back(record);
            }
            let Some(mut run) = superseded.get(FOLD_ENTRIES_MIN - 1).map(VersionRun::new) else {
                let old = superseded.pop_front().map(|record| (record, false, VersionState::NotLive));
                let (record, _, state) = old.or_else(|| versions.next())?;
                return Some((ByKey::Single(record), state));
            };
            superseded.drain(..superseded.iter().take_while(|record| run.push(record.revision())).count());
            while superseded.is_empty()
                && versions.next_if(|(record, is_last, _)| !is_last && run.push(record.revision())).is_some()
            {
            }
            run_bytes += run.heap_bytes();
            Some((ByKey::Run(Arc::new(run)), VersionState::NotLive))
        }));
        footprint.run_bytes = run_bytes;
        (self.bytes, self.footprint, self.live_bytes) = (bytes, footprint, live_bytes);
    }
}
