//! Takes checkpoints of the state and decides when older WAL files can be purged. The pacer decides when a checkpoint
//! is worth its cost.
//!
//! One checkpoint is in progress at a time: the driver commits a view to the backend and writes a `.snap` file, and a
//! snapshot record in the WAL (the "mark") then makes it valid. The WAL since the last checkpoint but one is kept, so
//! that recovery can fall back to the backend's older meta page. The governor drops it when disk space is short.
use super::{Replica, storage::StorageVersion};
use crate::{Effect, Effects, Moment, Note, checkpoint::LogPosition, seeded};
use alloc::{boxed::Box, vec::Vec};
use detcd_proto::{raftpb::SnapshotMetadata, walpb};

// Not in `Limits`: simulated inputs fall on both sides.
const CHECKPOINTS_RETAINED: usize = 2;
// Not in `Limits`: relative to a setting or a measurement.
/// The initial backoff after a failed checkpoint, in election timeouts. Doubles with each further failure.
const BACKOFF_ELECTION_TIMEOUTS: u64 = 5;

#[derive(Clone, Debug)]
pub struct Checkpoints {
    phase: Phase,
    /// The log indexes of the valid, readable checkpoints, ascending.
    retained_indexes: Vec<u64>,
    /// The size of the newest checkpoint, in bytes.
    newest_bytes: u64,
    /// The value of [`WalWrites::bytes_written`](super::WalWrites::bytes_written) when the newest checkpoint was taken.
    wal_offset: u64,
    /// WAL bytes written after the newest checkpoint but before this process started.
    recovered_wal_bytes: u64,
    /// The number of consecutive failed checkpoint attempts.
    failures: u32,
    /// The newest checkpoint is unreadable, so write another even if no entry was applied since.
    is_newest_unreadable: bool,
    /// The checkpoints and WAL files to delete at the end of the turn.
    pending_purge: Option<PurgeBounds>,
    /// The last purge, if it has spared a part of the WAL for a peer.
    deferred_purge: Option<PurgeBounds>,
    pub storage_version: StorageVersion,
    /// Whether the disk has no space for another checkpoint, as reported by the last [`Pressure`](crate::Pressure).
    pub lacks_disk_space: bool,
    /// A request of this turn's [`Pressure`](crate::Pressure).
    pub streams_snapshot: bool,
}

#[derive(Clone, Debug)]
enum Phase {
    Idle,
    /// The last checkpoint attempt failed. The next may start at `until`.
    Backoff {
        until: Moment,
    },
    /// The driver is writing the checkpoint, which was taken when `wal_offset` bytes had been written to the WAL.
    Writing {
        log_position: LogPosition,
        wal_offset: u64,
    },
    /// The checkpoint file is durable. The next WAL write will record it.
    AwaitingWalRecord {
        mark: walpb::Snapshot,
    },
    /// The WAL write that records the checkpoint is in flight.
    WritingWalRecord {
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
}

/// The checkpoints and WAL entries that recovery no longer needs.
#[derive(Clone, Copy, Debug)]
pub struct PurgeBounds {
    pub checkpoints_below: u64,
    pub log_upto: u64,
}

impl Checkpoints {
    /// `newest` is the index and size of the checkpoint that the state was loaded from. `recovered_wal_bytes` is the
    /// size of the WAL after that checkpoint.
    pub fn new(newest: Option<(u64, u64)>, recovered_wal_bytes: u64) -> Checkpoints {
        Checkpoints {
            phase: Phase::Idle,
            retained_indexes: newest.iter().map(|(index, _)| *index).collect(),
            newest_bytes: newest.map_or(0, |(_, bytes)| bytes),
            wal_offset: 0,
            recovered_wal_bytes,
            failures: 0,
            is_newest_unreadable: false,
            pending_purge: None,
            deferred_purge: None,
            storage_version: StorageVersion::default(),
            lacks_disk_space: false,
            streams_snapshot: false,
        }
    }

    /// Returns the snapshot record for the next WAL write, if a durable checkpoint is waiting to be recorded.
    pub fn take_wal_record(&mut self) -> Option<walpb::Snapshot> {
        let Phase::AwaitingWalRecord { mark } = &self.phase else { return None };
        let mark = mark.clone();
        self.phase = Phase::WritingWalRecord { mark: mark.clone() };
        Some(mark)
    }

    /// When the backoff after a failed checkpoint expires.
    pub fn retry_deadline(&self) -> Option<Moment> {
        match self.phase {
            Phase::Backoff { until } => Some(until),
            Phase::Idle
            | Phase::Writing { .. }
            | Phase::AwaitingWalRecord { .. }
            | Phase::WritingWalRecord { .. } => None,
        }
    }

    /// Makes a leader's snapshot, already recorded in the WAL, the only checkpoint. Older checkpoints and entries
    /// cannot reproduce its state, so they are purged.
    pub fn on_snapshot_restored(&mut self, index: u64, bytes: u64, wal_bytes_written: u64) {
        self.retained_indexes = Vec::from([index]);
        self.is_newest_unreadable = false;
        (self.newest_bytes, self.wal_offset, self.recovered_wal_bytes, self.failures) =
            (bytes, wal_bytes_written, 0, 0);
        if matches!(self.phase, Phase::AwaitingWalRecord { .. }) {
            self.phase = Phase::Idle;
        }
        self.pending_purge = Some(PurgeBounds { checkpoints_below: index, log_upto: index });
    }

    /// Schedules a rewrite from memory if the unreadable checkpoint at `index` is the newest.
    pub fn on_unreadable(&mut self, index: u64, retry_at: Moment) {
        // Not simulated: this function; only the replay of a recording before layout 9 calls it.
        if index == self.newest_index() {
            self.is_newest_unreadable = true;
            if matches!(self.phase, Phase::Idle) {
                self.phase = Phase::Backoff { until: retry_at };
            }
        }
    }

    pub fn end_backoff(&mut self) {
        if self.retry_deadline().is_some() {
            self.phase = Phase::Idle;
        }
    }

    pub fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    pub fn is_in_progress(&self) -> bool {
        !matches!(self.phase, Phase::Idle | Phase::Backoff { .. })
    }

    /// Schedules the deletion of all files that recovery from the newest checkpoint does not need.
    pub fn purge_all_but_newest(&mut self) {
        let newest = self.newest_index();
        if newest > 0 && !self.is_newest_unreadable {
            self.retained_indexes = Vec::from([newest]);
            self.pending_purge = Some(PurgeBounds { checkpoints_below: newest, log_upto: newest });
        }
    }

    pub fn is_writing(&self) -> bool {
        matches!(self.phase, Phase::Writing { .. })
    }

    /// The index of the newest checkpoint; 0 if there is none.
    pub fn newest_index(&self) -> u64 {
        self.retained_indexes.last().copied().unwrap_or(0)
    }

    /// When replaying a recording, corrects the WAL offset of a checkpoint taken right after the last write, whose
    /// length may differ from the recorded length.
    pub fn correct_wal_offset(&mut self, replayed: u64, recorded: u64) {
        let writing =
            if let Phase::Writing { wal_offset, .. } = &mut self.phase { Some(wal_offset) } else { None };
        for wal_offset in writing.into_iter().chain([&mut self.wal_offset]).filter(|at| **at == replayed) {
            *wal_offset = recorded;
        }
    }
}

impl Replica {
    /// Takes a checkpoint if one is due.
    pub(super) fn take_checkpoint(&mut self, now: Moment, effects: &mut Effects) {
        match self.checkpoints.phase {
            Phase::Idle => {}
            Phase::Backoff { until } if until <= now => self.checkpoints.phase = Phase::Idle,
            Phase::Backoff { .. }
            | Phase::Writing { .. }
            | Phase::AwaitingWalRecord { .. }
            | Phase::WritingWalRecord { .. } => {
                return;
            }
        }
        let newest = self.checkpoints.newest_index();
        let wal_bytes_written = self.wal_writes.bytes_written();
        let is_due = self.pace.checkpoint || self.is_legacy_checkpoint_due(now);
        // Take no checkpoint while installing a leader's snapshot: Raft's membership is then ahead of the state.
        let is_lost = self.checkpoints.is_newest_unreadable;
        let can_start = (self.applied > newest || is_lost) && !self.snapshot_install.is_restoring();
        let is_too_new = self.checkpoints.storage_version.version_if_above_cluster().is_some();
        if !can_start
            || self.checkpoints.lacks_disk_space
            || !(is_due
                || is_lost
                || is_too_new
                || !self.config.has_live_backend && self.raft.peer_needs_snapshot())
        {
            return;
        }
        let view = self.view();
        let log_position = self.log_position();
        effects.note(Note::CheckpointTaken {
            member: self.config.me.id,
            applied: self.applied,
            newest,
            count: self.config.snapshot_count,
        });
        effects.push(Effect::WriteCheckpoint {
            view: Box::new(view),
            log_position: Box::new(log_position.clone()),
        });
        self.checkpoints.storage_version.on_checkpoint_taken();
        self.memory.on_checkpoint_taken();
        self.checkpoints.phase = Phase::Writing { log_position, wal_offset: wal_bytes_written };
    }

    /// The log growth since the newest checkpoint, or `None` while no checkpoint can start.
    pub(super) fn checkpoint_backlog(&self) -> Option<CheckpointBacklog> {
        let can_start = self.checkpoints.is_idle() && self.can_commit();
        (can_start && !self.checkpoints.lacks_disk_space).then(|| self.growth_since_checkpoint())
    }

    /// Whether [`Replica::view`] belongs to [`Replica::log_position`], and the WAL has the entries that led to it.
    pub fn can_commit(&self) -> bool {
        !self.snapshot_install.is_restoring() && !self.is_bootstrapping
    }

    pub(super) fn growth_since_checkpoint(&self) -> CheckpointBacklog {
        let Checkpoints { newest_bytes, wal_offset, recovered_wal_bytes, .. } = self.checkpoints;
        CheckpointBacklog {
            bytes: newest_bytes,
            entries: self.applied - self.checkpoints.newest_index(),
            log_bytes: self.wal_writes.bytes_written() - wal_offset + recovered_wal_bytes,
        }
    }

    /// Handles a checkpoint that the driver has made durable. Returns false if a leader's snapshot has superseded it.
    pub(super) fn on_checkpoint_written(&mut self, index: u64, bytes: u64) -> bool {
        let phase = core::mem::replace(&mut self.checkpoints.phase, Phase::Idle);
        let Phase::Writing {
            log_position: LogPosition { index: requested_index, term, conf_state },
            wal_offset,
        } = phase
        else {
            panic!("only a checkpoint that was asked for can be done")
        };
        assert_eq!(index, requested_index, "the checkpoint that was asked for is done");
        let newest = self.checkpoints.newest_index();
        // Not simulated: an unreadable checkpoint (only before layout 9), and the panic for an unrequested checkpoint.
        let is_rewrite = index == newest && self.checkpoints.is_newest_unreadable;
        if index <= newest && !is_rewrite {
            // A leader's snapshot has replaced the state meanwhile. The next `Forget` removes this checkpoint.
            return false;
        }
        self.checkpoints.newest_bytes = bytes;
        self.checkpoints.wal_offset = wal_offset;
        self.checkpoints.recovered_wal_bytes = 0;
        self.checkpoints.failures = 0;
        if core::mem::take(&mut self.checkpoints.is_newest_unreadable) && !is_rewrite {
            // Recovery cannot fall back to the unreadable checkpoint, so stop retaining it.
            self.checkpoints.retained_indexes.pop();
        }
        let mark = walpb::Snapshot { index, term, conf_state: Some(conf_state) };
        self.checkpoints.phase = Phase::AwaitingWalRecord { mark };
        self.notes.push(Note::CheckpointSaved { index });
        true
    }

    /// Backs off after the driver failed to write a checkpoint and deleted the partial files. No data is lost, because
    /// the WAL is complete.
    pub(super) fn on_checkpoint_failed(&mut self, now: Moment, index: u64) {
        assert!(
            matches!(&self.checkpoints.phase, Phase::Writing { log_position, .. } if log_position.index == index),
            "only a checkpoint that is being written can fail"
        );
        let doublings = self.checkpoints.failures.min(self.config.limits.backend.backoff_doublings as u32);
        let wait = self.config.election_timeout.times(BACKOFF_ELECTION_TIMEOUTS << doublings);
        self.checkpoints.failures = self.checkpoints.failures.saturating_add(1);
        self.checkpoints.phase = Phase::Backoff { until: now + wait };
    }

    /// Called once the checkpoint's WAL record is durable. Compacts the log and schedules the purge of superseded
    /// files.
    pub(super) fn on_checkpoint_recorded(&mut self) {
        let phase = core::mem::replace(&mut self.checkpoints.phase, Phase::Idle);
        let Phase::WritingWalRecord { mark } = phase else { panic!("only a mark on its way can arrive") };
        let walpb::Snapshot { index, term, conf_state } = mark;
        let conf_state = conf_state.unwrap_or_default();
        self.checkpoints.storage_version.on_checkpoint_recorded();
        if !self.config.has_live_backend {
            self.raft.register_snapshot(SnapshotMetadata { conf_state, index, term });
            // Not simulated: a replay of layout 8, a rewrite at the same index, and the panic for an unexpected record.
            if self.config.decides_as_layout_8 {
                self.raft.retry_snapshots();
            }
        }
        let kept = &mut self.checkpoints.retained_indexes;
        if kept.last() != Some(&index) {
            kept.push(index);
        }
        kept.drain(..kept.len().saturating_sub(CHECKPOINTS_RETAINED));
        let catch_up_from = index.saturating_sub(self.config.snapshot_catchup_entries);
        let before = self.raft.first_index();
        let first = self.raft.evict_upto(catch_up_from);
        self.raft.forget_wal_upto(catch_up_from.min(self.raft.wal_needed_after()));
        if first > before {
            self.notes.push(Note::LogCompacted { index: first - 1 });
        }
        // Purge the WAL only if there is a second checkpoint to fall back to.
        if let [older, _] = kept[..] {
            let log_upto = older.min(catch_up_from);
            self.checkpoints.pending_purge = Some(PurgeBounds { checkpoints_below: older, log_upto });
        }
        seeded!(
            (),
            self.config.bugs,
            ForgetsTooMuch = {
                self.checkpoints.pending_purge =
                    Some(PurgeBounds { checkpoints_below: index, log_upto: self.raft.last_index() });
            }
        );
    }

    pub(super) fn purge_old_files(&mut self, effects: &mut Effects) {
        // After a loss of entries, keep the old WAL: it is the only evidence of what this member may have acked.
        if seeded!(self.raft.has_lost_tail(), self.config.bugs, VotePromiseForgotten = false) {
            return;
        }
        let Checkpoints { pending_purge, deferred_purge, .. } = &mut self.checkpoints;
        let released = deferred_purge.take_if(|purge| purge.log_upto <= self.raft.wal_needed_after());
        if let Some(purge) = pending_purge.take().or(released) {
            let log_upto = purge.log_upto.min(self.raft.wal_needed_after());
            *deferred_purge = (log_upto < purge.log_upto).then_some(purge);
            self.raft.forget_wal_upto(log_upto);
            effects.push(Effect::Forget { checkpoints_below: purge.checkpoints_below, log_upto });
        }
    }
}

crate::saved::saved!(struct Checkpoints {
    phase, retained_indexes, newest_bytes, wal_offset, recovered_wal_bytes, failures, is_newest_unreadable, pending_purge, storage_version;
    streams_snapshot
} since 6 { lacks_disk_space } since 8 { deferred_purge });
crate::saved::saved!(enum Phase {
    0 Idle {}
    1 Backoff { until: until }
    2 Writing { log_position: log_position, wal_offset: taken_at }
    3 AwaitingWalRecord { mark: mark }
    4 WritingWalRecord { mark: mark }
});
crate::saved::saved!(struct PurgeBounds { checkpoints_below, log_upto });
