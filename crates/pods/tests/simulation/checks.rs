//! The invariants. They judge by the true state, which no pod sees.
use crate::{
    raft::Data,
    world::{PODS_MAX, World},
};
use detcd_pods::{Action, Member};

/// No decision can account for a fault that is more recent than a poll and its delayed action.
const REACTION_MS: u64 = 6_000;

impl World {
    fn is_calm_for(&self, span_ms: u64) -> bool {
        self.now > self.disturbed_at + span_ms
    }

    /// The pods that exist and are in every copy of the ConfigMap. No pod can know the claims beyond them.
    fn known_pods(&self) -> u8 {
        let specs = (0..self.replicas).filter_map(|pod| Some(self.slot(pod).process.as_ref()?.spec.replicas));
        specs.fold(self.replicas.min(self.config_map.replicas), u8::min)
    }

    fn claims(&self, count: u8) -> impl Iterator<Item = &Data> {
        (0..count).filter_map(|pod| self.slot(pod).data.as_ref())
    }

    fn has_quorum_of_claims(&self, group: usize) -> bool {
        self.groups[group].tolerance(|pod, id| pod < self.replicas && self.holds(pod, group, id)) >= 0
    }

    pub fn check_founding(&self) {
        let has_retired_data = (0..self.known_pods()).any(|pod| self.slot(pod).has_retired_data);
        let has_data = self.claims(self.known_pods()).any(|data| data.index > 0);
        assert!(!has_data && !has_retired_data, "a cluster is founded beside data");
    }

    pub fn check_restore(&self, generation: u64) {
        let mut groups = self.claims(self.known_pods()).map(|data| &self.groups[data.group]);
        assert!(
            !groups.any(|group| group.generation == generation && group.has_served),
            "a generation is restored twice"
        );
    }

    /// Marks the groups that a pod cannot see when it starts a new group.
    pub fn note_hidden_groups(&mut self) {
        let hidden =
            (self.known_pods()..PODS_MAX).filter_map(|pod| Some(self.slot(pod).data.as_ref()?.group));
        for group in hidden.collect::<Vec<_>>() {
            self.groups[group].was_hidden = true;
        }
    }

    pub fn check_write(&self, group: usize) {
        let serving = self.groups.iter().filter(|group| group.leader.is_some() && !group.was_hidden);
        assert!(self.groups[group].was_hidden || serving.count() == 1, "two clusters acknowledge writes");
    }

    pub fn check_retirement(&self, retired: &Data, wanted_generation: u64) {
        let group = &self.groups[retired.group];
        let is_restored = wanted_generation > group.generation
            && self.groups.iter().any(|other| other.generation == wanted_generation);
        if group.has_served && !group.is_abandoned && !is_restored {
            let has_quorum =
                group.tolerance(|pod, id| id == retired.id || self.holds(pod, retired.group, id)) >= 0;
            let is_voter = group.voters().any(|(_, id)| id == retired.id);
            let has_copy =
                self.claims(PODS_MAX).any(|data| data.group == retired.group && data.index >= retired.index);
            assert!(!is_voter || has_copy, "the last copy of an acknowledged write is retired");
            assert!(!is_voter || !has_quorum, "a voter of the current cluster retires");
        }
    }

    pub fn check_change(&self, leader: u8, group: usize, action: &Action, target: Member, before: isize) {
        let pod = target.ordinal.expect("all members are pods");
        let is_dismissed =
            self.dismissed_at[usize::from(pod)].is_some_and(|at| self.now < at + 2 * REACTION_MS);
        let (after, is_up) = (self.tolerance(leader, group), self.reaches(leader, group, pod, target.id));
        if !self.is_calm_for(REACTION_MS) {
            return;
        }
        assert!(after >= 0, "a change costs the quorum");
        if matches!(action, Action::Promote(_)) {
            assert!(is_up, "an absent learner is promoted");
        } else if is_up && !target.is_learner {
            assert!(is_dismissed, "a healthy voter is removed without a hook");
            let best = self.groups[group].tolerance(|_, _| true);
            assert!(after >= before.min(best), "a removal costs more fault tolerance than needed");
        }
    }

    /// The only group on the claims, if it has a leader and no pod is cut off.
    fn sole_group(&self) -> Option<usize> {
        let group = self.claims(self.replicas).next()?.group;
        let is_sole = self.claims(self.replicas).all(|data| data.group == group);
        let is_connected =
            (0..self.replicas).all(|pod| !self.is_partitioned(pod) && self.slot(pod).process.is_some());
        (is_sole && is_connected && self.groups[group].leader.is_some()).then_some(group)
    }

    pub fn check_resize(&self, replicas: u8) {
        if let Some(group) = self.sole_group().filter(|_| self.is_calm_for(2 * REACTION_MS)) {
            assert!(
                self.groups[group].voters().all(|(pod, _)| pod < replicas),
                "the hook leaves a voter without a pod"
            );
        }
    }

    pub fn check_failed_hook(&self) {
        let is_healthy = self.sole_group().is_some() && self.replicas == self.config_map.replicas;
        assert!(!is_healthy || !self.is_calm_for(60_000), "the hook fails on a healthy cluster");
    }

    pub fn check_survivor(&self, pod: u8) {
        let survivor = self.slot(pod).data.as_ref().expect("the advised survivor has data");
        let is_newer = |data: &Data| data.group == survivor.group && data.index > survivor.index;
        assert!(
            !self.claims(self.known_pods()).any(is_newer),
            "the advised survivor lacks writes of another pod"
        );
        assert!(survivor.index > 0, "the advised survivor has never received data");
    }

    /// Only a lost majority, two clusters or `kubectl scale` justify manual work.
    pub fn check_operator_is_needed(&self) {
        let viable: Vec<_> =
            (0..self.groups.len()).filter(|group| self.has_quorum_of_claims(*group)).collect();
        let [group] = viable[..] else { return };
        let has_rival = self.claims(self.replicas).any(|data| data.group > group);
        assert!(
            has_rival || self.replicas != self.config_map.replicas,
            "a cluster with a quorum does not repair itself"
        );
    }
}
