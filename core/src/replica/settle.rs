//! The end of every turn, in phases: everything that the inputs led to leaves as few large effects.
use super::{Replica, persist::Purpose};
use crate::{Effect, Effects, MemberId, Moment, SeededBug, StateUpdate, raft::Write};
use alloc::sync::Arc;

impl Replica {
    pub(super) fn settle(&mut self, now: Moment, effects: &mut Effects) {
        // A member takes no part before the first entries of its cluster are durable.
        if !self.is_founding {
            self.propose_queued(now);
            self.raft.settle(now);
            let is_sliced = self.apply_ready(now, effects);
            self.answer_ready(now, is_sliced);
            self.persist(now, effects);
            self.send(effects);
            self.check();
        }
        self.publish_and_reply(effects);
    }

    /// Raft has everything that waited for a leader before it settles: one message per peer carries all of it.
    fn propose_queued(&mut self, now: Moment) {
        self.notice_leader(now);
        self.propose_queued_requests(now);
        self.propose_queued_changes();
        self.start_read_round(now);
    }

    /// The state follows the log: first a snapshot that has replaced the log, then the committed entries after it.
    /// Returns whether entries are left for the next turn's slice.
    fn apply_ready(&mut self, now: Moment, effects: &mut Effects) -> bool {
        self.replace_state(effects);
        self.apply_committed(now, effects)
    }

    /// Reads are answered from a state that has all committed entries of this turn, and only for the leader that
    /// confirmed them.
    fn answer_ready(&mut self, now: Moment, is_sliced: bool) {
        self.notice_leader(now);
        self.notice_failed_transfer();
        self.confirm_reads();
        self.reply_to_reads(now);
        if is_sliced {
            self.renew_ahead_of_apply(now);
        }
        let written = self.count_written();
        self.continue_upkeep(now, written);
        self.old_check_memory(now, written);
        self.check_space(now);
    }

    /// One write carries everything that is new, and it starts before the messages leave: followers and this member's disk
    /// work at the same time. Old files go only once a marked checkpoint replaces them.
    fn persist(&mut self, now: Moment, effects: &mut Effects) {
        self.forget(effects);
        self.write(effects);
        self.take_checkpoint(now, effects);
        self.raft.forget_replicated(self.config.log_memory_bytes, self.config.snapshot_catchup_entries);
        if let Some(budget) = self.config.memory {
            self.raft.forget_for_silent(budget.log);
        }
        if let Some(bytes) = self.memory.log_bytes {
            self.raft.forget_beyond(bytes);
        }
        self.spill_if_due(now, effects);
    }

    /// Raft releases a message only when the term and vote behind it are durable, so all may leave now.
    fn send(&mut self, effects: &mut Effects) {
        self.leave_if_expelled(effects);
        for message in self.raft.take_messages() {
            let to = MemberId(message.to);
            effects.push(if message.snapshot.is_some() {
                Effect::SendCheckpoint { to, message }
            } else {
                Effect::Send { to, message }
            });
        }
        for note in self.raft.take_notes() {
            effects.note(note);
        }
        for note in self.notes.drain(..) {
            effects.note(note);
        }
    }

    /// The new state comes before the replies: a client that was answered reads its own write.
    fn publish_and_reply(&mut self, effects: &mut Effects) {
        self.publish_update(effects);
        for (ticket, outcome) in self.replies.drain(..) {
            effects.reply(ticket, outcome);
        }
    }

    fn write(&mut self, effects: &mut Effects) {
        if !self.persist.is_idle() {
            return;
        }
        // Nothing is written between a log that has begun anew and the mark that says so.
        let mark = if self.install.is_restoring() { None } else { self.checkpoints.mark() };
        // A mark counts only if the log says that its index is committed.
        let write = if mark.is_some() { self.raft.take_write_of_commit() } else { self.raft.take_write() };
        let owes = self.persist.owes() && !self.install.is_restoring();
        if write.is_none() && mark.is_none() && !owes {
            return;
        }
        let purpose =
            Purpose::Running { raft: write.as_ref().map(|write| write.number), mark: mark.is_some() };
        let Write { restored, entries, hard_state, .. } = write.unwrap_or_default();
        if let Some(restored) = restored {
            self.persist.restore(restored);
        }
        self.persist.start(purpose, &entries, hard_state.as_ref(), mark.as_ref(), effects);
    }

    /// Reacts to a new leader. The same member in another term counts as new: there may have been another between.
    #[inline]
    pub(super) fn notice_leader(&mut self, now: Moment) {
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
            self.elected = Some(now);
        }
        if self.config.bugs.has(SeededBug::ReadVsLeaderChange) {
            self.reads.join();
        } else {
            self.abandon_reads();
        }
        self.transferred(leader);
    }

    fn publish_update(&mut self, effects: &mut Effects) {
        let raft_status = self.raft_status();
        let is_news = self.update.as_ref().is_none_or(|update| update.raft_status != raft_status);
        if !is_news && !self.is_dirty && self.changes.is_empty() {
            return;
        }
        self.is_dirty = false;
        let is_jump = core::mem::take(&mut self.has_jumped);
        let mut changes = core::mem::take(&mut self.changes);
        if is_jump {
            // After a jump, watchers would see these changes without those before them.
            changes.clear();
        }
        let update = Arc::new(StateUpdate {
            view: self.view(),
            changes,
            entries: self.feed.as_mut().map(core::mem::take).unwrap_or_default(),
            is_jump,
            raft_status,
            log_position: self.log_position(),
            tally: self.state.tally.clone(),
        });
        let previous = self.update.replace(update.clone());
        if self.checkpoints_stale_state() {
            self.previous_update = previous;
        }
        effects.push(Effect::Publish(update));
    }

    fn check(&self) {
        self.raft.invariants();
        assert!(self.applied <= self.raft.commit(), "applied before it was committed");
        assert!(self.changes.is_empty() || self.is_dirty, "changes are shown in the turn that made them");
    }
}
