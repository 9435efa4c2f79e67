//! The second phase of a run: no more faults, and an operator who does what the messages say.
use super::{Kubernetes, REFRESH_MS, SLOTS, helm::Backup};
use detcd_testkit::property::Checked;
use std::str::FromStr;

/// Longer than an announced size lasts, plus the time to replace all members.
const PATIENCE_MS: u64 = 330_000;
/// The time in which pods that cannot help themselves arrive at their advice.
const DIAGNOSIS_MS: u64 = REFRESH_MS + 25_000;
const STABLE_MS: u64 = REFRESH_MS + 5_000;
const INTERVENTIONS_MAX: usize = 9;

/// The most specific advice comes first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Advice {
    Resize(u8),
    /// Make the value `replicas` equal to the StatefulSet's size.
    MatchReplicas,
    ChooseCluster,
    Discard(String),
    RaiseGeneration(u64),
    Survive {
        generation: u64,
        pod: u8,
    },
    Restore,
    RepeatAuthJob,
}

fn value<T: FromStr>(message: &str, key: &str) -> Option<T> {
    message.split_once(key)?.1.split([' ', ';', ',', ':']).next()?.parse().ok()
}

fn parse(message: &str) -> Option<Advice> {
    let phrases = [
        ("kubectl scale", Advice::MatchReplicas),
        ("delete the claims and pods", Advice::ChooseCluster),
        ("restore a backup", Advice::Restore),
        ("raise restore.generation", Advice::Restore),
        ("name another source", Advice::Restore),
        ("authentication is off", Advice::RepeatAuthJob),
    ];
    let generation = value(message, "set restore.generation=");
    let survivor = generation.zip(value(message, "restore.survivor="));
    survivor
        .map(|(generation, pod)| Advice::Survive { generation, pod })
        .or(generation.map(Advice::RaiseGeneration))
        .or(value(message, "restore.discard=").map(Advice::Discard))
        .or(value(message, "set replicas=").map(Advice::Resize))
        .or(phrases.into_iter().find(|(phrase, _)| message.contains(phrase)).map(|(_, advice)| advice))
}

impl Kubernetes {
    pub(super) async fn recover(&mut self) -> Checked {
        for _ in 0..=INTERVENTIONS_MAX {
            if self.settles().await? {
                return self.check_final_state();
            }
            let waits = self.waits();
            ensure!(self.needs_operator(), "a cluster with a quorum does not repair itself: {waits:?}");
            let of_job =
                self.releases[0].job_error.as_deref().filter(|_| self.leader(0).is_none()).and_then(parse);
            let of_job =
                of_job.filter(|advice| matches!(advice, Advice::Discard(..) | Advice::RaiseGeneration(_)));
            let advice = waits.iter().filter_map(|message| parse(message)).chain(of_job).min();
            self.follow(advice.ok_or_else(|| {
                format!("the voters differ from the pods, and no pod says what to do: {waits:?}")
            })?)?;
        }
        Err("following the advice does not repair the cluster".to_owned())
    }

    fn waits(&self) -> Vec<String> {
        self.pods(0).filter_map(|slot| self.claims[slot].status()?.waits_for.clone()).collect()
    }

    async fn settles(&mut self) -> Checked<bool> {
        let (mut begun, mut unsettled_at) = (self.now(), self.now());
        while self.now() < unsettled_at + STABLE_MS {
            self.tick().await?;
            if self.releases[0].hook.is_some() || self.releases[0].job.is_some() {
                (begun, unsettled_at) = (self.now(), self.now());
            } else if !self.is_settled() {
                unsettled_at = self.now();
                let is_diagnosed = self.now() > begun.max(self.disturbed_at) + DIAGNOSIS_MS
                    && self.needs_operator()
                    && self.waits().iter().any(|message| parse(message).is_some());
                if is_diagnosed || self.now() > begun + PATIENCE_MS {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    fn is_settled(&self) -> bool {
        let members =
            self.leader(0).and_then(|slot| self.claims[slot].status()).map(|leader| leader.members().len());
        members == Some(self.pods(0).len()) && self.pods(0).all(|slot| self.ready_cluster(slot).is_some())
    }

    fn follow(&mut self, advice: Advice) -> Checked {
        self.log(&format!("the operator follows {advice:?}"));
        let (values, size) = (self.releases[0].values.clone(), self.releases[0].size);
        let changed = match advice {
            Advice::Resize(replicas) => values.with(|spec| spec.replicas = replicas),
            Advice::MatchReplicas => values.with(|spec| spec.replicas = size.max(spec.replicas)),
            Advice::RaiseGeneration(generation) => values.with(|spec| spec.generation = generation),
            Advice::Survive { generation, pod } => {
                values.with_order(generation, None).with(|spec| spec.survivor = Some(pod))
            }
            Advice::Discard(states) => {
                self.stage.count("pods: discard followed");
                values.with(|spec| spec.discard = states.split('+').flat_map(str::parse).collect())
            }
            Advice::Restore => match self.ledger.snapshots.last().cloned() {
                Some(snapshot) => values.with_order(self.next_generation(), Some(Backup::Snapshot(snapshot))),
                None => {
                    SLOTS[0].clone().try_for_each(|slot| self.delete_claim(slot))?;
                    values.with_order(0, None)
                }
            },
            Advice::RepeatAuthJob => {
                self.releases[0].has_auth_job = true;
                return Ok(());
            }
            Advice::ChooseCluster => {
                let clusters =
                    Vec::from_iter(self.pods(0).filter_map(|slot| Some((slot, self.running(slot)?.cluster))));
                let (_, kept) = *self.rng.pick(&clusters);
                return clusters
                    .iter()
                    .filter(|(_, cluster)| *cluster != kept)
                    .try_for_each(|(slot, _)| self.delete_claim(*slot));
            }
        };
        self.upgrade(changed, false);
        Ok(())
    }
}
