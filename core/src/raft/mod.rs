//! Raft as a pure state machine: messages and time go in, messages and WAL writes come out.
//!
//! The protocol is that of the Raft paper and Ongaro's thesis with etcd's refinements: PreVote, CheckQuorum, term-aware
//! rejection hints, learners, joint configurations. The messages are etcd's, so peers can run etcd. There are no ticks:
//! every timer is a [`Moment`]. Entries are opaque, except for membership changes.
//!
//! | to find | look at |
//! |---|---|
//! | granting a vote | `vote`: `handle_vote_request` |
//! | campaigns, counting votes | `candidate` |
//! | an election on evidence that the leader is gone | `evidence` |
//! | advancing a leader's commit index | `leader`: `advance_commit` |
//! | appending and replicating as leader | `leader`, `peers`, `progress` |
//! | accepting and acking entries as follower | `follower`: `handle_append`, `flush_follower` |
//! | proposing and applying a membership change | `conf_change`: `apply_conf_change`; `membership` |
//! | linearizable reads | `read_index` |
//! | leadership transfer | `transfer` |
//! | snapshots for lagging members | `snapshot` |
//! | evicting entries from memory, and sending them from the WAL | `evict`, `catch_up` |
//! | messages that wait for an fsync | `durability` |
//! | a disk that lost fsynced entries | `lost_tail` |
//! | tracing for the specification checker | `trace` |
//!
//! In each turn, the caller delivers inputs ([`Raft::step`], [`Raft::on_persisted`], [`Raft::propose`] and so on),
//! calls [`Raft::tick`], calls [`Raft::flush`] once to batch the resulting work, and drains the `take_*` methods.
//! Messages from `take_messages` may be sent immediately.
mod candidate;
mod catch_up;
mod conf_change;
mod durability;
mod evict;
mod evicted;
mod evidence;
mod follower;
mod leader;
mod log;
mod lost_tail;
pub(crate) mod membership;
mod message;
mod peers;
mod progress;
mod propose;
mod quorum;
mod read_index;
mod saved;
mod snapshot;
mod status;
#[cfg(test)]
mod tests;
pub mod trace;
mod transfer;
mod vote;

pub use catch_up::WalRead;
pub use durability::Write;
pub(crate) use log::size_bytes;
pub use progress::ProgressMode;
pub use status::{PeerStatus, RoleKind, Status};
pub use vote::Ballot;

use crate::{MemberId, Moment, Note, Rng, SeededBugs, Span, seeded};
use alloc::{boxed::Box, collections::VecDeque, vec::Vec};
use candidate::Candidate;
use detcd_proto::raftpb::{self, ConfState, Entry, EntryType, Message, MessageType, SnapshotMetadata};
use durability::Durability;
use follower::Follower;
use leader::Leader;
use log::Log;
use membership::Membership;
use peers::Peers;
use progress::Progress;
use trace::TracePoint;

/// The reason for rejecting an ack beyond the leader's log. A leader has every committed entry, so such an ack proves
/// that the histories have diverged.
pub const ACK_BEYOND_LOG_REASON: &str = "it acknowledges what this leader never sent";

/// The recovered state and the settings from which Raft starts.
#[derive(Clone, Debug)]
pub struct RaftSetup {
    pub id: MemberId,
    /// The membership at `applied`. Empty in a new cluster, whose first entries add the members.
    pub conf_state: ConfState,
    /// The hard state recovered from the WAL, or the default if there was none.
    pub hard_state: raftpb::HardState,
    /// The recovered log, from index `base.0 + 1` on, without gaps.
    pub entries: Vec<Entry>,
    /// Index and term of the entry preceding `entries`; (0, 0) if the log starts at index 1.
    pub base: (u64, u64),
    /// The state machine's applied index. `take_committed` returns only later entries.
    pub applied: u64,
    pub heartbeat_interval: Span,
    /// A member campaigns after a random time without a leader, between one and two election timeouts.
    pub election_timeout: Span,
    pub pre_vote: bool,
    /// Whether proposals are bound to a term (ADR 22).
    pub binds_proposals: bool,
    /// Byte limit of the entries in one message. A single larger entry is sent alone.
    pub max_message_bytes: usize,
    /// The maximum number of append messages in flight to one peer.
    pub max_inflight_messages: usize,
    /// Byte limit of uncommitted entries. Beyond it, the leader drops proposals.
    pub max_uncommitted_bytes: u64,
    pub bugs: SeededBugs,
    pub rng: Rng,
}

#[derive(Clone, Copy, Debug)]
struct Settings {
    heartbeat_interval: Span,
    election_timeout: Span,
    pre_vote: bool,
    limits: progress::Limits,
    max_uncommitted_bytes: u64,
}

#[derive(Clone, Debug)]
enum Role {
    Follower(Follower),
    PreCandidate(Candidate),
    Candidate(Candidate),
    Leader(Box<Leader>),
}

#[derive(Clone, Debug)]
pub struct Raft {
    id: MemberId,
    settings: Settings,
    bugs: SeededBugs,
    rng: Rng,
    ballot: Ballot,
    log: Log,
    /// The highest index that is known to be committed.
    commit: u64,
    /// The last index of fsynced entries that the disk has lost, or 0. This member must not vote until its log is that
    /// long again, or it could help elect a leader that lacks committed entries.
    lost_tail_index: u64,
    /// The highest lost index known to be committed. It stays in the hard state, so that a restart detects the loss
    /// too.
    lost_commit_index: u64,
    /// The index of the last entry returned by `take_committed`.
    applying_index: u64,
    /// Whether `take_committed` last returned a membership change that still awaits `apply_conf_change`.
    is_applying_conf_change: bool,
    durability: Durability,
    membership: Membership,
    role: Role,
    leader: Option<MemberId>,
    /// When the election timer was last started.
    election_timer_started_at: Moment,
    election_due: Moment,
    /// When `flush` was last called.
    flushed_at: Moment,
    /// Whether `flush` has pending work, which makes [`Raft::deadline`] due immediately.
    needs_flush: bool,
    /// The snapshot to send to peers that need compacted entries.
    newest_snapshot: Option<SnapshotMetadata>,
    /// A needed snapshot from the leader, until the caller takes it for installation.
    received_snapshot: Option<SnapshotMetadata>,
    /// The read of evicted entries in flight, and its start.
    wal_read: Option<(WalRead, Moment)>,
    outbox: VecDeque<Box<Message>>,
    read_states: Vec<(u64, u64)>,
    notes: Vec<Note>,
    /// The traced steps since the last `take_steps`. None: tracing is off.
    traced_steps: Option<Vec<trace::Step>>,
    /// False only in the replay of an older recording, which must repeat its transfer targets and lease renewals.
    pub(crate) decides_as_layout_7: bool,
    /// Whether forwarded proposals are bound to a term, where leader and follower both agree.
    binds_proposals: bool,
}

impl Raft {
    pub fn new(setup: RaftSetup, now: Moment) -> Raft {
        let log = Log::new(setup.base, setup.entries);
        let hard_state = setup.hard_state;
        let recovered = Ballot { term: hard_state.term, vote: nonzero_member_id(hard_state.vote) };
        let commit = hard_state.commit.min(log.last_index()).max(setup.base.0).max(setup.applied);
        let mut raft = Raft {
            id: setup.id,
            settings: Settings {
                heartbeat_interval: setup.heartbeat_interval,
                election_timeout: setup.election_timeout,
                pre_vote: setup.pre_vote,
                limits: progress::Limits {
                    message_bytes: setup.max_message_bytes as u64,
                    inflight_messages: setup.max_inflight_messages.max(1),
                    repeats_commit: setup.binds_proposals,
                    bugs: setup.bugs,
                },
                max_uncommitted_bytes: setup.max_uncommitted_bytes,
            },
            bugs: setup.bugs,
            rng: setup.rng,
            ballot: recovered,
            durability: Durability::from_recovery(setup.bugs, log.last_index(), recovered, hard_state.commit),
            commit,
            lost_tail_index: 0,
            lost_commit_index: 0,
            applying_index: setup.applied,
            is_applying_conf_change: false,
            membership: Membership::from_conf_state(&setup.conf_state),
            role: Role::Follower(Follower::default()),
            leader: None,
            election_timer_started_at: now,
            election_due: now,
            flushed_at: now,
            needs_flush: false,
            newest_snapshot: None,
            received_snapshot: None,
            wal_read: None,
            outbox: VecDeque::new(),
            read_states: Vec::new(),
            notes: Vec::new(),
            traced_steps: None,
            decides_as_layout_7: true,
            binds_proposals: setup.binds_proposals,
            log,
        };
        raft.detect_lost_tail(hard_state.commit);
        assert!(setup.applied <= raft.log.last_index(), "the state is ahead of the log");
        if raft.log.last_term() > recovered.term {
            // A torn write kept entries of a new term but lost the hard state after them. No vote or ack was sent in
            // that term.
            raft.set_ballot(Ballot { term: raft.log.last_term(), vote: None });
        }
        raft.commit = raft.commit.max(raft.log.implied_commit_index());
        raft.restart_election_timer(now);
        raft
    }

    /// When the next timer fires, or zero if `flush` has pending work.
    pub fn deadline(&self) -> Moment {
        if self.needs_flush {
            return Moment(0);
        }
        match &self.role {
            Role::Leader(leader) => leader.deadline(),
            Role::Follower(_) if self.may_campaign_as_sole_voter() => Moment(0),
            _ if self.may_campaign() => {
                self.early_election_due().map_or(self.election_due, |due| due.min(self.election_due))
            }
            _ => Moment(u64::MAX),
        }
    }

    /// Like [`Raft::deadline`], but skips heartbeats that would go to no one.
    pub fn deadline_if_idle(&self) -> Moment {
        match &self.role {
            Role::Leader(leader) if !self.needs_flush && leader.progress.iter().next().is_none() => {
                leader.quorum_check_due
            }
            _ => self.deadline(),
        }
    }

    /// Fires the timers that are due.
    pub fn tick(&mut self, now: Moment) {
        if self.is_leader() {
            self.give_up_hung_read(now);
            self.tick_leader(now);
        } else if self.early_election_due().is_some_and(|due| due <= now) {
            self.campaign_on_evidence(now);
        } else if self.may_campaign() && (self.election_due <= now || self.may_campaign_as_sole_voter()) {
            self.campaign_by_timer(now);
        }
    }

    pub fn step(&mut self, now: Moment, from: MemberId, m: Box<Message>) {
        self.trace(|| TracePoint::Received(m.clone()));
        self.handle_message(now, from, m);
        self.trace(|| TracePoint::MessageHandled);
    }

    fn handle_message(&mut self, now: Moment, from: MemberId, m: Box<Message>) {
        if seeded!(m.to != self.id.0, self.bugs, AcceptForeignMemberMsg = false) {
            return self.refuse_message(from, "it is addressed to another member");
        }
        let Ok(kind) = MessageType::try_from(m.r#type) else {
            return self.refuse_message(from, "its type is unknown");
        };
        if !message::is_for_peers(kind) {
            return self.refuse_message(from, "its type is not for peers");
        }
        match kind {
            // Proposals and read requests never change the term, and another member may forward them.
            MessageType::MsgProp => return self.handle_proposals(from, m),
            MessageType::MsgBoundProp => return self.handle_bound_proposals(from, m),
            MessageType::MsgReadIndex => return self.handle_read_index(from, m),
            _ => {}
        }
        if m.from != from.0 {
            return self.refuse_message(from, "it names another sender");
        }
        if from == self.id {
            return self.refuse_message(from, "it claims to come from this member");
        }
        if m.term == 0 || m.term > message::TERM_MAX {
            return self.refuse_message(from, "its term is out of range");
        }
        if m.reject && matches!(kind, MessageType::MsgVoteResp | MessageType::MsgPreVoteResp) {
            self.handle_commit_hint(&m);
        }
        if self.check_term(now, from, &m, kind) {
            self.step_in_term(now, from, m, kind);
        }
    }

    /// Compares the message's term with the local term, and adopts a higher term where required (Raft paper §5.1).
    /// Returns false if the message must be ignored.
    fn check_term(&mut self, now: Moment, from: MemberId, m: &Message, kind: MessageType) -> bool {
        use MessageType as T;
        if m.term == self.ballot.term {
            return true;
        }
        if m.term < self.ballot.term {
            match kind {
                // Tell the stale leader the current term, so that it steps down. Otherwise this member could stay
                // excluded by its higher term.
                T::MsgHeartbeat | T::MsgApp => self.send(message::to(T::MsgAppResp, from)),
                // Tell a stale candidate the current term, or its campaigns might never catch up.
                T::MsgVote => self.reject_vote(from, T::MsgVoteResp),
                T::MsgPreVote => {
                    seeded!(self.reject_vote(from, T::MsgPreVoteResp), self.bugs, PrevoteLocalTerm = ())
                }
                _ => {}
            }
            return false;
        }
        match kind {
            T::MsgVote | T::MsgPreVote if !message::is_transfer_campaign(m) && self.has_live_leader(now) => {
                false
            }
            // A pre-vote is for a future term, so it never changes the receiver's term.
            T::MsgPreVote => true,
            T::MsgPreVoteResp if !m.reject => true,
            T::MsgApp | T::MsgHeartbeat | T::MsgSnap => {
                self.become_follower(now, m.term, Some(from));
                true
            }
            T::MsgVote if !self.is_leader() => {
                // Only a granted vote restarts the election timer (Raft paper §5.2). Otherwise a candidate with a stale
                // log and a fast clock could keep electable members from ever campaigning.
                let (election_timer_started_at, due) = (self.election_timer_started_at, self.election_due);
                self.become_follower(now, m.term, None);
                (self.election_timer_started_at, self.election_due) = (election_timer_started_at, due);
                true
            }
            _ => {
                self.become_follower(now, m.term, None);
                true
            }
        }
    }

    fn step_in_term(&mut self, now: Moment, from: MemberId, m: Box<Message>, kind: MessageType) {
        use MessageType as T;
        match kind {
            T::MsgPreVote if self.outranks(&m) => {}
            T::MsgVote | T::MsgPreVote => self.handle_vote_request(now, &m, kind),
            T::MsgVoteResp | T::MsgPreVoteResp => self.handle_vote_response(now, from, &m, kind),
            T::MsgApp if self.accept_leader(now, &m) => self.handle_append(from, m),
            T::MsgHeartbeat if self.accept_leader(now, &m) => self.handle_heartbeat(from, m),
            T::MsgSnap if self.accept_leader(now, &m) => self.handle_snapshot(from, m),
            T::MsgApp | T::MsgHeartbeat | T::MsgSnap => {
                self.refuse_message(from, "it claims to lead the term this member leads");
            }
            T::MsgAppResp => self.handle_append_response(from, &m),
            T::MsgHeartbeatResp => self.handle_heartbeat_response(from, &m),
            T::MsgReadIndexResp => self.handle_read_index_response(&m),
            T::MsgTransferLeader => self.handle_transfer_request(now, from),
            T::MsgTimeoutNow => self.handle_timeout_now(now),
            // `handle_message` has already dispatched or rejected these message types.
            // Not simulated: this arm, which only makes the match exhaustive.
            T::MsgProp
            | T::MsgBoundProp
            | T::MsgReadIndex
            | T::MsgHup
            | T::MsgBeat
            | T::MsgUnreachable
            | T::MsgSnapStatus
            | T::MsgCheckQuorum
            | T::MsgStorageAppend
            | T::MsgStorageAppendResp
            | T::MsgStorageApply
            | T::MsgStorageApplyResp
            | T::MsgForgetLeader => {}
        }
    }

    /// Reports that the connection to `peer` broke, so messages in flight are probably lost.
    pub fn report_unreachable(&mut self, peer: MemberId) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(peer)
        {
            progress.on_unreachable();
        }
    }

    /// Advances the commit index, resolves ReadIndex requests and sends entries. Call once per turn, after all inputs.
    pub fn flush(&mut self, now: Moment) {
        self.needs_flush = false;
        self.flushed_at = now;
        match &self.role {
            Role::Leader(_) => self.flush_leader(),
            Role::Follower(_) => self.flush_follower(),
            Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
        self.check_invariants();
    }

    /// Drains the messages that are safe to send now, in order.
    pub fn take_messages(&mut self) -> impl Iterator<Item = Box<Message>> {
        if !self.outbox.is_empty() {
            self.trace(|| TracePoint::MessagesSent);
        }
        core::iter::from_fn(move || self.outbox.pop_front())
    }

    /// The next WAL write, if none is in flight and there is something to persist.
    pub fn take_write(&mut self) -> Option<Write> {
        self.next_write(false)
    }

    /// Like [`Raft::take_write`], but an unpersisted commit index alone also triggers a write.
    pub fn take_write_flushing_commit(&mut self) -> Option<Write> {
        self.next_write(true)
    }

    fn next_write(&mut self, flush_commit: bool) -> Option<Write> {
        // Persist no commit index beyond the last entry on disk, unless the log's tail was lost: then the higher index
        // lets the next startup detect the loss.
        let last_index = self.durability.restoring_index().unwrap_or(self.log.last_index());
        let lost_commit_index = seeded!(self.lost_commit_index, self.bugs, VotePromiseForgotten = 0);
        let commit = self.commit.min(last_index).max(lost_commit_index);
        let write =
            self.durability.take_write(self.flushed_at, &self.log, self.ballot, commit, flush_commit)?;
        self.trace(|| TracePoint::WriteStarted(Box::new(write.clone())));
        Some(write)
    }

    /// The size in bytes of the entries not yet submitted to the WAL.
    pub fn unwritten_bytes(&self) -> u64 {
        self.log.bytes_between(self.durability.written_index(), self.log.last_index())
    }

    /// The first index in the in-memory log.
    pub fn first_index(&self) -> u64 {
        self.log.base_index() + 1
    }

    /// The membership as of the entries returned by `take_committed` so far.
    pub fn conf_state(&self) -> ConfState {
        self.membership.conf_state()
    }

    /// Reports that the WAL write with sequence number `number` is durable.
    pub fn on_persisted(&mut self, now: Moment, number: u64) {
        self.durability.on_persisted(number);
        self.trace(|| TracePoint::Persisted);
        if self.durability.ballot_is_durable(self.ballot) {
            let released = self.durability.take_held_messages();
            self.outbox.extend(released);
            self.count_own_vote(now);
        }
    }

    /// Returns the next committed entries to apply, in order and exactly once: about `max_bytes`, but at least one.
    /// Only locally durable entries are returned, so the state machine is never ahead of the disk. A batch stops after
    /// a membership change, so call again until the result is empty.
    pub fn take_committed(&mut self, max_bytes: usize) -> Vec<Entry> {
        self.is_applying_conf_change = false;
        let ready = self.commit.min(self.local_durable_index());
        if ready <= self.applying_index {
            return Vec::new();
        }
        let upto = self.log.conf_change_after(self.applying_index).map_or(ready, |change| change.min(ready));
        let entries = self.log.slice(self.applying_index + 1, upto, max_bytes as u64);
        if let Some(last) = entries.last() {
            self.applying_index = seeded!(last.index, self.bugs, PaginationLosesCommits = upto);
            self.is_applying_conf_change = last.r#type != EntryType::EntryNormal as i32;
        }
        entries
    }

    /// Puts back the entries after `last` from the latest batch, so that [`Raft::take_committed`] returns them again.
    pub fn put_back_after(&mut self, last: u64) {
        assert!(last < self.applying_index, "only entries that were handed out come back");
        (self.applying_index, self.is_applying_conf_change) = (last, false);
    }

    /// Drains the results of `read_index`: each request's context, and the index to apply before reading.
    pub fn take_read_states(&mut self) -> Vec<(u64, u64)> {
        core::mem::take(&mut self.read_states)
    }

    pub fn take_notes(&mut self) -> Vec<Note> {
        core::mem::take(&mut self.notes)
    }

    pub fn id(&self) -> MemberId {
        self.id
    }
    pub fn term(&self) -> u64 {
        self.ballot.term
    }
    pub fn leader(&self) -> Option<MemberId> {
        self.leader
    }
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }
    pub fn commit(&self) -> u64 {
        self.commit
    }
    pub fn last_index(&self) -> u64 {
        self.log.last_index()
    }

    /// Index and term of the entry preceding the in-memory log.
    pub fn base(&self) -> (u64, u64) {
        let index = self.log.base_index();
        (index, self.log.term(index).expect("the term of the base is known"))
    }

    pub fn entry_term(&self, index: u64) -> Option<u64> {
        self.log.term(index)
    }

    /// Asserts Raft's invariants. Runs after every turn, and is cheap enough for production.
    pub fn check_invariants(&self) {
        let last = self.log.last_index();
        assert!(self.commit <= last, "committed beyond the log");
        assert!(self.applying_index <= self.commit, "applied before it was committed");
        assert!(self.log.base_index() <= self.commit, "the base is not committed");
        assert!(self.log.last_term() <= self.ballot.term, "an entry from a term to come");
        self.durability.check_invariants(&self.log);
        if let Role::Leader(leader) = &self.role {
            assert_eq!(self.leader, Some(self.id), "a leader knows who leads");
            leader.check_invariants(last);
        } else {
            assert_ne!(self.leader, Some(self.id), "only a leader leads");
        }
    }

    /// Queues a message, filling in the sender and, where etcd does, the term. The message is held back until the term
    /// and vote are durable.
    fn send(&mut self, mut m: Message) {
        m.from = self.id.0;
        let termless = [MessageType::MsgProp as i32, MessageType::MsgReadIndex as i32].contains(&m.r#type);
        if m.term == 0 && !termless {
            m.term = self.ballot.term;
        }
        // Box the message early: it is large and moves through several queues.
        let m = Box::new(m);
        self.trace(|| TracePoint::MessageQueued(m.clone()));
        if self.durability.ballot_is_durable(self.ballot) {
            self.outbox.push_back(m);
        } else {
            self.durability.hold_message(m);
        }
    }

    fn set_leader(&mut self, leader: Option<MemberId>) {
        if self.leader != leader {
            self.leader = leader;
            self.notes.push(Note::LeaderChanged { leader, term: self.ballot.term });
        }
    }

    fn restart_election_timer(&mut self, now: Moment) {
        self.election_timer_started_at = now;
        let timeout = self.settings.election_timeout;
        let mut copy = seeded!(None, self.bugs, ElectionTimeoutDrawnOnce = Some(self.rng.clone()));
        self.election_due = now + copy.as_mut().unwrap_or(&mut self.rng).span(timeout, timeout);
    }

    fn may_campaign(&self) -> bool {
        self.membership.is_voter(self.id) && self.lost_tail_index == 0
    }

    /// Whether this member is the sole voter and can campaign without waiting for the election timeout. An unapplied
    /// membership change rules that out, because it may add a voter.
    fn may_campaign_as_sole_voter(&self) -> bool {
        matches!(self.role, Role::Follower(_))
            && self.leader.is_none()
            && self.membership.is_sole_voter(self.id)
            && self.lost_tail_index == 0
            && !self.has_unapplied_conf_change()
            && self.durability.ballot_is_durable(self.ballot)
    }
}

fn nonzero_member_id(id: u64) -> Option<MemberId> {
    (id != 0).then_some(MemberId(id))
}
