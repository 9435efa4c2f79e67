//! Membership changes: whether a leader may propose a change, and [`Raft::apply_conf_change`], where a committed change
//! takes effect. Raft paper §6 and Ongaro's thesis §4; `membership` computes the next configuration.
use super::{Membership, Progress, Raft, Role, membership, trace::TracePoint};
use crate::{ClientError, Moment, Note, seeded};
use detcd_proto::{
    Message as _,
    raftpb::{ConfChange, ConfChangeV2, ConfState, Entry, EntryType},
};

impl Raft {
    pub(super) fn propose_conf_change(&mut self, kind: EntryType, entry: Entry) -> Result<(), ClientError> {
        let data = entry.data.clone().unwrap_or_default();
        let change = if kind == EntryType::EntryConfChange {
            ConfChange::decode(data).map(|change| membership::to_conf_change_v2(&change))
        } else {
            ConfChangeV2::decode(data)
        };
        let change = change.map_err(|_| ClientError::ProposalDropped)?;
        if self.may_change_membership(&change) {
            self.append_conf_change(entry);
        } else {
            // As in etcd, a disallowed membership change is replaced by a no-op entry.
            self.append_as_leader(Entry::default());
        }
        Ok(())
    }

    fn may_change_membership(&self, change: &ConfChangeV2) -> bool {
        // Not simulated: another role; only a leader's proposals get here.
        let Role::Leader(leader) = &self.role else { return false };
        let applied = self.applying_index - u64::from(self.is_applying_conf_change);
        applied >= leader.pending_conf_index
            && membership::leaves_joint(change) == self.membership.is_joint()
            && self.membership.with_change(change).is_ok()
    }

    fn append_conf_change(&mut self, entry: Entry) {
        let index = self.append_as_leader(entry);
        // Not simulated: another role; only a leader appends a membership change.
        if let Role::Leader(leader) = &mut self.role {
            leader.pending_conf_index = index;
        }
    }

    /// Proposes to leave the joint configuration once it is applied, if `auto_leave` is set.
    pub(super) fn leave_joint_when_due(&mut self) {
        let leave = ConfChangeV2::default();
        // Not simulated: another role; only `flush_leader` calls this.
        let Role::Leader(leader) = &self.role else { return };
        if self.membership.auto_leave && leader.transfer.is_none() && self.may_change_membership(&leave) {
            let kind = EntryType::EntryConfChangeV2 as i32;
            self.append_conf_change(Entry { r#type: kind, ..Entry::default() });
        }
    }

    /// Applies a membership change returned by `take_committed`. Call before applying the next entry. If the
    /// application rejects the change, pass it with member ID 0 or skip the call.
    pub fn apply_conf_change(&mut self, now: Moment, change: &ConfChangeV2) -> ConfState {
        self.is_applying_conf_change = false;
        match self.membership.with_change(change) {
            Ok(next) => self.change_membership(now, next),
            Err(reason) => self.refuse_message(self.id, reason),
        }
        seeded!(
            (),
            self.bugs,
            PendingConfStuck = if let Role::Leader(leader) = &mut self.role
                && change.changes.iter().any(|single| single.node_id == 0)
            {
                leader.pending_conf_index = u64::MAX;
            }
        );
        self.membership.conf_state()
    }

    /// Like [`Raft::apply_conf_change`], for the legacy single-member `ConfChange`.
    pub fn apply_conf_change_v1(&mut self, now: Moment, change: &ConfChange) -> ConfState {
        self.apply_conf_change(now, &membership::to_conf_change_v2(change))
    }

    pub(super) fn change_membership(&mut self, now: Moment, next: Membership) {
        if next != self.membership {
            self.membership = next;
            self.trace(|| TracePoint::MembershipChanged);
            self.notes.push(Note::MembershipChanged {
                voters: self.membership.voters.clone(),
                voters_outgoing: self.membership.voters_outgoing.clone(),
                learners: self.membership.learners.clone(),
            });
            self.durability.force_commit_write();
            self.adapt_role_to_membership(now);
        }
        self.needs_flush = true;
    }

    fn adapt_role_to_membership(&mut self, now: Moment) {
        let last = self.log.last_index();
        let may_campaign = self.may_campaign();
        match &mut self.role {
            Role::Leader(leader) => {
                let (membership, id) = (&self.membership, self.id);
                let others = membership.all_members().into_iter().filter(|member| *member != id);
                // A new member has had no chance to respond yet, so the next quorum check counts it as active.
                let is_active = seeded!(true, self.bugs, RecentActiveUnset = false);
                leader.progress.set_members(others, || Progress::new(last, is_active));
                let is_target_lost =
                    leader.transfer.as_ref().is_some_and(|transfer| !membership.is_voter(transfer.to));
                if seeded!(is_target_lost, self.bugs, TransferNeverAborts = false) {
                    self.abort_transfer();
                }
            }
            // Not simulated: a candidate that applies its own demotion or removal.
            Role::PreCandidate(_) | Role::Candidate(_) if !may_campaign => {
                self.become_follower(now, self.ballot.term, None);
            }
            _ => {}
        }
    }

    /// Whether a committed membership change is not applied yet, so that a campaign would use a stale voter set.
    pub(super) fn has_unapplied_conf_change(&self) -> bool {
        self.is_applying_conf_change
            || self.is_restoring()
            || self.log.conf_change_after(self.applying_index).is_some_and(|change| change <= self.commit)
    }
}
