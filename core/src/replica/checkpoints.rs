//! Takes checkpoints of the state and decides when older WAL files can be purged. The pacer decides when a checkpoint
//! is worth its cost.
//!
//! One checkpoint is in progress at a time: the driver writes and fsyncs an immutable view, and a snapshot record in
//! the WAL (the "mark") then makes it valid. The newest two checkpoints are kept, with the WAL since the older, so that
//! recovery can fall back if the newest is unreadable. The governor drops the older checkpoint when disk space is
//! short.
use super::{Replica, storage::StorageVersion};
use crate::{Effect, Effects, Moment, Note, SeededBug, checkpoint::LogPosition, store::Holder};
use alloc::{boxed::Box, vec::Vec};
use detcd_proto::{raftpb::SnapshotMetadata, walpb};

const KEPT: usize = 2;
/// The initial backoff after a failed checkpoint, in election timeouts. Doubles with each further failure.
const RETRY_TIMEOUTS: u64 = 5;
const RETRY_DOUBLINGS_MAX: u32 = 6;

#[derive(Clone, Debug)]
pub struct Checkpoints {
    phase: Phase,
    /// The log indexes of the valid, readable checkpoints, ascending.
    kept: Vec<u64>,
    /// The size of the newest checkpoint, in bytes.
    bytes: u64,
    /// The value of [`WalWrites::bytes_written`](super::WalWrites::bytes_written) when the newest checkpoint was taken.
    taken_at: u64,
    /// WAL bytes written after the newest checkpoint but before this process started.
    read_back: u64,
    /// The number of consecutive failed checkpoint attempts.
    failures: u32,
    /// The newest checkpoint is unreadable, so write another even if no entry was applied since.
    is_newest_lost: bool,
    /// The checkpoints and WAL files to delete at the end of the turn.
    to_forget: Option<Forgettable>,
    pub storage: StorageVersion,
    /// Whether the disk has no space for another checkpoint, as reported by the last [`Pressure`](crate::Pressure).
    pub lacks_room: bool,
}

#[derive(Clone, Debug)]
enum Phase {
    Idle,
    /// The last checkpoint attempt failed. The next may start at `until`.
    Resting {
        until: Moment,
    },
    /// The driver is writing the checkpoint, which was taken when `wal_offset` bytes had been written to the WAL.
    Writing {
        log_position: LogPosition,
        taken_at: u64,
    },
    /// The checkpoint file is durable. The next WAL write will record it.
    Written {
        mark: walpb::Snapshot,
    },
    /// The WAL write that records the checkpoint is in flight.
    Marking {
        mark: walpb::Snapshot,
    },
}

/// The growth of the log since the newest checkpoint.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointBacklog {
    /// The size of the newest checkpoint, in bytes.
    pub bytes: u64,
    pub entries: u64,
    pub log_bytes: u64,
    pub spills: u32,
    /// Whether values are still being relocated to the newest checkpoint's mmap.
    pub is_relocating: bool,
}

/// The checkpoints and WAL entries that recovery no longer needs.
#[derive(Clone, Copy, Debug)]
pub struct Forgettable {
    pub checkpoints_below: u64,
    pub log_upto: u64,
}

impl Checkpoints {
    /// `newest` is the index and size of the checkpoint that the state was loaded from. `recovered_wal_bytes` is the
    /// size of the WAL after that checkpoint.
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

    /// Returns the snapshot record for the next WAL write, if a durable checkpoint is waiting to be recorded.
    pub fn mark(&mut self) -> Option<walpb::Snapshot> {
        let Phase::Written { mark } = &self.phase else { return None };
        let mark = mark.clone();
        self.phase = Phase::Marking { mark: mark.clone() };
        Some(mark)
    }

    /// When the backoff after a failed checkpoint expires.
    pub fn due(&self) -> Option<Moment> {
        match self.phase {
            Phase::Resting { until } => Some(until),
            Phase::Idle | Phase::Writing { .. } | Phase::Written { .. } | Phase::Marking { .. } => None,
        }
    }

    /// Makes a leader's snapshot, already recorded in the WAL, the only checkpoint. Older checkpoints and entries
    /// cannot reproduce its state, so they are purged.
    pub fn restored(&mut self, index: u64, bytes: u64, written: u64) {
        self.kept = Vec::from([index]);
        self.is_newest_lost = false;
        (self.bytes, self.taken_at, self.read_back, self.failures) = (bytes, written, 0, 0);
        if matches!(self.phase, Phase::Written { .. }) {
            self.phase = Phase::Idle;
        }
        self.to_forget = Some(Forgettable { checkpoints_below: index, log_upto: index });
    }

    /// Schedules a rewrite from memory if the unreadable checkpoint at `index` is the newest.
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

    /// Schedules the deletion of all files that recovery from the newest checkpoint does not need.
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

    /// When replaying a recording, corrects the WAL offset of a checkpoint taken right after the last write, whose
    /// length may differ from the recorded length.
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
        // Take no checkpoint while installing a leader's snapshot: Raft's membership is then ahead of the state.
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

    /// Whether a seeded bug checkpoints stale state, and so needs the previous state update to be retained.
    pub(super) fn checkpoints_stale_state(&self) -> bool {
        self.config.bugs.has(SeededBug::ConsistentIndexOutsideTxn)
            || self.config.bugs.has(SeededBug::ReadonlyEntryKeepsIndex)
    }

    /// The log growth since the newest checkpoint, or `None` while no checkpoint can start.
    pub(super) fn checkpoint_backlog(&self) -> Option<CheckpointBacklog> {
        let may = self.checkpoints.is_idle() && !self.install.is_restoring() && !self.is_founding;
        (may && !self.checkpoints.lacks_room).then(|| self.since_checkpoint())
    }

    /// The applied state and its log position at shutdown. `None` if there is no consistent state.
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

    /// Handles a checkpoint that the driver has made durable. Returns false if a leader's snapshot has superseded it.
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
            // Recovery cannot fall back to the unreadable checkpoint, so stop retaining it.
            self.checkpoints.kept.pop();
        }
        let mark = walpb::Snapshot { index, term, conf_state: Some(conf_state) };
        self.checkpoints.phase = Phase::Written { mark };
        self.notes.push(Note::CheckpointSaved { index });
        true
    }

    /// Backs off after the driver failed to write a checkpoint and deleted the partial files. No data is lost, because
    /// the WAL is complete.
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

    /// Called once the checkpoint's WAL record is durable. Compacts the log and schedules the purge of superseded
    /// files.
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
        // Purge the WAL only if there is a second checkpoint to fall back to.
        if let [older, _] = kept[..] {
            let log_upto = older.min(catch_up_from);
            self.checkpoints.to_forget = Some(Forgettable { checkpoints_below: older, log_upto });
        } else if self.config.bugs.has(SeededBug::ForgetsTooMuch) {
            self.checkpoints.to_forget = Some(Forgettable { checkpoints_below: index, log_upto: index });
        }
    }

    pub(super) fn forget(&mut self, effects: &mut Effects) {
        // After a loss of entries, keep the old WAL: it is the only evidence of what this member may have acked.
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
