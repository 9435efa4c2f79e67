//! Campaigns: pre-vote, election and vote counting. Raft paper §5.2; PreVote: Ongaro's thesis §9.6.
use super::{Ballot, Raft, Role, message, quorum::VoteResult, trace::TracePoint};
use crate::{MemberId, Moment, Note, seeded};
use alloc::collections::BTreeMap;
use bytes::Bytes;
use detcd_proto::raftpb::{Message, MessageType};

#[derive(Clone, Debug, Default)]
pub struct Candidate {
    /// Whether each voter granted its vote. Only a voter's first response counts.
    votes: BTreeMap<MemberId, bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CampaignType {
    PreVote,
    Election,
    /// A leadership transfer: skips the pre-vote, and voters respond even if they have a live leader.
    Transfer,
}

impl Raft {
    pub(super) fn campaign_by_timer(&mut self, now: Moment) {
        // Until its term and vote are durable, a member can neither request votes nor win. A new campaign would queue
        // another write, so a disk slower than the election timeout would cause a livelock.
        if self.has_unapplied_conf_change() || !self.durability.ballot_is_durable(self.ballot) {
            let timer_started_at = self.election_timer_started_at;
            self.restart_election_timer(now);
            self.election_timer_started_at = timer_started_at;
            return;
        }
        self.campaign(
            now,
            if self.settings.pre_vote { CampaignType::PreVote } else { CampaignType::Election },
        );
    }

    /// Shortens the first election timeout after startup: an existing leader would be heard within two heartbeats.
    pub fn shorten_election_timeout(&mut self, now: Moment) {
        if self.is_leader() || self.leader.is_some() {
            return;
        }
        let delay_min = self.settings.heartbeat_interval.times(2);
        let saved = self.settings.election_timeout.0.saturating_sub(delay_min.0);
        let advanced = Moment(self.election_due.0.saturating_sub(saved)).max(now + delay_min);
        self.election_due = self.election_due.min(advanced);
    }

    pub(super) fn campaign(&mut self, now: Moment, campaign_type: CampaignType) {
        assert!(!self.is_leader(), "a leader has no reason to campaign");
        self.durability.drop_held_messages();
        self.restart_election_timer(now);
        self.set_leader(None);
        let (kind, term) = if campaign_type == CampaignType::PreVote {
            self.role = Role::PreCandidate(Candidate::default());
            self.notes.push(Note::BecamePreCandidate { term: self.ballot.term });
            (MessageType::MsgPreVote, self.ballot.term + 1)
        } else {
            self.set_ballot(Ballot { term: self.ballot.term + 1, vote: Some(self.id) });
            self.role = Role::Candidate(Candidate::default());
            self.notes.push(Note::BecameCandidate { term: self.ballot.term });
            (MessageType::MsgVote, self.ballot.term)
        };
        let is_pre_vote = campaign_type == CampaignType::PreVote;
        self.trace(|| if is_pre_vote { TracePoint::BecamePreCandidate } else { TracePoint::BecameCandidate });
        let (index, log_term) = (self.log.last_index(), self.log.last_term());
        let context =
            (campaign_type == CampaignType::Transfer).then(|| Bytes::from_static(message::CAMPAIGN_TRANSFER));
        for voter in self.membership.all_voters() {
            if voter != self.id {
                let context = context.clone();
                self.send(Message { term, index, log_term, context, ..message::to(kind, voter) });
            }
        }
        self.count_own_vote(now);
    }

    /// A candidate's own vote counts once it is durable. A pre-vote promises nothing and counts immediately.
    pub(super) fn count_own_vote(&mut self, now: Moment) {
        let counts = match &self.role {
            Role::PreCandidate(_) => true,
            Role::Candidate(_) => self.durability.ballot_is_durable(self.ballot),
            Role::Follower(_) | Role::Leader(_) => false,
        };
        if counts {
            self.count_vote(now, self.id, true);
        }
    }

    pub(super) fn handle_vote_response(
        &mut self,
        now: Moment,
        from: MemberId,
        m: &Message,
        kind: MessageType,
    ) {
        let is_pre_vote = kind == MessageType::MsgPreVoteResp;
        if is_pre_vote
            && !m.reject
            && m.term == self.ballot.term + 1
            && let Some(grants) = self.suspicion_mut().and_then(|suspicion| suspicion.grants.as_mut())
        {
            grants.insert(from);
        }
        let is_for_this_campaign = match &self.role {
            // A granted pre-vote carries the proposed term, whereas a rejection carries the voter's current term.
            Role::PreCandidate(_) => {
                let is_expected_term =
                    seeded!(m.term == self.ballot.term + 1, self.bugs, PrevoteLocalTerm = true);
                is_pre_vote && (m.reject || is_expected_term)
            }
            Role::Candidate(_) => !is_pre_vote,
            Role::Follower(_) | Role::Leader(_) => false,
        };
        if is_for_this_campaign {
            self.count_vote(now, from, !m.reject);
        }
    }

    /// Adopts the commit index in a vote rejection, if the local log has the same entry at that index. The Log Matching
    /// Property makes this safe in any term.
    pub(super) fn handle_commit_hint(&mut self, m: &Message) {
        if !self.is_leader() && self.log.term(m.commit) == Some(m.log_term) {
            self.commit_to(m.commit);
        }
    }

    fn count_vote(&mut self, now: Moment, voter: MemberId, granted: bool) {
        let (Role::PreCandidate(candidate) | Role::Candidate(candidate)) = &mut self.role else { return };
        let votes = &mut candidate.votes;
        seeded!(
            (),
            self.bugs,
            DupVotes = if voter != self.id && votes.contains_key(&voter) {
                // Seeded bug: count a duplicate response as the vote of a member that has not responded.
                let silent =
                    self.membership.all_voters().into_iter().find(|member| !votes.contains_key(member));
                votes.extend(silent.map(|silent| (silent, granted)));
            }
        );
        votes.entry(voter).or_insert(granted);
        match self.membership.tally_votes(|member| votes.get(&member).copied()) {
            VoteResult::Pending => {}
            VoteResult::Lost => self.become_follower(now, self.ballot.term, None),
            VoteResult::Won if matches!(self.role, Role::PreCandidate(_)) => {
                self.campaign(now, CampaignType::Election);
            }
            // These votes were requested before a crash in which the disk lost the term. Wait until it is durable.
            // Not simulated: a win before the ballot is durable. Another role is impossible; the callers check it.
            VoteResult::Won if !self.durability.ballot_is_durable(self.ballot) => {}
            VoteResult::Won => self.become_leader(now),
        }
    }
}

crate::saved::saved!(struct Candidate { votes });
