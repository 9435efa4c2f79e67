//! Raft as a pure state machine: messages and time go in, messages and writes come out.
//!
//! The protocol is that of the Raft paper and Ongaro's thesis with etcd's refinements: PreVote, CheckQuorum,
//! term-aware rejection hints, learners, joint configurations. The messages are etcd's, so a member of etcd can be
//! among the peers. There are no ticks: every timer is a [`Moment`]. Raft never looks inside an entry, except for
//! membership changes.
//!
//! | to find | look at |
//! |---|---|
//! | granting a vote | `vote`: `handle_vote_request` |
//! | campaigns, counting votes | `candidate` |
//! | advancing a leader's commit index | `leader`: `advance_commit` |
//! | appending and replicating as leader | `leader`, `peers`, `progress` |
//! | taking entries as follower, and acknowledging them | `follower`: `handle_append`, `settle_follower` |
//! | proposing and applying a membership change | `conf_change`: `apply_conf_change`; `membership` |
//! | linearizable reads | `read_index` |
//! | leadership transfer | `transfer` |
//! | snapshots for members that lag | `snapshot` |
//! | dropping entries from memory | `forget` |
//! | messages that wait for the disk | `durability` |
//! | a disk that lost synced entries | `lost_tail` |
//! | the steps for a checker | `trace` |
//!
//! One turn: [`Raft::step`] every message, [`Raft::persisted`], [`Raft::propose`] and the rest; [`Raft::tick`];
//! [`Raft::settle`] once, which batches what came in; then the `take_*`. The messages that `take_messages` returns
//! may leave at once.
mod candidate;
mod conf_change;
mod durability;
mod follower;
mod forget;
mod leader;
mod log;
mod lost_tail;
pub(crate) mod membership;
mod message;
mod peers;
mod progress;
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

pub use durability::Write;
pub use progress::Mode;
pub use status::{PeerStatus, RoleKind, Status};
pub use vote::Ballot;

use crate::{ClientError, MemberId, Moment, Note, Rng, SeededBug, SeededBugs, Span};
use alloc::{boxed::Box, collections::VecDeque, vec::Vec};
use bytes::Bytes;
use candidate::Candidate;
use detcd_proto::raftpb::{self, ConfState, Entry, EntryType, Message, MessageType, SnapshotMetadata};
use durability::Durability;
use follower::Follower;
use leader::Leader;
use log::Log;
use membership::Membership;
use peers::Peers;
use progress::Progress;
use trace::Point;

/// The reason for refusing an acknowledgement that proves a second history: a leader has every committed entry.
pub const UNSENT_ACKNOWLEDGED: &str = "it acknowledges what this leader never sent";

/// The durable past of a member, and its settings.
#[derive(Clone, Debug)]
pub struct Setup {
    pub id: MemberId,
    /// The membership at `applied`; empty in a new cluster, whose first entries make it.
    pub conf_state: ConfState,
    /// As recovered; default if there was none.
    pub hard_state: raftpb::HardState,
    /// The recovered log, from index `base.0 + 1` on, without gaps.
    pub entries: Vec<Entry>,
    /// Index and term of the last entry before `entries`; (0, 0) if the log is whole.
    pub base: (u64, u64),
    /// The state already contains the entries up to here; they are not handed out again.
    pub applied: u64,
    pub heartbeat_interval: Span,
    /// At least this long without a leader, and less than twice as long, before a campaign.
    pub election_timeout: Span,
    pub pre_vote: bool,
    /// The most bytes of entries in one message; a single larger entry is sent alone.
    pub max_message_bytes: usize,
    /// The most append messages under way to one member.
    pub max_inflight_messages: usize,
    /// A leader takes no more proposals while this many bytes of entries wait for a quorum.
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
    /// Above 0: the disk has lost synced entries up to here. Until the log reaches as far again, this member must not
    /// vote: with its vote, a majority could be found that has forgotten what a majority had.
    lost: u64,
    /// The part of `lost` that was committed: the disk must go on saying so.
    lost_commit: u64,
    /// The last entry handed out to be applied.
    applying: u64,
    /// The last entry handed out changes the membership, and `apply_conf_change` was not called for it yet.
    conf_change_open: bool,
    durability: Durability,
    membership: Membership,
    role: Role,
    leader: Option<MemberId>,
    /// When the election timer was last started.
    heard: Moment,
    election_due: Moment,
    /// When `settle` was last called.
    settled: Moment,
    /// The next `settle` has work to do, so [`Raft::deadline`] is due at once.
    unsettled: bool,
    /// The snapshot to send to members that need entries that the log no longer has.
    newest_snapshot: Option<SnapshotMetadata>,
    /// A snapshot that this member was sent and needs.
    offer: Option<SnapshotMetadata>,
    outbox: VecDeque<Box<Message>>,
    reads: Vec<(u64, u64)>,
    notes: Vec<Note>,
    /// The traced steps since the last `take_steps`. None: tracing is off.
    steps: Option<Vec<trace::Step>>,
}

impl Raft {
    pub fn new(setup: Setup, now: Moment) -> Raft {
        let log = Log::new(setup.base, setup.entries);
        let hard_state = setup.hard_state;
        let recovered = Ballot { term: hard_state.term, vote: some_member(hard_state.vote) };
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
                    bugs: setup.bugs,
                },
                max_uncommitted_bytes: setup.max_uncommitted_bytes,
            },
            bugs: setup.bugs,
            rng: setup.rng,
            ballot: recovered,
            durability: Durability::recovered(setup.bugs, log.last_index(), recovered, hard_state.commit),
            commit,
            lost: 0,
            lost_commit: 0,
            applying: setup.applied,
            conf_change_open: false,
            membership: Membership::of(&setup.conf_state),
            role: Role::Follower(Follower::default()),
            leader: None,
            heard: now,
            election_due: now,
            settled: now,
            unsettled: false,
            newest_snapshot: None,
            offer: None,
            outbox: VecDeque::new(),
            reads: Vec::new(),
            notes: Vec::new(),
            steps: None,
            log,
        };
        raft.miss_tail(hard_state.commit);
        assert!(setup.applied <= raft.log.last_index(), "the state is ahead of the log");
        if raft.log.last_term() > recovered.term {
            // A torn write kept entries of a new term and lost the term that was written behind them; no promise was
            // made in it.
            raft.ballot = Ballot { term: raft.log.last_term(), vote: None };
        }
        raft.commit = raft.commit.max(raft.log.proven_commit());
        raft.restart_election_timer(now);
        raft
    }

    /// When the next timer fires, or zero if `settle` has something to do now.
    pub fn deadline(&self) -> Moment {
        if self.unsettled {
            return Moment(0);
        }
        match &self.role {
            Role::Leader(leader) => leader.deadline(),
            Role::Follower(_) if self.may_lead_alone() => Moment(0),
            _ if self.may_campaign() => self.election_due,
            _ => Moment(u64::MAX),
        }
    }

    /// Fires the timers that are due.
    pub fn tick(&mut self, now: Moment) {
        if self.is_leader() {
            self.tick_leader(now);
        } else if self.may_campaign() && (self.election_due <= now || self.may_lead_alone()) {
            self.campaign_by_timer(now);
        }
    }

    pub fn step(&mut self, now: Moment, from: MemberId, m: Box<Message>) {
        self.trace(|| Point::Received(m.clone()));
        self.handle(now, from, m);
        self.trace(|| Point::Handled);
    }

    fn handle(&mut self, now: Moment, from: MemberId, m: Box<Message>) {
        if m.to != self.id.0 && !self.bugs.has(SeededBug::AcceptForeignMemberMsg) {
            return self.refuse(from, "it is addressed to another member");
        }
        let Ok(kind) = MessageType::try_from(m.r#type) else {
            return self.refuse(from, "its type is unknown");
        };
        if !message::is_for_peers(kind) {
            return self.refuse(from, "its type is not for peers");
        }
        match kind {
            // Proposals and read requests have no term: another member may forward them.
            MessageType::MsgProp => return self.handle_proposals(from, m),
            MessageType::MsgReadIndex => return self.handle_read_index(from, m),
            _ => {}
        }
        if m.from != from.0 {
            return self.refuse(from, "it names another sender");
        }
        if from == self.id {
            return self.refuse(from, "it claims to come from this member");
        }
        if m.term == 0 || m.term > message::TERM_MAX {
            return self.refuse(from, "its term is out of range");
        }
        if m.reject && matches!(kind, MessageType::MsgVoteResp | MessageType::MsgPreVoteResp) {
            self.handle_commit_hint(&m);
        }
        if self.check_term(now, from, &m, kind) {
            self.step_in_term(now, from, m, kind);
        }
    }

    /// Compares the terms, and adopts a higher one where the message proves it. False: the message is to be ignored.
    /// Raft 5.1.
    fn check_term(&mut self, now: Moment, from: MemberId, m: &Message, kind: MessageType) -> bool {
        use MessageType as T;
        if m.term == self.ballot.term {
            return true;
        }
        if m.term < self.ballot.term {
            match kind {
                // The sender led an earlier term, or its voters have moved on: tell it the term, so that it steps
                // down and this member, perhaps stuck with a higher term, is heard again.
                T::MsgHeartbeat | T::MsgApp => self.send(message::to(T::MsgAppResp, from)),
                // A candidate of an earlier term must catch up, or its campaigns stay behind for ever.
                T::MsgVote => self.reject_vote(from, T::MsgVoteResp),
                T::MsgPreVote if !self.bugs.has(SeededBug::PrevoteLocalTerm) => {
                    self.reject_vote(from, T::MsgPreVoteResp);
                }
                _ => {}
            }
            return false;
        }
        match kind {
            T::MsgVote | T::MsgPreVote
                if !message::is_transfer_campaign(m) && self.has_working_leader(now) =>
            {
                false
            }
            // A pre-vote asks about a term that does not exist yet: it moves no member there.
            T::MsgPreVote => true,
            T::MsgPreVoteResp if !m.reject => true,
            T::MsgApp | T::MsgHeartbeat | T::MsgSnap => {
                self.become_follower(now, m.term, Some(from));
                true
            }
            T::MsgVote if !self.is_leader() => {
                // Only a granted vote restarts the election timer (Raft 5.2). Otherwise a candidate whose log is
                // behind, and whose clock runs fast, could keep electable members from ever campaigning.
                let (heard, due) = (self.heard, self.election_due);
                self.become_follower(now, m.term, None);
                (self.heard, self.election_due) = (heard, due);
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
            T::MsgVote | T::MsgPreVote => self.handle_vote_request(now, &m, kind),
            T::MsgVoteResp | T::MsgPreVoteResp => self.handle_vote_response(now, from, &m, kind),
            T::MsgApp if self.follows(now, from) => self.handle_append(from, m),
            T::MsgHeartbeat if self.follows(now, from) => self.handle_heartbeat(from, m),
            T::MsgSnap if self.follows(now, from) => self.handle_snapshot(from, m),
            T::MsgApp | T::MsgHeartbeat | T::MsgSnap => {
                self.refuse(from, "it claims to lead the term this member leads");
            }
            T::MsgAppResp => self.handle_append_response(from, &m),
            T::MsgHeartbeatResp => self.handle_heartbeat_response(from, &m),
            T::MsgReadIndexResp => self.handle_read_index_response(&m),
            T::MsgTransferLeader => self.handle_transfer_request(now, from),
            T::MsgTimeoutNow => self.handle_timeout_now(now),
            // Handled before the terms are compared.
            T::MsgProp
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

    /// Appends an entry to the log, here or at the leader. `Ok` promises nothing: the entry may still be lost, and a
    /// membership change that must not happen now becomes an empty entry, as in etcd.
    ///
    /// Errors: `NoLeader`; `ProposalDropped` during a leadership transfer or when too much waits for a quorum.
    pub fn propose(&mut self, kind: EntryType, data: Bytes) -> Result<(), ClientError> {
        let data = (!data.is_empty()).then_some(data);
        let entry = Entry { r#type: kind as i32, data, ..Entry::default() };
        self.unsettled = true;
        match &mut self.role {
            Role::Leader(_) => self.propose_as_leader(entry),
            Role::Follower(follower) if self.leader.is_some() => {
                follower.forward.push(entry);
                Ok(())
            }
            _ => Err(ClientError::NoLeader),
        }
    }

    /// The link to this member broke: messages under way are probably lost.
    pub fn unreachable(&mut self, peer: MemberId) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(peer)
        {
            progress.lost();
        }
    }

    /// Once per turn, after all inputs: advances the commit index, answers reads, sends entries.
    pub fn settle(&mut self, now: Moment) {
        self.unsettled = false;
        self.settled = now;
        match &self.role {
            Role::Leader(_) => self.settle_leader(),
            Role::Follower(_) => self.settle_follower(),
            Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
        self.invariants();
    }

    /// The messages that may leave now, in order.
    pub fn take_messages(&mut self) -> impl Iterator<Item = Box<Message>> {
        if !self.outbox.is_empty() {
            self.trace(|| Point::Sent);
        }
        core::iter::from_fn(move || self.outbox.pop_front())
    }

    /// The next write, if none is under way and there is something to write.
    pub fn take_write(&mut self) -> Option<Write> {
        self.next_write(false)
    }

    /// Like [`Raft::take_write`], but also writes a commit index that is not on the disk yet.
    pub fn take_write_of_commit(&mut self) -> Option<Write> {
        self.next_write(true)
    }

    fn next_write(&mut self, tells_commit: bool) -> Option<Write> {
        // Never a commit index beyond the log that this write leaves on the disk, unless the log was lost: the next
        // start must know of that too.
        let last_index = self.durability.restoring().unwrap_or(self.log.last_index());
        let lost_commit = if self.bugs.has(SeededBug::VotePromiseForgotten) { 0 } else { self.lost_commit };
        let commit = self.commit.min(last_index).max(lost_commit);
        let write = self.durability.take_write(self.settled, &self.log, self.ballot, commit, tells_commit)?;
        self.trace(|| Point::Writing(Box::new(write.clone())));
        Some(write)
    }

    /// The size of the entries for the next write.
    pub fn unwritten_bytes(&self) -> u64 {
        self.log.cost_between(self.durability.written(), self.log.last_index())
    }

    /// The first entry that this member can send.
    pub fn first_index(&self) -> u64 {
        self.log.base_index() + 1
    }

    /// The membership after the entries handed out so far.
    pub fn conf_state(&self) -> ConfState {
        self.membership.conf_state()
    }

    /// The write with this number is durable.
    pub fn persisted(&mut self, now: Moment, number: u64) {
        self.durability.persisted(number);
        self.trace(|| Point::Persisted);
        if self.durability.ballot_is_durable(self.ballot) {
            let released = self.durability.release();
            self.outbox.extend(released);
            self.count_own_vote(now);
        }
    }

    /// The next committed entries to apply, about `max_bytes` of them but at least one, in order and each once. Only
    /// durable entries are handed out, so the state is never ahead of this member's own disk. A batch ends behind a
    /// membership change; call again until it returns nothing.
    pub fn take_committed(&mut self, max_bytes: usize) -> Vec<Entry> {
        self.conf_change_open = false;
        let ready = self.commit.min(self.own_durable());
        if ready <= self.applying {
            return Vec::new();
        }
        let upto = self.log.conf_change_after(self.applying).map_or(ready, |change| change.min(ready));
        let entries = self.log.slice(self.applying + 1, upto, max_bytes as u64);
        if let Some(last) = entries.last() {
            self.applying = if self.bugs.has(SeededBug::PaginationLosesCommits) { upto } else { last.index };
            self.conf_change_open = last.r#type != EntryType::EntryNormal as i32;
        }
        entries
    }

    /// Takes back the entries after `last` from the batch that [`Raft::take_committed`] has just handed out.
    pub fn put_back_after(&mut self, last: u64) {
        assert!(last < self.applying, "only entries that were handed out come back");
        (self.applying, self.conf_change_open) = (last, false);
    }

    /// Answers to `read_index`: the context, and the index to apply before reading.
    pub fn take_reads(&mut self) -> Vec<(u64, u64)> {
        core::mem::take(&mut self.reads)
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

    /// Index and term of the last entry before the log.
    pub fn base(&self) -> (u64, u64) {
        let index = self.log.base_index();
        (index, self.log.term(index).expect("the term of the base is known"))
    }

    pub fn entry_term(&self, index: u64) -> Option<u64> {
        self.log.term(index)
    }

    /// Checked after every turn; cheap enough to stay on.
    pub fn invariants(&self) {
        let last = self.log.last_index();
        assert!(self.commit <= last, "committed beyond the log");
        assert!(self.applying <= self.commit, "applied before it was committed");
        assert!(self.log.base_index() <= self.commit, "the base is not committed");
        assert!(self.log.last_term() <= self.ballot.term, "an entry from a term to come");
        self.durability.check(&self.log);
        if let Role::Leader(leader) = &self.role {
            assert_eq!(self.leader, Some(self.id), "a leader knows who leads");
            leader.check(last);
        } else {
            assert_ne!(self.leader, Some(self.id), "only a leader leads");
        }
    }

    /// Fills in the sender and, where etcd has one, the term. Holds the message back while term and vote are not
    /// durable.
    fn send(&mut self, mut m: Message) {
        m.from = self.id.0;
        let termless = [MessageType::MsgProp as i32, MessageType::MsgReadIndex as i32].contains(&m.r#type);
        if m.term == 0 && !termless {
            m.term = self.ballot.term;
        }
        // Boxed where it is made: it is large, and moves through several queues.
        let m = Box::new(m);
        self.trace(|| Point::Made(m.clone()));
        if self.durability.ballot_is_durable(self.ballot) {
            self.outbox.push_back(m);
        } else {
            self.durability.hold(m);
        }
    }

    fn set_leader(&mut self, leader: Option<MemberId>) {
        if self.leader != leader {
            self.leader = leader;
            self.notes.push(Note::LeaderChanged { leader, term: self.ballot.term });
        }
    }

    fn restart_election_timer(&mut self, now: Moment) {
        self.heard = now;
        let timeout = self.settings.election_timeout;
        let mut copy = self.bugs.has(SeededBug::ElectionTimeoutDrawnOnce).then(|| self.rng.clone());
        self.election_due = now + copy.as_mut().unwrap_or(&mut self.rng).span(timeout, timeout);
    }

    fn may_campaign(&self) -> bool {
        self.membership.is_voter(self.id) && self.lost == 0
    }

    /// The only voter leads without waiting for the election timer, unless the log holds a committed membership
    /// change that says otherwise.
    fn may_lead_alone(&self) -> bool {
        matches!(self.role, Role::Follower(_))
            && self.leader.is_none()
            && self.membership.is_sole_voter(self.id)
            && self.lost == 0
            && !self.has_unapplied_conf_change()
            && self.durability.ballot_is_durable(self.ballot)
    }
}

fn some_member(id: u64) -> Option<MemberId> {
    (id != 0).then_some(MemberId(id))
}
