//! The leader role: appending proposals, replicating them, and advancing the commit index ([`Raft::advance_commit`]).
//! Raft paper §5.3 and §5.4.2; CheckQuorum: Ongaro's thesis §6.2.
use super::{
    Peers, Progress, Raft, Role, message, read_index::ReadRounds, snapshot, trace::TracePoint,
    transfer::Transfer,
};
use crate::{ClientError, MemberId, Moment, Note, seeded};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use detcd_proto::raftpb::{Entry, EntryType, Message, MessageType, Shortage};

#[derive(Clone, Debug)]
pub struct Leader {
    /// The progress of every other member, learners included.
    pub progress: Peers,
    /// The first entry of this term. Once it is committed, so is everything before it.
    pub first_index: u64,
    /// No membership change may be proposed until this index is applied.
    pub pending_conf_index: u64,
    heartbeat_due: Moment,
    pub quorum_check_due: Moment,
    pub read_rounds: ReadRounds,
    pub transfer: Option<Transfer>,
}

impl Leader {
    pub fn deadline(&self) -> Moment {
        let due = self.heartbeat_due.min(self.quorum_check_due);
        self.transfer.as_ref().map_or(due, |transfer| due.min(transfer.deadline))
    }

    pub fn check_invariants(&self, last_index: u64) {
        for progress in self.progress.values() {
            assert!(progress.matched < progress.next, "sent again what is held");
            assert!(progress.matched <= last_index, "holds what this leader does not");
            assert!(progress.next <= last_index + 1, "sent what this leader does not hold");
        }
    }
}

impl Raft {
    pub(super) fn become_leader(&mut self, now: Moment) {
        // Not simulated: a failure of this assertion; only a candidate wins an election.
        assert!(matches!(self.role, Role::Candidate(_)), "only a candidate is elected");
        // Otherwise this member could crash and win the same term again with a different log.
        assert!(self.durability.ballot_is_durable(self.ballot), "only a durable ballot makes a leader");
        let last = self.log.last_index();
        let others = self.membership.all_members().into_iter().filter(|member| *member != self.id);
        let first_index = last + 1;
        self.role = Role::Leader(Box::new(Leader {
            progress: others.map(|member| (member, Progress::new(last, false))).collect(),
            first_index,
            // Allow no membership change until an entry of this term is committed. Otherwise two successive leaders
            // could each change one member and end up with disjoint quorums.
            pending_conf_index: seeded!(first_index, self.bugs, ConfchangeBeforeNoop = 0),
            heartbeat_due: now + self.settings.heartbeat_interval,
            quorum_check_due: now + self.settings.election_timeout,
            read_rounds: ReadRounds::default(),
            transfer: None,
        }));
        self.notes.push(Note::BecameLeader { term: self.ballot.term });
        self.set_leader(Some(self.id));
        self.trace(|| TracePoint::BecameLeader);
        self.append_as_leader(Entry::default());
    }

    pub(super) fn append_as_leader(&mut self, mut entry: Entry) -> u64 {
        entry.term = self.ballot.term;
        entry.index = self.log.last_index() + 1;
        let index = entry.index;
        self.log.append(entry);
        self.trace(|| TracePoint::Appended);
        index
    }

    pub(super) fn propose_as_leader(&mut self, entry: Entry) -> Result<(), ClientError> {
        // Not simulated: another role, which the callers exclude, and an entry of an unknown type.
        let Role::Leader(leader) = &self.role else { return Err(ClientError::NoLeader) };
        let committed = seeded!(self.commit, self.bugs, UncommittedSizeLeak = leader.first_index);
        let uncommitted = self.log.bytes_between(committed, self.log.last_index());
        let bytes = entry.data.as_ref().map_or(0, |data| data.len() as u64);
        let exceeds_uncommitted_limit =
            uncommitted > 0 && bytes > 0 && uncommitted + bytes > self.settings.max_uncommitted_bytes;
        if leader.transfer.is_some() || exceeds_uncommitted_limit || !self.membership.contains(self.id) {
            return Err(ClientError::ProposalDropped);
        }
        match EntryType::try_from(entry.r#type) {
            Ok(EntryType::EntryNormal) => {
                self.append_as_leader(entry);
                Ok(())
            }
            Ok(kind) => self.propose_conf_change(kind, entry),
            Err(_) => Err(ClientError::ProposalDropped),
        }
    }

    pub(super) fn tick_leader(&mut self, now: Moment) {
        self.check_quorum(now);
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.transfer.as_ref().is_some_and(|transfer| transfer.deadline <= now) {
            self.abort_transfer();
        }
        // Not simulated: another role; aborting a transfer keeps the leadership.
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.heartbeat_due <= now {
            leader.heartbeat_due = now + self.settings.heartbeat_interval;
            // Resend the pending ReadIndex context, in case the round's first heartbeat was lost.
            let context = leader
                .read_rounds
                .latest_pending_round()
                .map(|round| message::read_round_context(self.ballot.term, round));
            let members: Vec<MemberId> = leader.progress.iter().map(|(member, _)| member).collect();
            self.send_heartbeats(&members, context);
        }
    }

    /// Runs once per election timeout. The leader steps down if it has not heard from a quorum, if its disk has
    /// stalled, or if it is no longer a voter, which its peers have learned by then.
    fn check_quorum(&mut self, now: Moment) {
        // Not simulated: another role, here and below; only a leader gets here, and stepping down returns early.
        let Role::Leader(leader) = &mut self.role else { return };
        if now < leader.quorum_check_due {
            return;
        }
        leader.quorum_check_due = now + self.settings.election_timeout;
        let progress = &leader.progress;
        let is_active = |member| progress.get(member).is_some_and(|peer| peer.active);
        let has_quorum_without_self = self.membership.has_quorum(is_active);
        let hears_quorum = self.membership.has_quorum(|member| member == self.id || is_active(member));
        if seeded!(!hears_quorum, self.bugs, NoCheckQuorumAsym = false) {
            self.notes.push(Note::QuorumLost { term: self.ballot.term });
            return self.become_follower(now, self.ballot.term, None);
        }
        let disk_timeout = self.settings.election_timeout.times(2);
        let is_disk_stuck = self.durability.writing_since().is_some_and(|since| now - since >= disk_timeout);
        if is_disk_stuck && has_quorum_without_self {
            // This leader's heartbeats would keep its peers from electing a leader with a working disk.
            self.notes.push(Note::DiskStuck { term: self.ballot.term });
            return self.step_down_for_successor(now);
        }
        if !self.may_campaign() {
            return self.step_down_for_successor(now);
        }
        if let Role::Leader(leader) = &mut self.role {
            for (_, progress) in leader.progress.iter_mut() {
                progress.expire_catch_up(now, self.settings.election_timeout);
                progress.begin_quorum_check_interval();
            }
        }
    }

    /// Steps down and tells the best transfer target to campaign immediately.
    fn step_down_for_successor(&mut self, now: Moment) {
        // Not simulated: a leader that steps down without any transfer target.
        if let Some(target) = self.transfer_target(|_| true) {
            self.send(message::to(MessageType::MsgTimeoutNow, target));
        }
        self.become_follower(now, self.ballot.term, None);
    }

    pub(super) fn send_heartbeats(&mut self, to: &[MemberId], context: Option<Bytes>) {
        for member in to {
            // Not simulated: another role; only a leader sends heartbeats.
            let Role::Leader(leader) = &self.role else { return };
            let Some(progress) = leader.progress.get(*member) else { continue };
            // Cap the commit index: beyond its acked index, the peer's log may differ from the leader's.
            let matching = seeded!(progress.highest_acked, self.bugs, CommitNotClamped = u64::MAX);
            let commit = self.commit.min(matching);
            let (context, accepts_bound) = (context.clone(), self.binds_proposals.then_some(true));
            self.send(Message {
                commit,
                context,
                accepts_bound,
                ..message::to(MessageType::MsgHeartbeat, *member)
            });
        }
    }

    pub(super) fn handle_append_response(&mut self, from: MemberId, m: &Message) {
        let (base, last) = (self.log.sendable_base(), self.log.last_index());
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(from) else { return };
        progress.active = true;
        if seeded!(m.reject, self.bugs, NackAsAck = false) {
            // A rejection hint has no term if the follower has already compacted that index.
            let hint_index = seeded!(
                if m.log_term > 0 {
                    let end = self.log.evicted().map_or(u64::MAX, |evicted| evicted.end_of_term(m.log_term));
                    self.log.last_possible_match(m.reject_hint, m.log_term).0.min(end)
                } else {
                    m.reject_hint
                },
                self.bugs,
                BacksOffOneEntry = m.index
            );
            progress.on_append_rejected(m.index, hint_index);
        } else if m.index > last {
            self.refuse_message(from, super::ACK_BEYOND_LOG_REASON);
        } else {
            progress.on_append_acked(m.index, base, self.bugs);
            progress.catching_up_at.take_if(|_| progress.matched >= self.commit);
            self.finish_transfer_when_ready();
        }
    }

    pub(super) fn handle_heartbeat_response(&mut self, from: MemberId, m: &Message) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(from) else { return };
        seeded!(progress.active = true, self.bugs, RecentActiveUnset = ());
        match m.room.as_ref().filter(|room| room.shortage() == Shortage::Outgrown) {
            Some(room) => progress.on_outgrown(room.wants_snapshot),
            None => progress.on_heartbeat_response(self.log.last_index(), self.bugs),
        }
        let round =
            m.context.as_ref().and_then(|context| message::parse_read_round(context, self.ballot.term));
        if let Some(round) = round.filter(|round| leader.read_rounds.has_started_round(*round)) {
            progress.acked_read_round = progress.acked_read_round.max(round);
        }
    }

    pub(super) fn flush_leader(&mut self) {
        self.advance_commit();
        self.flush_reads();
        self.leave_joint_when_due();
        self.replicate();
    }

    /// Commits the entries that are durable on a quorum, counting the leader's disk like any other. Only an entry of
    /// the current term is committed by counting replicas; earlier entries commit with it (Raft paper §5.4.2).
    fn advance_commit(&mut self) {
        // Not simulated: another role; only `flush_leader` calls this.
        let Role::Leader(leader) = &self.role else { return };
        if self.commit == self.log.last_index() {
            return;
        }
        let local_index = self.local_durable_index();
        let quorum_index = self.membership.quorum_value(|member| {
            if member == self.id {
                local_index
            } else {
                leader.progress.get(member).map_or(0, |peer| peer.matched)
            }
        });
        let quorum_index = seeded!(quorum_index, self.bugs, CommitWithoutMajority = local_index);
        if quorum_index <= self.commit {
            return;
        }
        let is_of_this_term = self.log.term(quorum_index) == Some(self.ballot.term);
        if seeded!(is_of_this_term, self.bugs, CommitOldTerm = true) {
            self.commit_to(quorum_index);
            self.trace(|| TracePoint::Committed);
        }
    }

    /// The last locally durable index. Only entries up to it count towards a quorum or may be applied.
    pub(super) fn local_durable_index(&self) -> u64 {
        let durable = self.durability.durable_index();
        seeded!(
            durable,
            self.bugs,
            LeaderAckBeforeSync = if self.is_leader() { self.log.last_index() } else { durable },
            SingleVoterReplyFirst = if self.is_leader() && self.membership.is_sole_voter(self.id) {
                self.log.last_index()
            } else {
                durable
            }
        )
    }

    /// Sends each peer its missing entries, or a snapshot if they were compacted. All entries since the last turn are
    /// batched into one message, unless the size limit splits it.
    fn replicate(&mut self) {
        // Not simulated: another role; only `flush_leader` calls this.
        let Role::Leader(leader) = &mut self.role else { return };
        let (term, from, outbox_start) = (self.ballot.term, self.id.0, self.outbox.len());
        let accepts_bound = self.binds_proposals.then_some(true);
        for (member, progress) in leader.progress.iter_mut() {
            let next = loop {
                match progress.next_append(member, &self.log, self.commit, self.settings.limits) {
                    // A leader's term and vote are durable, so its messages are never held back.
                    Ok(Some(m)) => {
                        self.outbox.push_back(Box::new(Message { from, term, accepts_bound, ..m }))
                    }
                    Ok(None) => break None,
                    Err(next) => break Some(next),
                }
            };
            let Some(next) = next else { continue };
            let newest = self.newest_snapshot.as_ref();
            match newest
                .filter(|newest| snapshot::can_catch_up_from(newest, member, self.log.sendable_base()))
            {
                // Send snapshots only to recently active peers: an unreachable peer would not receive it.
                Some(newest) if progress.is_recently_active() => {
                    progress.on_snapshot_started(newest.index);
                    progress.catching_up_at = self.log.evicted().map(|_| self.flushed_at);
                    self.notes.push(Note::SnapshotSending { peer: member, next, index: newest.index });
                    let m = snapshot::message(member, newest);
                    self.outbox.push_back(Box::new(Message { from, term, ..m }));
                }
                _ => {
                    if progress.mark_snapshot_needed() {
                        self.notes.push(Note::SnapshotNeeded { peer: member, next });
                    }
                }
            }
        }
        self.trace_queued_messages(outbox_start);
    }
}

crate::saved::saved!(struct Leader {
    progress, first_index, pending_conf_index, heartbeat_due, quorum_check_due, read_rounds, transfer
});
