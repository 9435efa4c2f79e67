//! The configuration of voters and learners; [`Membership::with_change`] computes its successor. One voter changes at a
//! time, or any number through joint consensus.
//!
//! Follows Raft paper §6, Ongaro's thesis §4, and etcd's rules for learners: a learner receives the log but counts in
//! no quorum, and a demoted voter stays an outgoing voter until the joint configuration is left.
use crate::MemberId;
use alloc::vec::Vec;
use detcd_proto::raftpb::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
};

/// A Raft configuration. Every list is sorted by member ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    pub voters: Vec<MemberId>,
    /// The voters of the outgoing configuration. Empty unless the configuration is joint.
    pub voters_outgoing: Vec<MemberId>,
    pub learners: Vec<MemberId>,
    /// Outgoing voters that become learners when the joint configuration is left.
    pub learners_next: Vec<MemberId>,
    /// The leader leaves the joint configuration automatically, as soon as it is applied.
    pub auto_leave: bool,
}

impl Membership {
    pub fn from_conf_state(state: &ConfState) -> Membership {
        let set = |ids: &[u64]| {
            let mut set: Vec<MemberId> = ids.iter().map(|id| MemberId(*id)).collect();
            set.sort_unstable();
            set.dedup();
            set
        };
        Membership {
            voters: set(&state.voters),
            voters_outgoing: set(&state.voters_outgoing),
            learners: set(&state.learners),
            learners_next: set(&state.learners_next),
            auto_leave: state.auto_leave,
        }
    }

    pub fn conf_state(&self) -> ConfState {
        let ids = |set: &[MemberId]| set.iter().map(|member| member.0).collect();
        ConfState {
            voters: ids(&self.voters),
            learners: ids(&self.learners),
            voters_outgoing: ids(&self.voters_outgoing),
            learners_next: ids(&self.learners_next),
            auto_leave: self.auto_leave,
        }
    }

    pub fn is_joint(&self) -> bool {
        !self.voters_outgoing.is_empty()
    }

    pub fn is_voter(&self, member: MemberId) -> bool {
        sorted_contains(&self.voters, member) || sorted_contains(&self.voters_outgoing, member)
    }

    pub fn contains(&self, member: MemberId) -> bool {
        self.is_voter(member) || sorted_contains(&self.learners, member)
    }

    pub fn is_sole_voter(&self, member: MemberId) -> bool {
        !self.is_joint() && self.voters == [member]
    }

    /// The incoming and outgoing voters, sorted and deduplicated.
    pub fn all_voters(&self) -> Vec<MemberId> {
        let mut all = self.voters.clone();
        all.extend_from_slice(&self.voters_outgoing);
        all.sort_unstable();
        all.dedup();
        all
    }

    /// All voters and learners, sorted and deduplicated.
    pub fn all_members(&self) -> Vec<MemberId> {
        let mut all = self.all_voters();
        all.extend_from_slice(&self.learners);
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Returns the configuration after `change`. Errors are deterministic, so every member keeps the old configuration.
    /// Changes for member ID 0 are skipped: that is how etcd marks a change that it rejected at apply time.
    pub fn with_change(&self, change: &ConfChangeV2) -> Result<Membership, &'static str> {
        if leaves_joint(change) {
            return self.leave_joint();
        }
        if self.is_joint() {
            return Err("a joint configuration must be left before the next change");
        }
        let mut next = self.clone();
        let automatic = change.transition == ConfChangeTransition::Auto as i32;
        let joint = !automatic || change.changes.len() > 1;
        if joint {
            if self.voters.is_empty() {
                return Err("a joint configuration needs earlier voters");
            }
            next.voters_outgoing = self.voters.clone();
            next.auto_leave = change.transition != ConfChangeTransition::JointExplicit as i32;
        }
        for single in &change.changes {
            next.apply_single_change(single)?;
        }
        if next.voters.is_empty() {
            return Err("a change may not remove the last voter");
        }
        Ok(next)
    }

    fn apply_single_change(&mut self, single: &ConfChangeSingle) -> Result<(), &'static str> {
        let member = MemberId(single.node_id);
        if single.node_id == 0 {
            return Ok(());
        }
        match ConfChangeType::try_from(single.r#type) {
            Ok(ConfChangeType::ConfChangeAddNode) => {
                remove(&mut self.learners, member);
                remove(&mut self.learners_next, member);
                insert(&mut self.voters, member);
            }
            Ok(ConfChangeType::ConfChangeAddLearnerNode) => {
                remove(&mut self.voters, member);
                if sorted_contains(&self.voters_outgoing, member) {
                    insert(&mut self.learners_next, member);
                } else {
                    insert(&mut self.learners, member);
                }
            }
            Ok(ConfChangeType::ConfChangeRemoveNode) => {
                remove(&mut self.voters, member);
                remove(&mut self.learners, member);
                remove(&mut self.learners_next, member);
            }
            Ok(ConfChangeType::ConfChangeUpdateNode) => {}
            Err(_) => return Err("an unknown kind of membership change"),
        }
        Ok(())
    }

    fn leave_joint(&self) -> Result<Membership, &'static str> {
        if !self.is_joint() {
            return Err("there is no joint configuration to leave");
        }
        let mut next = self.clone();
        next.voters_outgoing.clear();
        next.auto_leave = false;
        for member in core::mem::take(&mut next.learners_next) {
            insert(&mut next.learners, member);
        }
        Ok(next)
    }
}

/// Whether `change` is the empty change, which requests leaving the joint configuration.
pub fn leaves_joint(change: &ConfChangeV2) -> bool {
    change.changes.is_empty() && change.transition == ConfChangeTransition::Auto as i32
}

/// Converts a legacy single-member `ConfChange` to a `ConfChangeV2`.
pub fn to_conf_change_v2(change: &ConfChange) -> ConfChangeV2 {
    ConfChangeV2 {
        transition: ConfChangeTransition::Auto as i32,
        changes: alloc::vec![ConfChangeSingle { r#type: change.r#type, node_id: change.node_id }],
        context: change.context.clone(),
    }
}

fn sorted_contains(set: &[MemberId], member: MemberId) -> bool {
    set.binary_search(&member).is_ok()
}

fn insert(set: &mut Vec<MemberId>, member: MemberId) {
    if let Err(at) = set.binary_search(&member) {
        set.insert(at, member);
    }
}

fn remove(set: &mut Vec<MemberId>, member: MemberId) {
    if let Ok(at) = set.binary_search(&member) {
        set.remove(at);
    }
}

crate::saved::saved!(struct Membership { voters, voters_outgoing, learners, learners_next, auto_leave });
