//! Clients that retry what clientv3 retries (`retry.go`) and believe what it believes about leases (`lease.go`).
//!
//! The load is open: calls begin at their times, however long earlier calls take.
use super::{
    cluster::{Cluster, RECOVERY_NS},
    watcher::{self, Watcher},
};
use detcd_core::{ClientError, Code, Span};
use detcd_driver::Node;
use detcd_proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest};
use detcd_runtime_sim::{Concern, Rng, Sim, Slot};
use detcd_testkit::{property::Checked, shared::Shared};

/// `defaultUnaryMaxRetries`, `defaultBackoffWaitBetween` and `retryConnWait` of clientv3.
const RETRIES_MAX: usize = 100;
pub const BACKOFF_MS: u64 = 25;
const RECONNECT_MS: u64 = 500;
/// Two thirds of it outlast a leader that cannot renew leases any more.
const LEASE_TTL_SECS: u64 = 9;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Put,
    Range,
    KeepAlive,
}

/// One attempt of a call.
#[derive(Clone, Debug)]
pub struct Attempt {
    pub method: Method,
    pub slot: Slot,
    pub began: u64,
    /// The member's response, and its time.
    pub ended: Option<(Result<(), ClientError>, u64)>,
}

#[derive(Default)]
pub struct Beliefs {
    pub attempts: Vec<Attempt>,
    pub watchers: Vec<Watcher>,
    /// For each voter, until when its client believes that it holds its lease; 0 once the lease is revoked.
    pub leased_until: Vec<u64>,
    /// This member accepts no connections.
    pub draining: Option<Slot>,
    /// Each key is put once: the revision of the put, or its error.
    puts: Vec<(String, Result<i64, ClientError>)>,
    /// The highest revision in a response.
    pub revision: i64,
    is_load_over: bool,
}

#[derive(Clone)]
pub struct Clients {
    pub cluster: Cluster,
    pub beliefs: Shared<Beliefs>,
}

impl Clients {
    pub async fn start(cluster: &Cluster, rng: &mut Rng) -> Checked<Clients> {
        let clients = Clients { cluster: cluster.clone(), beliefs: Shared::default() };
        for slot in 0..cluster.voters {
            let request = LeaseGrantRequest { ttl: LEASE_TTL_SECS as i64, id: 0 };
            let until = cluster.handle.now() + Span::secs(LEASE_TTL_SECS).as_nanos();
            let granted = cluster.call(slot, |node| async move { node.lease_grant(request).await }).await;
            let id = granted.map_err(|error| format!("a healthy cluster grants no lease: {error}"))?.id;
            ensure!(id > 0, "a lease gets the ID {id}");
            clients.beliefs.lock().leased_until.push(until);
            clients.spawn(clients.clone().keep_alive(slot, id));
        }
        watcher::start(&clients, rng);
        let (load, mut rng) = (clients.clone(), Rng::new(rng.u64(), Concern::Workload));
        cluster.handle.spawn(async move {
            for slot in load.cluster.slots().cycle().take_while(|_| !load.beliefs.lock().is_load_over) {
                load.call(slot, &mut rng);
                load.cluster.sleep_ms(rng.below(500)).await;
            }
        });
        Ok(clients)
    }

    pub fn spawn(&self, client: impl Future<Output = Checked> + Send + 'static) {
        let handle = self.cluster.handle.clone();
        self.cluster.handle.spawn(async move {
            if let Err(text) = client.await {
                handle.enter(|world| world.report_violation("clientv3", text));
            }
        });
    }

    /// The first member from `slot` on that accepts connections. gRPC waits until there is such a member.
    pub async fn connect(&self, slot: Slot, endpoints: usize) -> Slot {
        loop {
            let accepts = |slot: &Slot| {
                self.beliefs.lock().draining != Some(*slot) && self.cluster.node(*slot).is_some()
            };
            match (slot..slot + endpoints).map(|slot| slot % endpoints).find(accepts) {
                Some(slot) => return slot,
                None => self.cluster.sleep_ms(RECONNECT_MS).await,
            }
        }
    }

    /// Begins a put or a linearizable read.
    pub fn call(&self, slot: Slot, rng: &mut Rng) {
        if rng.coin() {
            self.spawn(self.clone().put(slot, rng.coin()));
        } else {
            self.spawn(self.clone().read(slot, rng.coin()));
        }
    }

    async fn attempt<T, F>(
        &self,
        method: Method,
        slot: Slot,
        call: impl FnOnce(Node<Sim>) -> F,
    ) -> Result<T, ClientError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let (beliefs, handle) = (self.beliefs.clone(), self.cluster.handle.clone());
        let number = beliefs.lock().attempts.len();
        beliefs.lock().attempts.push(Attempt { method, slot, began: handle.now(), ended: None });
        let record = move |call: F| async move {
            let result = call.await;
            beliefs.lock().attempts[number].ended =
                Some((result.as_ref().map(drop).map_err(Clone::clone), handle.now()));
            result
        };
        self.cluster.call(slot, |node| record(call(node))).await
    }

    /// A write that has reached a member is never retried.
    pub async fn put(self, slot: Slot, is_watched: bool) -> Checked {
        let slot = self.connect(slot, self.cluster.voters).await;
        let key = format!(
            "{}{}",
            if is_watched { watcher::PREFIX } else { "k" },
            self.beliefs.lock().attempts.len()
        );
        let request = PutRequest { key: key.clone().into(), ..Default::default() };
        let result = self.attempt(Method::Put, slot, |node| async move { node.put(request).await }).await;
        let result = result.map(|response| response.header.unwrap_or_default().revision);
        let mut beliefs = self.beliefs.lock();
        beliefs.revision = beliefs.revision.max(result.clone().unwrap_or(0));
        beliefs.puts.push((key, result));
        Ok(())
    }

    /// A read is retried at the next endpoint, but only after `Unavailable`.
    async fn read(self, first: Slot, requires_leader: bool) -> Checked {
        let known = self.beliefs.lock().revision;
        for next in first..first + RETRIES_MAX {
            let slot = self.connect(next, self.cluster.slots().len()).await;
            let read = |node: Node<Sim>| async move {
                if requires_leader {
                    node.require_leader()?;
                }
                node.range(RangeRequest { key: "k".into(), ..Default::default() }).await
            };
            match self.attempt(Method::Range, slot, read).await {
                Ok(response) => {
                    let revision = response.header.unwrap_or_default().revision;
                    ensure!(revision >= known, "m{} reads at revision {revision}, after {known}", slot + 1);
                    self.beliefs.with(|beliefs| beliefs.revision = beliefs.revision.max(revision));
                    break;
                }
                Err(error) => ensure!(
                    error.code() == Code::Unavailable,
                    "clientv3 does not retry a read after: {error}"
                ),
            }
            self.cluster.sleep_ms(BACKOFF_MS).await;
        }
        Ok(())
    }

    /// Renews after a third of the TTL, reconnects after any error, and gives the lease up at a TTL of 0 or less.
    async fn keep_alive(self, home: Slot, id: i64) -> Checked {
        let (cluster, ttl) = (&self.cluster, Span::secs(LEASE_TTL_SECS));
        loop {
            let slot = self.connect(home, cluster.voters).await;
            // clientv3 counts from the response, whose delay no member can know.
            let sent = cluster.handle.now();
            let renew =
                |node: Node<Sim>| async move { node.lease_keep_alive(LeaseKeepAliveRequest { id }).await };
            match self.attempt(Method::KeepAlive, slot, renew).await {
                Ok(response) if response.ttl <= 0 => {
                    let until = std::mem::take(&mut self.beliefs.lock().leased_until[home]);
                    ensure!(
                        until <= cluster.handle.now(),
                        "m{} reports a lease as expired within its TTL",
                        slot + 1
                    );
                    return Ok(());
                }
                Ok(response) => {
                    detcd_testkit::property::same(
                        "a renewal",
                        (response.id, response.ttl),
                        (id, LEASE_TTL_SECS as i64),
                    )?;
                    self.beliefs.lock().leased_until[home] = sent + ttl.as_nanos();
                    cluster.sleep_ms(ttl.as_millis() / 3).await;
                }
                Err(_) => cluster.sleep_ms(RECONNECT_MS).await,
            }
        }
    }

    /// Ends the load. All members must come to agree with all that the clients believe.
    pub async fn finish(&self) -> Checked {
        self.beliefs.lock().is_load_over = true;
        let cluster = &self.cluster;
        let agree = || {
            let (latest, beliefs) = (cluster.running(cluster.leader()?)?.latest(), self.beliefs.lock());
            for slot in cluster.slots() {
                let status = cluster.status(slot)?;
                ensure!(
                    (status.leader, status.applied) == (latest.raft_status.leader, latest.raft_status.commit),
                    "m{} has not caught up",
                    slot + 1
                );
            }
            let keyspace = &latest.view.keyspace;
            for (key, result) in &beliefs.puts {
                let found =
                    keyspace.current(key.as_bytes()).map(|pair| (pair.mod_revision(), pair.version()));
                let is_true = match result {
                    Ok(revision) => found == Some((*revision, 1)),
                    Err(error) => found.is_none_or(|(_, version)| version == 1 && !error.is_refusal()),
                };
                ensure!(
                    is_true,
                    "the put of {key} returned {result:?}, but its revision and version are {found:?}"
                );
            }
            beliefs.watchers.iter().try_for_each(|watcher| watcher.check(keyspace, keyspace.revision()))
        };
        cluster.eventually(2 * RECOVERY_NS, agree).await
    }
}
