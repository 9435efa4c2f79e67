//! Salvage: classifies every entry of a damaged WAL as kept, superseded or lost.
use super::{
    CheckpointPosition, Damage, LearnerLimit, SegmentName,
    damage::DamageReason,
    frame::{BLOCK_BYTES, FrameHeader, SECTOR_BYTES},
    merge::{MergedLog, SupersededEntries, merge},
    origin::{RunOrigin, classify_runs},
    runs::{RecordContent, RecordRun, SegmentPosition, scan},
    torn_write,
};
use crate::{SeededBugs, seeded};
use alloc::{collections::BTreeSet, vec::Vec};
use bytes::Bytes;
use core::ops::{Range, RangeInclusive};
use detcd_proto::{etcdserverpb::Metadata, raftpb::Entry};

/// The checkpoint that salvage starts from, as found in the files beside the WAL. The default means no checkpoint.
#[derive(Clone, Debug, Default)]
pub struct SalvageBase {
    /// The last entry in the checkpoint, and the members and voters at that entry.
    pub start: CheckpointPosition,
    pub members: Vec<u64>,
    pub voters: Vec<u64>,
    /// The highest index in the name of a snapshot file, readable or not.
    pub snapshot_name_index: u64,
}

/// The result of analyzing a damaged WAL. Every index after `checkpoint_index`, up to the last known index, is in
/// either `kept_entries` or `lost_ranges`.
#[derive(Clone, Debug)]
pub struct SalvageAnalysis {
    pub owner: Option<Metadata>,
    /// The last index in the checkpoint.
    pub checkpoint_index: u64,
    /// The highest index that is known to be committed.
    pub commit: u64,
    pub kept_entries: Vec<Entry>,
    /// The indices of kept entries that may be corrupt: their checksum continues that of a destroyed record.
    pub unverified_indices: BTreeSet<u64>,
    pub lost_ranges: Vec<RangeInclusive<u64>>,
    pub superseded: Vec<SupersededEntries>,
    pub unused_runs: Vec<UnusedRun>,
    /// The locations of corrected single-bit errors. These records are fully recovered.
    pub corrected_bit_flips: Vec<Damage>,
    /// The locations of unreadable records, in file order.
    pub damages: Vec<Damage>,
    pub end: WalEnd,
    pub learner_limits: Vec<LearnerLimit>,
}

/// How the WAL ends, which tells whether entries after the last known index may be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WalEnd {
    /// The WAL ends cleanly or in a torn write, so no acknowledged entry followed.
    Intact,
    Damaged(Damage),
    /// No WAL segment exists.
    NoWal,
}

/// A run of intact WAL records that salvage did not use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnusedRun {
    pub kind: UnusedReason,
    pub segment: SegmentName,
    pub offset: u64,
    /// The lowest and highest entry index in these records.
    pub indices: Option<RangeInclusive<u64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnusedReason {
    /// The records add nothing to the checkpoint and the kept entries.
    Stale,
    Foreign,
    /// The records belong to a torn write, which was never acknowledged.
    Torn,
    /// The records may be this member's, but that is unproven, so they count as data loss.
    Unverified,
}

impl SalvageAnalysis {
    /// Whether salvage may lose acknowledged entries.
    pub fn has_loss(&self) -> bool {
        let is_unverified = |unused_run: &UnusedRun| unused_run.kind == UnusedReason::Unverified;
        !self.lost_ranges.is_empty()
            || self.end != WalEnd::Intact
            || self.unused_runs.iter().any(is_unverified)
    }
}

/// Works out which entries of a WAL can be salvaged. `segments` must be in ascending order. `apply_unverified` treats
/// [`UnusedReason::Unverified`] records as this member's.
pub fn salvage_analysis(
    segments: &[(SegmentName, Bytes)],
    base: &SalvageBase,
    apply_unverified: bool,
    bugs: SeededBugs,
) -> SalvageAnalysis {
    let (runs, damages) = scan(segments);
    let (origins, owner) = classify_runs(&runs, &base.members, bugs);
    let mut runs: Vec<(&RecordRun, RunOrigin)> = runs.iter().zip(origins).collect();
    runs.sort_by_key(|(run, _)| run.last().position);
    let mut wal = ScannedWal { segments, base, owner, runs, damages, bugs };
    let salvage_analysis = wal.analyze();
    if !apply_unverified {
        return salvage_analysis;
    }
    for (run, origin) in wal.runs.iter_mut().filter(|(_, origin)| *origin == RunOrigin::Unverified) {
        let SegmentPosition { segment, offset } = run.first().position;
        let reported = (UnusedReason::Unverified, segments[segment].0, offset as u64);
        if salvage_analysis.unused_runs.iter().any(|it| (it.kind, it.segment, it.offset) == reported) {
            *origin = RunOrigin::Ours;
        }
    }
    wal.analyze()
}

struct ScannedWal<'a> {
    segments: &'a [(SegmentName, Bytes)],
    base: &'a SalvageBase,
    owner: Option<Metadata>,
    /// The runs of intact records, sorted by the position of their last record.
    runs: Vec<(&'a RecordRun, RunOrigin)>,
    damages: Vec<Damage>,
    bugs: SeededBugs,
}

impl<'a> ScannedWal<'a> {
    fn analyze(&self) -> SalvageAnalysis {
        let (newest, is_end_intact) = self.newest_run();
        // Like normal recovery, salvage drops the remains of a last write that a power failure has torn.
        let is_torn = |run: &RecordRun, origin| {
            let is_after = |newest: &RecordRun| {
                run.first().position > newest.last().position && !is_leftover(run, origin, newest)
            };
            is_end_intact && newest.is_some_and(is_after)
        };
        let (used, unused): (Vec<_>, Vec<_>) =
            self.runs.iter().partition(|(run, origin)| *origin == RunOrigin::Ours && !is_torn(run, *origin));
        let used: Vec<&RecordRun> = used.into_iter().map(|(run, _)| run).collect();
        let MergedLog { kept_entries, superseded, commit, last_index } =
            merge(&used, newest, self.base, self.owner.map(|owner| owner.node_id), self.bugs);

        let (mut unused_runs, mut damages) = (Vec::new(), self.damages.clone());
        for (run, origin) in unused {
            let kind = match origin {
                RunOrigin::Duplicate => UnusedReason::Stale,
                // Before the first commit the member list may be incomplete, so a run that looks foreign may be this
                // member's, unless its header contradicts another.
                RunOrigin::Foreign if commit == 0 && (run.header.is_none() || self.owner.is_none()) => {
                    UnusedReason::Unverified
                }
                RunOrigin::Foreign => UnusedReason::Foreign,
                RunOrigin::Ours | RunOrigin::Unverified if is_torn(run, origin) => UnusedReason::Torn,
                RunOrigin::Ours | RunOrigin::Unverified => {
                    classify_unverified(run, &kept_entries, self.base.start.index, commit)
                }
            };
            let start @ SegmentPosition { segment, offset } = run.first().position;
            // Usually the preceding run reports the damage around an ignored run. At the start of a segment there is none.
            match (kind, offset) {
                (UnusedReason::Unverified, _) | (UnusedReason::Stale, 0) => {
                    damages.extend(run.damages.iter().cloned())
                }
                (UnusedReason::Foreign, 0)
                    if self.damages.iter().all(|it| it.segment != self.segments[segment].0) =>
                {
                    damages.push(self.damage_at(start, DamageReason::MetadataConflict));
                }
                _ => {}
            }
            let indices = || run.entries().map(|entry| entry.index);
            let indices = indices().min().zip(indices().max()).map(|(first, last)| first..=last);
            unused_runs.push(UnusedRun {
                kind,
                segment: self.segments[segment].0,
                offset: offset as u64,
                indices,
            });
        }
        damages.extend(used.iter().flat_map(|run| run.damages.iter().cloned()));
        if let Some(end) = newest
            .filter(|_| is_end_intact)
            .map(|newest| self.damage_at(newest.last().end(), DamageReason::UnreadableFrame))
        {
            damages.retain(|damage| (damage.segment, damage.offset) != (end.segment, end.offset));
        }
        damages.sort_by_key(|damage| (damage.segment, damage.offset));

        // A segment's name proves that the index before its first existed, unless a later entry or a snapshot has
        // replaced it.
        let last_entry = newest
            .and_then(|run| run.records.iter().rfind(|it| matches!(it.content, RecordContent::Entry(_))));
        let later = last_entry.map_or(newest.map_or(0, |run| run.first().position.segment), |record| {
            record.position.segment + 1
        });
        let index_from_name = self.segments[later..].iter().filter_map(|(name, _)| {
            let index = name.first_index.checked_sub(1)?;
            let is_replaced = superseded.iter().any(|superseded| superseded.indices.contains(&index))
                && self.damages.iter().all(|damage| damage.segment != *name);
            (!is_replaced).then_some(index)
        });
        let last_index = index_from_name.fold(last_index.max(self.base.snapshot_name_index), u64::max);

        let mut learner_limits: Vec<LearnerLimit> = Vec::new();
        for record in used.iter().flat_map(|run| &run.records) {
            if let RecordContent::HardState(_, limit) = record.content {
                learner_limits.extend(limit);
            }
        }
        learner_limits.sort_by_key(|limit| limit.upto);
        let unverified = used.iter().filter(|run| run.is_first_unverified).filter_map(|run| {
            let RecordContent::Entry(entry) = &run.first().content else { return None };
            let at = kept_entries.binary_search_by_key(&entry.index, |kept| kept.index).ok()?;
            (kept_entries[at] == *entry).then_some(entry.index)
        });
        SalvageAnalysis {
            unverified_indices: unverified.collect(),
            owner: self.owner,
            checkpoint_index: self.base.start.index,
            commit,
            lost_ranges: missing_ranges(self.base.start.index, &kept_entries, last_index),
            end: self.classify_end(newest, is_end_intact, &damages, &unused_runs),
            kept_entries,
            superseded,
            unused_runs,
            corrected_bit_flips: used
                .iter()
                .flat_map(|run| run.corrected_bit_flips.iter().cloned())
                .collect(),
            damages,
            learner_limits,
        }
    }

    /// Returns the run of records that the member wrote last, and whether it is the WAL's true end, clean or torn.
    fn newest_run(&self) -> (Option<&'a RecordRun>, bool) {
        let mut newest: Option<&RecordRun> = None;
        for &(run, _) in self.runs.iter().filter(|(_, origin)| *origin == RunOrigin::Ours) {
            if newest.is_none_or(|newest| !is_older(run, newest)) {
                if self.ends_wal(run) {
                    return (Some(run), true);
                }
                newest = Some(run);
            }
        }
        (newest, seeded!(false, self.bugs, SalvageHidesDamagedEnd = true))
    }

    /// Whether `run` is the WAL's true end: only a torn write and stale or foreign disk blocks follow it.
    fn ends_wal(&self, run: &RecordRun) -> bool {
        let (last, SegmentPosition { segment, offset: end_offset }) = (run.last(), run.last().end());
        let [(name, bytes)] = &self.segments[segment..] else { return false };
        // A run that looks older than a preceding run may be a misdirected write that overwrote the WAL's true end.
        let term = |run: &RecordRun| {
            let (entry, state) = (run.entries().next_back(), run.hard_states().next_back());
            entry.map(|entry| entry.term).max(state.map(|state| state.term))
        };
        let mut earlier = self
            .runs
            .iter()
            .filter(|(other, origin)| other.last().position < last.position && *origin != RunOrigin::Foreign);
        if earlier.any(|(other, _)| is_older(run, other) || term(run) < term(other)) {
            return false;
        }
        let boundary =
            run.records.iter().rfind(|it| it.position.segment == segment && it.stamp.may_end_write());
        let indices =
            run.entries().map(|entry| entry.index).chain(run.checkpoint_marks().map(|mark| mark.index));
        let end = torn_write::IntactPrefix {
            end_offset,
            write_start_min: boundary.map_or(0, |record| record.end().offset),
            stamp: last.stamp,
            crc: last.crc,
            last_index: indices.max().map_or(u64::MAX, |index| index.max(name.first_index.saturating_sub(1))),
        };
        // A disk block directly after the run may have overwritten its continuation. So ignore leftover blocks only
        // after the zeros or the torn frame that end the run.
        let from = FrameHeader::read(bytes, end_offset)
            .map_or((end_offset + 1).next_multiple_of(SECTOR_BYTES), |torn| torn.next_offset());
        let later = self.runs.iter().filter(|(other, _)| other.last().position > last.position);
        let (leftovers, others): (Vec<_>, Vec<_>) =
            later.partition(|(other, origin)| is_leftover(other, *origin, run));
        // The torn frame comes from a misdirected write if this member's later records lie inside its body, an
        // earlier run ends with the same CRC, or it holds an entry that the member has already committed.
        let committed = run.hard_states().next_back().map_or(0, |state| state.commit.min(end.last_index));
        let is_committed = torn_write::entry_index(bytes, end_offset).is_some_and(|index| index <= committed);
        let is_in_body = |(other, origin): &(&RecordRun, RunOrigin)| {
            *origin == RunOrigin::Ours && byte_range(other, segment).start < from
        };
        let has_same_last_crc = |(other, _): &(&RecordRun, RunOrigin)| {
            other.last().position < last.position && other.last().crc == last.crc
        };
        if !run.is_followed_by_zeros
            && (is_committed || others.iter().any(is_in_body) || self.runs.iter().any(has_same_last_crc))
        {
            return false;
        }
        // The check below skips the bodies of frames, so a misdirected frame header could hide later writes from it.
        if others.iter().any(|(other, _)| has_later_write(other, last.stamp.next_write_seq())) {
            return false;
        }
        let blocks = leftovers.iter().map(|(leftover, _)| {
            let Range { start, end } = byte_range(leftover, segment);
            let others =
                || others.iter().map(|(other, _): &(&RecordRun, RunOrigin)| byte_range(other, segment));
            let before = others().map(|other| other.end).filter(|other| *other <= start);
            let after = others().map(|other| other.start).filter(|other| *other >= end);
            before.fold(from.max(start / BLOCK_BYTES * BLOCK_BYTES), usize::max)
                ..after.fold(end.next_multiple_of(BLOCK_BYTES), usize::min)
        });
        torn_write::is_torn_write(bytes, &end, &blocks.collect::<Vec<_>>(), SeededBugs::NONE)
    }

    fn classify_end(
        &self,
        newest: Option<&RecordRun>,
        is_end_intact: bool,
        damages: &[Damage],
        unused_runs: &[UnusedRun],
    ) -> WalEnd {
        let Some(newest) = newest else {
            let first = SegmentPosition { segment: 0, offset: 0 };
            return if self.segments.is_empty() {
                WalEnd::NoWal
            } else {
                WalEnd::Damaged(self.damage_at(first, DamageReason::UnreadableFrame))
            };
        };
        let end = self.damage_at(newest.last().end(), DamageReason::UnreadableFrame);
        let is_before = |damage: &&Damage| (damage.segment, damage.offset) < (end.segment, end.offset);
        if !is_end_intact {
            return WalEnd::Damaged(damages.iter().find(|damage| !is_before(damage)).cloned().unwrap_or(end));
        }
        let indices =
            newest.entries().map(|entry| entry.index).chain(newest.checkpoint_marks().map(|mark| mark.index));
        let index_from_name = self.segments[newest.last().position.segment].0.first_index.saturating_sub(1);
        // A single disk block after a damaged region may be a misdirected write that overwrote the WAL's true end.
        let is_one_block = newest.total_bytes() <= BLOCK_BYTES;
        // Hard states alone do not tell how many entries a damaged region before them held.
        let is_last_index_known = newest.entries().next().is_some() || newest.header.is_some();
        // Entries below the index in their segment's name may be a misdirected write that overwrote the WAL's true end.
        let matches_segment_name =
            newest.entries().next_back().is_none_or(|last| last.index > index_from_name);
        // This member's unused records within or after the newest run count as a torn write or a stale block only if
        // nothing else is damaged. Otherwise they may be remains of the true end, partly overwritten by a misdirected
        // write.
        let first = self.damage_at(newest.first().position, DamageReason::UnreadableFrame);
        let is_in_or_after_newest = |unused_run: &UnusedRun| {
            unused_run.kind != UnusedReason::Foreign
                && (unused_run.segment, unused_run.offset) > (first.segment, first.offset)
        };
        if let Some(damage) = damages.last().filter(|_| unused_runs.iter().any(is_in_or_after_newest)) {
            return WalEnd::Damaged(damage.clone());
        }
        match damages.iter().rfind(is_before) {
            Some(hole) if is_one_block || !is_last_index_known || !matches_segment_name => {
                WalEnd::Damaged(hole.clone())
            }
            // The WAL must have been longer: the member wrote either the checkpoint's entries or its snapshot record.
            _ if indices.fold(index_from_name, u64::max) < self.base.start.index => {
                WalEnd::Damaged(Damage { reason: DamageReason::SnapshotMissing, ..end })
            }
            _ => WalEnd::Intact,
        }
    }

    fn damage_at(
        &self,
        SegmentPosition { segment, offset }: SegmentPosition,
        reason: DamageReason,
    ) -> Damage {
        Damage { segment: self.segments[segment].0, offset: offset as u64, reason }
    }
}

/// The byte range that a run occupies in its last segment.
fn byte_range(run: &RecordRun, segment: usize) -> Range<usize> {
    let first = run.first().position;
    (if first.segment == segment { first.offset } else { 0 })..run.last().end().offset
}

/// Whether the records of `run` cannot all belong to the write with this stamp. etcd's records have no stamps.
fn has_later_write(run: &RecordRun, write_seq: u8) -> bool {
    let is_entry = |content: &&RecordContent| matches!(content, RecordContent::Entry(_));
    let from_entry = run.records.iter().map(|record| &record.content).skip_while(|it| !is_entry(it));
    let mut from_state = from_entry.skip_while(|it| !matches!(it, RecordContent::HardState(..)));
    from_state.any(|it| is_entry(&it))
        || run.records.iter().any(|record| ![0, write_seq].contains(&record.stamp.write_seq))
}

/// Whether `run` is foreign or stale data, and so cannot be a continuation of `newest`.
fn is_leftover(run: &RecordRun, origin: RunOrigin, newest: &RecordRun) -> bool {
    match origin {
        RunOrigin::Foreign => true,
        RunOrigin::Duplicate => !is_older(newest, run),
        RunOrigin::Ours | RunOrigin::Unverified => is_older(run, newest),
    }
}

/// Whether terms and indices show that `run` was written before `other`, regardless of their file positions.
fn is_older(run: &RecordRun, other: &RecordRun) -> bool {
    let last_state = |run: &RecordRun| run.hard_states().next_back().map(|state| (state.term, state.commit));
    let (state, other_state) = (last_state(run), last_state(other));
    if state.is_some() && other_state.is_some() && state != other_state {
        return state < other_state;
    }
    let Some(entry) = run.entries().next_back() else { return false };
    // A committed index is never written again, so an entry at or below the commit index of `other` predates it.
    other_state.is_some_and(|(_, commit)| entry.index <= commit && state.is_none())
        || other.entries().next_back().is_some_and(|later| {
            (entry.term == later.term && entry.index < later.index)
                || state.is_some_and(|(term, _)| term.max(entry.term) < later.term)
        })
}

/// Classifies a run of unproven origin by comparing it with the `kept` entries, which are proven to be this member's.
fn classify_unverified(run: &RecordRun, kept: &[Entry], start: u64, commit: u64) -> UnusedReason {
    let kept_entry =
        |entry: &Entry| kept.binary_search_by_key(&entry.index, |kept| kept.index).ok().map(|at| &kept[at]);
    let last_index = kept.last().map_or(0, |entry| entry.index).max(commit);
    // A leader creates one entry per index, so a different entry with the same index and term is from another cluster.
    if run.entries().any(|entry| {
        kept_entry(entry).is_some_and(|kept_entry| kept_entry.term == entry.term && kept_entry != entry)
    }) {
        UnusedReason::Foreign
    } else if run.hard_states().all(|state| state.commit <= last_index)
        && run.entries().all(|entry| {
            entry.index <= start
                || kept_entry(entry)
                    .is_some_and(|kept_entry| kept_entry.term >= entry.term || kept_entry.index <= commit)
        })
    {
        UnusedReason::Stale
    } else {
        UnusedReason::Unverified
    }
}

/// The index ranges in `start + 1..=last` that are missing from `kept`.
fn missing_ranges(start: u64, kept: &[Entry], last: u64) -> Vec<RangeInclusive<u64>> {
    let (mut missing_ranges, mut next) = (Vec::new(), start + 1);
    for index in kept.iter().map(|entry| entry.index).chain([last.saturating_add(1)]) {
        missing_ranges.extend((next < index).then(|| next..=index - 1));
        next = index.saturating_add(1);
    }
    missing_ranges
}
