//! Raft's membership and quorum. A commit is atomic; each member's knowledge of the members and the leader lags.
use crate::world::{PODS_MAX, World};
use detcd_pods::{Action, Member};
use std::collections::BTreeSet;

const ELECTION_MS: u64 = 3_000;

/// One replicated log. A survivor starts a new group with the same cluster ID.
#[derive(Default)]
pub struct Group {
    pub cluster: u64,
    pub generation: u64,
    pub members: Vec<Member>,
    pub removed: BTreeSet<u64>,
    /// The ordinal of the pod that can commit.
    pub leader: Option<u8>,
    pub commit: i64,
    pub has_served: bool,
    /// The operator has given up this group's writes.
    pub is_abandoned: bool,
    /// The group had a voter on an unmounted claim when a later group started, so no pod could stop it.
    pub was_hidden: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Data {
    pub id: u64,
    pub group: usize,
    pub index: i64,
    pub members: Vec<Member>,
    pub is_seed: bool,
}

/// The volatile state of a running member.
#[derive(Clone, Copy, Default)]
pub struct Node {
    pub leader: Option<u64>,
    leader_until: u64,
}

impl Group {
    pub fn voters(&self) -> impl Iterator<Item = (u8, u64)> {
        let voters = self.members.iter().filter(|member| !member.is_learner);
        voters.filter_map(|member| Some((member.ordinal?, member.id)))
    }

    /// The number of further voters that may fail; negative without a quorum.
    pub fn tolerance(&self, is_up: impl Fn(u8, u64) -> bool) -> isize {
        let up = self.voters().filter(|(pod, id)| is_up(*pod, *id)).count();
        up as isize - (self.voters().count() / 2 + 1) as isize
    }
}

impl World {
    /// Gives the pod the data of a new group of one member.
    pub fn create_group(&mut self, pod: u8, id: u64, group: Group) {
        let members = vec![Member { id, ordinal: Some(pod), is_learner: false }];
        let (index, is_seed) = (group.commit, group.generation > 0);
        self.slot_mut(pod).data =
            Some(Data { id, group: self.groups.len(), index, members: members.clone(), is_seed });
        self.started_ids.insert(id);
        self.groups.iter_mut().for_each(|older| older.is_abandoned = true);
        self.groups.push(Group { members, ..group });
    }

    pub fn member(&self, pod: u8) -> Option<(&Data, Node)> {
        let slot = self.slot(pod);
        slot.data.as_ref().zip(slot.process.as_ref()?.node)
    }

    pub fn holds(&self, pod: u8, group: usize, id: u64) -> bool {
        self.slot(pod).data.as_ref().is_some_and(|data| (data.group, data.id) == (group, id))
    }

    fn is_linked(&self, from: u8, to: u8) -> bool {
        self.member(to).is_some() && self.is_partitioned(from) == self.is_partitioned(to)
    }

    pub fn reaches(&self, from: u8, group: usize, to: u8, id: u64) -> bool {
        self.holds(to, group, id) && self.is_linked(from, to)
    }

    pub fn tolerance(&self, leader: u8, group: usize) -> isize {
        self.groups[group].tolerance(|pod, id| self.reaches(leader, group, pod, id))
    }

    fn can_lead(&self, pod: u8, group: usize) -> bool {
        self.member(pod).is_some_and(|(data, _)| {
            (data.group, data.index) == (group, self.groups[group].commit)
                && self.groups[group].voters().any(|(_, id)| id == data.id)
                && self.tolerance(pod, group) >= 0
        })
    }

    pub fn step_raft(&mut self) {
        for group in 0..self.groups.len() {
            let pod = self.groups[group].leader.unwrap_or_else(|| self.below(PODS_MAX.into()) as u8);
            let leader = Some(pod).filter(|pod| self.can_lead(*pod, group));
            if std::mem::replace(&mut self.groups[group].leader, leader) != leader {
                self.log(format!("group {group} has leader {leader:?}"));
                self.disturbed_at = self.now;
            }
            if leader.is_some() {
                self.check_write(group);
                self.groups[group].has_served = true;
                self.commit(pod, group);
            }
        }
        for pod in 0..self.replicas {
            let Some((data, node)) = self.member(pod) else { continue };
            if self.now <= node.leader_until {
                continue;
            }
            let knows_removal = |peer| {
                let Some((other, _)) = self.member(peer) else { return false };
                let group = &self.groups[other.group];
                self.is_linked(pod, peer) && other.index == group.commit && group.removed.contains(&data.id)
            };
            // A learner has no election timer, so it never forgets its leader.
            let is_voter = data.members.iter().any(|member| member.id == data.id && !member.is_learner);
            if self.reports_removals && (0..self.replicas).any(knows_removal) && self.below(4) == 0 {
                self.log(format!("pod {pod} learns of its removal"));
                self.retire(pod);
            } else if is_voter {
                self.process(pod).node = Some(Node::default());
            }
        }
    }

    fn commit(&mut self, leader: u8, group: usize) {
        self.groups[group].commit += 1;
        let (index, members) = (self.groups[group].commit, self.groups[group].members.clone());
        let leader_id = self.member(leader).map(|(data, _)| data.id);
        for (pod, id) in members.iter().filter_map(|member| Some((member.ordinal?, member.id))) {
            if self.reaches(leader, group, pod, id) {
                let leader_until = self.within(ELECTION_MS);
                self.process(pod).node = Some(Node { leader: leader_id, leader_until });
                self.data(pod).index = index;
                self.data(pod).is_seed = false;
                if pod == leader || self.data(pod).members.is_empty() || self.below(2) == 0 {
                    self.data(pod).members.clone_from(&members);
                }
            }
        }
    }

    /// False if the cluster refuses. The quorum checks of `--strict-reconfig-check` are left out for removals, because
    /// they would hide the controller's mistakes.
    pub fn change_members(&mut self, pod: u8, action: &Action) -> bool {
        let group = self.data(pod).group;
        // A deposed leader forwards its proposal.
        let is_usable = |leader: &u8| self.can_lead(*leader, group) && self.is_linked(pod, *leader);
        let Some(leader) = self.groups[group].leader.filter(is_usable) else { return false };
        let (tolerance, mut members) = (self.tolerance(leader, group), self.groups[group].members.clone());
        let (Action::AddLearner { id, .. }
        | Action::Promote(id)
        | Action::Remove(id)
        | Action::TransferLeadership(id)) = *action
        else {
            panic!("{action:?} is for a pod without a member");
        };
        let position = members.iter().position(|member| member.id == id);
        let target = position.map(|at| members[at]);
        let target_pod = target.and_then(|member| member.ordinal);
        let has_log = |pod| self.slot(pod).data.as_ref().is_some_and(|data| data.index > 0);
        match (action, position) {
            (&Action::AddLearner { ordinal, .. }, None) => {
                let voters = self.groups[group].voters().count();
                if members.iter().any(|member| member.is_learner || member.ordinal == Some(ordinal))
                    || self.groups[group].removed.contains(&id)
                    || voters > 1 && voters % 2 == 1 && tolerance == 0
                {
                    return false;
                }
                members.push(Member { id, ordinal: Some(ordinal), is_learner: true });
            }
            (Action::Promote(_), Some(at)) if target_pod.is_some_and(has_log) => {
                members[at].is_learner = false
            }
            (Action::Remove(_), Some(at)) => {
                self.groups[group].removed.insert(members.remove(at).id);
            }
            (Action::TransferLeadership(_), Some(_)) => {
                (self.groups[group].leader, self.disturbed_at) = (target_pod, self.now);
                return true;
            }
            _ => return false,
        }
        self.commit(leader, group);
        self.data(leader).members.clone_from(&members);
        self.groups[group].members = members;
        if let Some(target) = target {
            self.check_change(leader, group, action, target, tolerance);
        }
        true
    }
}
