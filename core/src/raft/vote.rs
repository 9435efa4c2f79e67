//! Granting votes, and the term and vote that a member must never forget.
//!
//! [`Raft::handle_vote_request`] is the only place that grants a vote or a pre-vote. Campaigns and the counting of votes
//! are in `candidate`.
use super::{Raft, message};
use crate::{MemberId, Moment, Note, seeded};
use detcd_proto::raftpb::{Message, MessageType};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ballot {
    pub term: u64,
    /// The candidate that got this member's vote in `term`.
    pub vote: Option<MemberId>,
}

impl Ballot {
    /// Asserts that the term never decreases, and that a term has at most one vote (Raft paper §5.1, §5.2).
    #[track_caller]
    pub(super) fn assert_precedes(self, next: Ballot) {
        assert!(next.term >= self.term, "the term decreased");
        assert!(
            next.term > self.term || self.vote.is_none() || next.vote == self.vote,
            "the vote changed within a term"
        );
    }
}

impl Raft {
    pub(super) fn set_ballot(&mut self, ballot: Ballot) {
        self.ballot.assert_precedes(ballot);
        self.ballot = ballot;
    }

    /// Grants or rejects a vote request whose term is at least the local term. Raft paper §5.2 and §5.4.1; PreVote:
    /// Ongaro's thesis §9.6.
    ///
    /// A learner votes too, because it may have been promoted without knowing it yet.
    pub(super) fn handle_vote_request(&mut self, now: Moment, m: &Message, kind: MessageType) {
        let candidate = MemberId(m.from);
        let is_pre_vote = kind == MessageType::MsgPreVote;
        let response = if is_pre_vote { MessageType::MsgPreVoteResp } else { MessageType::MsgVoteResp };
        let has_vote_left = match self.ballot.vote {
            Some(vote) => vote == candidate,
            None => self.leader.is_none(),
        };
        let may_vote = self.lost_tail_index == 0;
        let may_vote =
            seeded!(may_vote, self.bugs, LearnerRefusesVote = may_vote && self.membership.is_voter(self.id));
        let is_up_to_date =
            seeded!(self.log.is_behind_or_equal(m.index, m.log_term), self.bugs, NoUptodateCheck = true);
        let is_future_pre_vote = is_pre_vote && m.term > self.ballot.term;
        if may_vote && is_up_to_date && (has_vote_left || is_future_pre_vote) {
            if !is_pre_vote {
                assert_eq!(m.term, self.ballot.term, "voted outside the current term");
                self.set_ballot(Ballot { term: m.term, vote: Some(candidate) });
                self.restart_election_timer(now);
            } else if let Some(suspicion) = self.suspicion_mut() {
                suspicion.grants = None;
            }
            // A granted pre-vote carries the requested term, not the local term.
            let term = seeded!(m.term, self.bugs, PrevoteLocalTerm = self.ballot.term.max(1));
            self.send(Message { term, ..message::to(response, candidate) });
        } else {
            self.reject_vote(candidate, response);
        }
    }

    /// Rejects a vote and attaches the commit index. A candidate may still need the vote of a removed member with a
    /// longer log, and would be rejected forever unless it learns that the removal is committed. etcd neither sets nor
    /// reads these fields.
    pub(super) fn reject_vote(&mut self, candidate: MemberId, response: MessageType) {
        let (commit, log_term) = (self.commit, self.log.term(self.commit).unwrap_or(0));
        self.send(Message { commit, log_term, reject: true, ..message::to(response, candidate) });
    }

    /// Whether this member is the leader or has heard from it within an election timeout. If so, it ignores vote
    /// requests, so that a partitioned member cannot disrupt a live leader (Ongaro's thesis §4.2.3 and §6.2).
    pub(super) fn has_live_leader(&self, now: Moment) -> bool {
        self.reachable_leader().is_some()
            && (self.is_leader() || now - self.election_timer_started_at < self.settings.election_timeout)
    }

    pub(super) fn refuse_message(&mut self, from: MemberId, reason: &'static str) {
        self.notes.push(Note::MessageRefused { from, reason });
    }
}

crate::saved::saved!(struct Ballot { term, vote });
