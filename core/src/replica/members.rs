//! Validates (`--strict-reconfig-check`) and proposes membership changes. Also promotes learners automatically and
//! handles this member's own removal.
//!
//! Committed changes are applied to Raft in `raft::conf_change`, and to the replicated state in `state::members`.
use super::{Replica, member_changes::PendingMemberChanges};
use crate::{
    ClientError, Effect, Effects, Member, MemberChange, MemberId, Moment, Note, Span, Ticket, seeded,
    state::member_json::{self, MemberContext},
};
use alloc::{string::String, vec::Vec};
use bytes::Bytes;
use detcd_proto::{
    Message,
    raftpb::{ConfChange, ConfChangeType, EntryType},
};

// Not in `Limits`: etcd's value, which clients or peers observe.
/// How long a peer must have been connected to count as healthy in reconfiguration checks.
const HEALTHY_CONNECTION_AGE: Span = Span::secs(5);

/// The local, unreplicated state of membership changes.
#[derive(Clone, Debug, Default)]
pub struct Reconfig {
    pub changes: PendingMemberChanges,
    /// When to look again for learners to promote.
    promote_due: Moment,
    /// Set once this member was removed. Holds the peer that reported the removal, or `None` if it came from the log.
    own_removal: Option<Option<MemberId>>,
    /// Whether the driver was notified of this member's removal, with `Effect::Expelled`.
    is_removal_announced: bool,
    /// The peers that reported this member's removal. `None` once `Effect::Released` was emitted.
    removal_reported_by: Option<Vec<MemberId>>,
}

impl Reconfig {
    pub fn at_boot() -> Reconfig {
        Reconfig { removal_reported_by: Some(Vec::new()), ..Reconfig::default() }
    }
}

impl Replica {
    pub(super) fn change_members(&mut self, now: Moment, ticket: Ticket, change: MemberChange) {
        seeded!(
            (),
            self.config.bugs,
            RefusedRemovalProposed = if let MemberChange::Remove(id) = change
                && self.may_remove(now, id) == Err(ClientError::Unhealthy)
            {
                let kind = ConfChangeType::ConfChangeRemoveNode.into();
                self.propose_change(None, ConfChange { id: 0, r#type: kind, node_id: id.0, context: None })
                    .ok();
            }
        );
        let change = match self.checked_change(now, change) {
            Ok(change) => change,
            Err(error) => return self.reply(ticket, Err(error)),
        };
        if let Err(error) = self.propose_change(Some(ticket), change) {
            self.reply(ticket, Err(error));
        }
    }

    /// Whether `change` would pass this member's checks, and so be proposed or queued.
    pub fn permits_change(&self, now: Moment, change: &MemberChange) -> bool {
        self.checked_change(now, change.clone()).is_ok()
    }

    /// Validates a membership change and converts it to the `ConfChange` for the log.
    fn checked_change(&self, now: Moment, change: MemberChange) -> Result<ConfChange, ClientError> {
        use ConfChangeType::{
            ConfChangeAddLearnerNode, ConfChangeAddNode, ConfChangeRemoveNode, ConfChangeUpdateNode,
        };
        let member_context = |id, peer_urls, is_learner, is_promote| {
            let member = Member { peer_urls, is_learner, ..Member::unnamed(id) };
            Some(member_json::encode(&MemberContext { member, is_promote }).into())
        };
        let (kind, id, context) = match change {
            MemberChange::Add { id, peer_urls, is_learner } => {
                self.may_add(now, is_learner)?;
                let kind = if is_learner { ConfChangeAddLearnerNode } else { ConfChangeAddNode };
                (kind, id, member_context(id, peer_urls, is_learner, false))
            }
            MemberChange::Remove(id) => {
                self.may_remove(now, id)?;
                (ConfChangeRemoveNode, id, None)
            }
            MemberChange::Update { id, peer_urls } => {
                (ConfChangeUpdateNode, id, member_context(id, peer_urls, false, false))
            }
            MemberChange::Promote(id) => {
                self.may_promote(id)?;
                (ConfChangeAddNode, id, member_context(id, Vec::new(), false, true))
            }
        };
        Ok(ConfChange { id: 0, r#type: kind.into(), node_id: id.0, context })
    }

    fn propose_change(&mut self, ticket: Option<Ticket>, change: ConfChange) -> Result<(), ClientError> {
        let id = self.request_ids.next();
        let data = Bytes::from(ConfChange { id, ..change }.encode_to_vec());
        match self.propose_to_raft(EntryType::EntryConfChange, data.clone()) {
            Ok(()) => {}
            Err(ClientError::NoLeader) if ticket.is_some() => self.reconfig.changes.queue(id, data),
            Err(error) => return Err(error),
        }
        let limit = self.config.limits.requests.member_changes_waiting;
        if let Some(displaced) =
            ticket.and_then(|ticket| self.reconfig.changes.register_waiter(id, ticket, limit))
        {
            self.reply(displaced, Err(ClientError::Timeout));
        }
        Ok(())
    }

    /// Proposes the queued changes once there is a leader.
    pub(super) fn propose_queued_changes(&mut self) {
        while let Some((id, data)) = self.reconfig.changes.next_unsent() {
            match self.propose_to_raft(EntryType::EntryConfChange, data.clone()) {
                Ok(()) => {}
                Err(ClientError::NoLeader) => return self.reconfig.changes.requeue(id, data),
                // Not simulated: Raft dropping a membership change that was queued until there was a leader.
                Err(error) => {
                    if let Some(ticket) = self.reconfig.changes.resolve(id) {
                        self.reply(ticket, Err(error));
                    }
                }
            }
        }
    }

    fn may_add(&self, now: Moment, is_learner: bool) -> Result<(), ClientError> {
        let voters = self.voters().count();
        if self.config.strict_reconfig_check {
            let started = self.voters().filter(is_started).count();
            let is_sole_voter = voters == 1 && started == 1;
            if !is_learner && !is_sole_voter && started < quorum(voters + 1) {
                return Err(ClientError::MemberNotEnoughStarted);
            }
            let added = seeded!(1, self.config.bugs, AdditionKeepsOldQuorum = 0);
            if voters != 1 && self.healthy_voter_count(now) < quorum(voters + added) {
                return Err(ClientError::Unhealthy);
            }
        }
        // The limit of learners is checked when the entry is applied: two concurrent requests would both pass here.
        seeded!(
            (),
            self.config.bugs,
            LearnerLimitAtPropose = if is_learner
                && self.state.members.iter().filter(|member| member.is_learner).count()
                    >= self.config.max_learners
            {
                return Err(ClientError::TooManyLearners);
            }
        );
        Ok(())
    }

    fn may_remove(&self, now: Moment, id: MemberId) -> Result<(), ClientError> {
        let member = self.state.members.get(id);
        if !self.config.strict_reconfig_check || member.is_some_and(|member| member.is_learner) {
            return Ok(());
        }
        let others = || self.voters().filter(|member| member.id != id);
        if others().filter(is_started).count() < quorum(others().count()) {
            return Err(ClientError::MemberNotEnoughStarted);
        }
        // Removing a member that is already down cannot break the active quorum.
        let is_up = id == self.config.me.id || self.peers_connected_since.contains_key(&id);
        let leaving = seeded!(1, self.config.bugs, RemovalCountsVictim = 0);
        if is_up
            && self.healthy_voter_count(now).saturating_sub(leaving)
                < quorum(self.voters().count().saturating_sub(1))
        {
            return Err(ClientError::Unhealthy);
        }
        Ok(())
    }

    /// Checks that a learner has caught up to 90% of the leader's log, as in etcd. Only the leader knows its progress.
    fn may_promote(&self, id: MemberId) -> Result<(), ClientError> {
        if !self.raft.is_leader() {
            return Err(ClientError::NotLeader);
        }
        seeded!((), self.config.bugs, PromoteUnstarted = return Ok(()));
        let raft = self.raft.status();
        let peer = raft.peers.iter().find(|peer| peer.id == id);
        let matched =
            if id == self.config.me.id { Some(raft.durable) } else { peer.map(|peer| peer.matched) };
        let matched = matched.ok_or(ClientError::MemberNotFound)?;
        let lags = matched.saturating_mul(10) < raft.durable.saturating_mul(9);
        if seeded!(lags, self.config.bugs, LaggingLearnerPromoted = lags && matched == 0) {
            return Err(ClientError::LearnerNotReady);
        }
        let (voters, started) = (self.voters().count(), self.voters().filter(is_started).count());
        if self.config.strict_reconfig_check && started + 1 < quorum(voters + 1) {
            return Err(ClientError::MemberNotEnoughStarted);
        }
        Ok(())
    }

    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.state.members.iter().filter(|member| !member.is_learner)
    }

    /// The number of voters connected for longer than `HEALTHY_CONNECTION_AGE`, including this member.
    fn healthy_voter_count(&self, now: Moment) -> usize {
        let is_healthy = |id: MemberId| {
            self.peers_connected_since.get(&id).is_some_and(|since| *since + HEALTHY_CONNECTION_AGE < now)
        };
        self.voters().filter(|voter| voter.id == self.config.me.id || is_healthy(voter.id)).count()
    }

    // ---- automatic promotion of learners

    /// The learners that have started. Empty unless this member is the leader and automatic promotion is enabled.
    fn promotable_learners(&self) -> impl Iterator<Item = &Member> {
        let is_enabled = self.config.promote_learners && self.raft.is_leader();
        self.state.members.iter().filter(move |member| is_enabled && member.is_learner && is_started(member))
    }

    pub(super) fn promotion_due(&self) -> Option<Moment> {
        self.promotable_learners().next().map(|_| self.reconfig.promote_due)
    }

    pub(super) fn promote_learners(&mut self, now: Moment) {
        if self.promotion_due().is_none_or(|due| now < due) {
            return;
        }
        self.reconfig.promote_due = now + self.config.election_timeout;
        let ready = self
            .promotable_learners()
            .find(|member| self.may_promote(member.id).is_ok())
            .map(|member| member.id);
        if let Some(id) = ready
            && let Ok(change) = self.checked_change(now, MemberChange::Promote(id))
        {
            // A failed promotion is retried after an election timeout.
            self.propose_change(None, change).ok();
        }
    }

    // ---- removal of this member from the cluster

    pub(super) fn on_self_removed(&mut self, by: Option<MemberId>) {
        self.reconfig.own_removal.get_or_insert(by);
        if by.is_some() {
            // A removed member does not exit while it knows a leader, and a learner would never time its leader out.
            self.raft.forget_leader();
        }
        if let (Some(by), Some(removal_reported_by)) = (by, &mut self.reconfig.removal_reported_by)
            && !removal_reported_by.contains(&by)
        {
            removal_reported_by.push(by);
        }
    }

    /// Notifies the driver that this member was removed. A removed leader first keeps leading until its peers know of
    /// the removal, and then transfers leadership.
    pub(super) fn leave_if_removed(&mut self, effects: &mut Effects) {
        let Some(by) = self.reconfig.own_removal.filter(|_| !self.raft.is_leader()) else { return };
        if !self.reconfig.is_removal_announced {
            self.reconfig.is_removal_announced = true;
            effects.note(Note::Expelled { by });
            effects.push(Effect::Expelled);
        }
        if self.is_removal_confirmed_by_quorum() {
            self.reconfig.removal_reported_by = None;
            effects.push(Effect::Released);
        }
    }

    /// Whether a quorum of the other voters has applied this member's removal, and so can elect a leader without it. A
    /// single peer's report is not enough: that peer may have left with `--force-new-cluster`.
    fn is_removal_confirmed_by_quorum(&self) -> bool {
        let Some(removal_reported_by) = &self.reconfig.removal_reported_by else { return false };
        let others = || self.voters().filter(|voter| voter.id != self.config.me.id);
        let confirmations = others().filter(|voter| removal_reported_by.contains(&voter.id)).count();
        confirmations >= quorum(others().count())
    }

    pub(super) fn peers_effect(&self) -> Effect {
        let members = &self.state.members;
        Effect::Peers {
            peers: members.peers_of(self.config.me.id),
            removed: members.removed().iter().copied().collect(),
        }
    }

    /// Logs an applied membership change, and handles the removal of a peer or of this member.
    pub(super) fn announce_member_change(&mut self, change: &ConfChange, effects: &mut Effects) {
        let id = MemberId(change.node_id);
        if id.0 == 0 {
            return;
        }
        let member = self.state.members.get(id).cloned();
        let is_promotion = |member: &Member| {
            let member_context = member_json::decode(change.context.as_deref().unwrap_or_default());
            !member.is_learner && member_context.is_some_and(|member_context| member_context.is_promote)
        };
        match member {
            None => {
                self.peers_connected_since.remove(&id);
                if id == self.config.me.id {
                    self.on_self_removed(None);
                }
                effects.note(Note::MemberRemoved(id));
            }
            Some(member) if change.r#type == ConfChangeType::ConfChangeUpdateNode as i32 => {
                effects.note(Note::MemberUpdated(member));
            }
            Some(member) if is_promotion(&member) => effects.note(Note::MemberPromoted(id)),
            Some(member) => effects.note(Note::MemberAdded(member)),
        }
    }
}

fn is_started(member: &&Member) -> bool {
    !member.name.is_empty()
}

fn quorum(members: usize) -> usize {
    members / 2 + 1
}

impl Member {
    /// A member before it has published its name.
    pub(super) fn unnamed(id: MemberId) -> Member {
        Member { id, name: String::new(), peer_urls: Vec::new(), client_urls: Vec::new(), is_learner: false }
    }
}

crate::saved::saved!(struct Reconfig { changes, promote_due, own_removal, is_removal_announced } since 2 { removal_reported_by });
