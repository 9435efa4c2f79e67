//! Salvages generated WALs, which have more overwrites and snapshots than the WALs of a run.
use super::{
    damage::damage,
    history::generate,
    oracle::{Written, check_ranges},
    start::check_truncation,
};
use bytes::Bytes;
use detcd_core::{
    KeyRange, Rng, SeededBugs,
    checkpoint::{SalvageOptions, salvage},
    wal::{
        CheckpointPosition, SalvageAnalysis, SalvageBase, SegmentName, UnusedReason, WalEnd, salvage_analysis,
    },
};
use detcd_proto::{Message as _, etcdserverpb::InternalRaftRequest};
use std::collections::BTreeMap;

/// Removes stamps and padding, as if etcd had written the WAL.
pub fn unstamp(written: &mut Written) {
    for frame in &written.frames {
        let bytes = &mut written.segments[frame.segment].1;
        bytes[frame.bytes.start + 7] &= 0x87;
        bytes[frame.bytes.end..frame.bytes.end.next_multiple_of(8)].fill(0);
    }
}

/// Generates one WAL and its damage. Returns the account, if it is true.
pub fn check_generated(seed: u64, bugs: SeededBugs) -> Result<SalvageAnalysis, String> {
    let rng = &mut Rng::from_seed(seed);
    let members: Vec<u64> = (0..1 + 2 * rng.below(3).min(1)).map(|_| rng.u64()).collect();
    let segment_bytes = if rng.below(2) == 0 { u64::MAX } else { 3000 + rng.below(12_000) };
    let steps = 10 + rng.below(120);
    let mut written = Written::read(generate(rng, 9, &members, steps, segment_bytes)).expect("a regular WAL");
    if rng.below(3) == 0 {
        unstamp(&mut written);
    }
    let marks: Vec<CheckpointPosition> =
        written.marks().map(|mark| CheckpointPosition { index: mark.index, term: mark.term }).collect();
    let start = marks[rng.below(2 * marks.len() as u64).min(marks.len() as u64 - 1) as usize];
    let members = if start.index > 0 { members } else { Vec::new() };
    let base = SalvageBase { start, voters: members.clone(), members, snapshot_name_index: 0 };

    let (damaged, story) = damage(rng, &written, start.index > 0);
    let segments: Vec<_> = damaged.iter().map(|(name, bytes)| (*name, Bytes::from(bytes.clone()))).collect();
    let found = salvage_analysis(&segments, &base, false, bugs);
    let options = SalvageOptions { bugs, stop_at_first_loss: rng.below(2) == 0, ..SalvageOptions::default() };
    let shown = SalvageAnalysis { kept_entries: Vec::new(), ..found.clone() };
    written
        .judge(&damaged, start, &found)
        .and_then(|()| check_truncation(&damaged, bugs))
        .and_then(|()| check_unverified(&segments, &base, &found, bugs))
        .and_then(|()| if start.index == 0 { check_state(&segments, options, &found) } else { Ok(()) })
        .map_err(|why| format!("seed {seed}: {story}: {why}; {shown:?}"))?;

    Ok(found)
}

/// Unverified records count as a loss, and `apply_unverified` concerns only them.
fn check_unverified(
    segments: &[(SegmentName, Bytes)],
    base: &SalvageBase,
    found: &SalvageAnalysis,
    bugs: SeededBugs,
) -> Result<(), String> {
    let unverified = |account: &SalvageAnalysis| {
        account.unused_runs.iter().filter(|run| run.kind == UnusedReason::Unverified).count()
    };
    if found.has_loss()
        == (unverified(found) == 0 && found.lost_ranges.is_empty() && found.end == WalEnd::Intact)
    {
        return Err("the summary contradicts the account".into());
    }
    if found.unused_runs.is_empty() {
        return Ok(());
    }
    let trusting = salvage_analysis(segments, base, true, bugs);
    check_ranges(&trusting)?;
    let is_right = match unverified(found) {
        0 => trusting.kept_entries == found.kept_entries,
        // Before the first commit, foreign records are reported as unverified, and stay unused.
        _ => found.commit == 0 || trusting.unused_runs != found.unused_runs,
    };
    is_right.then_some(()).ok_or_else(|| "applying unverified records has the wrong effect".into())
}

/// The snapshot holds exactly the kept entries.
fn check_state(
    segments: &[(SegmentName, Bytes)],
    options: SalvageOptions,
    found: &SalvageAnalysis,
) -> Result<(), String> {
    let applied = found
        .kept_entries
        .iter()
        .zip(1..)
        .filter(|(entry, next)| !options.stop_at_first_loss || entry.index == *next);
    let applied: Vec<_> = applied.map(|(entry, _)| entry).collect();
    let requests = applied.iter().filter(|entry| entry.r#type == 0).filter_map(|entry| entry.data.clone());
    let puts = requests.filter_map(|data| InternalRaftRequest::decode(data).ok()?.put);
    let expected: BTreeMap<_, _> = puts.map(|put| (put.key.to_vec(), put.value.to_vec())).collect();
    let is_right = salvage(None, segments, options)?.map_or(applied.is_empty(), |saved| {
        let pairs = saved.view.keyspace.range(&KeyRange::all(), 0);
        pairs.map(|pair| (pair.key().to_vec(), pair.value().to_vec())).eq(expected)
            && applied.last().is_some_and(|last| last.index == saved.log_position.index)
    });
    is_right.then_some(()).ok_or_else(|| "the snapshot does not hold exactly the kept entries".into())
}
