//! A client that polls members for their status, for leases and their remaining time, and for the leader of the
//! election that lock clients hold.
use super::{
    Client,
    lock_client::{NAME, unless},
};
use crate::check::checkers::{Granted, Statuses, Turns, read_clocks};
use detcd_core::ClientError;
use detcd_driver::Node;
use detcd_proto::{
    etcdserverpb::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse},
    v3electionpb::{LeaderRequest, LeaderResponse},
};
use detcd_runtime_sim::{Sim, WorldHandle};

/// Maximum number of responses to take from one Observe stream.
const LEADERS_MAX: usize = 8;

pub struct StatusPoller {
    pub client: Client,
    pub statuses: Statuses,
    /// Records the leaders of an election, if there is one.
    pub turns: Option<Turns>,
}

impl StatusPoller {
    pub async fn work(mut self, stopped: impl Fn() -> bool) {
        while !stopped() {
            self.client.member = self.client.rng.index(self.client.cluster.len());
            match self.client.rng.weighted(&[2, 4, 1, 1]) {
                0 => self.check_status().await,
                1 => self.check_lease().await,
                2 => self.check_leader().await,
                _ => self.observe().await,
            }
            let nap = self.client.rng.between(1_000_000, 100_000_000);
            self.client.cluster.handle().nap(nap).await;
        }
    }

    fn report(&self, checker: &'static str, wrong: Option<String>) {
        if let Some(text) = wrong {
            self.client.cluster.handle().enter(|world| world.report_violation(checker, text));
        }
    }

    async fn check_status(&mut self) {
        let (member, handle) = (self.client.member, self.client.cluster.handle().clone());
        let call = async move |node: Node<Sim>| {
            let status = node.status().await;
            (handle.enter(|world| world.life_of(member)), status)
        };
        let Some((life, Ok(status))) = self.client.ask(call).await else { return };
        self.report("status", self.statuses.check(member, life, &status));
    }

    /// Picks a lease that one member lists, and asks another one for its remaining time.
    async fn check_lease(&mut self) {
        let known = self.client.ask(async |node: Node<Sim>| node.lease_leases().await).await;
        let Some(Ok(known)) = known else { return };
        if known.leases.is_empty() {
            return;
        }
        let id = self.client.rng.pick(&known.leases).id;
        self.client.member = self.client.rng.index(self.client.cluster.len());
        let asked_ns = self.client.cluster.handle().now();
        let request = LeaseTimeToLiveRequest { id, keys: self.client.rng.coin() };
        let call = async move |node: Node<Sim>| node.lease_time_to_live(request).await;
        let Some(Ok(told)) = self.client.ask(call).await else { return };
        let (leases, election) = (&self.client.leases, self.client.cluster.settings().election);
        let LeaseTimeToLiveResponse { ttl, granted_ttl, .. } = told;
        let wrong = if ttl > 0 {
            leases.renewed(id, asked_ns).or_else(|| {
                // A new leader extends leases by an election timeout.
                let most = granted_ttl + election.as_millis().div_ceil(1_000) as i64;
                (ttl > most).then(|| format!("lease {id} of {granted_ttl} s has {ttl} s left"))
            })
        } else if granted_ttl == 0 {
            // For an existing lease, a leader may say that it has expired, though another one has renewed it since.
            leases.denied(id, &self.client.cluster.handle().enter(|world| read_clocks(world)))
        } else {
            None
        };
        self.statuses.count();
        self.report("lease-truth", wrong);
    }

    async fn check_leader(&mut self) {
        let Some(turns) = self.turns.clone() else { return };
        let request = LeaderRequest { name: NAME.into() };
        let told = self.client.ask(async move |node: Node<Sim>| node.leader(request).await).await;
        if let Some(Ok(told)) = told {
            self.note(&turns, told);
        }
    }

    /// Observes the election for a while.
    async fn observe(&mut self) {
        let Some(turns) = self.turns.clone() else { return };
        let handle = self.client.cluster.handle().clone();
        let ends = handle.now() + self.client.rng.between(50_000_000, 380_000_000);
        let told = self.client.ask(async move |node: Node<Sim>| observe(node, handle, ends).await).await;
        for told in told.and_then(Result::ok).unwrap_or_default() {
            self.note(&turns, told);
        }
    }

    fn note(&self, turns: &Turns, told: LeaderResponse) {
        let to = told.header.map_or(0, |header| header.revision);
        if let Some(kv) = told.kv {
            turns.grant(Granted { key: kv.key.to_vec(), from: kv.mod_revision, to });
            self.statuses.count();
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
        && let Some(next) = unless(observation.next(), handle.nap_until(ends)).await
    {
        told.push(next?);
    }
    Ok(told)
}
