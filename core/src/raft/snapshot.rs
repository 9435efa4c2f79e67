//! Snapshots for members that need entries which the leader has compacted. Raft paper §7.
//!
//! Raft handles only a snapshot's metadata: index, term and membership. The caller transfers the data:
//!
//! 1. The leader emits `MsgSnap` through `take_messages`; the caller reports the result with [`Raft::report_snapshot`].
//! 2. The follower steps the message once the data has arrived. If it needs the snapshot,
//!    [`Raft::take_received_snapshot`] returns it, and the caller loads the data and makes it durable.
//! 3. [`Raft::restore`] then replaces the log, and the next WAL write records that. Until the write is durable, the
//!    follower acks nothing beyond its old log.
//! 4. [`Raft::take_restored_index`] tells the caller to replace the state machine. No later entry is applied before
//!    that.
use super::membership::Membership;
use super::{Progress, Raft, Role, message, trace::TracePoint};
use crate::{MemberId, Moment, Note};
use alloc::{boxed::Box, vec::Vec};
use detcd_proto::raftpb::{Message, MessageType, Snapshot, SnapshotMetadata};

// Not in `Limits`: larger values are invalid.
/// Snapshots with a higher index are rejected, so that later log indexes cannot overflow.
const INDEX_MAX: u64 = u64::MAX / 2;

pub fn message(to: MemberId, newest: &SnapshotMetadata) -> Message {
    let snapshot = Snapshot { data: None, metadata: newest.clone() };
    Message { snapshot: Some(snapshot), ..message::to(MessageType::MsgSnap, to) }
}

/// Whether `member` can catch up from `snapshot` plus the log after `base`. A member that joined after the snapshot
/// cannot, because it is missing from the snapshot's membership.
pub fn can_catch_up_from(snapshot: &SnapshotMetadata, member: MemberId, base: u64) -> bool {
    snapshot.index >= base && Membership::from_conf_state(&snapshot.conf_state).contains(member)
}

impl Raft {
    /// Registers a snapshot that can be sent from now on.
    pub fn register_snapshot(&mut self, newest: SnapshotMetadata) {
        if self.newest_snapshot.as_ref().is_none_or(|known| known.index < newest.index) {
            self.newest_snapshot = Some(newest);
        }
    }

    /// Lets the peers that wait for a snapshot try the newest at their next response, before another is made for them.
    pub fn retry_snapshots(&mut self) {
        // Not simulated: this function; only the replay of a recording of layout 8 calls it.
        if let Role::Leader(leader) = &mut self.role {
            leader.progress.iter_mut().for_each(|(_, progress)| progress.needs_snapshot = false);
        }
    }

    /// Forgets a snapshot that can no longer be sent.
    pub fn unregister_snapshot(&mut self, index: u64) {
        self.newest_snapshot.take_if(|newest| newest.index == index);
    }

    /// Whether an active peer needs a newer snapshot than this leader has.
    pub fn peer_needs_snapshot(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.progress.values().any(|progress| progress.needs_snapshot && progress.is_recently_active())
    }

    /// Sends the active peers that wait for a snapshot one that is available only now.
    pub fn offer_snapshot(&mut self, offered: &SnapshotMetadata) {
        // Not simulated: a call on a non-leader. The lookup below cannot fail, as `progress` supplied the peers.
        let Role::Leader(leader) = &self.role else { return };
        let waiting = leader.progress.iter().filter(|(peer, progress)| {
            progress.needs_snapshot
                && progress.is_recently_active()
                && can_catch_up_from(offered, *peer, self.log.sendable_base())
        });
        for peer in Vec::from_iter(waiting.map(|(peer, _)| peer)) {
            if let Role::Leader(leader) = &mut self.role
                && let Some(progress) = leader.progress.get_mut(peer)
            {
                progress.on_snapshot_started(offered.index);
                progress.catching_up_at = Some(self.flushed_at);
                self.notes.push(Note::SnapshotSending { peer, next: progress.next, index: offered.index });
            }
            self.send(message(peer, offered));
        }
    }

    /// Reports that the snapshot transfer to `peer` has succeeded (`complete`) or failed.
    pub fn report_snapshot(&mut self, peer: MemberId, index: u64, complete: bool) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(peer)
        {
            progress.on_snapshot_sent(index, complete);
        }
    }

    /// The lowest index among the snapshots in flight.
    pub(super) fn oldest_inflight_snapshot(&self) -> Option<u64> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.progress.values().filter_map(Progress::pending_snapshot_index).min()
    }

    pub(super) fn handle_snapshot(&mut self, from: MemberId, m: Box<Message>) {
        let Some(Snapshot { metadata, .. }) = m.snapshot else {
            return self.refuse_message(from, "it sends a snapshot without metadata");
        };
        if metadata.term == 0 || metadata.term > m.term || metadata.index > INDEX_MAX {
            return self.refuse_message(from, "it sends a snapshot of an impossible term or index");
        }
        if self.needs_snapshot(&metadata) {
            if let Err(reason) = self.may_restore(&metadata) {
                return self.refuse_message(from, reason);
            }
            self.received_snapshot = Some(metadata);
        } else {
            self.schedule_ack(self.commit, self.commit);
        }
    }

    /// Whether the snapshot contains committed entries that this member lacks. If the log already has the snapshot's
    /// last entry, advances the commit index to it instead.
    fn needs_snapshot(&mut self, metadata: &SnapshotMetadata) -> bool {
        if metadata.index > self.commit && self.log.term(metadata.index) == Some(metadata.term) {
            self.commit_to(metadata.index);
        }
        metadata.index > self.commit
    }

    fn may_restore(&self, metadata: &SnapshotMetadata) -> Result<(), &'static str> {
        let membership = Membership::from_conf_state(&metadata.conf_state);
        if membership.voters.is_empty() {
            return Err("it sends a snapshot without voters");
        }
        if !membership.contains(self.id) {
            return Err("it sends a snapshot of a cluster without this member");
        }
        let known = self.log.term(self.commit).unwrap_or(0);
        if metadata.term < known {
            return Err("it sends a snapshot older than the committed entries");
        }
        Ok(())
    }

    /// Takes the latest snapshot that this member has received and needs to install.
    pub fn take_received_snapshot(&mut self) -> Option<SnapshotMetadata> {
        self.received_snapshot.take()
    }

    /// Replaces the log with a received snapshot whose data is now durable. Returns false if the log has caught up in
    /// the meantime, making the snapshot obsolete.
    pub fn restore(&mut self, now: Moment, metadata: &SnapshotMetadata) -> bool {
        let is_old = metadata.term > self.ballot.term || !self.needs_snapshot(metadata);
        // A leader never needs a snapshot, because it has every committed entry.
        if is_old || self.is_leader() || self.may_restore(metadata).is_err() {
            // Not simulated: an obsolete snapshot at a member that traces its steps.
            self.trace(|| TracePoint::SnapshotRestored(Box::new(metadata.clone())));
            // Ack even an unneeded snapshot, because the leader waits for a response.
            self.schedule_ack(self.commit, self.commit);
            return false;
        }
        // Abandon any campaign: its vote requests describe the log that is being replaced.
        if !matches!(self.role, Role::Follower(_)) {
            self.become_follower(now, self.ballot.term, None);
        }
        let (old_commit, index) = (self.commit, metadata.index);
        assert!(index >= self.commit, "a snapshot lowered the commit index");
        self.log.reset((index, metadata.term));
        self.commit = index;
        self.is_applying_conf_change = false;
        self.durability.reset_to_snapshot(old_commit, metadata.clone());
        self.trace(|| TracePoint::SnapshotRestored(Box::new(metadata.clone())));
        self.notes.push(Note::SnapshotRestored { index, term: metadata.term, commit: old_commit });
        self.change_membership(now, Membership::from_conf_state(&metadata.conf_state));
        self.register_snapshot(metadata.clone());
        // The snapshot is committed, so it matches the log of any leader.
        self.schedule_ack(index, index);
        true
    }

    /// Returns the index of the snapshot that must replace the state machine, once the log reset is durable.
    pub fn take_restored_index(&mut self) -> Option<u64> {
        let base = self.log.base_index();
        if self.applying_index >= base || self.durability.durable_index() < base {
            return None;
        }
        self.applying_index = base;
        Some(base)
    }

    /// Whether a snapshot has replaced the log but not yet the state machine. No entry may be applied meanwhile.
    pub(super) fn is_restoring(&self) -> bool {
        self.applying_index < self.log.base_index()
    }
}
