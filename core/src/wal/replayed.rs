//! The content of a replayed WAL, and whether a member can start from it.
#![deny(clippy::indexing_slicing)]
use super::{
    LearnerLimit, SegmentName,
    damage::{Damage, DamageReason},
    frame::WriteStamp,
};
use alloc::{collections::BTreeSet, vec::Vec};
use detcd_proto::{etcdserverpb::Metadata, raftpb, walpb};

// Not in `Limits`: part of a format, or a unit.
/// The term of the entries that bootstrap a cluster. The first leader is elected in a later term, so this term has no
/// key changes and no election.
pub const BOOTSTRAP_TERM: u64 = 1;

/// The content of a WAL after replay, and the position at which to continue writing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReplayedWal {
    pub metadata: Metadata,
    /// The last hard state in the WAL; all zero if none was written.
    pub hard_state: raftpb::HardState,
    /// The newest entries with consecutive indexes. They start at index 1 unless older entries were removed.
    pub entries: Vec<raftpb::Entry>,
    /// The index gap before `entries`, left by installing a snapshot from the leader.
    pub gap: Option<IndexGap>,
    /// If the member has lost entries: the highest index that it once had and may have acknowledged. Otherwise 0. Once
    /// `entries` reaches this index again, the member has every committed entry that it lost.
    pub lost_upto_index: u64,
    /// No entry after this index has been overwritten or discarded by a later entry.
    pub overwritten_upto: u64,
    /// The highest index of any entry in the files, also of those that `entries` omits.
    pub highest_index: u64,
    /// The checkpoint marks (etcd's snapshot records) in write order. A new WAL starts with a mark at index 0.
    pub snapshots: Vec<walpb::Snapshot>,
    /// The indexes of the marks that a purge up to their own index would remove. Segment names fall below older marks
    /// while a member that lost its state refills its log.
    pub purgeable_marks: BTreeSet<u64>,
    /// The position of the snapshot, if the cluster was created by `snapshot restore`. The entries up to it only add
    /// the members; the data is in the snapshot.
    pub restored_snapshot: Option<CheckpointPosition>,
    /// The learner limits in force when learners were added, by ascending index. Empty in a WAL that etcd wrote.
    pub learner_limits: Vec<LearnerLimit>,
    pub tail: WalTail,
}

/// A jump in the indexes of two successive WAL entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexGap {
    pub last_index: u64,
    pub found_index: u64,
}

/// The index and term of the last entry that a checkpoint covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckpointPosition {
    pub index: u64,
    pub term: u64,
}

impl ReplayedWal {
    /// The index of the last entry; 0 if there is none.
    pub fn last_index(&self) -> u64 {
        self.entries.last().map_or(0, |entry| entry.index)
    }

    /// The checkpoints that a member can start from, oldest first. A mark above the commit index is skipped: its write
    /// was interrupted by a power loss.
    pub fn committed_checkpoints(&self) -> impl DoubleEndedIterator<Item = CheckpointPosition> + '_ {
        let commit = self.hard_state.commit;
        let marks = self.snapshots.iter().filter(move |mark| mark.index <= commit);
        marks.map(|mark| CheckpointPosition { index: mark.index, term: mark.term })
    }

    /// Drops the entries because the state that they apply to is lost. Keeps the vote, and records in `lost_upto_index`
    /// how far this member may have acknowledged the log.
    pub fn discard_entries(&mut self) {
        self.lost_upto_index = self.lost_upto_index.max(self.last_index());
        self.entries.clear();
        self.gap = None;
    }

    /// The index of the first state that replay cannot rebuild without a checkpoint: a restored snapshot, or the first
    /// checkpoint of a WAL without entries.
    fn checkpoint_only_index(&self) -> Option<u64> {
        let first_marked = || self.committed_checkpoints().map(|start| start.index).find(|index| *index > 0);
        match self.restored_snapshot {
            Some(restored_snapshot) => Some(restored_snapshot.index),
            None if self.entries.is_empty() => first_marked(),
            None => None,
        }
    }

    /// Whether a state at `start` has committed entries that this WAL has lost with its tail.
    pub fn ends_before(&self, start: CheckpointPosition) -> bool {
        self.committed_checkpoints().all(|mark| mark.index < start.index)
            && (start.index > self.last_index()
                || start.index > self.hard_state.commit
                    && self.entry(start.index).is_some_and(|entry| entry.term != start.term))
    }

    fn entry(&self, index: u64) -> Option<&raftpb::Entry> {
        // Not simulated: an offset that overflows `usize`; impossible on a 64-bit target.
        self.entries.get(usize::try_from(index.checked_sub(self.entries.first()?.index)?).ok()?)
    }

    /// Verifies that the WAL continues the state at `start`: it must have every later entry, and agree about the term.
    pub fn check_continues_from(&self, start: CheckpointPosition) -> Result<(), Damage> {
        let damage =
            |reason| Err(Damage { segment: self.tail.segment, offset: self.tail.valid_bytes, reason });
        if let Some(index) = self.checkpoint_only_index().filter(|index| start.index < *index) {
            return damage(DamageReason::StateOnlyInSnapshot { index });
        }
        let mut marks = self.snapshots.iter().filter(|mark| mark.index == start.index).peekable();
        let checkpoint_entry = self.entry(start.index);
        if marks.peek().is_none() && checkpoint_entry.or(self.entry(start.index.saturating_add(1))).is_none()
        {
            return damage(DamageReason::SnapshotMissing);
        }

        if marks.any(|mark| mark.term != start.term)
            || checkpoint_entry.is_some_and(|checkpoint_entry| checkpoint_entry.term != start.term)
        {
            return damage(DamageReason::SnapshotMismatch);
        }
        match (self.entries.first(), self.gap) {
            // Entries were committed, but the WAL has none of them, so the member cannot start without a checkpoint.
            (None, _) if start == CheckpointPosition::default() && self.hard_state.commit > 0 => {
                damage(DamageReason::IndexGap {
                    last_index: 0,
                    found_index: self.hard_state.commit.saturating_add(1),
                })
            }
            (Some(first), gap) if first.index > start.index.saturating_add(1) => {
                let last_index = gap.map_or(start.index, |gap| gap.last_index.max(start.index));
                damage(DamageReason::IndexGap { last_index, found_index: first.index })
            }
            _ => Ok(()),
        }
    }
}

/// The end of the last WAL segment, where writing continues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalTail {
    pub segment: SegmentName,
    /// The offset after the last complete record. Truncate the file here before appending.
    pub valid_bytes: u64,
    /// The number of bytes after `valid_bytes`, including preallocated zeros.
    pub trailing_bytes: u64,
    /// An incomplete record follows `valid_bytes`.
    pub is_torn: bool,
    /// The running checksum at `valid_bytes`.
    pub crc: u32,
    /// The stamp of the last record, which identifies the disk write that contained it.
    pub stamp: WriteStamp,
}
