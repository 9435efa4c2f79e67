//! A client that polls members for their status, for leases and their remaining TTL, and for the leader of the election
//! that lock clients hold.
use super::{Client, events::ClientEvent, lock_client::NAME};
use detcd_core::ClientError;
use detcd_driver::Node;
use detcd_jepsen_like::check::lock::Granted;
use detcd_proto::{
    etcdserverpb::LeaseTimeToLiveRequest,
    v3electionpb::{LeaderRequest, LeaderResponse},
};
use detcd_runtime_sim::{Sim, WorldHandle, unless};

/// Maximum number of responses to take from one Observe stream.
const LEADERS_MAX: usize = 8;

pub struct StatusPoller {
    pub client: Client,
    /// Whether the run has lock clients, and so an election whose leader can be polled.
    pub has_election: bool,
}

impl StatusPoller {
    pub async fn work(mut self, stopped: impl Fn() -> bool) {
        while !stopped() {
            self.client.switch_member();
            match self.client.rng.weighted(&[2, 4, 1, 1]) {
                0 => self.poll_status().await,
                1 => self.poll_lease().await,
                _ if !self.has_election => {}
                2 => self.poll_leader().await,
                _ => self.observe().await,
            }
            self.client.pause(100_000_000).await;
        }
    }

    async fn poll_status(&mut self) {
        let (member, handle) = (self.client.member, self.client.cluster.handle().clone());
        let call = async move |node: Node<Sim>| {
            let status = node.status().await;
            (handle.enter(|world| world.life_of(member)), status)
        };
        let Some((life, Ok(status))) = self.client.ask(call).await else { return };
        self.client.report(ClientEvent::Status { member, life, status: &status });
    }

    /// Picks a lease that one member lists, and asks another one for its remaining TTL.
    async fn poll_lease(&mut self) {
        let known = self.client.ask(async |node: Node<Sim>| node.lease_leases().await).await;
        let Some(Ok(known)) = known else { return };
        if known.leases.is_empty() {
            return;
        }
        let id = self.client.rng.pick(&known.leases).id;
        self.client.switch_member();
        let sent_ns = self.client.cluster.handle().now();
        let request = LeaseTimeToLiveRequest { id, keys: self.client.rng.coin() };
        let call = async move |node: Node<Sim>| node.lease_time_to_live(request).await;
        let Some(Ok(told)) = self.client.ask(call).await else { return };
        self.client.report(ClientEvent::TimeToLive { lease: id, sent_ns, response: &told });
    }

    async fn poll_leader(&mut self) {
        let request = LeaderRequest { name: NAME.into() };
        let told = self.client.ask(async move |node: Node<Sim>| node.leader(request).await).await;
        if let Some(Ok(told)) = told {
            self.report_leader(told);
        }
    }

    /// Observes the election for a while.
    async fn observe(&mut self) {
        let handle = self.client.cluster.handle().clone();
        let ends = handle.now() + self.client.rng.between(50_000_000, 380_000_000);
        let told = self.client.ask(async move |node: Node<Sim>| observe(node, handle, ends).await).await;
        for told in told.and_then(Result::ok).unwrap_or_default() {
            self.report_leader(told);
        }
    }

    fn report_leader(&self, told: LeaderResponse) {
        let to = told.header.map_or(0, |header| header.revision);
        if let Some(kv) = told.kv {
            let leader = Granted { key: kv.key.to_vec(), from: kv.mod_revision, to };
            self.client.report(ClientEvent::LeaderNamed(&leader));
        }
    }
}

async fn observe(
    node: Node<Sim>,
    handle: WorldHandle,
    ends: u64,
) -> Result<Vec<LeaderResponse>, ClientError> {
    let mut observation = node.observe(LeaderRequest { name: NAME.into() })?;
    let mut told = Vec::new();
    while told.len() < LEADERS_MAX
        && let Some(next) = unless(observation.next(), handle.sleep_until(ends)).await
    {
        told.push(next?);
    }
    Ok(told)
}
