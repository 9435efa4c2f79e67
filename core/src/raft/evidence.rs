//! Elects a leader without the election timeout, once a quorum has evidence that the old one is gone (ADR 22).
//!
//! A follower with evidence asks for pre-votes, but keeps its role, its leader and its timer, so false evidence changes
//! nothing. It grants such a request only to a member that ranks higher, which leaves one candidate.
use super::{Raft, Role, candidate::CampaignType, follower::Follower, message};
use crate::{MemberId, Moment, Note, Span};
use alloc::collections::BTreeSet;
use bytes::Bytes;
use core::cmp::Reverse;
use detcd_proto::raftpb::{Message, MessageType};

#[derive(Clone, Debug)]
pub struct Suspicion {
    /// The pre-votes for this member. `None` if it cannot campaign, or has granted its pre-vote to another member.
    pub grants: Option<BTreeSet<MemberId>>,
    /// Until then, a voter that has not responded may still turn out to rank higher. Zero afterwards.
    waits_until: Moment,
}

impl Raft {
    /// Acts on evidence that the leader's process is gone. The leader's next message refutes it.
    pub fn suspect_leader(&mut self, now: Moment) {
        // Not simulated: evidence that arrives without a reachable leader, or at a member that is not a follower.
        let (Some(leader), stands) = (self.reachable_leader(), self.may_stand()) else { return };
        let Role::Follower(follower) = &mut self.role else { return };
        let waits_until = now + Span(self.settings.heartbeat_interval.0 / 2);
        follower.suspicion = Some(Suspicion { grants: stands.then(|| [self.id].into()), waits_until });
        self.notes.push(Note::LeaderGone { leader });
        if stands {
            self.request_pre_votes();
        }
    }

    fn request_pre_votes(&mut self) {
        for voter in self.membership.all_voters() {
            if voter != self.id && Some(voter) != self.leader {
                self.request_pre_vote(voter);
            }
        }
    }

    pub fn drop_suspicion(&mut self) {
        if let Role::Follower(follower) = &mut self.role {
            follower.suspicion = None;
        }
    }

    /// The leader, unless there is evidence that it is gone.
    pub fn reachable_leader(&self) -> Option<MemberId> {
        self.leader.filter(|_| !matches!(self.role, Role::Follower(Follower { suspicion: Some(_), .. })))
    }

    /// Whether this member and these peers are a quorum.
    pub fn is_quorum_with(&self, is_counted: impl Fn(MemberId) -> bool) -> bool {
        self.membership.has_quorum(|member| member == self.id || is_counted(member))
    }

    pub(super) fn suspicion_mut(&mut self) -> Option<&mut Suspicion> {
        let Role::Follower(follower) = &mut self.role else { return None };
        follower.suspicion.as_mut()
    }

    fn may_stand(&self) -> bool {
        self.may_campaign()
            && !self.has_unapplied_conf_change()
            && self.durability.ballot_is_durable(self.ballot)
    }

    fn request_pre_vote(&mut self, voter: MemberId) {
        self.send(Message {
            term: self.ballot.term + 1,
            index: self.log.last_index(),
            log_term: self.log.last_term(),
            context: Some(Bytes::from_static(message::LEADER_GONE)),
            ..message::to(MessageType::MsgPreVote, voter)
        });
    }

    /// Responds to the request of a lower-ranking member with this member's own, which that member may have ignored
    /// before it had evidence. Returns whether it did.
    pub(super) fn outranks(&mut self, m: &Message) -> bool {
        let own = (self.log.last_term(), self.log.last_index(), Reverse(self.id.0));
        let outranks = m.context.as_deref() == Some(message::LEADER_GONE)
            && m.term == self.ballot.term + 1
            && own > (m.log_term, m.index, Reverse(m.from))
            && self.suspicion_mut().is_some_and(|suspicion| suspicion.grants.is_some());
        if outranks {
            self.request_pre_vote(MemberId(m.from));
        }
        outranks
    }

    /// When [`Raft::campaign_on_evidence`] has work.
    pub(super) fn early_election_due(&self) -> Option<Moment> {
        let Role::Follower(Follower { suspicion: Some(suspicion), .. }) = &self.role else { return None };
        let grants = suspicion.grants.as_ref().filter(|_| self.may_stand())?;
        let has_granted = |voter| grants.contains(&voter);
        let is_unanimous =
            self.membership.all_voters().into_iter().all(|it| has_granted(it) || Some(it) == self.leader);
        let has_won = self.membership.has_quorum(has_granted);
        (has_won || suspicion.waits_until > Moment(0)).then_some(if has_won && is_unanimous {
            Moment(0)
        } else {
            suspicion.waits_until
        })
    }

    pub(super) fn campaign_on_evidence(&mut self, now: Moment) {
        self.suspicion_mut().into_iter().for_each(|suspicion| suspicion.waits_until = Moment(0));
        if self.early_election_due().is_none() {
            // A voter that cannot campaign does not tell when it has evidence too.
            return self.request_pre_votes();
        }
        // The new term ends the old leadership in any case, so no voter may hold back for it.
        self.campaign(now, CampaignType::Transfer);
    }
}

crate::saved::saved!(struct Suspicion { grants, waits_until });
