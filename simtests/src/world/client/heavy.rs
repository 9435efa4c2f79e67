//! The heavy client of a plan. Its requests are in the history, so the usual checkers judge their responses.
use super::{Client, Ended, lease_holder::LeaseHolder};
use crate::{
    plan::{
        faults::{Fault, FaultKind},
        heavy::{Heavy, LARGE_LEASE_TTL, Load, PREFIX, PREFIX_END, PUTS_PER_TXN, key},
    },
    world::{nemesis, workload::Workload},
};
use detcd_jepsen_like::history::{
    Compare, CompareResult, CompareTarget, DeleteRequest, Outcome, PutRequest, RangeRequest, Request,
    SortOrder, SortTarget, TxnRequest,
};
use detcd_runtime_sim::{Slot, oneshot};

/// Reads per key in a volley. At a high cost per record, they occupy a thread for more than two election timeouts.
const VOLLEY_READS_PER_KEY: u64 = 12;
/// Longer than the election of the next leader and the extended leases together.
const HANG_NS: u64 = 4_000_000_000;
const PAUSE_NS_MAX: u64 = 100_000_000;

pub struct HeavyClient {
    client: Client,
    heavy: Heavy,
    /// The cost of a record on each machine.
    record_ns: Vec<u64>,
    /// Makes values and lease IDs unique.
    serial: u64,
    has_keys: bool,
}

impl HeavyClient {
    pub fn new(mut client: Client, heavy: Heavy, record_ns: Vec<u64>) -> HeavyClient {
        client.client_settings.timeout_ns = 8 * client.cluster.settings().election.as_nanos();
        HeavyClient { client, heavy, record_ns, serial: 0, has_keys: false }
    }

    pub async fn work(mut self) {
        if self.hold_leases().await.is_some() {
            while self.step().await.is_some() {}
        }
    }

    /// Waits a while. None once the storm has ended.
    async fn pause(&mut self) -> Option<()> {
        self.client.pause(PAUSE_NS_MAX).await;
        self.goes_on()
    }

    fn goes_on(&self) -> Option<()> {
        (!self.client.cluster.handle().enter(|world| world.is_calm)).then_some(())
    }

    async fn leader(&mut self) -> Option<Slot> {
        loop {
            self.pause().await?;
            if let Some(slot) = self.client.cluster.leader_slot() {
                return Some(slot);
            }
        }
    }

    /// Whether every member runs and names the same leader.
    fn is_leader_settled(&self) -> bool {
        let cluster = &self.client.cluster;
        let leader = cluster.leader();
        let named = cluster.updates().filter(|(_, update)| update.raft_status.leader == leader);
        leader.is_some() && named.count() == cluster.len()
    }

    /// The follower that applies entries fastest, or the leader if it is alone.
    fn follower_of(&self, leader: Slot) -> Slot {
        let followers = self.client.cluster.living().into_iter().filter(|&slot| slot != leader);
        followers.min_by_key(|&slot| self.record_ns.get(slot)).unwrap_or(leader)
    }

    /// Sends a request, and returns whether it succeeded. None once the storm has ended.
    async fn perform(&mut self, request: Request) -> Option<bool> {
        self.goes_on()?;
        let is_ok = matches!(self.client.perform(request).await, Ended::Answered(Outcome::Ok(_)));
        if !is_ok {
            self.client.switch_member();
            self.pause().await?;
        }
        Some(is_ok)
    }

    /// Sends requests concurrently, and returns for each whether it succeeded.
    async fn perform_at_once(&mut self, requests: Vec<Request>) -> Vec<bool> {
        let handle = self.client.cluster.handle().clone();
        let mut answers = Vec::new();
        for request in requests {
            let (mut client, (done, answer)) = (self.client.fork(), oneshot());
            handle.spawn(async move {
                done.send(matches!(client.perform(request).await, Ended::Answered(Outcome::Ok(_))));
            });
            answers.push(answer);
        }
        let deadline = handle.now() + self.client.client_settings.timeout_ns;
        let mut results = Vec::new();
        for mut answer in answers {
            results.push(answer.until(&handle, deadline).await == Some(true));
        }
        results
    }

    fn next_lease(&mut self) -> i64 {
        self.serial += 1;
        Workload::lease_id(&mut self.client.rng, self.client.number, self.serial)
    }

    /// Grants the leases, and starts the client that renews them.
    async fn hold_leases(&mut self) -> Option<()> {
        let Heavy { load, leases, ttl, .. } = self.heavy;
        // A grant that is lost in an early leader change would delay the renewals of the other leases.
        while load != Load::Mixed && !self.is_leader_settled() {
            self.pause().await?;
        }
        let leader = self.leader().await?;
        self.client.member = leader;
        let ids: Vec<i64> = (0..leases).map(|_| self.next_lease()).collect();
        let granted =
            self.perform_at_once(ids.iter().map(|&id| Request::LeaseGrant { id, ttl }).collect()).await;
        let ids =
            ids.into_iter().zip(granted).filter_map(|(id, is_granted)| is_granted.then_some(id)).collect();
        if load == Load::HungLeader || self.client.rng.coin() {
            self.client.member = self.follower_of(leader);
        }
        let holder = LeaseHolder::new(self.client.fork(), ids, ttl);
        self.client.cluster.handle().spawn(holder.work());
        Some(())
    }

    /// None when the client is done.
    async fn step(&mut self) -> Option<()> {
        let leader = self.leader().await?;
        let load = match self.heavy.load {
            Load::Mixed => *self.client.rng.pick(&[
                Load::Reads,
                Load::Reads,
                Load::AbandonedReads,
                Load::Deletes,
                Load::Revocations,
            ]),
            load => load,
        };
        self.client.member = if self.client.rng.coin() { leader } else { self.follower_of(leader) };
        if !self.has_keys && load != Load::Revocations {
            self.put_keys(0).await?;
        }
        match load {
            Load::Reads => self.read().await,
            Load::AbandonedReads => self.abandon_read().await,
            Load::Volleys => self.send_volley(leader).await,
            Load::Deletes => self.delete().await,
            Load::Revocations => self.revoke(leader).await,
            Load::HungLeader => self.hang(leader).await,
            Load::Renewals | Load::Mixed => None,
        }
    }

    fn put(&mut self, number: u64, lease: i64) -> Request {
        self.serial += 1;
        // A random prefix makes sorting by value differ from sorting by key.
        let value = format!("{:02x}-{}", self.client.rng.below(256), self.serial).into_bytes();
        Request::Put(PutRequest { key: key(number), value, lease, ..PutRequest::default() })
    }

    async fn put_keys(&mut self, lease: i64) -> Option<()> {
        for first in (0..self.heavy.keys).step_by(PUTS_PER_TXN as usize) {
            let numbers = first..self.heavy.keys.min(first + PUTS_PER_TXN);
            let puts = numbers.map(|number| self.put(number, lease)).collect();
            self.perform(txn(Vec::new(), puts)).await?;
        }
        self.has_keys = true;
        Some(())
    }

    /// A range over nearly all keys, which is mostly sorted or filtered.
    fn range(&mut self) -> Request {
        let revision =
            self.client.cluster.update(self.client.member).map_or(1, |it| it.view.keyspace.revision());
        let rng = &mut self.client.rng;
        let mut range = RangeRequest {
            key: key(rng.below(2)),
            range_end: PREFIX_END.to_vec(),
            limit: *rng.pick(&[0, 1, 10]),
            keys_only: rng.permille(200),
            serializable: rng.permille(200),
            ..RangeRequest::default()
        };
        match rng.weighted(&[5, 2, 1, 1]) {
            0 => {
                range.sort_order = *rng.pick(&[SortOrder::Ascend, SortOrder::Descend]);
                range.sort_target =
                    *rng.pick(&[SortTarget::Value, SortTarget::Value, SortTarget::ModRevision]);
            }
            1 => range.min_mod_revision = revision,
            2 => range.revision = (revision - 1).max(1),
            _ => range.limit = 0,
        }
        Request::Range(range)
    }

    /// A comparison that has to visit every key in order to hold.
    fn compare() -> Compare {
        let (key, range_end) = (PREFIX.to_vec(), PREFIX_END.to_vec());
        Compare { key, range_end, target: CompareTarget::Version(0), result: CompareResult::Greater }
    }

    fn read_request(&mut self) -> Request {
        match self.client.rng.weighted(&[3, 2, 1]) {
            0 => self.range(),
            1 => txn(Vec::new(), vec![self.range(), self.range()]),
            _ => txn(vec![HeavyClient::compare()], vec![self.range()]),
        }
    }

    async fn read(&mut self) -> Option<()> {
        let request = match self.client.rng.weighted(&[4, 1, 1]) {
            0 => self.read_request(),
            1 => txn(Vec::new(), vec![self.put(0, 0), self.range()]),
            _ => txn(vec![HeavyClient::compare()], vec![self.range(), self.put(1, 0)]),
        };
        if self.perform(request).await? {
            self.client.count("client: heavy read answered");
        }
        Some(())
    }

    async fn abandon_read(&mut self) -> Option<()> {
        let (request, mut client) = (self.read_request(), self.client.fork());
        let read_ns = self.heavy.keys * self.record_ns.get(client.member).unwrap_or(&0);
        client.client_settings.timeout_ns = client.rng.between(0, read_ns) + 1_000_000;
        client.client_settings.cancels = true;
        if matches!(client.perform(request).await, Ended::Answered(Outcome::Unknown(_))) {
            client.count("client: heavy read abandoned");
        }
        Some(())
    }

    /// There is one volley, so that a renewal waits for the serving thread only once.
    async fn send_volley(&mut self, leader: Slot) -> Option<()> {
        let keys = self.heavy.keys;
        let read = |number| {
            let (key, range_end) = (key(number % keys), key(number % keys + 1));
            Request::Range(RangeRequest { key, range_end, serializable: true, ..RangeRequest::default() })
        };
        self.client.member = leader;
        self.goes_on()?;
        self.client.count("client: volley of reads");
        self.perform_at_once((0..keys * VOLLEY_READS_PER_KEY).map(read).collect()).await;
        None
    }

    async fn delete(&mut self) -> Option<()> {
        let delete = Request::Delete(DeleteRequest {
            key: PREFIX.to_vec(),
            range_end: PREFIX_END.to_vec(),
            prev_kv: true,
        });
        let request = match self.client.rng.weighted(&[2, 1, 1]) {
            0 => delete,
            1 => txn(Vec::new(), vec![self.range(), delete]),
            _ => txn(vec![HeavyClient::compare()], vec![delete, self.range()]),
        };
        self.has_keys = false;
        if self.perform(request).await? {
            self.client.count("client: many keys deleted");
        }
        // Another round would cost as much again, and show nothing new.
        (self.heavy.load == Load::Mixed).then_some(())
    }

    /// The follower can acknowledge the revocation while the leader still applies it.
    async fn revoke(&mut self, leader: Slot) -> Option<()> {
        let id = self.next_lease();
        self.client.member = self.follower_of(leader);
        if self.perform(Request::LeaseGrant { id, ttl: LARGE_LEASE_TTL }).await? {
            self.put_keys(id).await?;
            self.has_keys = false;
            if self.perform(Request::LeaseRevoke { id }).await? {
                self.client.count("client: lease with many keys revoked");
                self.client.keep_alive(id).await;
            }
        }
        Some(())
    }

    async fn hang(&mut self, leader: Slot) -> Option<()> {
        let cluster = self.client.cluster.clone();
        let kind = FaultKind::Pause { members: vec![leader] };
        self.client.count("client: renews while the leader hangs");
        nemesis::inject(
            cluster.clone(),
            vec![Fault { at_ns: cluster.handle().now(), lasting_ns: HANG_NS, kind }],
        )
        .await;
        None
    }
}

fn txn(compares: Vec<Compare>, success: Vec<Request>) -> Request {
    Request::Txn(TxnRequest { compares, success, failure: Vec::new() })
}
