//! The follower role: `handle_append` accepts entries and advances the commit index, and `flush_follower` acknowledges
//! only durable entries. Raft paper §5.3.
use super::{Ballot, Raft, Role, message, trace::Point};
use crate::{MemberId, Moment, Note, SeededBug};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use detcd_proto::raftpb::{Entry, EntryType, Message, MessageType};

/// Entry payloads of at least this size are copied, so that they do not pin their message's buffer. Lower than the size
/// of the smallest value that the keyspace shares with the log.
const OWN_BYTES_MIN: usize = 1024;

/// A follower's state in one term.
#[derive(Clone, Debug, Default)]
pub struct Follower {
    /// The last index known to match the leader's log. 0 until the leader is first heard from.
    matched: u64,
    /// Entries up to this index need no further ack, unless `pending_ack` requires it.
    acked: u64,
    /// The index for which the leader awaits an ack.
    owed: Option<u64>,
    /// Proposals queued for forwarding to the leader.
    pub forward: Vec<Entry>,
}

impl Raft {
    pub(super) fn become_follower(&mut self, now: Moment, term: u64, leader: Option<MemberId>) {
        assert!(term >= self.ballot.term, "terms never fall");
        if term > self.ballot.term {
            self.set_ballot(Ballot { term, vote: None });
        }
        self.role = Role::Follower(Follower::default());
        self.durability.drop_held();
        self.restart_election_timer(now);
        self.notes.push(Note::BecameFollower { term, leader });
        self.set_leader(leader);
        self.trace(|| Point::BecameFollower);
    }

    /// When a member without an election timer, such as a learner, should consider its silent leader lost.
    pub fn leader_doubt_due(&self) -> Option<Moment> {
        let is_untimed = self.leader.is_some() && !self.is_leader() && !self.may_campaign();
        is_untimed.then(|| self.heard + self.settings.election_timeout)
    }

    /// On a member without an election timer, such as a learner, forgets the leader until its next message.
    pub fn doubt_leader(&mut self) {
        if !self.is_leader() && !self.may_campaign() {
            self.set_leader(None);
        }
    }

    /// Accepts `leader` as the leader of the current term. Returns false if this member is itself the leader.
    pub(super) fn follows(&mut self, now: Moment, leader: MemberId) -> bool {
        match &self.role {
            Role::Leader(_) => return false,
            Role::Follower(_) => {
                let (due, is_known) = (self.election_due, self.leader.is_some());
                self.set_leader(Some(leader));
                self.restart_election_timer(now);
                if self.bugs.has(SeededBug::ElectionTimerNotPostponed) && is_known && self.settings.pre_vote {
                    self.election_due = due;
                }
            }
            Role::PreCandidate(_) | Role::Candidate(_) => {
                self.become_follower(now, self.ballot.term, Some(leader));
            }
        }
        true
    }

    pub(super) fn handle_append(&mut self, from: MemberId, m: Box<Message>) {
        let Message { index, log_term, entries, commit, term, .. } = *m;
        if !are_consecutive(&entries, index, log_term, term) {
            return self.refuse(from, "its entries are not consecutive");
        }
        if index < self.commit {
            // A stale append. Committed entries always match the leader's, so ack the commit index.
            return self.match_up_to(self.commit, self.commit);
        }
        let matches = self.log.term(index) == Some(log_term)
            || (self.bugs.has(SeededBug::CompactedTermZero) && log_term == 0);
        if !matches {
            let (hint, hint_term) = self.log.last_possible_match(index, log_term);
            // The logs always match up to the commit index, so never hint below it.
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
        if self.bugs.has(SeededBug::TruncateAlways) {
            self.cut_back(index);
        }
        self.store(entries);
        self.commit_to(commit.min(last_new).min(self.log.last_index()));
        self.match_up_to(last_new, last_new);
        // Acks are cumulative: the ack of `last_new` makes a separate ack of earlier entries unnecessary.
        let known = index.min(self.durability.durable());
        if let Role::Follower(follower) = &mut self.role {
            follower.acked = follower.acked.max(known);
        }
    }

    /// Appends new entries, truncating the log only at a conflicting entry. A delayed or duplicate message must not
    /// truncate anything (Raft paper §5.3).
    fn store(&mut self, entries: Vec<Entry>) {
        let is_one_of_many = entries.len() > 1;
        let kept = |entry| if is_one_of_many { with_own_data(entry) } else { entry };
        for entry in entries {
            match self.log.term(entry.index) {
                Some(term) if term == entry.term || self.bugs.has(SeededBug::ConflictingTailKept) => {}
                Some(_) => {
                    assert!(entry.index > self.commit, "a committed entry conflicts with the leader's");
                    self.cut_back(entry.index - 1);
                    self.log.append(kept(entry));
                }
                None => self.log.append(kept(entry)),
            }
        }
        self.commit_to(self.log.proven_commit());
    }

    fn cut_back(&mut self, last_kept: u64) {
        assert!(!self.is_leader(), "a leader truncated its log");
        assert!(last_kept >= self.commit, "truncated a committed entry");
        self.log.truncate(last_kept);
        self.durability.truncated(last_kept);
    }

    /// Records that the log matches the leader's up to `matched`, and that the leader awaits an ack of `pending_ack`.
    pub(super) fn match_up_to(&mut self, matched: u64, owed: u64) {
        if let Role::Follower(follower) = &mut self.role {
            follower.matched = follower.matched.max(matched);
            follower.owed = follower.owed.max(Some(owed));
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
            self.miss_tail(m.commit);
        }
        self.send(Message { context: m.context, ..message::to(MessageType::MsgHeartbeatResp, from) });
    }

    pub(super) fn settle_follower(&mut self) {
        self.regain_tail();
        let Role::Follower(follower) = &mut self.role else { return };
        let Some(leader) = self.leader else {
            follower.forward.clear();
            return;
        };
        let mut durable = self.durability.durable();
        if self.bugs.has(SeededBug::AckBeforeSync) {
            durable = self.log.last_index();
        }
        let index =
            if self.bugs.has(SeededBug::AckBeyondMatch) { durable } else { follower.matched.min(durable) };
        let answers = follower.owed.is_some_and(|owed| index >= owed);
        let forward = core::mem::take(&mut follower.forward);
        if answers || index > follower.acked {
            follower.acked = index;
            if answers {
                follower.owed = None;
            }
            self.send(Message { index, ..message::to(MessageType::MsgAppResp, leader) });
        }
        if !forward.is_empty() {
            self.send(Message { entries: forward, ..message::to(MessageType::MsgProp, leader) });
        }
    }

    /// Appends proposals of another member, or passes them on to the leader.
    pub(super) fn handle_proposals(&mut self, from: MemberId, m: Box<Message>) {
        let is_one_of_many = m.entries.len() > 1;
        for entry in m.entries {
            if EntryType::try_from(entry.r#type).is_err() {
                self.refuse(from, "it proposes an entry of unknown type");
                continue;
            }
            let entry = Entry { term: 0, index: 0, ..entry };
            match &mut self.role {
                Role::Leader(_) => {
                    let entry = if is_one_of_many { with_own_data(entry) } else { entry };
                    if self.propose_as_leader(entry).is_err() {
                        self.refuse(from, "its proposal was dropped");
                    }
                }
                Role::Follower(follower) if self.leader.is_some_and(|leader| leader != from) => {
                    follower.forward.push(entry);
                }
                _ => self.refuse(from, "there is no leader to forward its proposal to"),
            }
        }
    }
}

/// Copies a large payload out of its message, so that a long-lived value does not pin the whole message buffer.
fn with_own_data(entry: Entry) -> Entry {
    let is_large = |data: &Bytes| data.len() >= OWN_BYTES_MIN;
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

crate::saved::saved!(struct Follower { matched, acked, owed, forward });
