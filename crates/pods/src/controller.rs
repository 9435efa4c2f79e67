//! One pod's decisions.
use crate::{Member, Origin, Pods, Running, Spec, State, Status, advice, jobs, order, volume::Retirement};
use std::{cmp::Reverse, collections::BTreeMap};

/// An announced size overrides the spec for so long. The kubelet takes up to two minutes to update the spec.
const ANNOUNCED_SIZE_MS: u64 = 180_000;
/// Healthy members are removed only for so long after an announcement, while its sender still waits for that.
const RESIZING_MS: u64 = 5_000;
/// A pod counts as gone after so long without a response.
const SILENCE_MS: u64 = 30_000;
/// A member counts as removed when leaders have omitted it for so long. A deposed leader steps down sooner.
const OMISSION_MS: u64 = 15_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Idle,
    /// Nothing can be done safely, for this reason.
    Wait(String),
    /// Start a new cluster of this pod alone, with new IDs.
    Found,
    /// Start as the learner that was added for this pod's candidate.
    Join {
        id: u64,
        cluster: u64,
        generation: u64,
        origin: Origin,
    },
    /// Start on the pod's data.
    Start,
    /// Delete the restored state, which has not served, and go on with the previous data.
    CallOff,
    /// Stop, and move the data aside.
    Retire(Retirement),
    AddLearner {
        id: u64,
        ordinal: u8,
    },
    Promote(u64),
    Remove(u64),
    TransferLeadership(u64),
}

#[derive(Clone, Debug)]
pub struct Controller {
    ordinal: u8,
    /// The last announced size, and the time of the announcement.
    announced: Option<(u8, u64)>,
    /// By member ID.
    silent_since: BTreeMap<u64, u64>,
    omitted_since: Option<u64>,
    /// In the last poll, all pods of the spec responded without data.
    is_searching: bool,
}

impl Controller {
    pub fn new(ordinal: u8) -> Controller {
        Controller {
            ordinal,
            announced: None,
            silent_since: BTreeMap::new(),
            omitted_since: None,
            is_searching: false,
        }
    }

    pub fn announce(&mut self, replicas: u8, now: u64) {
        self.announced = Some((replicas, now));
    }

    /// The number of pods to poll for the next decision.
    pub fn pods_to_poll(&self, spec: &Spec, me: &Status, now: u64) -> u8 {
        let replicas = if self.is_searching { jobs::pods_to_search(spec.replicas) } else { spec.replicas };
        self.size(spec, now).max(replicas).max(me.extent())
    }

    fn size(&self, spec: &Spec, now: u64) -> u8 {
        self.announced.filter(|(_, at)| now < at + ANNOUNCED_SIZE_MS).map_or(spec.replicas, |(size, _)| size)
    }

    /// `pods` includes this pod, whose status must have been taken *before* the other pods were polled. A member that
    /// it lists has then lost its data for good if its pod offers another candidate.
    pub fn decide(&mut self, spec: &Spec, pods: &Pods, now: u64) -> Action {
        let me = &pods[&self.ordinal];
        let is_silent = |member: &&Member| member.ordinal.is_some_and(|ordinal| !pods.contains_key(&ordinal));
        let since = |member: &Member| (member.id, self.silent_since.get(&member.id).copied().unwrap_or(now));
        self.silent_since = me.members().iter().filter(is_silent).map(since).collect();
        self.is_searching =
            (0..spec.replicas).all(|ordinal| pods.get(&ordinal).and_then(Status::candidate).is_some());
        let action = match &me.state {
            State::Empty { candidate, .. } => self.without_data(spec, pods, *candidate),
            State::Seed => order::as_seed(self.ordinal, spec, pods),
            State::Starting | State::Stopped(_) | State::Unmanaged { .. } => Action::Start,
            _ if order::is_replaced(me, spec, pods) => Action::Retire(Retirement::Replaced),
            State::Foreign(_) => Action::Wait(advice::foreign(self.ordinal, spec, pods)),
            State::Running(running) => self.as_member(spec, pods, running, now),
        };
        match action {
            Action::Wait(_) if self.ordinal >= spec.replicas && me.leading().is_none() => {
                Action::Wait(advice::surplus(spec.replicas))
            }
            action => action,
        }
    }

    /// The pod whose cluster is younger than this pod's, and so is the one that the operator has asked for last.
    pub fn yields_to(&self, before: Option<u8>, spec: &Spec, pods: &Pods) -> Option<u8> {
        let me = &pods[&self.ordinal];
        // Among clusters of unknown age, the old claims are those that a scale-up has brought back.
        let rank = |pod: &Status| {
            let mut peers = pods.iter().filter(|(_, peer)| peer.is_peer_of(pod));
            let has_leader = peers.clone().any(|(_, peer)| peer.leading().is_some());
            (pod.origin.founded_at, has_leader, Reverse(peers.next().map(|(ordinal, _)| *ordinal)))
        };
        let is_rival = |pod: &Status| {
            pod.running().and(pod.position()).is_some() && !pod.is_peer_of(me) && rank(pod) > rank(me)
        };
        let is_unknown = |other: &u8| {
            *other < spec.replicas
                && pods.get(other).is_none_or(|pod| pod.running().is_none() && pod.candidate().is_none())
        };
        pods.iter().find(|(_, pod)| is_rival(pod)).map(|(other, _)| *other).or(before.filter(is_unknown))
    }

    fn without_data(&self, spec: &Spec, pods: &Pods, id: u64) -> Action {
        for pod in pods.values() {
            if let Some(running) =
                pod.running().filter(|pod| pod.members.iter().any(|member| member.id == id))
            {
                return Action::Join {
                    id,
                    cluster: running.cluster,
                    generation: pod.generation,
                    origin: pod.origin,
                };
            }
        }
        let find = |holds: fn(&State) -> bool| {
            pods.iter().find(|(_, pod)| holds(&pod.state)).map(|(ordinal, _)| ordinal)
        };
        Action::Wait(if let Some((leader, pod)) = pods.iter().find(|(_, pod)| pod.leading().is_some()) {
            let reason = pod.waits_for.as_deref().unwrap_or("it adds one pod at a time");
            format!("the leader, pod {leader}, has not added this pod yet: {reason}")
        } else if let Some(old) = find(|state| matches!(state, State::Unmanaged { .. })) {
            format!("pod {old} does not manage members: delete the pods of the old version, one at a time")
        } else if pods.values().any(|pod| pod.candidate().is_none()) {
            advice::without_leader(spec, pods)
        } else if let Some(silent) = advice::first_silent(spec.replicas, pods) {
            format!("a silent pod may have data, and {silent}")
        } else if spec.generation > 0 {
            "no pod has data, and a restore is set; if its job has ended, raise restore.generation".to_owned()
        } else if let Some(pod) = find(|state| matches!(state, State::Empty { has_retired_data: true, .. })) {
            format!(
                "no pod has current data, but pod {pod} was a member: restore a backup, or delete all claims to start empty"
            )
        } else if self.ordinal > 0 {
            let reason = pods.get(&0).and_then(|pod| pod.waits_for.as_deref());
            format!("pod 0 has not founded the cluster yet: {}", reason.unwrap_or("it is starting"))
        } else {
            return Action::Found;
        })
    }

    fn as_member(&mut self, spec: &Spec, pods: &Pods, me: &Running, now: u64) -> Action {
        let omitted_since = self.omitted_since.take().unwrap_or(now);
        let status = &pods[&self.ordinal];
        let leaders = pods.iter().filter_map(|(ordinal, pod)| Some((*ordinal, pod.leading()?)));
        let (own, foreign): (Vec<_>, Vec<_>) =
            leaders.partition(|(ordinal, _)| pods[ordinal].is_peer_of(status));
        let is_listed = own.iter().flat_map(|(_, leader)| &leader.members).any(|member| member.id == me.id);
        // A learner has no election timer, so it names its last leader forever.
        let is_voter = me.members.iter().any(|member| member.id == me.id && !member.is_learner);
        let has_leader = is_listed || is_voter && me.leader.is_some();
        let retirement = match foreign.first() {
            Some((other, _)) if has_leader => return Action::Wait(advice::two_clusters(*other)),
            None if has_leader && me.leader == Some(me.id) => return self.as_leader(spec, pods, me, now),
            None if has_leader => return Action::Idle,
            _ if !own.is_empty() => Retirement::Removed,
            None => return Action::Wait(advice::without_leader(spec, pods)),
            Some((other, leader)) => {
                // That cluster was founded with this pod in mind, so this pod's data may be the only true data.
                let is_expected = leader.members.iter().any(|member| member.ordinal == Some(self.ordinal));
                if is_expected
                    || status.position().is_some() && pods[other].origin.founded_at < status.origin.founded_at
                {
                    return Action::Wait(advice::two_clusters(*other));
                }
                Retirement::Replaced
            }
        };
        self.omitted_since = Some(omitted_since);
        if now >= omitted_since + OMISSION_MS { Action::Retire(retirement) } else { Action::Idle }
    }

    /// Changes that raise the fault tolerance come first.
    fn as_leader(&self, spec: &Spec, pods: &Pods, me: &Running, now: u64) -> Action {
        let size = self.size(spec, now).max(1);
        let is_resizing = self.announced.is_some_and(|(_, at)| now < at + RESIZING_MS);
        let members: BTreeMap<u8, Member> =
            me.members.iter().filter_map(|member| Some((member.ordinal?, *member))).collect();
        let is_healthy = |ordinal: &u8, member: &Member| {
            let running = pods.get(ordinal).and_then(Status::running);
            running.is_some_and(|running| running.id == member.id && running.leader == me.leader)
        };
        let joiner = pods.range(..size).find_map(|(&ordinal, pod)| {
            pod.candidate()
                .filter(|_| !members.contains_key(&ordinal))
                .map(|id| Action::AddLearner { id, ordinal })
        });
        let is_gone = |member: &Member| {
            self.silent_since.get(&member.id).is_some_and(|since| now >= since + SILENCE_MS)
        };
        for (ordinal, member) in &members {
            let pod = pods.get(ordinal);
            let has_lost_data = pod.and_then(Status::candidate).is_some_and(|id| id != member.id);
            let has_joined_elsewhere = pod
                .and_then(Status::running)
                .is_some_and(|running| (running.id, running.cluster) != (member.id, me.cluster));
            let is_useless = if member.is_learner {
                // A surplus learner must not become a voter just before its pod is deleted.
                *ordinal >= size || has_joined_elsewhere || is_gone(member) && joiner.is_some()
            } else {
                *ordinal >= size && (is_gone(member) || is_resizing && !is_healthy(ordinal, member))
            };
            if has_lost_data || is_useless {
                return Action::Remove(member.id);
            }
        }
        let gone =
            members.iter().find(|(_, member)| is_gone(member)).map(|(ordinal, _)| advice::silent(*ordinal));
        if let Some((ordinal, learner)) = members.iter().find(|(_, member)| member.is_learner) {
            if is_healthy(ordinal, learner) {
                return Action::Promote(learner.id);
            }
            return Action::Wait(gone.unwrap_or_else(|| format!("pod {ordinal} is joining")));
        }
        // The cluster refuses a learner unless its healthy voters are a quorum of the enlarged cluster.
        let present = me.members.iter().filter(|member| !is_gone(member)).count();
        let joiner = joiner.filter(|_| gone.is_none() || present > me.members.len().div_ceil(2));
        if joiner.is_some() || !is_resizing || members.range(size..).next().is_none() {
            return joiner.or(gone.map(Action::Wait)).unwrap_or(Action::Idle);
        }
        let is_unfit = |ordinal: &u8| !members.get(ordinal).is_some_and(|member| is_healthy(ordinal, member));
        if let Some(unfit) = (0..size).find(is_unfit) {
            return Action::Wait(format!(
                "pod {unfit} would stay, and is no healthy member: repair it before you scale down"
            ));
        }
        match members.range(size..).rfind(|(_, member)| member.id != me.id) {
            Some((_, surplus)) => Action::Remove(surplus.id),
            None => Action::TransferLeadership(members[&0].id),
        }
    }
}

/// Pods of earlier versions, which the simulation lacks.
#[cfg(test)]
mod tests {
    use super::*;

    fn voter(ordinal: u8) -> Member {
        Member { id: u64::from(ordinal) + 1, ordinal: Some(ordinal), is_learner: false }
    }

    fn setup(states: [(State, u64); 2]) -> (Spec, Pods) {
        let spec = serde_json::from_str(r#"{"peerURL":"http://e-{ordinal}:1","replicas":2}"#).unwrap();
        (
            spec,
            (0..)
                .zip(states.map(|(state, generation)| Status { state, generation, ..Status::default() }))
                .collect(),
        )
    }

    #[test]
    fn the_former_cluster_of_a_survivor_with_its_id_yields() {
        let leader = |me: Member| {
            State::Running(Running {
                id: me.id,
                cluster: 1,
                leader: Some(me.id),
                revision: 1,
                applied: 0,
                members: vec![me],
            })
        };
        let (spec, pods) = setup([(leader(voter(0)), 1), (leader(voter(1)), 0)]);
        for (ordinal, yields_to) in [(0, None), (1, Some(0))] {
            let mut controller = Controller::new(ordinal);
            assert_eq!(controller.decide(&spec, &pods, 0), Action::Wait(advice::two_clusters(1 - ordinal)));
            assert_eq!(controller.yields_to(None, &spec, &pods), yields_to);
        }
    }

    #[test]
    fn an_unmanaged_pod_prevents_founding_resizing_and_restoring() {
        let empty = State::Empty { candidate: 9, has_retired_data: false, replaced_by: 0 };
        let (spec, pods) = setup([(empty, 0), (State::Unmanaged { members: vec![voter(0), voter(1)] }, 0)]);
        let action = Controller::new(0).decide(&spec, &pods, 0);
        assert!(matches!(action, Action::Wait(reason) if reason.contains("does not manage")));
        assert_eq!([1, 2, 3].map(|replicas| jobs::check_size(replicas, &pods).is_ok()), [false, true, false]);
        assert!(order::await_pods(2, 1, &pods).is_err());
    }
}
