//! Many concurrent writers, as the plan's [`Crowd`] says.
use super::Client;
use crate::{
    plan::{
        crowd::{Aim, Crowd},
        faults::{Fault, FaultKind, Shape},
    },
    world::nemesis,
};
use detcd_jepsen_like::history::Request;
use detcd_runtime_sim::Slot;
use detcd_testkit::keys;

/// The time between two puts of a wave.
const GAP_NS: u64 = 100_000;
/// The time between two steps of [`Aim::Compaction`]. The checker of backlogs takes a sample in between.
const STEP_NS: u64 = 110_000_000;

pub struct CrowdClient {
    pub client: Client,
    pub crowd: Crowd,
    pub keys: u64,
}

impl CrowdClient {
    pub async fn work(mut self) {
        self.client.cluster.handle().sleep_until(self.crowd.at_ns).await;
        let (done, counted) = match self.crowd.aim {
            Aim::LongTail => (self.leave_long_tail().await, "crowd: a leader is left with a long tail"),
            Aim::Compaction => (self.outrun_compaction().await, "crowd: many writers during a compaction"),
        };
        if done.is_some() {
            self.client.count(counted);
        }
    }

    async fn leave_long_tail(&mut self) -> Option<()> {
        let cluster = self.client.cluster.clone();
        let election_ns = cluster.settings().election.as_nanos();
        let first = self.leader(None).await?;
        let others = (0..cluster.len()).filter(|&other| other != first);
        let cuts = others.flat_map(|other| [(first, other), (other, first)]).collect();
        self.inject(FaultKind::Partition { shape: Shape::Halves, cuts }, 4 * election_ns).await;
        self.wave(0, first).await;
        let second = self.leader(Some(first)).await?;
        self.wave(1, second).await;
        cluster.handle().sleep(election_ns / 2).await;
        let members = vec![self.leader(Some(first)).await?];
        self.inject(FaultKind::Crash { members }, election_ns / 2).await;
        Some(())
    }

    async fn outrun_compaction(&mut self) -> Option<()> {
        let cluster = self.client.cluster.clone();
        let leader = self.leader(None).await?;
        self.wave(0, leader).await;
        cluster.handle().sleep(STEP_NS).await;
        self.client.member = self.leader(None).await?;
        let revision = cluster.update(self.client.member)?.view.keyspace.revision();
        self.client.perform(Request::Compact { revision }).await;
        for wave in 1..=2 {
            cluster.handle().sleep(STEP_NS).await;
            let leader = self.leader(None).await?;
            self.wave(wave, leader).await;
        }
        Some(())
    }

    /// Waits for a leader other than `deposed`. None once the storm has ended.
    async fn leader(&mut self, deposed: Option<Slot>) -> Option<Slot> {
        let cluster = self.client.cluster.clone();
        while !cluster.handle().enter(|world| world.is_calm) {
            let leader = cluster.leader().and_then(|id| cluster.handle().enter(|world| world.slot_of(id)));
            if leader.is_some() && leader != deposed {
                return leader;
            }
            cluster.handle().sleep(cluster.settings().election.as_nanos() / 2).await;
        }
        None
    }

    async fn inject(&mut self, kind: FaultKind, lasting_ns: u64) {
        let cluster = self.client.cluster.clone();
        let fault = Fault { at_ns: cluster.handle().now(), lasting_ns, kind };
        nemesis::inject(cluster, vec![fault]).await;
    }

    /// Sends the puts of a wave, and does not wait for their responses.
    async fn wave(&mut self, wave: u64, member: Slot) {
        let handle = self.client.cluster.handle().clone();
        self.client.member = member;
        for number in 0..self.crowd.writers {
            if handle.enter(|world| world.is_calm) {
                return;
            }
            let put = Request::put(keys::key(number % self.keys), format!("crowd-{wave}-{number}"));
            let mut writer = self.client.fork();
            handle.spawn(async move { drop(writer.perform(put).await) });
            handle.sleep(GAP_NS).await;
        }
    }
}
