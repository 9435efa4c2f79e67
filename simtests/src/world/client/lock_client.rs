//! Lock clients, which take turns at a lock or an election.
//!
//! With leases, keys and transactions: a client puts a key with a lease under the common prefix, and has its turn once
//! no older key is left there. Its writes are guarded by the create revision of that key, so they fail after the turn.
//!
//! Or with a member's Lock or Election service, which does the same.
use super::{Client, Ended, events::ClientEvent, respond};
use crate::{
    plan::{Plan, clients::Contest},
    world::workload::Workload,
};
use detcd_core::ClientError;
use detcd_driver::Node;
use detcd_jepsen_like::{
    check::lock::Granted,
    history::{
        ClientError as Refused, Compare, DeleteRequest, Outcome, PutRequest, RangeRequest, RangeResponse,
        Request, Response, TxnRequest,
    },
};
use detcd_proto::{v3electionpb as election, v3lockpb as lock};
use detcd_runtime_sim::{Sim, oneshot, unless};

/// The prefix of the clients' keys.
pub const PREFIX: &[u8] = b"turn/";
const PREFIX_END: &[u8] = b"turn0";
/// The name of the lock or election at a service, which derives the same prefix from it.
pub(super) const NAME: &[u8] = b"turn";
/// A key that only the holder of the lock writes to.
pub const GUARDED: &[u8] = b"guarded";

const EXPECTED: &str = "a service was asked for it";

pub struct LockClient {
    pub client: Client,
    pub contest: Contest,
    /// The client uses the Lock or Election service.
    uses_services: bool,
    /// The client acts on the key of its last turn, and asks for the next turn with the same lease.
    has_stale_handles: bool,
    former: Option<LockKey>,
    turns: u64,
    writes: u64,
}

struct LockKey {
    lease: i64,
    key: Vec<u8>,
    created: i64,
}

impl LockClient {
    pub fn new(client: Client, contest: Contest, plan: &Plan) -> LockClient {
        LockClient {
            client,
            contest,
            uses_services: plan.services,
            has_stale_handles: plan.has_stale_handles,
            former: None,
            turns: 0,
            writes: 0,
        }
    }

    pub async fn work(mut self, stopped: impl Fn() -> bool) {
        while !stopped() {
            self.client.switch_member();
            let lock_key = if self.uses_services {
                self.ask_for_turn().await
            } else {
                match self.queue().await {
                    Some(lock_key) if self.wait(&lock_key, &stopped).await => Some(lock_key),
                    _ => None,
                }
            };
            if let Some(lock_key) = lock_key {
                self.client.count("client: turn taken");
                if let Some(former) = self.former.take().filter(|_| self.client.rng.coin()) {
                    self.client.count("client: former lock key used");
                    if self.client.rng.coin() { self.hold(&former).await } else { self.leave(&former).await }
                }
                if self.has_stale_handles
                    && self.uses_services
                    && self.contest == Contest::Lock
                    && self.client.rng.coin()
                {
                    self.lock_again(&lock_key).await;
                }
                self.hold(&lock_key).await;
                self.leave(&lock_key).await;
                self.former = self.has_stale_handles.then_some(lock_key);
            }
            self.client.pause(20_000_000).await;
        }
    }

    async fn ask(&mut self, request: Request) -> Option<Response> {
        match self.client.perform(request).await {
            Ended::Answered(Outcome::Ok(response)) => Some(response),
            Ended::Answered(_) => None,
            Ended::Unreachable => {
                self.client.switch_member();
                self.client.pause(20_000_000).await;
                None
            }
        }
    }

    /// Grants a lease for the next turn.
    async fn lease(&mut self) -> Option<i64> {
        self.turns += 1;
        if let Some(former) = self.former.as_ref().filter(|_| self.client.rng.coin()) {
            return Some(former.lease);
        }
        let id = Workload::lease_id(&mut self.client.rng, self.client.number, self.turns);
        let ttl = self.client.rng.between(1, 2) as i64;
        match self.ask(Request::LeaseGrant { id, ttl }).await? {
            Response::LeaseGrant { id, .. } => Some(id),
            _ => None,
        }
    }

    fn expect(&self, request: Request) {
        self.client.expect(request, EXPECTED);
    }

    /// Asks a service for a turn. Another task may renew the lease meanwhile.
    async fn ask_for_turn(&mut self) -> Option<LockKey> {
        let lease = self.lease().await?;
        let sign = if lease < 0 { "-" } else { "" };
        let key = [PREFIX, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat();
        let value = match self.contest {
            Contest::Lock => Vec::new(),
            Contest::Election => format!("candidate-{}-{}", self.client.number, self.turns).into_bytes(),
        };
        self.expect(enqueue(&key, &value, lease));
        if self.former.is_some() && self.contest == Contest::Election {
            // A campaign with a key that exists proclaims its value.
            self.expect(Request::Put(PutRequest {
                key: key.clone(),
                value: value.clone(),
                lease,
                ..PutRequest::default()
            }));
        }
        // The service deletes the key if the client gives up.
        let abandonment = self.client.recorder.call(self.client.number, Request::delete(key.clone()));
        self.client.note_indirect(format_args!(
            "#{abandonment} > m{} may delete {}",
            self.client.member + 1,
            key.escape_ascii()
        ));
        let renewals = if self.client.rng.coin() { self.client.rng.between(2, 10) } else { 0 };
        let mut racer = self.client.fork();
        let handle = self.client.cluster.handle().clone();
        handle.clone().spawn(async move {
            for _ in 0..renewals {
                handle.sleep(400_000_000).await;
                drop(racer.keep_alive(lease).await);
            }
        });
        let timeout_ns = self.client.rng.between(300_000_000, 4_000_000_000);
        let granted = match self.contest {
            Contest::Lock => self.ask_service("Lock", timeout_ns, move |node| call_lock(node, lease)).await,
            Contest::Election => {
                self.ask_service("Campaign", timeout_ns, move |node| call_campaign(node, lease, value)).await
            }
        };
        let outcome = match granted {
            Some(Ok(_)) => Outcome::Failed(Refused::Other("the service had no reason for it".into())),
            _ => Outcome::Unknown(EXPECTED.into()),
        };
        self.client.recorder.ret(abandonment, outcome);
        let is_new = self.former.as_ref().is_none_or(|former| former.lease != lease);
        if let Some(Err(error)) = &granted
            && error.is_refusal()
            && is_new
            && self.client.cluster.has_full_grammar
        {
            self.look_for_refused(&key, error).await;
        }
        let Some(Ok(granted)) = granted else {
            self.client.count("client: no turn from a service");
            return None;
        };
        self.client.report(ClientEvent::TurnGranted(&granted));
        let Some(Response::Range(range)) = self.ask(Request::get(key.clone())).await else { return None };
        let created = range.kvs.first()?.create_revision;
        Some(LockKey { lease, key, created })
    }

    async fn look_for_refused(&mut self, key: &[u8], error: &ClientError) {
        let member = self.client.member;
        for _ in 0..3 {
            self.client.switch_member();
            if let Some(Response::Range(range)) = self.ask(Request::get(key)).await {
                if range.count > 0 {
                    self.client.report(ClientEvent::RefusedKeyFound { member, key, error });
                }
                return;
            }
        }
    }

    /// Requests a lock that the client already holds, and soon cancels. The service may then delete only a key that
    /// this call created, never the held key.
    async fn lock_again(&mut self, &LockKey { lease, ref key, created }: &LockKey) {
        self.expect(enqueue(key, &[], lease));
        self.expect(Request::Txn(TxnRequest {
            compares: vec![Compare::created(key.as_slice(), created)],
            success: Vec::new(),
            failure: vec![Request::delete(key.clone())],
        }));
        let timeout_ns = self.client.rng.below(3_000_000);
        self.ask_service("Lock", timeout_ns, move |node| call_lock(node, lease)).await;
    }

    /// Calls a service, which is cancelled when the client gives up.
    async fn ask_service<T: Send + 'static, F>(
        &mut self,
        method: &'static str,
        timeout_ns: u64,
        call: impl FnOnce(Node<Sim>) -> F + Send + 'static,
    ) -> Option<Result<T, ClientError>>
    where
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let handle = self.client.cluster.handle().clone();
        let deadline = handle.now() + timeout_ns;
        let (there, back) = self.client.link_delays();
        let lost = self.client.rng.permille(self.client.client_settings.loss_permille);
        let member = self.client.member;
        self.client.note_indirect(format_args!("> m{} {method}, for {} us", member + 1, timeout_ns / 1_000));
        handle.sleep(there).await;
        let (node, life, guard) = self
            .client
            .cluster
            .begin_call(
                self.client.number,
                member,
                None,
                if self.client.cluster.has_full_grammar { method } else { "Lock" },
            )
            .ok()
            .filter(|_| !lost)?;
        let (done, mut answer) = oneshot();
        let cluster = self.client.cluster.clone();
        // Some calls have no deadline. They must end by themselves, once all leases have expired.
        let cancel_ns =
            if cluster.has_full_grammar && self.client.rng.coin() { u64::MAX / 2 } else { deadline };
        handle.spawn_on(member, "request", async move {
            let _guard = guard;
            if let Some(outcome) = unless(call(node), cluster.handle().sleep_until(cancel_ns)).await {
                respond(&cluster, (member, life), back, done, outcome);
            }
        });
        let answer = answer.until(&handle, deadline).await;
        match &answer {
            Some(Ok(_)) => self.client.note_indirect(format_args!("< {method}: ok")),
            Some(Err(error)) => self.client.note_indirect(format_args!("< {method}: {error}")),
            None => self.client.note_indirect(format_args!("< {method}: no answer")),
        }
        answer
    }

    /// Puts the client's key once, and learns its create revision.
    async fn queue(&mut self) -> Option<LockKey> {
        let lease = self.lease().await?;
        let key = [PREFIX, format!("{}-{}", self.client.number, self.turns).as_bytes()].concat();
        let value = format!("candidate-{}-{}", self.client.number, self.turns).into_bytes();
        let request = Request::Txn(TxnRequest {
            compares: vec![Compare::created(key.as_slice(), 0)],
            success: vec![Request::Put(PutRequest {
                key: key.clone(),
                value,
                lease,
                ..PutRequest::default()
            })],
            failure: vec![Request::get(key.clone())],
        });
        // The transaction can be repeated: it fails if the key is there already.
        for _ in 0..3 {
            let Some(Response::Txn(txn)) = self.ask(request.clone()).await else { continue };
            let created = match txn.responses.first() {
                Some(Response::Range(range)) => range.kvs.first()?.create_revision,
                _ => txn.revision,
            };
            return Some(LockKey { lease, key, created });
        }
        None
    }

    /// Waits until no older key is left. False if the client's own key is gone.
    async fn wait(&mut self, lock_key: &LockKey, stopped: &impl Fn() -> bool) -> bool {
        let all_keys =
            RangeRequest { key: PREFIX.to_vec(), range_end: PREFIX_END.to_vec(), ..RangeRequest::default() };
        while !stopped() {
            if let Some(Response::Range(range)) = self.ask(Request::Range(all_keys.clone())).await {
                match first(&range) {
                    _ if range.kvs.iter().all(|kv| kv.create_revision != lock_key.created) => return false,
                    Some(first) if first == lock_key.created => return true,
                    _ => {}
                }
            }
            drop(self.client.keep_alive(lock_key.lease).await);
            self.client.pause(100_000_000).await;
        }
        false
    }

    /// Writes as if the turn lasted for ever, and may forget to renew the lease.
    async fn hold(&mut self, lock_key: &LockKey) {
        let renews = self.client.rng.permille(700);
        for _ in 0..self.client.rng.between(1, 12) {
            self.writes += 1;
            let value = format!("{}-{}-{}", lock_key.created, self.client.number, self.writes).into_bytes();
            let put = match self.contest {
                Contest::Lock => PutRequest { key: GUARDED.to_vec(), value, ..PutRequest::default() },
                Contest::Election => PutRequest {
                    key: lock_key.key.clone(),
                    value,
                    lease: lock_key.lease,
                    ..PutRequest::default()
                },
            };
            match self.write(lock_key, put).await {
                Some(false) => {
                    self.client.count("client: turn was over");
                    return;
                }
                Some(true) => self.client.count("client: guarded write"),
                None => {}
            }
            if renews {
                drop(self.client.keep_alive(lock_key.lease).await);
            }
            self.client.pause(300_000_000).await;
        }
    }

    /// Writes if the client still has its turn, and returns whether it had. The winner of a service's election may
    /// proclaim instead.
    async fn write(&mut self, lock_key: &LockKey, put: PutRequest) -> Option<bool> {
        let value = put.value.clone();
        let request = Request::Txn(TxnRequest {
            compares: vec![Compare::created(lock_key.key.as_slice(), lock_key.created)],
            success: vec![Request::Put(put)],
            failure: Vec::new(),
        });
        let proclaims = self.contest == Contest::Election && self.uses_services && self.client.rng.coin();
        if !proclaims {
            let Some(Response::Txn(txn)) = self.ask(request).await else { return None };
            return Some(txn.succeeded);
        }
        self.expect(request);
        let (key, rev, lease) = (lock_key.key.clone().into(), lock_key.created, lock_key.lease);
        let leader = Some(election::LeaderKey { name: NAME.into(), key, rev, lease });
        let request = election::ProclaimRequest { leader, value: value.into() };
        let call = move |node: Node<Sim>| async move { node.proclaim(request).await };
        match self.ask_service("Proclaim", 1_000_000_000, call).await? {
            Ok(_) => Some(true),
            Err(ClientError::ElectionNotLeader) => Some(false),
            Err(_) => None,
        }
    }

    /// Releases the turn, or lets the lease expire.
    async fn leave(&mut self, lock_key: &LockKey) {
        let delete = Request::Delete(DeleteRequest { key: lock_key.key.clone(), ..DeleteRequest::default() });
        let request = match self.client.rng.weighted(&[4, 3, 3]) {
            0 if self.uses_services => {
                // Unlike Unlock, Resign checks the key's create revision.
                let compares = vec![Compare::created(lock_key.key.as_slice(), lock_key.created)];
                self.expect(match self.contest {
                    Contest::Election if self.has_stale_handles => {
                        Request::Txn(TxnRequest { compares, success: vec![delete], failure: Vec::new() })
                    }
                    Contest::Election | Contest::Lock => delete,
                });
                let (key, rev, contest) = (lock_key.key.clone(), lock_key.created, self.contest);
                drop(
                    self.ask_service("Unlock", 1_000_000_000, move |node| release(node, contest, key, rev))
                        .await,
                );
                return;
            }
            0 => delete,
            1 => Request::LeaseRevoke { id: lock_key.lease },
            _ => return,
        };
        self.ask(request).await;
    }
}

/// The transaction with which a service joins the queue.
fn enqueue(key: &[u8], value: &[u8], lease: i64) -> Request {
    let put = PutRequest { key: key.to_vec(), value: value.to_vec(), lease, ..PutRequest::default() };
    Request::Txn(TxnRequest {
        compares: vec![Compare::created(key, 0)],
        success: vec![Request::Put(put)],
        failure: Vec::new(),
    })
}

async fn call_lock(node: Node<Sim>, lease: i64) -> Result<Granted, ClientError> {
    let answer = node.lock(lock::LockRequest { name: NAME.into(), lease }).await?;
    let revision = answer.header.map_or(0, |header| header.revision);
    Ok(Granted { key: answer.key.to_vec(), from: revision, to: revision })
}

async fn call_campaign(node: Node<Sim>, lease: i64, value: Vec<u8>) -> Result<Granted, ClientError> {
    let request = election::CampaignRequest { name: NAME.into(), lease, value: value.into() };
    let answer = node.campaign(request).await?;
    // The response's header has the revision of the campaign's beginning.
    let leader = answer.leader.unwrap_or_default();
    Ok(Granted { key: leader.key.to_vec(), from: leader.rev, to: node.latest().view.keyspace.revision() })
}

async fn release(node: Node<Sim>, contest: Contest, key: Vec<u8>, rev: i64) -> Result<(), ClientError> {
    let key = key.into();
    match contest {
        Contest::Lock => node.unlock(lock::UnlockRequest { key }).await.map(drop),
        Contest::Election => {
            let leader = Some(election::LeaderKey { key, rev, ..Default::default() });
            node.resign(election::ResignRequest { leader }).await.map(drop)
        }
    }
}

/// The create revision of the oldest key.
fn first(range: &RangeResponse) -> Option<i64> {
    range.kvs.iter().map(|kv| kv.create_revision).min()
}
