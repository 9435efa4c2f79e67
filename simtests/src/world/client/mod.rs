//! Clients of members. They time out, and go to another member after a failure. Every request and response is recorded.
pub mod lease_keeper;
pub mod lock_client;
pub mod restricted_user;
pub mod status_poller;
mod texts;
pub mod watcher;

pub(crate) use texts::{Short, ShortOutcome};

use crate::{
    check::checkers::{Answered, Asked, Chronicle, Leases, Permits, read_clocks, unheard_until},
    check::probes,
    plan::clients::ClientSettings,
    world::cluster::Cluster,
    world::workload::{Step, Workload},
};
use detcd_core::ClientError;
use detcd_driver::{Caller, Node};
use detcd_jepsen_like::history::{
    ClientError as Refused, History, Operation, Outcome, PutRequest, RangeRequest, Request, Response,
    messages,
};
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_sim::{Concern, Event, Happening, Rng, Sender, Sim, Slot, World, WorldHandle, oneshot};
use std::sync::{Arc, Mutex, PoisonError};

/// The history of all clients. Its clock counts events, so no two have the same time.
#[derive(Clone, Default)]
pub struct Recorder {
    recorded: Arc<Mutex<Recorded>>,
    /// Set if simulated times are recorded too.
    handle: Option<WorldHandle>,
}

#[derive(Default)]
struct Recorded {
    history: History,
    clock: u64,
    acked: u64,
    /// The simulated time for each value of the clock, from 1.
    times: Vec<u64>,
}

impl Recorder {
    /// Also records simulated times, for reports.
    pub fn timed(handle: WorldHandle) -> Recorder {
        Recorder { handle: Some(handle), ..Recorder::default() }
    }

    /// The simulated time for each value of the history's clock, from 1; empty if they were not recorded.
    pub fn times(&self) -> Vec<u64> {
        self.with(|recorded| recorded.times.clone())
    }

    fn with<T>(&self, f: impl FnOnce(&mut Recorded) -> T) -> T {
        let now = self.handle.as_ref().map(WorldHandle::now);
        let mut recorded = self.recorded.lock().unwrap_or_else(PoisonError::into_inner);
        recorded.clock += 1;
        let result = f(&mut recorded);
        if let Some(now) = now {
            let clock = recorded.clock as usize;
            recorded.times.resize(clock, now);
        }
        result
    }

    /// Records a request that no client made by itself.
    pub fn witness(&self, client: u32, request: Request, outcome: Outcome) {
        self.with(|recorded| {
            let call = recorded.clock;
            recorded.clock += 1;
            recorded.history.push(Operation { client, call, ret: Some(recorded.clock), request, outcome });
        });
    }

    /// The puts that have succeeded so far.
    pub fn puts(&self) -> History {
        let is_put =
            |op: &&Operation| matches!((&op.request, &op.outcome), (Request::Put(_), Outcome::Ok(_)));
        self.read(|history| history.ops().iter().filter(is_put).cloned().collect())
    }

    /// The history so far.
    pub fn snapshot(&self) -> History {
        self.read(Clone::clone)
    }

    /// Reads the history so far, without a copy.
    pub fn read<T>(&self, f: impl FnOnce(&History) -> T) -> T {
        self.with(|recorded| f(&recorded.history))
    }

    pub fn take(&self) -> History {
        self.with(|recorded| std::mem::take(&mut recorded.history))
    }

    /// The number of successful operations.
    pub fn acked(&self) -> u64 {
        self.with(|recorded| recorded.acked)
    }
}

/// How a call ended.
pub enum Ended {
    /// The member was down: the request had no effect.
    Unreachable,
    Answered(Outcome),
}

/// A call of a member's API.
enum Call {
    Ask(Arc<Request>),
    KeepAlive(i64),
}

/// A client with one request in flight. Requests that timed out may still take effect.
pub struct Client {
    pub number: u32,
    pub cluster: Cluster,
    pub recorder: Recorder,
    pub chronicle: Chronicle,
    pub leases: Leases,
    pub client_settings: ClientSettings,
    pub rng: Rng,
    pub member: Slot,
    /// The user it has logged in as, if not root.
    pub user: Option<User>,
}

/// A logged-in user.
#[derive(Clone)]
pub struct User {
    pub name: String,
    pub caller: Caller,
    pub permits: Permits,
}

impl Client {
    pub async fn work(mut self, mut workload: Workload, stopped: impl Fn() -> bool) {
        self.client_settings = self.client_settings.by_own_clock(&mut self.rng);
        if self.client_settings.speed_spread_permille > 0 {
            self.cluster.handle().enter(|world| world.count("client: with a clock of its own"));
        }
        while !stopped() {
            let step = workload.next(&mut self.rng);
            let is_renewal = matches!(step, Step::KeepAlive(_));
            // The lease that must exist, or 0.
            let lease = match step {
                Step::KeepAlive(lease) | Step::Ask(Request::Put(PutRequest { lease, .. })) => lease,
                Step::Ask(_) | Step::Race { .. } | Step::AtExpiry { .. } | Step::TransferLeadership => 0,
            };
            let ended = match step {
                Step::Ask(request) => self.perform(request).await,
                Step::KeepAlive(lease) => self.keep_alive(lease).await,
                Step::Race { request, lease } => {
                    let mut racer = self.another();
                    self.cluster.handle().spawn(async move { drop(racer.keep_alive(lease).await) });
                    self.perform(request).await
                }
                Step::AtExpiry { lease, after_ns, transfer_leadership } => {
                    let racer = self.another();
                    self.cluster.handle().spawn(racer.use_at_expiry(lease, after_ns, transfer_leadership));
                    continue;
                }
                Step::TransferLeadership => {
                    self.transfer_leadership().await;
                    continue;
                }
            };
            match &ended {
                Ended::Answered(Outcome::Ok(_)) if is_renewal => {}
                Ended::Answered(Outcome::Ok(response)) => workload.saw(response),
                Ended::Answered(Outcome::Failed(_)) => workload.lost(lease),
                Ended::Unreachable | Ended::Answered(Outcome::Unknown(_)) => {
                    if !self.rng.permille(self.client_settings.stay_permille) {
                        self.member = self.rng.index(self.cluster.len());
                        self.cluster.handle().enter(|world| world.count("client: went to another member"));
                    }
                }
            }
            let mut think = self.client_settings.think.draw(&mut self.rng);
            if matches!(ended, Ended::Unreachable) {
                think = think.max(20_000_000);
            }
            self.cluster.handle().nap(think).await;
        }
    }

    /// The same client in a second task, with a generator of its own.
    pub(crate) fn another(&mut self) -> Client {
        Client {
            number: self.number,
            cluster: self.cluster.clone(),
            recorder: self.recorder.clone(),
            chronicle: self.chronicle.clone(),
            leases: self.leases.clone(),
            client_settings: self.client_settings.clone(),
            rng: Rng::new(self.rng.u64(), Concern::Workload),
            member: self.member,
            user: self.user.clone(),
        }
    }

    /// Waits until a lease is about to expire, then renews it or transfers the leadership.
    async fn use_at_expiry(mut self, lease: i64, after_ns: u64, transfer_leadership: bool) {
        let handle = self.cluster.handle().clone();
        handle.nap(after_ns).await;
        if handle.enter(|world| world.is_calm) {
            return;
        }
        if transfer_leadership {
            self.transfer_leadership().await;
        } else {
            drop(self.keep_alive(lease).await);
        }
    }

    /// Asks the leader, as this client's member knows it, to transfer its leadership to a random member that may be
    /// down.
    async fn transfer_leadership(&mut self) {
        let Some(leader) = self.cluster.update(self.member).and_then(|update| update.raft_status.leader)
        else {
            return self.cluster.handle().nap(1_000_000).await;
        };
        let ids = self.cluster.member_ids();
        self.member = ids.iter().position(|&id| id == leader).unwrap_or(self.member);
        let target = ids[self.rng.index(ids.len())];
        self.note(format_args!("> m{} move the lead to {target}", self.member + 1));
        self.leases.transfer();
        let handle = self.cluster.handle().clone();
        let Some((node, _)) = self.cluster.node(self.member) else {
            return handle.nap(1_000_000).await;
        };
        handle.spawn_on(self.member, "request", async move {
            let request = pb::MoveLeaderRequest { target_id: target.0 };
            drop(node.move_leader(request).await);
        });
        handle.enter(|world| world.count("client: handover asked for"));
        let think = self.client_settings.think.draw(&mut self.rng);
        handle.nap(think).await;
    }

    /// Repeats a request until it succeeds. False if the deadline passes or the member fails permanently.
    pub async fn insist(&mut self, request: Request, deadline: u64) -> bool {
        let handle = self.cluster.handle().clone();
        let member = self.member;
        let goes_on =
            |world: &mut World| world.violations().is_empty() && !world.has_failed_permanently(member);
        while handle.now() < deadline && handle.enter(goes_on) {
            if let Ended::Answered(Outcome::Ok(_)) = self.perform(request.clone()).await {
                return true;
            }
            handle.nap(20_000_000).await;
        }
        false
    }

    /// Sends a request to this client's member, and records the outcome.
    pub async fn perform(&mut self, request: Request) -> Ended {
        let handle = self.cluster.handle().clone();
        let is_up = handle.enter(|world| world.is_up(self.member));
        if !is_up || (self.cluster.serves_when_ready && self.cluster.node(self.member).is_none()) {
            return Ended::Unreachable;
        }
        let id = self
            .recorder
            .with(|recorded| recorded.history.call(self.number, recorded.clock, request.clone()));
        self.note(format_args!("#{id} > m{} {}", self.member + 1, Short(&request)));
        let (asked, deadline) =
            handle.enter(|world| (read_clocks(world), world.now() + self.client_settings.timeout_ns));
        let request = Arc::new(request);
        let granted = match *request {
            Request::LeaseRevoke { id } => {
                self.leases.revoke(id);
                None
            }
            Request::LeaseGrant { id, .. } => Some(id),
            _ => None,
        };
        if let Some(lease) = granted {
            self.leases.ask(lease);
        }
        let outcome = self.call(Call::Ask(request.clone()), deadline).await;
        if let Outcome::Ok(Response::LeaseGrant { id, ttl, .. }) = outcome {
            self.leases.promise(id, asked, ttl);
        }
        if let Some(lease) = granted {
            self.leases.asked(lease, self.comes_through(&outcome));
        }
        self.note(format_args!("#{id} < {}", ShortOutcome(&outcome)));
        handle.enter(|world| probes::answered(&request, &outcome, world));
        self.recorder.with(|recorded| {
            recorded.acked += u64::from(matches!(outcome, Outcome::Ok(_)));
            recorded.history.ret(id, recorded.clock, with_promise(outcome.clone()));
        });
        Ended::Answered(outcome)
    }

    /// Renews a lease.
    async fn keep_alive(&mut self, lease: i64) -> Ended {
        let handle = self.cluster.handle().clone();
        if !handle.enter(|world| world.is_up(self.member)) {
            return Ended::Unreachable;
        }
        self.note(format_args!("> m{} keep-alive {lease}", self.member + 1));
        let (asked, asked_ns) = handle.enter(|world| (read_clocks(world), world.now()));
        self.leases.ask(lease);
        let outcome = self.call(Call::KeepAlive(lease), asked_ns + self.client_settings.timeout_ns).await;
        self.leases.asked(lease, self.comes_through(&outcome));
        self.note(format_args!("< {}", ShortOutcome(&outcome)));
        handle.enter(|world| probes::renewed(&outcome, world));
        if let Outcome::Ok(Response::LeaseGrant { ttl, .. }) = outcome {
            self.leases.promise(lease, asked, ttl);
            let lie = self.leases.renewed(lease, asked_ns);
            handle.enter(|world| {
                world.count("client: lease renewed");
                if let Some(text) = lie {
                    world.report_violation("lease-truth", text);
                }
            });
        }
        Ended::Answered(outcome)
    }

    /// The latest time at which a request with this outcome can take effect.
    fn comes_through(&self, outcome: &Outcome) -> u64 {
        let now = self.cluster.handle().now();
        match outcome {
            Outcome::Ok(_) | Outcome::Failed(_) => now,
            Outcome::Unknown(_) => unheard_until(now, self.cluster.settings().election),
        }
    }

    async fn call(&mut self, call: Call, deadline: u64) -> Outcome {
        let handle = self.cluster.handle().clone();
        let gave_up = || Outcome::Unknown("the client gave up".into());
        let there = self.client_settings.link.draw(&mut self.rng);
        let back = self.client_settings.link.draw(&mut self.rng);
        let lost = self.rng.permille(self.client_settings.loss_permille);
        let answer_lost = self.rng.permille(self.client_settings.loss_permille);
        let resets = self.rng.coin();
        if lost {
            handle.nap_until(deadline).await;
            return gave_up();
        }
        handle.nap(there).await;
        let Some((node, life)) = self.cluster.node(self.member) else {
            return Outcome::Unknown("the connection broke".into());
        };
        let (done, mut asked) = oneshot();
        let (member, home) = (self.member, handle.clone());
        let (chronicle, recorder, leases) =
            (self.chronicle.clone(), self.recorder.clone(), self.leases.clone());
        let election = self.cluster.settings().election;
        let roster = self.cluster.roster().clone();
        let user = self.user.clone();
        let started = handle.spawn_on(member, "request", async move {
            let arrived_ns = home.now();
            let led = leading(&node);
            let asked = match (&user, &call) {
                (Some(_), Call::Ask(request)) => Some((node.latest(), request.clone())),
                _ => None,
            };
            let node = match &user {
                Some(user) => node.asked_by(user.caller.clone()),
                None => node,
            };
            let (write, compacts, renews) = match &call {
                Call::Ask(request) => {
                    (request.can_write(), matches!(**request, Request::Compact { .. }), None)
                }
                Call::KeepAlive(lease) => (false, false, Some(*lease)),
            };
            let outcome = match call {
                Call::Ask(request) => serve(&node, &request).await,
                Call::KeepAlive(lease) => renew(&node, lease).await,
            };
            let update = node.latest();
            let leads = led.is_some() && led == leading(&node);
            drop(node);
            let applied = update.raft_status.applied;
            let state_fault = chronicle.look(member, life, &update, &recorder);
            let member_fault = roster.look(member, applied, &update.view.members);
            let ok = matches!(outcome, Outcome::Ok(_));
            let (now_ns, led_write) = (home.now(), write && ok && leads);
            let answered = Answered { member, life, asked_ns: arrived_ns, now_ns, led_write, election };
            let auth_fault = user.zip(asked).and_then(|(user, (before, request))| {
                let (request, before) = (&*request, &*before);
                let (after, outcome) = (&*update, &outcome);
                let asked = Asked { user: &user.name, request, arrived_ns, before, after, outcome };
                let looked = user.permits.look(before).or_else(|| user.permits.look(after));
                looked.or_else(|| user.permits.check(&asked))
            });
            let clocks = || home.enter(|world| read_clocks(world));
            let lease_fault = leases.look(&update, answered, clocks);
            home.enter(|world| {
                if let Some(text) = auth_fault {
                    world.report_violation("auth", text);
                }
                if let Some(text) = state_fault {
                    world.report_violation("same-state", text);
                }
                if let Some(text) = member_fault {
                    world.report_violation("membership", text);
                }
                if let Some((rule, text)) = lease_fault {
                    world.report_violation(rule, text);
                }
                if ok && compacts {
                    world.observe(&Happening::Compacted { member });
                }
                if let Some(lease) = renews.filter(|_| ok) {
                    world.observe(&Happening::Renewed { member, lease });
                }
                if ok {
                    world.observe(&Happening::Answering { member, write, applied });
                }
                // A member that crashes now does not respond.
                if world.is_up(member) && world.life_of(member) == life && !answer_lost {
                    world.after(back, move |_| Sender::send(done, outcome));
                }
            });
        });
        if !started {
            return Outcome::Unknown("the connection broke".into());
        }
        // A client notices a broken connection soon, or not at all.
        loop {
            let now = handle.now();
            if let Some(outcome) = asked.until(&handle, deadline.min(now + 100_000_000)).await {
                return outcome;
            }
            let broke = resets && handle.enter(|world| world.life_of(member) != life || !world.is_up(member));
            if broke {
                return Outcome::Unknown("the connection broke".into());
            }
            if handle.now() >= deadline {
                return gave_up();
            }
        }
    }

    fn note(&self, line: std::fmt::Arguments<'_>) {
        let text = texts::line(line);
        self.cluster
            .handle()
            .enter(|world| world.record(&Event::Client { client: self.number as usize, line: &text }));
    }
}

/// The term in which the member leads, if it does.
fn leading(node: &Node<Sim>) -> Option<u64> {
    let raft_status = node.latest().raft_status;
    (raft_status.leader == Some(node.config().me.id)).then_some(raft_status.term)
}

/// Calls the member's API with etcd's messages.
async fn serve(node: &Node<Sim>, request: &Request) -> Outcome {
    let response: Result<Response, ClientError> = match request {
        Request::Range(request) if request.is_natural() && is_streamed(request) => {
            stream(node, messages::range(request)).await.map(messages::ranged)
        }
        Request::Range(request) if request.range_end.is_empty() => {
            node.range(messages::range(request)).await.map(messages::ranged)
        }
        Request::Range(request) => {
            let encoded = node.range_encoded(messages::range(request)).await;
            encoded.map(|response| messages::ranged(response.into_message()))
        }
        Request::Put(request) => node.put(messages::put(request)).await.map(messages::was_put),
        Request::Delete(request) => node.delete_range(messages::delete(request)).await.map(messages::deleted),
        Request::Txn(request) => node.txn(messages::txn(request)).await.map(messages::was_txn),
        &Request::Compact { revision } => {
            let request = pb::CompactionRequest { revision, physical: false };
            node.compact(request).await.map(|response| messages::compacted(&response))
        }
        &Request::LeaseGrant { id, ttl } => {
            let granted = node.lease_grant(pb::LeaseGrantRequest { id, ttl }).await;
            granted.map(|response| messages::granted(&response))
        }
        &Request::LeaseRevoke { id } => {
            let revoked = node.lease_revoke(pb::LeaseRevokeRequest { id }).await;
            revoked.map(|response| messages::revoked(&response))
        }
    };
    response.map_or_else(|error| Outcome::from_error(&error.to_string()), Outcome::Ok)
}

/// Takes members at their word: a write that was refused has no effect, or a check fails. With an etcd of unknown make, some
/// of these errors leave that open.
fn with_promise(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Unknown(text) if ClientError::REFUSALS.iter().any(|error| error.message() == text) => {
            Outcome::Failed(Refused::Other(text))
        }
        outcome => outcome,
    }
}

/// Half of the ranges use RangeStream, which must give the same result.
fn is_streamed(request: &RangeRequest) -> bool {
    !request.range_end.is_empty() && request.key.iter().fold(0, |sum, byte| sum ^ byte) % 2 == 1
}

async fn stream(node: &Node<Sim>, request: pb::RangeRequest) -> Result<pb::RangeResponse, ClientError> {
    let mut pieces = node.range_stream(request).await?;
    let mut whole = pb::RangeResponse::default();
    while let Some(piece) = pieces.next_piece().and_then(|piece| piece.range_response) {
        let mut kvs = std::mem::take(&mut whole.kvs);
        kvs.extend(piece.kvs);
        whole = pb::RangeResponse { kvs, ..piece };
    }
    Ok(whole)
}

/// Renews a lease once. The outcome has the form of a grant, with the remaining time.
async fn renew(node: &Node<Sim>, lease: i64) -> Outcome {
    match node.lease_keep_alive(pb::LeaseKeepAliveRequest { id: lease }).await {
        Ok(response) if response.ttl > 0 => {
            let revision = response.header.map_or(0, |header| header.revision);
            Outcome::Ok(Response::LeaseGrant { revision, id: lease, ttl: response.ttl })
        }
        Ok(_) => Outcome::Failed(Refused::LeaseNotFound),
        Err(error) => Outcome::Unknown(error.to_string()),
    }
}
