//! Writing checkpoints of the state, and when the log before them can go. The pacer says when one is worth its cost.
//!
//! There is one at a time: the state is frozen as a view, written and made durable by the driver, and then marked in
//! the log. Only the mark makes a checkpoint count. The newest two are kept, with the log from the older one on: if
//! the newest cannot be read, the other one and the log make the same state. The governor gives up the older one when
//! the disk needs the room.
use super::{Replica, storage::StorageVersion};
use crate::{Effect, Effects, Moment, Note, SeededBug, checkpoint::LogPosition, store::Holder};
use alloc::{boxed::Box, vec::Vec};
use detcd_proto::{raftpb::SnapshotMetadata, walpb};

const KEPT: usize = 2;
/// The pause after a failure, in election timeouts; it doubles with each further failure.
const RETRY_TIMEOUTS: u64 = 5;
const RETRY_DOUBLINGS_MAX: u32 = 6;

#[derive(Clone, Debug)]
pub struct Checkpoints {
    phase: Phase,
    /// Indexes of the marked checkpoints that can be read, ascending.
    kept: Vec<u64>,
    /// The size of the newest checkpoint, in bytes.
    bytes: u64,
    /// The value of [`Persist::written`](super::Persist::written) when the newest was taken.
    taken_at: u64,
    /// Bytes of the log behind the newest that were written before this start.
    read_back: u64,
    /// Failures since the last success.
    failures: u32,
    /// The newest checkpoint could not be read: write one again, even if no entry was applied since.
    is_newest_lost: bool,
    /// Files to remove at the next settling.
    to_forget: Option<Forgettable>,
    pub storage: StorageVersion,
    /// See [`Pressure::lacks_checkpoint_room`](crate::Pressure::lacks_checkpoint_room).
    pub lacks_room: bool,
}

#[derive(Clone, Debug)]
enum Phase {
    Idle,
    /// The last attempt failed.
    Resting {
        until: Moment,
    },
    /// The driver writes the checkpoint. `taken_at`: as in [`Checkpoints`].
    Writing {
        log_position: LogPosition,
        taken_at: u64,
    },
    /// The checkpoint is durable; the log's next write marks it.
    Written {
        mark: walpb::Snapshot,
    },
    /// The write with the mark is under way.
    Marking {
        mark: walpb::Snapshot,
    },
}

/// The growth of the log since the newest checkpoint.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointBacklog {
    /// The size of that checkpoint, in bytes.
    pub bytes: u64,
    pub entries: u64,
    pub log_bytes: u64,
    pub spills: u32,
    /// Values still move to that checkpoint.
    pub is_relocating: bool,
}

/// Checkpoints and log entries that no start needs any more.
#[derive(Clone, Copy, Debug)]
pub struct Forgettable {
    pub checkpoints_below: u64,
    pub log_upto: u64,
}

impl Checkpoints {
    /// `newest`: index and size of the checkpoint that the state was made from; `read_back`: bytes of the log behind
    /// it.
    pub fn new(newest: Option<(u64, u64)>, read_back: u64) -> Checkpoints {
        Checkpoints {
            phase: Phase::Idle,
            kept: newest.iter().map(|(index, _)| *index).collect(),
            bytes: newest.map_or(0, |(_, bytes)| bytes),
            taken_at: 0,
            read_back,
            failures: 0,
            is_newest_lost: false,
            to_forget: None,
            storage: StorageVersion::default(),
            lacks_room: false,
        }
    }

    /// The checkpoint that the next write of the log marks.
    pub fn mark(&mut self) -> Option<walpb::Snapshot> {
        let Phase::Written { mark } = &self.phase else { return None };
        let mark = mark.clone();
        self.phase = Phase::Marking { mark: mark.clone() };
        Some(mark)
    }

    /// When the next attempt may begin after a failure.
    pub fn due(&self) -> Option<Moment> {
        match self.phase {
            Phase::Resting { until } => Some(until),
            Phase::Idle | Phase::Writing { .. } | Phase::Written { .. } | Phase::Marking { .. } => None,
        }
    }

    /// The state was replaced by a leader's snapshot, which is marked already. No older checkpoint or log entry leads
    /// there.
    pub fn restored(&mut self, index: u64, bytes: u64, written: u64) {
        self.kept = Vec::from([index]);
        self.is_newest_lost = false;
        (self.bytes, self.taken_at, self.read_back, self.failures) = (bytes, written, 0, 0);
        if matches!(self.phase, Phase::Written { .. }) {
            self.phase = Phase::Idle;
        }
        self.to_forget = Some(Forgettable { checkpoints_below: index, log_upto: index });
    }

    /// This checkpoint cannot be read from the disk. Its contents are still in memory.
    pub fn lost(&mut self, index: u64, retry_at: Moment) {
        if index == self.newest() {
            self.is_newest_lost = true;
            if matches!(self.phase, Phase::Idle) {
                self.phase = Phase::Resting { until: retry_at };
            }
        }
    }

    pub fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    pub fn is_under_way(&self) -> bool {
        !matches!(self.phase, Phase::Idle | Phase::Resting { .. })
    }

    /// Gives up all that a start from the newest checkpoint does not need.
    pub fn drop_older(&mut self) {
        let newest = self.newest();
        if newest > 0 && !self.is_newest_lost {
            self.kept = Vec::from([newest]);
            self.to_forget = Some(Forgettable { checkpoints_below: newest, log_upto: newest });
        }
    }

    pub fn is_writing(&self) -> bool {
        matches!(self.phase, Phase::Writing { .. })
    }

    /// The index of the newest checkpoint; 0 if there is none.
    pub fn newest(&self) -> u64 {
        self.kept.last().copied().unwrap_or(0)
    }

    /// A replay has corrected the length of its last write, behind which a checkpoint may have been taken.
    pub fn move_log_end(&mut self, replayed: u64, recorded: u64) {
        let writing =
            if let Phase::Writing { taken_at, .. } = &mut self.phase { Some(taken_at) } else { None };
        for taken_at in writing.into_iter().chain([&mut self.taken_at]).filter(|at| **at == replayed) {
            *taken_at = recorded;
        }
    }
}

impl Replica {
    /// Takes a checkpoint if one is due.
    pub(super) fn take_checkpoint(&mut self, now: Moment, effects: &mut Effects) {
        match self.checkpoints.phase {
            Phase::Idle => {}
            Phase::Resting { until } if until <= now => self.checkpoints.phase = Phase::Idle,
            Phase::Resting { .. } | Phase::Writing { .. } | Phase::Written { .. } | Phase::Marking { .. } => {
                return;
            }
        }
        let newest = self.checkpoints.newest();
        let written = self.persist.written();
        let is_due = self.pace.checkpoint || self.is_old_checkpoint_due(now);
        // While a leader's snapshot is installed, Raft's membership is ahead of the state.
        let is_lost = self.checkpoints.is_newest_lost;
        let may = (self.applied > newest || is_lost) && !self.install.is_restoring();
        let is_too_new = self.checkpoints.storage.above_cluster().is_some();
        if !may
            || self.checkpoints.lacks_room
            || !(is_due || is_lost || is_too_new || self.raft.lacks_snapshot())
        {
            return;
        }
        let mut view = self.view();
        let mut log_position = self.log_position();
        effects.note(Note::CheckpointTaken {
            member: self.config.me.id,
            applied: self.applied,
            newest,
            count: self.config.snapshot_count,
        });
        // Two seeded bugs take the view or the position from an earlier update, so that they do not match.
        let updates = self.update.iter().chain(&self.previous_update).map(|update| &**update);
        let mut earlier =
            updates.filter(|update| (newest + 1..self.applied).contains(&update.raft_status.applied));
        if let Some(before) = earlier.next() {
            if self.config.bugs.has(SeededBug::ConsistentIndexOutsideTxn) {
                view = before.view.clone();
            }
            if self.config.bugs.has(SeededBug::ReadonlyEntryKeepsIndex)
                && before.view.keyspace.revision() == self.state.revision()
            {
                log_position.index = before.raft_status.applied;
                log_position.term = self.raft.entry_term(log_position.index).unwrap_or(log_position.term);
            }
        }
        effects.push(Effect::WriteCheckpoint {
            view: Box::new(view),
            log_position: Box::new(log_position.clone()),
        });
        self.checkpoints.storage.taken();
        self.memory.checkpoint_taken();
        self.checkpoints.phase = Phase::Writing { log_position, taken_at: written };
    }

    /// Whether a seeded bug needs the update before the last.
    pub(super) fn checkpoints_stale_state(&self) -> bool {
        self.config.bugs.has(SeededBug::ConsistentIndexOutsideTxn)
            || self.config.bugs.has(SeededBug::ReadonlyEntryKeepsIndex)
    }

    /// `None` while no checkpoint can begin.
    pub(super) fn checkpoint_backlog(&self) -> Option<CheckpointBacklog> {
        let may = self.checkpoints.is_idle() && !self.install.is_restoring() && !self.is_founding;
        (may && !self.checkpoints.lacks_room).then(|| self.since_checkpoint())
    }

    /// The applied state and its place in the log, for a member that stops. `None` if there is no consistent state.
    pub fn final_state(&self) -> Option<(crate::View, LogPosition)> {
        let is_consistent = self.applied > 0 && !self.install.is_restoring() && !self.is_founding;
        is_consistent.then(|| (self.view(), self.log_position()))
    }

    pub(super) fn since_checkpoint(&self) -> CheckpointBacklog {
        let Checkpoints { bytes, taken_at, read_back, .. } = self.checkpoints;
        CheckpointBacklog {
            bytes,
            entries: self.applied - self.checkpoints.newest(),
            log_bytes: self.persist.written() - taken_at + read_back,
            spills: self.memory.spills,
            is_relocating: self.state.store.is_relocating(Holder::Checkpoint),
        }
    }

    /// The driver has written the checkpoint, and it is durable. Returns whether it is of the present state's past.
    pub(super) fn checkpoint_done(&mut self, index: u64, bytes: u64) -> bool {
        let phase = core::mem::replace(&mut self.checkpoints.phase, Phase::Idle);
        let Phase::Writing { log_position: LogPosition { index: asked, term, conf_state }, taken_at } = phase
        else {
            panic!("only a checkpoint that was asked for can be done")
        };
        assert_eq!(index, asked, "the checkpoint that was asked for is done");
        let newest = self.checkpoints.newest();
        let is_again = index == newest && self.checkpoints.is_newest_lost;
        if index <= newest && !is_again {
            // A leader's snapshot has replaced the state meanwhile. The next `Forget` removes this checkpoint.
            return false;
        }
        self.checkpoints.bytes = bytes;
        self.checkpoints.taken_at = taken_at;
        self.checkpoints.read_back = 0;
        self.checkpoints.failures = 0;
        if core::mem::take(&mut self.checkpoints.is_newest_lost) && !is_again {
            // A start cannot rely on the unreadable one.
            self.checkpoints.kept.pop();
        }
        let mark = walpb::Snapshot { index, term, conf_state: Some(conf_state) };
        self.checkpoints.phase = Phase::Written { mark };
        self.notes.push(Note::CheckpointSaved { index });
        true
    }

    /// The driver could not write the checkpoint and has removed what there was of it. The log is complete, so
    /// nothing is lost.
    pub(super) fn checkpoint_failed(&mut self, now: Moment, index: u64) {
        assert!(
            matches!(&self.checkpoints.phase, Phase::Writing { log_position, .. } if log_position.index == index),
            "only a checkpoint that is being written can fail"
        );
        let doublings = self.checkpoints.failures.min(RETRY_DOUBLINGS_MAX);
        let wait = self.config.election_timeout.times(RETRY_TIMEOUTS << doublings);
        self.checkpoints.failures = self.checkpoints.failures.saturating_add(1);
        self.checkpoints.phase = Phase::Resting { until: now + wait };
    }

    /// The mark is durable: the checkpoint counts, and the ones it replaces can go.
    pub(super) fn checkpoint_marked(&mut self) {
        let phase = core::mem::replace(&mut self.checkpoints.phase, Phase::Idle);
        let Phase::Marking { mark } = phase else { panic!("only a mark on its way can arrive") };
        let walpb::Snapshot { index, term, conf_state } = mark;
        let conf_state = conf_state.unwrap_or_default();
        self.checkpoints.storage.marked();
        self.raft.has_snapshot(SnapshotMetadata { conf_state, index, term });
        let kept = &mut self.checkpoints.kept;
        if kept.last() != Some(&index) {
            kept.push(index);
        }
        kept.drain(..kept.len().saturating_sub(KEPT));
        let catch_up_from = index.saturating_sub(self.config.snapshot_catchup_entries);
        let before = self.raft.first_index();
        let first = self.raft.forget(catch_up_from);
        if first > before {
            self.notes.push(Note::LogCompacted { index: first - 1 });
        }
        // The log is replaced only if there is a second checkpoint to fall back to.
        if let [older, _] = kept[..] {
            let log_upto = older.min(catch_up_from);
            self.checkpoints.to_forget = Some(Forgettable { checkpoints_below: older, log_upto });
        } else if self.config.bugs.has(SeededBug::ForgetsTooMuch) {
            self.checkpoints.to_forget = Some(Forgettable { checkpoints_below: index, log_upto: index });
        }
    }

    pub(super) fn forget(&mut self, effects: &mut Effects) {
        // Only the old log shows what this member may have acknowledged.
        if self.raft.lacks_tail() && !self.config.bugs.has(SeededBug::VotePromiseForgotten) {
            return;
        }
        if let Some(Forgettable { checkpoints_below, log_upto }) = self.checkpoints.to_forget.take() {
            effects.push(Effect::Forget { checkpoints_below, log_upto });
        }
    }
}

crate::saved::saved!(struct Checkpoints {
    phase, kept, bytes, taken_at, read_back, failures, is_newest_lost, to_forget, storage
} since 6 { lacks_room });
crate::saved::saved!(enum Phase {
    0 Idle {}
    1 Resting { until: until }
    2 Writing { log_position: log_position, taken_at: taken_at }
    3 Written { mark: mark }
    4 Marking { mark: mark }
});
crate::saved::saved!(struct Forgettable { checkpoints_below, log_upto });
