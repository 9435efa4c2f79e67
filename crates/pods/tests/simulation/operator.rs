//! The second phase of a run: no more faults, and an operator who does what the pods' messages say.
use crate::world::World;
use detcd_pods::Spec;

/// Longer than an announced size lasts, plus the time to replace all members.
const PATIENCE_MS: u64 = 330_000;
const STABLE_MS: u64 = 20_000;
const INTERVENTIONS_MAX: usize = 5;

#[derive(Clone, Copy, Debug)]
enum Advice {
    Resize(u8),
    /// Make the value `replicas` equal to the StatefulSet's size.
    MatchReplicas,
    Survive {
        generation: u64,
        pod: u8,
    },
    Restore,
    ChooseCluster,
}

fn parse(message: &str) -> Option<Advice> {
    let number =
        |key| message.split_once(key)?.1.split(|c: char| !c.is_ascii_digit()).next()?.parse::<u8>().ok();
    let phrases = [
        ("kubectl scale", Advice::MatchReplicas),
        ("delete the claims and pods", Advice::ChooseCluster),
        ("restore a backup", Advice::Restore),
        ("raise restore.generation", Advice::Restore),
    ];
    let survivor = number("restore.generation=").zip(number("restore.survivor="));
    survivor
        .map(|(generation, pod)| Advice::Survive { generation: generation.into(), pod })
        .or(number("set replicas=").map(Advice::Resize))
        .or(phrases.into_iter().find(|(phrase, _)| message.contains(phrase)).map(|(_, advice)| advice))
}

impl World {
    pub fn recover(&mut self) {
        for _ in 0..=INTERVENTIONS_MAX {
            if self.settles() {
                return;
            }
            self.check_operator_is_needed();
            let advice: Vec<_> = (0..self.replicas).filter_map(|pod| self.advice(pod)).collect();
            assert!(!advice.is_empty(), "the voters differ from the pods, and no pod says what to do");
            let advice = self.pick(&advice);
            self.follow(advice);
        }
        panic!("following the advice does not repair the cluster");
    }

    fn settles(&mut self) -> bool {
        let (mut deadline, mut unsettled_at) = (self.now + PATIENCE_MS, self.now);
        while self.now < unsettled_at + STABLE_MS {
            self.tick();
            if self.hook.is_some() {
                deadline = self.now + PATIENCE_MS;
            }
            if !self.is_settled() {
                unsettled_at = self.now;
                if self.now >= deadline {
                    return false;
                }
            }
        }
        true
    }

    fn is_settled(&self) -> bool {
        let Some((data, _)) = self.member(0) else { return false };
        let (group, size) = (&self.groups[data.group], usize::from(self.replicas));
        self.hook.is_none()
            && (self.job.is_none() || self.replicas != self.config_map.replicas)
            && (0..self.replicas).all(|pod| self.slot(pod).mounted.as_ref() == Some(&self.config_map))
            && group.members.len() == size
            && group.voters().filter(|(pod, id)| self.reaches(0, data.group, *pod, *id)).count() == size
    }

    /// Only a member of a working cluster may lack advice.
    fn advice(&self, pod: u8) -> Option<Advice> {
        let message = self.status(pod)?.waits_for;
        let advice = message.as_deref().and_then(parse);
        let serves = self.member(pod).is_some_and(|(data, _)| self.groups[data.group].leader.is_some());
        assert!(serves || advice.is_some(), "pod {pod} is stuck without advice: {message:?}");
        advice
    }

    fn follow(&mut self, advice: Advice) {
        self.log(format!("operator follows {advice:?}"));
        let values = self.config_map.clone();
        match advice {
            Advice::Resize(replicas) => self.upgrade(Spec { replicas, ..values }),
            Advice::MatchReplicas => {
                self.upgrade(Spec { replicas: self.replicas.max(values.replicas), ..values })
            }
            Advice::Survive { generation, pod } => {
                self.check_survivor(pod);
                self.upgrade(Spec { generation, survivor: Some(pod), ..values });
            }
            Advice::Restore => {
                self.upgrade(Spec { generation: self.next_generation(), survivor: None, ..values })
            }
            Advice::ChooseCluster => {
                let groups: Vec<_> = (0..self.replicas)
                    .filter_map(|pod| Some((pod, self.slot(pod).data.as_ref()?.group)))
                    .collect();
                let (_, kept) = self.pick(&groups);
                for (pod, group) in groups.into_iter().filter(|(_, group)| *group != kept) {
                    self.groups[group].is_abandoned = true;
                    self.delete_claim(pod);
                }
            }
        }
    }
}
