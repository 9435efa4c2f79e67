//! The follower role: `handle_append` accepts entries and advances the commit index, and `flush_follower` acknowledges
//! only durable entries. Raft paper §5.3.
use super::{Ballot, Raft, Role, evidence::Suspicion, message, trace::TracePoint};
use crate::{MemberId, Moment, Note, seeded};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use detcd_proto::raftpb::{Entry, EntryType, Message, MessageType};

// Not in `Limits`: simulated inputs fall on both sides.
/// Entry payloads of at least this size are copied, so that they do not pin their message's buffer. Lower than the size
/// of the smallest value that the keyspace shares with the log.
const PAYLOAD_COPY_BYTES_MIN: usize = 1024;

/// A follower's state in one term.
#[derive(Clone, Debug, Default)]
pub struct Follower {
    /// The last index known to match the leader's log. 0 until the leader is first heard from.
    matched: u64,
    /// Entries up to this index need no further ack, unless `pending_ack` requires it.
    acked_index: u64,
    /// The index for which the leader awaits an ack.
    pending_ack: Option<u64>,
    /// Proposals queued for forwarding to the leader.
    pub proposals_to_forward: Vec<Entry>,
    pub leader_accepts_bound: bool,
    pub suspicion: Option<Suspicion>,
}

impl Raft {
    pub(super) fn become_follower(&mut self, now: Moment, term: u64, leader: Option<MemberId>) {
        assert!(term >= self.ballot.term, "terms never fall");
        if term > self.ballot.term {
            self.set_ballot(Ballot { term, vote: None });
        }
        self.role = Role::Follower(Follower::default());
        self.durability.drop_held_messages();
        self.restart_election_timer(now);
        self.notes.push(Note::BecameFollower { term, leader });
        self.set_leader(leader);
        self.trace(|| TracePoint::BecameFollower);
    }

    /// When a member without an election timer, such as a learner, should consider its silent leader lost.
    pub fn leader_silence_deadline(&self) -> Option<Moment> {
        let lacks_election_timer = self.leader.is_some() && !self.is_leader() && !self.may_campaign();
        lacks_election_timer.then(|| self.election_timer_started_at + self.settings.election_timeout)
    }

    /// On a member without an election timer, such as a learner, forgets the leader until its next message.
    pub fn forget_leader(&mut self) {
        if !self.is_leader() && !self.may_campaign() {
            self.set_leader(None);
        }
    }

    /// Accepts the sender as the leader of the current term. Returns false if this member is itself the leader.
    pub(super) fn accept_leader(&mut self, now: Moment, m: &Message) -> bool {
        let leader = MemberId(m.from);
        match &self.role {
            Role::Leader(_) => return false,
            Role::Follower(_) => {
                let (due, had_leader) = (self.election_due, self.leader.is_some());
                self.set_leader(Some(leader));
                self.restart_election_timer(now);
                seeded!(
                    (),
                    self.bugs,
                    ElectionTimerNotPostponed = if had_leader && self.settings.pre_vote {
                        self.election_due = due;
                    }
                );
            }
            Role::PreCandidate(_) | Role::Candidate(_) => {
                self.become_follower(now, self.ballot.term, Some(leader));
            }
        }
        // Not simulated: another role; a leader has returned above, and a candidate has become a follower.
        if let Role::Follower(follower) = &mut self.role {
            follower.leader_accepts_bound |= m.accepts_bound();
            follower.suspicion = None;
        }
        true
    }

    pub(super) fn handle_append(&mut self, from: MemberId, m: Box<Message>) {
        let Message { index, log_term, entries, commit, term, .. } = *m;
        if !are_consecutive(&entries, index, log_term, term) {
            return self.refuse_message(from, "its entries are not consecutive");
        }
        if index < self.commit {
            // A stale append. Committed entries always match the leader's, so ack the commit index.
            return self.schedule_ack(self.commit, self.commit);
        }
        let matches = self.log.term(index) == Some(log_term);
        if !seeded!(matches, self.bugs, CompactedTermZero = matches || log_term == 0) {
            let (hint, hint_term) = self.log.last_possible_match(index, log_term);
            // The logs always match up to the commit index, so never hint below it.
            // Not simulated: an append that contradicts a committed entry, or another role after `accept_leader`.
            let (reject_hint, log_term) = if hint < self.commit {
                (self.commit, self.log.term(self.commit).unwrap_or(0))
            } else {
                (hint, hint_term)
            };
            return self.send(Message {
                index,
                reject: true,
                reject_hint,
                log_term,
                ..message::to(MessageType::MsgAppResp, from)
            });
        }
        let last_new = index + entries.len() as u64;
        seeded!((), self.bugs, TruncateAlways = self.truncate_log(index));
        self.append_entries(entries);
        self.commit_to(commit.min(last_new).min(self.log.last_index()));
        self.schedule_ack(last_new, last_new);
        // Acks are cumulative: the ack of `last_new` makes a separate ack of earlier entries unnecessary.
        let durable_prefix = index.min(self.durability.durable_index());
        if let Role::Follower(follower) = &mut self.role {
            follower.acked_index = follower.acked_index.max(durable_prefix);
        }
    }

    /// Appends new entries, truncating the log only at a conflicting entry. A delayed or duplicate message must not
    /// truncate anything (Raft paper §5.3).
    fn append_entries(&mut self, entries: Vec<Entry>) {
        let is_batched = entries.len() > 1;
        let copy_if_batched = |entry| if is_batched { copy_large_payload(entry) } else { entry };
        for entry in entries {
            match self.log.term(entry.index) {
                Some(term) if seeded!(term == entry.term, self.bugs, ConflictingTailKept = true) => {}
                Some(_) => {
                    assert!(entry.index > self.commit, "a committed entry conflicts with the leader's");
                    self.truncate_log(entry.index - 1);
                    self.log.append(copy_if_batched(entry));
                }
                None => self.log.append(copy_if_batched(entry)),
            }
        }
        self.commit_to(self.log.implied_commit_index());
    }

    fn truncate_log(&mut self, last_kept: u64) {
        assert!(!self.is_leader(), "a leader truncated its log");
        assert!(last_kept >= self.commit, "truncated a committed entry");
        self.log.truncate(last_kept);
        self.durability.on_log_truncated(last_kept);
    }

    /// Records that the log matches the leader's up to `matched`, and that the leader awaits an ack of `pending_ack`.
    pub(super) fn schedule_ack(&mut self, matched: u64, pending_ack: u64) {
        if let Role::Follower(follower) = &mut self.role {
            follower.matched = follower.matched.max(matched);
            follower.pending_ack = follower.pending_ack.max(Some(pending_ack));
        }
    }

    pub(super) fn commit_to(&mut self, index: u64) {
        assert!(index <= self.log.last_index(), "committed beyond the log");
        self.commit = self.commit.max(index);
    }

    pub(super) fn handle_heartbeat(&mut self, from: MemberId, m: Box<Message>) {
        // The leader caps `m.commit` at what this member has acked in this term, so the logs match up to there.
        if m.commit <= self.log.last_index() {
            self.commit_to(m.commit);
        } else {
            self.detect_lost_tail(m.commit);
        }
        self.send(Message { context: m.context, ..message::to(MessageType::MsgHeartbeatResp, from) });
    }

    pub(super) fn flush_follower(&mut self) {
        self.clear_lost_tail_if_recovered();
        // Not simulated: another role; `flush` calls this only for a follower.
        let Role::Follower(follower) = &mut self.role else { return };
        let Some(leader) = self.leader else {
            follower.proposals_to_forward.clear();
            return;
        };
        let durable =
            seeded!(self.durability.durable_index(), self.bugs, AckBeforeSync = self.log.last_index());
        let index = seeded!(follower.matched.min(durable), self.bugs, AckBeyondMatch = durable);
        let covers_pending_ack = follower.pending_ack.is_some_and(|pending_ack| index >= pending_ack);
        let proposals_to_forward = core::mem::take(&mut follower.proposals_to_forward);
        if covers_pending_ack || index > follower.acked_index {
            follower.acked_index = index;
            if covers_pending_ack {
                follower.pending_ack = None;
            }
            self.send(Message { index, ..message::to(MessageType::MsgAppResp, leader) });
        }
        if !proposals_to_forward.is_empty() {
            let kind = self.proposal_term().map_or(MessageType::MsgProp, |_| MessageType::MsgBoundProp);
            self.send(Message { entries: proposals_to_forward, ..message::to(kind, leader) });
        }
    }

    /// Any other receiver drops them, so their sender may propose them again in a later term.
    pub(super) fn handle_bound_proposals(&mut self, from: MemberId, m: Box<Message>) {
        if self.is_leader() && m.term == self.ballot.term {
            self.handle_proposals(from, m);
        }
    }

    /// Appends proposals of another member, or passes them on to the leader.
    pub(super) fn handle_proposals(&mut self, from: MemberId, m: Box<Message>) {
        let is_batched = m.entries.len() > 1;
        for entry in m.entries {
            if EntryType::try_from(entry.r#type).is_err() {
                self.refuse_message(from, "it proposes an entry of unknown type");
                continue;
            }
            let entry = Entry { term: 0, index: 0, ..entry };
            match &mut self.role {
                Role::Leader(_) => {
                    let entry = if is_batched { copy_large_payload(entry) } else { entry };
                    if self.propose_as_leader(entry).is_err() {
                        self.refuse_message(from, "its proposal was dropped");
                    }
                }
                Role::Follower(follower) if self.leader.is_some_and(|leader| leader != from) => {
                    follower.proposals_to_forward.push(entry);
                }
                _ => self.refuse_message(from, "there is no leader to forward its proposal to"),
            }
        }
    }
}

/// Copies a large payload out of its message, so that a long-lived value does not pin the whole message buffer.
fn copy_large_payload(entry: Entry) -> Entry {
    let is_large = |data: &Bytes| data.len() >= PAYLOAD_COPY_BYTES_MIN;
    match &entry.data {
        Some(data) if is_large(data) => Entry { data: Some(Bytes::copy_from_slice(data)), ..entry },
        _ => entry,
    }
}

/// Whether `entries` follow (`index`, `log_term`) without a gap, with non-decreasing terms no higher than `term`.
fn are_consecutive(entries: &[Entry], index: u64, log_term: u64, term: u64) -> bool {
    let mut before = (index, log_term);
    for entry in entries {
        if Some(entry.index) != before.0.checked_add(1) || entry.term < before.1 || entry.term > term {
            return false;
        }
        before = (entry.index, entry.term);
    }
    before.1 <= term
}

crate::saved::saved!(struct Follower { matched, acked_index, pending_ack, proposals_to_forward } since 10 { leader_accepts_bound, suspicion });
