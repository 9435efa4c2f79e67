//! Granting votes, and the term and vote that a member must never forget.
//!
//! [`Raft::handle_vote_request`] is the only place that grants a vote or a pre-vote. Campaigns and the counting of votes
//! are in `candidate`.
use super::{Raft, message};
use crate::{MemberId, Moment, Note, SeededBug};
use detcd_proto::raftpb::{Message, MessageType};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ballot {
    pub term: u64,
    /// The candidate that got this member's vote in `term`.
    pub vote: Option<MemberId>,
}

impl Raft {
    /// Grants or rejects a vote in a term that is not below this member's. Raft 5.2 and 5.4.1; pre-votes: Ongaro's
    /// thesis 9.6.
    ///
    /// A learner votes too: it may have been promoted without having heard of it yet.
    pub(super) fn handle_vote_request(&mut self, now: Moment, m: &Message, kind: MessageType) {
        let candidate = MemberId(m.from);
        let is_pre_vote = kind == MessageType::MsgPreVote;
        let response = if is_pre_vote { MessageType::MsgPreVoteResp } else { MessageType::MsgVoteResp };
        let has_vote_left = match self.ballot.vote {
            Some(vote) => vote == candidate,
            None => self.leader.is_none(),
        };
        let refuses_as_learner =
            self.bugs.has(SeededBug::LearnerRefusesVote) && !self.membership.is_voter(self.id);
        let may_vote = self.lost == 0 && !refuses_as_learner;
        let is_up_to_date =
            self.log.is_behind_or_equal(m.index, m.log_term) || self.bugs.has(SeededBug::NoUptodateCheck);
        let is_future_pre_vote = is_pre_vote && m.term > self.ballot.term;
        if may_vote && is_up_to_date && (has_vote_left || is_future_pre_vote) {
            if !is_pre_vote {
                self.ballot.vote = Some(candidate);
                self.restart_election_timer(now);
            }
            // A pre-vote is granted for the term it asks about, which is not this member's.
            let term =
                if self.bugs.has(SeededBug::PrevoteLocalTerm) { self.ballot.term.max(1) } else { m.term };
            self.send(Message { term, ..message::to(response, candidate) });
        } else {
            self.reject_vote(candidate, response);
        }
    }

    /// A rejection carries the commit index. The candidate may still ask removed members, and a removed member whose log
    /// is longer would reject it for ever if it could not pass on that it was removed. etcd leaves these fields empty and
    /// does not read them.
    pub(super) fn reject_vote(&mut self, candidate: MemberId, response: MessageType) {
        let (commit, log_term) = (self.commit, self.log.term(self.commit).unwrap_or(0));
        self.send(Message { commit, log_term, reject: true, ..message::to(response, candidate) });
    }

    /// Whether this member leads, or has heard its leader within the last election timeout. It then ignores vote requests:
    /// a member that was cut off must not topple a working leader (Ongaro's thesis 4.2.3 and 6.2).
    pub(super) fn has_working_leader(&self, now: Moment) -> bool {
        self.leader.is_some() && (self.is_leader() || now - self.heard < self.settings.election_timeout)
    }

    pub(super) fn refuse(&mut self, from: MemberId, reason: &'static str) {
        self.notes.push(Note::MessageRefused { from, reason });
    }
}

crate::saved::saved!(struct Ballot { term, vote });
