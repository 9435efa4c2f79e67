//! The chart's jobs.
use crate::{Client, Network, Pods, Request, Source, State, Status, order};
use detcd_archive::restore::{Notice, Restored, Target};
use std::io::Read;

/// The largest cluster that etcd recommends.
const USUAL_SIZE_MAX: u8 = 7;
const POLL_MS: u64 = 500;
/// A new pod's network may need a moment, so the first silence proves nothing.
const SILENCE_MS: u64 = 5_000;
/// The size of the pieces of an upload.
const PIECE_BYTES: usize = 1 << 20;

/// The number of pods to poll while the members are unknown. The only pods with data may be beyond `replicas`.
pub(crate) fn pods_to_search(replicas: u8) -> u8 {
    replicas.saturating_add(2).max(USUAL_SIZE_MAX)
}

/// A time that the archive does not reach names no state: it may lie in the life of a later cluster.
pub fn archive_source(target: Target, state: &Restored) -> Source {
    let is_beyond = state
        .notices
        .iter()
        .any(|notice| matches!(notice, Notice::Ends | Notice::Gap { .. } | Notice::TimesLost { .. }));
    if target == Target::Newest || is_beyond { Source::Latest } else { Source::Moment }
}

pub struct Job<N> {
    client: Client<N>,
    replicas: u8,
    /// The time limit of each step.
    wait_ms: u64,
    report: fn(&str),
    reported: String,
    count: u8,
}

impl<N: Network> Job<N> {
    /// `report` gets the reasons why the job waits.
    pub fn new(client: Client<N>, replicas: u8, wait_ms: u64, report: fn(&str)) -> Job<N> {
        Job { client, replicas, wait_ms, report, reported: String::new(), count: pods_to_search(replicas) }
    }

    async fn poll(&mut self, request: Request) -> Pods {
        let pods = self.client.poll(Vec::from_iter(0..self.count), request).await;
        self.count = pods.values().map(Status::extent).fold(self.count, u8::max);
        pods
    }

    /// Pauses before the next poll, or fails with `reason` if the step's time is over.
    async fn wait(&mut self, begun: u64, reason: String) -> Result<(), String> {
        if self.client.network.now() - begun >= self.wait_ms {
            return Err(reason);
        }
        if reason != self.reported {
            (self.report)(&reason);
            self.reported = reason;
        }
        self.client.network.sleep(POLL_MS).await;
        Ok(())
    }

    /// Succeeds once the StatefulSet can get its new size without leaving members behind.
    pub async fn resize(&mut self) -> Result<String, String> {
        let (replicas, begun) = (self.replicas, self.client.network.now());
        let (mut pods, mut absent_since) = (self.poll(Request::Status).await, begun);
        loop {
            let cluster = leader(&pods).and_then(Status::running).map(|leader| leader.cluster);
            pods = self.poll(Request::Resize { replicas, cluster }).await;
            let has_no_member = |ordinal| {
                pods.get(&ordinal)
                    .is_some_and(|pod| !matches!(pod.state, State::Starting | State::Running(_)))
            };
            let is_blind =
                pods.values().all(|pod| pod.members().is_empty()) && !(0..replicas).all(has_no_member);
            let reason = match check_size(replicas, &pods) {
                _ if is_blind => {
                    let cause = self.client.call(0, Request::Status, &[], SILENCE_MS).await.err();
                    format!(
                        "no member responds (pod 0: {}), so replicas={replicas} may cost the quorum. If the size does not shrink, upgrade with --no-hooks",
                        cause.as_deref().unwrap_or("it is starting")
                    )
                }
                Ok(()) => return Ok(format!("The cluster is ready for replicas={replicas}.")),
                Err(reason) => reason,
            };
            let may_work =
                |pod: &Status| pod.leading().is_some() || matches!(pod.state, State::Unmanaged { .. });
            if pods.values().any(may_work) || self.may_have_surplus_pods().await {
                absent_since = self.client.network.now();
            } else if self.client.network.now() >= absent_since + SILENCE_MS {
                // The upgrade deletes no running pod, and may be the repair.
                return Ok(format!(
                    "No {} responds, so no member was removed.",
                    if pods.is_empty() { "pod" } else { "leader" }
                ));
            }
            self.wait(begun, reason).await?;
        }
    }

    async fn may_have_surplus_pods(&self) -> bool {
        for ordinal in self.replicas..self.count {
            if !self.client.network.is_unknown(&self.client.urls.url(ordinal)).await {
                return true;
            }
        }
        false
    }

    /// Waits until the pods expect the restore, and returns their highest revision. `None` if the restore is done.
    pub async fn await_order(&mut self, generation: u64) -> Result<Option<i64>, String> {
        let begun = self.client.network.now();
        loop {
            let pods = self.poll(Request::Status).await;
            let mut restored = pods.values().filter(|pod| pod.generation >= generation);
            if restored.clone().any(|pod| pod.running().is_some()) {
                return Ok(None);
            }
            let reason = if restored.any(|pod| matches!(pod.state, State::Seed | State::Starting)) {
                "the restored cluster is starting".to_owned()
            } else {
                order::check_unused(generation, pods.values().map(Status::last_order))?;
                match order::await_pods(self.replicas, generation, &pods) {
                    Ok(()) => {
                        return Ok(Some(
                            pods.values()
                                .filter_map(Status::position)
                                .fold(0, |max, it| it.revision.max(max)),
                        ));
                    }
                    Err(reason) => reason,
                }
            };
            self.wait(begun, reason).await?;
        }
    }

    /// Sends a snapshot to pod 0, which checks the order, and waits until all pods have joined the new cluster.
    pub async fn restore(
        &mut self,
        generation: u64,
        mut snapshot: impl Read,
        source: Source,
        revision_min: i64,
    ) -> Result<String, String> {
        let (failed, mut offset) = (|reason| format!("pod 0: {reason}"), 0);
        let mut piece = Vec::new();
        while (&mut snapshot)
            .take(PIECE_BYTES as u64)
            .read_to_end(&mut piece)
            .map_err(|error| error.to_string())?
            > 0
        {
            self.client
                .call(0, Request::Upload { generation, offset }, &piece, self.wait_ms)
                .await
                .map_err(failed)?;
            offset += piece.len() as u64;
            piece.clear();
        }
        self.client
            .call(0, Request::Restore { generation, revision_min, source }, &[], self.wait_ms)
            .await
            .map_err(failed)?;
        let (begun, replicas) = (self.client.network.now(), self.replicas);
        loop {
            let pods = self.poll(Request::Status).await;
            let reason =
                match pods.values().filter(|pod| pod.generation == generation).find_map(Status::leading) {
                    Some(leader) => match leader.members.iter().filter(|member| !member.is_learner).count() {
                        voters if voters < replicas.into() => {
                            format!("{voters} of {replicas} pods have joined")
                        }
                        _ => {
                            return Ok(format!(
                                "Restored generation {generation} as cluster {:x}.",
                                leader.cluster
                            ));
                        }
                    },
                    None => {
                        order::check_unused(generation, pods.values().map(|pod| pod.origin.spent))?;
                        "the restored cluster is starting".to_owned()
                    }
                };
            self.wait(begun, reason).await?;
        }
    }
}

/// The leader of the youngest cluster. A deposed leader may not know the newest members.
fn leader(pods: &Pods) -> Option<&Status> {
    pods.values()
        .filter(|pod| pod.leading().is_some())
        .max_by_key(|pod| (pod.origin.founded_at, pod.extent()))
}

pub(crate) fn check_size(replicas: u8, pods: &Pods) -> Result<(), String> {
    let leader = leader(pods);
    let extent = leader.map_or_else(|| pods.values().map(Status::extent).max().unwrap_or(0), Status::extent);
    let is_starting = |(_, pod): (_, &Status)| matches!(pod.state, State::Seed | State::Starting);
    if replicas > 0 && leader.is_none() && pods.range(replicas..).any(is_starting) {
        return Err("a surplus pod has data, and is still starting".to_owned());
    }
    // Without pods, the members keep their volumes for a later start.
    if replicas == 0 || extent == replicas {
        return Ok(());
    }
    // New pods would never get ready, and would block the rolling update.
    if let Some((old, _)) = pods.iter().find(|(_, pod)| matches!(pod.state, State::Unmanaged { .. })) {
        return Err(format!("pod {old} does not manage members yet: upgrade with replicas={extent} first"));
    }
    match leader {
        _ if extent < replicas => Ok(()),
        Some(leader) => {
            Err(leader.waits_for.clone().unwrap_or_else(|| "the leader is removing members".to_owned()))
        }
        None => Err(format!(
            "the cluster has no leader to remove members: repair it with replicas={extent} first"
        )),
    }
}
