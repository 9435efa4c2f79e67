//! The phases that finish every turn. They batch the work caused by the turn's inputs into a few large effects.
use super::{Replica, wal_writes::WritePurpose};
use crate::{Effect, Effects, MemberId, Moment, StateUpdate, raft::Write, seeded};
use alloc::{boxed::Box, sync::Arc};

// Not in `Limits`: relative to a setting or a measurement.
/// Lagging peers keep at most this multiple of `log_memory_bytes` in memory. Older entries come from the WAL.
const LAGGING_LOG_FACTOR: u64 = 32;

impl Replica {
    pub(super) fn finish_turn(&mut self, now: Moment, effects: &mut Effects) {
        // A member does not participate in Raft until its bootstrap entries are durable.
        if !self.is_bootstrapping {
            self.propose_queued(now);
            self.raft.flush(now);
            let is_budget_spent = self.apply_ready(now, effects);
            self.respond_and_run_background_work(now, is_budget_spent);
            self.persist(now, effects);
            self.send_messages(effects);
            self.check_invariants();
        }
        self.publish_and_reply(effects);
    }

    /// Submits queued proposals and reads before Raft flushes, so that they are batched into one message per peer.
    fn propose_queued(&mut self, now: Moment) {
        self.detect_leader_change(now);
        self.propose_queued_requests(now);
        self.propose_queued_changes();
        self.start_read_round(now);
    }

    /// Updates the state machine: installs a pending snapshot, then applies committed entries. Returns whether the
    /// turn's apply budget ran out.
    fn apply_ready(&mut self, now: Moment, effects: &mut Effects) -> bool {
        self.replace_state(effects);
        self.apply_committed(now, effects)
    }

    /// Responds to reads and runs background work. Runs after apply, so that reads see this turn's entries, and checks
    /// for a leader change first, so that only the confirming leader's reads succeed.
    fn respond_and_run_background_work(&mut self, now: Moment, is_budget_spent: bool) {
        self.detect_leader_change(now);
        self.detect_failed_transfer();
        self.confirm_reads();
        self.reply_to_reads(now);
        if is_budget_spent {
            self.renew_ahead_of_apply(now);
        }
        let written = self.account_writes();
        self.run_background_work(now, written);
        self.legacy_check_memory(now, written);
        self.check_space(now);
    }

    /// Starts one WAL write with all new entries before messages are sent, so that the local fsync overlaps with
    /// replication. Old files are purged only once a checkpoint recorded in the WAL replaces them.
    fn persist(&mut self, now: Moment, effects: &mut Effects) {
        self.purge_old_files(effects);
        self.start_wal_write(effects);
        self.take_checkpoint(now, effects);
        self.raft.evict_replicated(self.config.log_memory_bytes, self.config.snapshot_catchup_entries);
        if let Some(budget) = self.config.memory {
            self.raft.evict_ignoring_inactive_peers(budget.log);
        }
        if let Some(bytes) = self.memory.log_bytes_max {
            self.raft.evict_ignoring_peers(bytes);
        }
        if self.config.decides_as_layout_8 {
            self.raft.evict_ignoring_peers(self.config.log_memory_bytes.saturating_mul(LAGGING_LOG_FACTOR));
        }
        if let Some(read) = self.raft.take_wal_read() {
            effects.push(Effect::ReadWal(read));
        }
        self.spill_if_due(now, effects);
    }

    /// Emits Raft's messages and notes. All messages are safe to send: Raft holds them until term and vote are durable.
    fn send_messages(&mut self, effects: &mut Effects) {
        self.leave_if_removed(effects);
        for message in self.raft.take_messages() {
            let to = MemberId(message.to);
            effects.push(if message.snapshot.is_some() {
                Effect::SendCheckpoint { to, message, view: None }
            } else {
                Effect::Send { to, message }
            });
        }
        self.stream_snapshots(effects);
        for note in self.raft.take_notes() {
            effects.note(note);
        }
        for note in self.notes.drain(..) {
            effects.note(note);
        }
    }

    /// Sends the present state to the peers that need a snapshot. Raft's outbox must be empty.
    fn stream_snapshots(&mut self, effects: &mut Effects) {
        let is_needed = self.config.has_live_backend && self.raft.peer_needs_snapshot();
        if core::mem::take(&mut self.checkpoints.streams_snapshot) || is_needed {
            let metadata = self.log_position().metadata();
            self.raft.offer_snapshot(&metadata);
            if is_needed {
                // The driver keeps the view for a while, so that a broken transfer can resume.
                self.raft.register_snapshot(metadata);
            }
            for message in self.raft.take_messages() {
                let view = Some(Box::new(self.state.view()));
                effects.push(Effect::SendCheckpoint { to: MemberId(message.to), message, view });
            }
        }
    }

    /// Publishes the new state before replying, so that a client with a response can read its own write.
    fn publish_and_reply(&mut self, effects: &mut Effects) {
        self.publish_update(effects);
        for (ticket, outcome) in self.replies.drain(..) {
            effects.reply(ticket, outcome);
        }
    }

    fn start_wal_write(&mut self, effects: &mut Effects) {
        if !self.wal_writes.is_idle() {
            return;
        }
        // While a snapshot is being installed, nothing may be written before the WAL record that resets the log.
        let mark =
            if self.snapshot_install.is_restoring() { None } else { self.checkpoints.take_wal_record() };
        // A checkpoint's WAL record is valid only if the persisted commit index covers it.
        let write =
            if mark.is_some() { self.raft.take_write_flushing_commit() } else { self.raft.take_write() };
        let has_unsaved_limit =
            self.wal_writes.has_unsaved_learner_limit() && !self.snapshot_install.is_restoring();
        if write.is_none() && mark.is_none() && !has_unsaved_limit {
            return;
        }
        let purpose =
            WritePurpose::Regular { raft: write.as_ref().map(|write| write.sequence), mark: mark.is_some() };
        let Write { snapshot, entries, hard_state, .. } = write.unwrap_or_default();
        if let Some(snapshot) = snapshot {
            self.wal_writes.restore(snapshot);
        }
        self.wal_writes.start_write(purpose, &entries, hard_state.as_ref(), mark.as_ref(), effects);
    }

    /// Handles a leader change. The same leader in a new term counts as a change: another may have led in between.
    #[inline]
    pub(super) fn detect_leader_change(&mut self, now: Moment) {
        let leader = self.raft.leader().map(|leader| (leader, self.raft.term()));
        if leader != self.leader {
            self.change_leader(now, leader);
        }
    }

    fn change_leader(&mut self, now: Moment, leader: Option<(MemberId, u64)>) {
        self.leader = leader;
        self.is_dirty = true;
        self.demote_leases();
        let Some((leader, _)) = leader else { return };
        if leader == self.config.me.id {
            self.elected_at = Some(now);
        }
        seeded!(
            self.abandon_reads(now),
            self.config.bugs,
            ReadVsLeaderChange = self.reads.merge_queued_into_round()
        );
        self.resolve_transfer(leader);
    }

    fn publish_update(&mut self, effects: &mut Effects) {
        let raft_status = self.raft_status();
        let is_status_changed =
            self.last_update.as_ref().is_none_or(|update| update.raft_status != raft_status);
        if !is_status_changed && !self.is_dirty && self.changes.is_empty() {
            return;
        }
        self.is_dirty = false;
        let is_from_snapshot = core::mem::take(&mut self.is_state_replaced);
        let mut changes = core::mem::take(&mut self.changes);
        if is_from_snapshot {
            // After a snapshot install, watchers would see these changes but miss the changes that the snapshot
            // skipped.
            changes.clear();
        }
        let update = Arc::new(StateUpdate {
            view: self.view(),
            changes,
            entries: self.entry_feed.as_mut().map(core::mem::take).unwrap_or_default(),
            is_from_snapshot,
            raft_status,
            log_position: self.log_position(),
            tally: self.state.tally.clone(),
        });
        self.last_update = Some(update.clone());
        effects.push(Effect::Publish(update));
    }

    fn check_invariants(&self) {
        self.raft.check_invariants();
        assert!(self.applied <= self.raft.commit(), "applied before it was committed");
        assert!(self.changes.is_empty() || self.is_dirty, "changes are shown in the turn that made them");
    }
}
