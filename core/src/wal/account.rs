//! Salvage: classifies every entry of a damaged WAL as kept, superseded or lost.
use super::{
    Damage, LearnerLimit, SegmentName, Start,
    damage::Why,
    frame::{BLOCK, Header, SECTOR},
    merge::{Merged, Superseded, merge},
    origin::{Origin, classify},
    runs::{Content, Position, Run, scan},
    tear,
};
use crate::{SeededBug, SeededBugs};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::{Range, RangeInclusive};
use detcd_proto::{etcdserverpb::Metadata, raftpb::Entry};

/// The checkpoint that salvage starts from, as found in the files beside the WAL. The default means no checkpoint.
#[derive(Clone, Debug, Default)]
pub struct Base {
    /// The last entry in the checkpoint, and the members and voters at that entry.
    pub start: Start,
    pub members: Vec<u64>,
    pub voters: Vec<u64>,
    /// The highest index in the name of a snapshot file, readable or not.
    pub named_index: u64,
}

/// The result of analyzing a damaged WAL. Every index after `checkpoint_index`, up to the last known index, is in
/// either `kept_entries` or `lost_ranges`.
#[derive(Clone, Debug)]
pub struct Account {
    pub owner: Option<Metadata>,
    /// The last index in the checkpoint.
    pub start: u64,
    /// The highest index that is known to be committed.
    pub commit: u64,
    pub kept: Vec<Entry>,
    pub lost: Vec<RangeInclusive<u64>>,
    pub superseded: Vec<Superseded>,
    pub strays: Vec<Stray>,
    /// The locations of corrected single-bit errors. These records are fully recovered.
    pub mended: Vec<Damage>,
    /// The locations of unreadable records, in file order.
    pub damages: Vec<Damage>,
    pub end: End,
    pub learner_limits: Vec<LearnerLimit>,
}

/// How the WAL ends, which tells whether entries after the last known index may be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The WAL ends cleanly or in a torn write, so no acknowledged entry followed.
    Whole,
    Damaged(Damage),
    /// No WAL segment exists.
    NoLog,
}

/// A run of intact WAL records that salvage did not use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stray {
    pub kind: StrayKind,
    pub segment: SegmentName,
    pub offset: u64,
    /// The lowest and highest entry index in these records.
    pub indices: Option<RangeInclusive<u64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StrayKind {
    /// The records add nothing to the checkpoint and the kept entries.
    Stale,
    Foreign,
    /// The records belong to a torn write, which was never acknowledged.
    Torn,
    /// The records may be this member's, but that is unproven, so they count as data loss.
    Unverified,
}

impl Account {
    /// Whether salvage may lose acknowledged entries.
    pub fn has_loss(&self) -> bool {
        let is_unverified = |stray: &Stray| stray.kind == StrayKind::Unverified;
        !self.lost.is_empty() || self.end != End::Whole || self.strays.iter().any(is_unverified)
    }
}

/// Works out which entries of a WAL can be salvaged. `segments` must be in ascending order. `apply_unverified` treats
/// [`UnusedReason::Unverified`] records as this member's.
pub fn account(
    segments: &[(SegmentName, Bytes)],
    base: &Base,
    apply_unverified: bool,
    bugs: SeededBugs,
) -> Account {
    let (runs, damages) = scan(segments);
    let (origins, owner) = classify(&runs, &base.members, bugs);
    let mut runs: Vec<(&Run, Origin)> = runs.iter().zip(origins).collect();
    runs.sort_by_key(|(run, _)| run.last().at);
    let mut wal = Wal { segments, base, owner, runs, damages, bugs };
    let account = wal.account();
    if !apply_unverified {
        return account;
    }
    for (run, origin) in wal.runs.iter_mut().filter(|(_, origin)| *origin == Origin::Unverified) {
        if judge(run, &account.kept, base.start.index, account.commit) == StrayKind::Unverified {
            *origin = Origin::Ours;
        }
    }
    wal.account()
}

struct Wal<'a> {
    segments: &'a [(SegmentName, Bytes)],
    base: &'a Base,
    owner: Option<Metadata>,
    /// The runs of intact records, sorted by the position of their last record.
    runs: Vec<(&'a Run, Origin)>,
    damages: Vec<Damage>,
    bugs: SeededBugs,
}

impl<'a> Wal<'a> {
    fn account(&self) -> Account {
        let (newest, is_whole) = self.newest();
        // Like normal recovery, salvage drops the remains of a last write that a power failure has torn.
        let is_torn = |run: &Run, origin| {
            let is_after =
                |newest: &Run| run.first().at > newest.last().at && !is_leftover(run, origin, newest);
            is_whole && newest.is_some_and(is_after)
        };
        let (used, unused): (Vec<_>, Vec<_>) =
            self.runs.iter().partition(|(run, origin)| *origin == Origin::Ours && !is_torn(run, *origin));
        let used: Vec<&Run> = used.into_iter().map(|(run, _)| run).collect();
        let Merged { kept, superseded, commit, last_index } =
            merge(&used, newest, self.base, self.owner.map(|owner| owner.node_id), self.bugs);

        let (mut strays, mut damages) = (Vec::new(), self.damages.clone());
        for (run, origin) in unused {
            let kind = match origin {
                Origin::Copy => StrayKind::Stale,
                // Before the first commit the member list may be incomplete, so a run that looks foreign may be this
                // member's.
                Origin::Foreign if commit == 0 && run.head.is_none() => StrayKind::Unverified,
                Origin::Foreign => StrayKind::Foreign,
                Origin::Ours | Origin::Unverified if is_torn(run, origin) => StrayKind::Torn,
                Origin::Ours | Origin::Unverified => judge(run, &kept, self.base.start.index, commit),
            };
            if kind == StrayKind::Unverified {
                damages.extend(run.damages.iter().cloned());
            }
            let indices = || run.entries().map(|entry| entry.index);
            let Position { segment, offset } = run.first().at;
            let indices = indices().min().zip(indices().max()).map(|(first, last)| first..=last);
            strays.push(Stray { kind, segment: self.segments[segment].0, offset: offset as u64, indices });
        }
        damages.extend(used.iter().flat_map(|run| run.damages.iter().cloned()));
        if let Some(end) =
            newest.filter(|_| is_whole).map(|newest| self.damage(newest.last().end(), Why::Frame))
        {
            damages.retain(|damage| (damage.segment, damage.offset) != (end.segment, end.offset));
        }
        damages.sort_by_key(|damage| (damage.segment, damage.offset));

        // A segment's name proves that the index before its first existed, unless a later entry or a snapshot has
        // replaced it.
        let last_entry =
            newest.and_then(|run| run.records.iter().rfind(|it| matches!(it.content, Content::Entry(_))));
        let later =
            last_entry.map_or(newest.map_or(0, |run| run.first().at.segment), |record| record.at.segment + 1);
        let named = self.segments[later..].iter().filter_map(|(name, _)| {
            let index = name.first_index.checked_sub(1)?;
            let is_replaced = superseded.iter().any(|superseded| superseded.indices.contains(&index))
                && self.damages.iter().all(|damage| damage.segment != *name);
            (!is_replaced).then_some(index)
        });
        let last_index = named.fold(last_index.max(self.base.named_index), u64::max);

        let mut learner_limits: Vec<LearnerLimit> = Vec::new();
        for record in used.iter().flat_map(|run| &run.records) {
            if let Content::State(_, limit) = record.content {
                learner_limits.extend(limit);
            }
        }
        learner_limits.sort_by_key(|limit| limit.upto);
        Account {
            owner: self.owner,
            start: self.base.start.index,
            commit,
            lost: holes(self.base.start.index, &kept, last_index),
            end: self.end(newest, is_whole, &damages, &strays),
            kept,
            superseded,
            strays,
            mended: used.iter().flat_map(|run| run.mended.iter().cloned()).collect(),
            damages,
            learner_limits,
        }
    }

    /// Returns the run of records that the member wrote last, and whether it is the WAL's true end, clean or torn.
    fn newest(&self) -> (Option<&'a Run>, bool) {
        let mut newest: Option<&Run> = None;
        for &(run, _) in self.runs.iter().filter(|(_, origin)| *origin == Origin::Ours) {
            if newest.is_none_or(|newest| !is_older(run, newest)) {
                if self.ends_wal(run) {
                    return (Some(run), true);
                }
                newest = Some(run);
            }
        }
        (newest, self.bugs.has(SeededBug::SalvageHidesDamagedEnd))
    }

    /// Whether `run` is the WAL's true end: only a torn write and stale or foreign disk blocks follow it.
    fn ends_wal(&self, run: &Run) -> bool {
        let (last, Position { segment, offset: at }) = (run.last(), run.last().end());
        let [(name, bytes)] = &self.segments[segment..] else { return false };
        // A run that looks older than a preceding run may be a misdirected write that overwrote the WAL's true end.
        let term = |run: &Run| {
            let (entry, state) = (run.entries().next_back(), run.states().next_back());
            entry.map(|entry| entry.term).max(state.map(|state| state.term))
        };
        let mut earlier = self
            .runs
            .iter()
            .filter(|(other, origin)| other.last().at < last.at && *origin != Origin::Foreign);
        if earlier.any(|(other, _)| is_older(run, other) || term(run) < term(other)) {
            return false;
        }
        let boundary = run.records.iter().rfind(|it| it.at.segment == segment && it.stamp.may_end_write());
        let indices = run.entries().map(|entry| entry.index).chain(run.marks().map(|mark| mark.index));
        let end = tear::End {
            at,
            write_start: boundary.map_or(0, |record| record.end().offset),
            stamp: last.stamp,
            crc: last.crc,
            last_index: indices.max().map_or(u64::MAX, |index| index.max(name.first_index.saturating_sub(1))),
        };
        // A disk block directly after the run may have overwritten its continuation. So ignore leftover blocks only
        // after the zeros or the torn frame that end the run.
        let from = Header::read(bytes, at).map_or((at + 1).next_multiple_of(SECTOR), |torn| torn.next());
        let later = self.runs.iter().filter(|(other, _)| other.last().at > last.at);
        let (leftovers, others): (Vec<_>, Vec<_>) =
            later.partition(|(other, origin)| is_leftover(other, *origin, run));
        // The torn frame comes from a misdirected write if this member's later records lie inside its body, or an
        // earlier run ends with the same CRC.
        let is_in_body =
            |(other, origin): &(&Run, Origin)| *origin == Origin::Ours && span(other, segment).start < from;
        let ends_alike =
            |(other, _): &(&Run, Origin)| other.last().at < last.at && other.last().crc == last.crc;
        if !run.is_followed_by_zeros && (others.iter().any(is_in_body) || self.runs.iter().any(ends_alike)) {
            return false;
        }
        let blocks = leftovers.iter().map(|(leftover, _)| {
            let Range { start, end } = span(leftover, segment);
            let others = || others.iter().map(|(other, _): &(&Run, Origin)| span(other, segment));
            let before = others().map(|other| other.end).filter(|other| *other <= start);
            let after = others().map(|other| other.start).filter(|other| *other >= end);
            before.fold(from.max(start / BLOCK * BLOCK), usize::max)
                ..after.fold(end.next_multiple_of(BLOCK), usize::min)
        });
        tear::is_interrupted(bytes, &end, &blocks.collect::<Vec<_>>(), SeededBugs::NONE)
    }

    fn end(&self, newest: Option<&Run>, is_whole: bool, damages: &[Damage], strays: &[Stray]) -> End {
        let Some(newest) = newest else {
            let first = Position { segment: 0, offset: 0 };
            return if self.segments.is_empty() {
                End::NoLog
            } else {
                End::Damaged(self.damage(first, Why::Frame))
            };
        };
        let end = self.damage(newest.last().end(), Why::Frame);
        let is_before = |damage: &&Damage| (damage.segment, damage.offset) < (end.segment, end.offset);
        if !is_whole {
            return End::Damaged(damages.iter().find(|damage| !is_before(damage)).cloned().unwrap_or(end));
        }
        let indices = newest.entries().map(|entry| entry.index).chain(newest.marks().map(|mark| mark.index));
        let named = self.segments[newest.last().at.segment].0.first_index.saturating_sub(1);
        // A single disk block after a damaged region may be a misdirected write that overwrote the WAL's true end.
        let is_one_block = newest.bytes() <= BLOCK;
        // Hard states alone do not tell how many entries a damaged region before them held.
        let is_counted = newest.entries().next().is_some() || newest.head.is_some();
        // Entries below the index in their segment's name may be a misdirected write that overwrote the WAL's true end.
        let is_in_place = newest.entries().next_back().is_none_or(|last| last.index > named);
        // This member's unused records within or after the newest run count as a torn write or a stale block only if
        // nothing else is damaged. Otherwise they may be remains of the true end, partly overwritten by a misdirected
        // write.
        let first = self.damage(newest.first().at, Why::Frame);
        let is_near = |stray: &Stray| {
            stray.kind != StrayKind::Foreign && (stray.segment, stray.offset) > (first.segment, first.offset)
        };
        if let Some(damage) = damages.last().filter(|_| strays.iter().any(is_near)) {
            return End::Damaged(damage.clone());
        }
        match damages.iter().rfind(is_before) {
            Some(hole) if is_one_block || !is_counted || !is_in_place => End::Damaged(hole.clone()),
            // The WAL must have been longer: the member wrote either the checkpoint's entries or its snapshot record.
            _ if indices.fold(named, u64::max) < self.base.start.index => {
                End::Damaged(Damage { why: Why::SnapshotMissing, ..end })
            }
            _ => End::Whole,
        }
    }

    fn damage(&self, Position { segment, offset }: Position, why: Why) -> Damage {
        Damage { segment: self.segments[segment].0, offset: offset as u64, why }
    }
}

/// The byte range that a run occupies in its last segment.
fn span(run: &Run, segment: usize) -> Range<usize> {
    let first = run.first().at;
    (if first.segment == segment { first.offset } else { 0 })..run.last().end().offset
}

/// Whether `run` is foreign or stale data, and so cannot be a continuation of `newest`.
fn is_leftover(run: &Run, origin: Origin, newest: &Run) -> bool {
    match origin {
        Origin::Foreign => true,
        Origin::Copy => !is_older(newest, run),
        Origin::Ours | Origin::Unverified => is_older(run, newest),
    }
}

/// Whether terms and indices show that `run` was written before `other`, regardless of their file positions.
fn is_older(run: &Run, other: &Run) -> bool {
    let last_state = |run: &Run| run.states().next_back().map(|state| (state.term, state.commit));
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
fn judge(run: &Run, kept: &[Entry], start: u64, commit: u64) -> StrayKind {
    let held =
        |entry: &Entry| kept.binary_search_by_key(&entry.index, |kept| kept.index).ok().map(|at| &kept[at]);
    let last_index = kept.last().map_or(0, |entry| entry.index).max(commit);
    // A leader creates one entry per index, so a different entry with the same index and term is from another cluster.
    if run.entries().any(|entry| held(entry).is_some_and(|held| held.term == entry.term && held != entry)) {
        StrayKind::Foreign
    } else if run.states().all(|state| state.commit <= last_index)
        && run.entries().all(|entry| {
            entry.index <= start
                || held(entry).is_some_and(|held| held.term >= entry.term || held.index <= commit)
        })
    {
        StrayKind::Stale
    } else {
        StrayKind::Unverified
    }
}

/// The index ranges in `start + 1..=last` that are missing from `kept`.
fn holes(start: u64, kept: &[Entry], last: u64) -> Vec<RangeInclusive<u64>> {
    let (mut holes, mut next) = (Vec::new(), start + 1);
    for index in kept.iter().map(|entry| entry.index).chain([last.saturating_add(1)]) {
        holes.extend((next < index).then(|| next..=index - 1));
        next = index.saturating_add(1);
    }
    holes
}
