//! The content of a log, and whether a member can start from it.
#![deny(clippy::indexing_slicing)]
use super::{
    LearnerLimit, SegmentName,
    damage::{Damage, Why},
    frame::Stamp,
};
use alloc::vec::Vec;
use detcd_proto::{etcdserverpb::Metadata, raftpb, walpb};

/// The term of the entries that bootstrap a cluster. Its first leader is elected in a later one, so no entry of this
/// term changes a key and no member votes in it.
pub const FOUNDING_TERM: u64 = 1;

/// The content of a log, and where to continue writing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Replayed {
    pub metadata: Metadata,
    /// All zero if none was written.
    pub hard_state: raftpb::HardState,
    /// The newest run of indices without a gap. It begins at 1 unless older entries were removed.
    pub entries: Vec<raftpb::Entry>,
    /// The gap before that run: a member that installed its leader's snapshot continues after it.
    pub gap: Option<Gap>,
    /// The member once had, and may have acknowledged, every entry up to here, and has lost some of them; 0 if it
    /// lost none. Once `entries` reaches this index again, it holds every committed one.
    pub forgotten: u64,
    /// The marks of checkpoints, in the order written. The first log has one at 0.
    pub snapshots: Vec<walpb::Snapshot>,
    /// The cluster was restored from a snapshot, which holds the state at this entry. The entries up to here only
    /// name the members.
    pub restored: Option<Start>,
    /// The limits under which learners were added, ascending; none in a log that etcd wrote.
    pub learner_limits: Vec<LearnerLimit>,
    pub tail: Tail,
}

/// An entry that does not follow the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    pub have: u64,
    pub found: u64,
}

/// The last entry that a checkpoint holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Start {
    pub index: u64,
    pub term: u64,
}

impl Replayed {
    /// The index of the last entry; 0 if there is none.
    pub fn last_index(&self) -> u64 {
        self.entries.last().map_or(0, |entry| entry.index)
    }

    /// The checkpoints that a member can start from, oldest first: marks whose index is committed. A mark beyond that
    /// was being written when the power failed.
    pub fn starts(&self) -> impl DoubleEndedIterator<Item = Start> + '_ {
        let commit = self.hard_state.commit;
        let marks = self.snapshots.iter().filter(move |mark| mark.index <= commit);
        marks.map(|mark| Start { index: mark.index, term: mark.term })
    }

    /// Drops the entries because the state before them is lost. The vote stays, and so does the promise that this
    /// member had every entry up to the last one.
    pub fn forget_entries(&mut self) {
        self.forgotten = self.forgotten.max(self.last_index());
        self.entries.clear();
        self.gap = None;
    }

    /// The first state that only a checkpoint holds: that of a restored snapshot, or the first marked one in a log
    /// without entries.
    fn image_only_index(&self) -> Option<u64> {
        let first_marked = || self.starts().map(|start| start.index).find(|index| *index > 0);
        match self.restored {
            Some(restored) => Some(restored.index),
            None if self.entries.is_empty() => first_marked(),
            None => None,
        }
    }

    /// Whether the log continues a checkpoint at `start`: it has the checkpoint's mark and every entry after it.
    pub fn check(&self, start: Start) -> Result<(), Damage> {
        let damage = |why| Err(Damage { segment: self.tail.segment, offset: self.tail.good_bytes, why });
        if let Some(index) = self.image_only_index().filter(|index| start.index < *index) {
            return damage(Why::ImageOnly { index });
        }
        let mut marks = self.snapshots.iter().filter(|mark| mark.index == start.index).peekable();
        // A member that lost its state and received the log from its first entry has no mark at 0.
        let is_whole =
            start == Start::default() && self.entries.first().is_some_and(|first| first.index == 1);
        if marks.peek().is_none() && !is_whole {
            return damage(Why::SnapshotMissing);
        }
        let held = self.entries.first().and_then(|first| start.index.checked_sub(first.index));
        let held = held.and_then(|place| self.entries.get(usize::try_from(place).ok()?));
        if marks.any(|mark| mark.term != start.term) || held.is_some_and(|held| held.term != start.term) {
            return damage(Why::SnapshotMismatch);
        }
        match (self.entries.first(), self.gap) {
            // Only a checkpoint held the committed entries.
            (None, _) if start == Start::default() && self.hard_state.commit > 0 => {
                damage(Why::Gap { have: 0, found: self.hard_state.commit.saturating_add(1) })
            }
            (Some(first), gap) if first.index > start.index.saturating_add(1) => {
                let have = gap.map_or(start.index, |gap| gap.have.max(start.index));
                damage(Why::Gap { have, found: first.index })
            }
            _ => Ok(()),
        }
    }
}

/// The end of the last segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tail {
    pub segment: SegmentName,
    /// The end of the last whole record, in bytes. Cut the file here before appending.
    pub good_bytes: u64,
    /// The bytes after `good_bytes`, zeros of a preallocated file included.
    pub extra_bytes: u64,
    /// An incomplete record follows the good bytes.
    pub torn: bool,
    /// The running checksum at `good_bytes`.
    pub crc: u32,
    /// The write that the last record belongs to.
    pub stamp: Stamp,
}
