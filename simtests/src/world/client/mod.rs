//! Clients of members. They time out, and go to another member after a failure. Every request and response is recorded.
mod api;
pub mod auth_call;
mod closing;
pub mod crowd;
pub mod events;
pub mod heavy;
mod history;
pub mod intruder;
mod lease_auditor;
mod lease_holder;
pub mod lease_keeper;
pub mod lock_client;
pub mod operations;
pub mod probe;
pub mod restricted_user;
mod serving;
pub mod status_poller;
mod texts;
mod undo;
pub mod watcher;

pub use history::HistoryRecorder;
pub(crate) use texts::{Short, ShortOutcome};

use self::{
    auth_call::User,
    closing::Closer,
    events::{Call, ClientEvent, ClientObservers},
    serving::{respond, serve},
};
use super::{
    cluster::Cluster,
    workload::{Step, Workload},
};
use crate::plan::clients::ClientSettings;
use detcd_driver::{Caller, Node};
use detcd_jepsen_like::history::{ClientError, Outcome, PutRequest, Request};
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_sim::{Concern, Event, Rng, Sim, Slot, World, oneshot, unless};
use std::sync::Arc;

/// The least time that [`Client::ask`] waits: a login takes longer than the timeout of most clients.
const ASK_TIMEOUT_NS_MIN: u64 = 400_000_000;

/// The number of clients that stay active when the storm is extended. Overload and short timeouts often cause the
/// extension, so few clients continue, with longer timeouts.
const CLIENTS_IN_OVERTIME: u32 = 3;

/// How a call ended.
pub enum Ended {
    /// The member was down: the request had no effect.
    Unreachable,
    Answered(Outcome),
}

/// A client with one request in flight. Requests that timed out may still take effect.
pub struct Client {
    pub number: u32,
    pub cluster: Cluster,
    pub recorder: HistoryRecorder,
    pub observers: ClientObservers,
    pub client_settings: ClientSettings,
    pub rng: Rng,
    pub member: Slot,
    /// The client's credentials, if it is not root.
    pub user: Option<User>,
}

impl Client {
    pub async fn work(mut self, mut workload: Workload, stopped: impl Fn() -> bool) {
        self.client_settings = self.client_settings.by_own_clock(&mut self.rng);
        if self.client_settings.speed_spread_permille > 0 {
            self.count("client: with a clock of its own");
        }
        while !stopped() && (self.number < CLIENTS_IN_OVERTIME || !self.cluster.overtime.is_set()) {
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
                    let mut racer = self.fork();
                    self.cluster.handle().spawn(async move { drop(racer.keep_alive(lease).await) });
                    self.perform(request).await
                }
                Step::AtExpiry { lease, after_ns, transfer_leadership } => {
                    let racer = self.fork();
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
                // Otherwise the client would stay with a learner that serves its reads but rejects all its writes.
                Ended::Answered(Outcome::Failed(ClientError::Other(text)))
                    if self.cluster.settings().learner_reads
                        && text == detcd_core::ClientError::NotSupportedForLearner.text() =>
                {
                    if self.rng.coin() {
                        self.switch_member();
                    }
                }
                Ended::Answered(Outcome::Failed(_)) => workload.lost(lease),
                Ended::Unreachable | Ended::Answered(Outcome::Unknown(_)) => {
                    if !self.rng.permille(self.client_settings.stay_permille) {
                        self.switch_member();
                        self.count("client: went to another member");
                    }
                }
            }
            let mut think = self.client_settings.think.draw(&mut self.rng);
            if matches!(ended, Ended::Unreachable) {
                think = think.max(20_000_000);
            }
            let now = self.cluster.handle().now();
            think = (now + think).next_multiple_of(self.client_settings.wave_ns.max(1)) - now;
            self.cluster.handle().sleep(think).await;
        }
    }

    /// Sends the workload's next call with this client's credentials, half of the time. Returns how it ended.
    async fn try_workload(&mut self, workload: &mut Option<Workload>) -> Option<Ended> {
        let workload = workload.as_mut().filter(|_| self.rng.coin())?;
        let ended = match workload.next(&mut self.rng) {
            Step::Ask(request) | Step::Race { request, .. } => self.perform(request).await,
            Step::KeepAlive(lease) | Step::AtExpiry { lease, .. } => {
                return Some(self.keep_alive(lease).await);
            }
            Step::TransferLeadership => return None,
        };
        if let Ended::Answered(Outcome::Ok(response)) = &ended {
            workload.saw(response);
        }
        Some(ended)
    }

    /// The same client in a second task, with a dedicated generator.
    pub(crate) fn fork(&mut self) -> Client {
        Client {
            number: self.number,
            cluster: self.cluster.clone(),
            recorder: self.recorder.clone(),
            observers: self.observers.clone(),
            client_settings: self.client_settings.clone(),
            rng: Rng::new(self.rng.u64(), Concern::Workload),
            member: self.member,
            user: self.user.clone(),
        }
    }

    /// Waits until a lease is about to expire, then renews it or transfers the leadership.
    async fn use_at_expiry(mut self, lease: i64, after_ns: u64, transfer_leadership: bool) {
        let handle = self.cluster.handle().clone();
        handle.sleep(after_ns).await;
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
            return self.cluster.handle().sleep(1_000_000).await;
        };
        let ids = self.cluster.member_ids();
        self.member = ids.iter().position(|&id| id == leader).unwrap_or(self.member);
        let target = ids[self.rng.index(ids.len())];
        self.note(format_args!("> m{} move the lead to {target}", self.member + 1));
        self.report(ClientEvent::TransferringLeadership);
        let handle = self.cluster.handle().clone();
        let Some((node, _)) = self.cluster.node(self.member) else {
            return handle.sleep(1_000_000).await;
        };
        handle.spawn_on(self.member, "request", async move {
            let request = pb::MoveLeaderRequest { target_id: target.0 };
            drop(node.move_leader(request).await);
        });
        self.count("client: handover asked for");
        let think = self.client_settings.think.draw(&mut self.rng);
        handle.sleep(think).await;
    }

    /// Repeats a request until it succeeds. False if the deadline passes or the member fails permanently.
    pub async fn retry_until(&mut self, request: Request, deadline: u64) -> bool {
        let handle = self.cluster.handle().clone();
        let member = self.member;
        let goes_on =
            |world: &mut World| world.violations().is_empty() && !world.has_failed_permanently(member);
        while handle.now() < deadline && handle.enter(goes_on) {
            if let Ended::Answered(Outcome::Ok(_)) = self.perform(request.clone()).await {
                return true;
            }
            handle.sleep(20_000_000).await;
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
        if matches!(&request, Request::Put(put) if put.value.len() > 1_000) {
            self.count("client: large value sent");
        }
        let id = self.recorder.call(self.number, request.clone());
        self.note(format_args!("#{id} > m{} {}", self.member + 1, Short(&request)));
        let (call, sent_ns, clocks) = (Call::Request(Arc::new(request)), handle.now(), self.cluster.clocks());
        let outcome = self.call(call.clone()).await;
        self.note(format_args!("#{id} < {}", ShortOutcome(&outcome)));
        self.report(ClientEvent::Ended { call: &call, sent_ns, clocks: &clocks, outcome: &outcome });
        self.recorder.ret(id, api::with_promise(outcome.clone()));
        Ended::Answered(outcome)
    }

    /// Records a request that a member may make on behalf of this client, at any time from now on.
    fn expect(&self, request: Request, why: &str) {
        let id = self.recorder.witness(self.number, request.clone(), Outcome::Unknown(why.into()));
        self.note_indirect(format_args!("#{id} > m{} may {}", self.member + 1, Short(&request)));
    }

    /// Adds a call that is not in the history to the transcript. Earlier plan versions omit these lines.
    fn note_indirect(&self, line: std::fmt::Arguments<'_>) {
        if self.cluster.has_full_grammar {
            self.note(line);
        }
    }

    async fn keep_alive(&mut self, lease: i64) -> Ended {
        let handle = self.cluster.handle().clone();
        if !handle.enter(|world| world.is_up(self.member)) {
            return Ended::Unreachable;
        }
        self.note(format_args!("> m{} keep-alive {lease}", self.member + 1));
        let (call, sent_ns, clocks) = (Call::KeepAlive(lease), handle.now(), self.cluster.clocks());
        let outcome = self.call(call.clone()).await;
        self.note_renewal(lease, &outcome);
        if matches!(outcome, Outcome::Ok(_)) {
            self.count("client: lease renewed");
        }
        self.report(ClientEvent::Ended { call: &call, sent_ns, clocks: &clocks, outcome: &outcome });
        Ended::Answered(outcome)
    }

    /// Adds a renewal's response to the transcript, with its lease and TTL. The digest covers only the outcome.
    fn note_renewal(&self, lease: i64, outcome: &Outcome) {
        let hashed = texts::line(format_args!("< {}", ShortOutcome(outcome)));
        let shown = texts::line(format_args!("< keep-alive {lease}: {}", texts::ShortRenewal(outcome)));
        let client = self.number as usize;
        let (hashed, shown) =
            (Event::Client { client, line: &*hashed }, Event::Client { client, line: &*shown });
        self.cluster.handle().enter(|world| world.record_as(&hashed, &shown));
    }

    /// Sends a call over this client's link, and waits for the response until its timeout.
    async fn call(&mut self, call: Call) -> Outcome {
        self.report(ClientEvent::Sending(&call));
        let handle = self.cluster.handle().clone();
        let least_ns = if self.cluster.overtime.is_set() { ASK_TIMEOUT_NS_MIN } else { 0 };
        let deadline = handle.now() + self.client_settings.timeout_ns.max(least_ns);
        let gave_up = || Outcome::Unknown("the client gave up".into());
        let (there, back) = self.link_delays();
        let lost = self.rng.permille(self.client_settings.loss_permille);
        let answer_lost = self.rng.permille(self.client_settings.loss_permille);
        let resets = self.rng.coin();
        if lost {
            handle.sleep_until(deadline).await;
            return gave_up();
        }
        handle.sleep(there).await;
        let caller = self.user.as_ref().map(User::caller);
        let (node, life, guard) =
            match self.cluster.begin_call(self.number, self.member, caller, api::method(&call)) {
                Ok(begun) => begun,
                Err(None) => return Outcome::Unknown("the connection broke".into()),
                Err(Some(refusal)) => {
                    self.count("client: refused by its limit");
                    return Outcome::from_error(&refusal.to_string());
                }
            };
        let (done, mut answer) = oneshot();
        let (member, user) = (self.member, self.user.clone());
        let (cluster, observers) = (self.cluster.clone(), self.observers.clone());
        let served = async move {
            let outcome = unless(
                Box::pin(serve(&cluster, &observers, (member, life), node, user, &call)),
                guard.terminated(),
            )
            .await;
            let outcome = outcome.unwrap_or_else(|| Outcome::Unknown("an admin ended the call".into()));
            drop(guard);
            if !answer_lost {
                respond(&cluster, (member, life), back, done, outcome);
            }
        };
        let closer = Closer::new(self.client_settings.cancels);
        let started = if self.client_settings.cancels {
            handle.spawn_on(member, "request", closer.closed().run(Box::pin(served)))
        } else {
            handle.spawn_on(member, "request", served)
        };
        if !started {
            return Outcome::Unknown("the connection broke".into());
        }
        // A client notices a broken connection soon, or not at all.
        loop {
            let now = handle.now();
            if let Some(outcome) = answer.until(&handle, deadline.min(now + 100_000_000)).await {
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

    /// Calls this client's member without recording the call. None if there is no response in time.
    pub(crate) async fn ask<T: Send + 'static, F>(&mut self, call: impl FnOnce(Node<Sim>) -> F) -> Option<T>
    where
        F: Future<Output = T> + Send + 'static,
    {
        self.ask_as(None, call).await
    }

    /// Without a caller, the call is root's.
    async fn ask_as<T: Send + 'static, F>(
        &mut self,
        caller: Option<Caller>,
        call: impl FnOnce(Node<Sim>) -> F,
    ) -> Option<T>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let handle = self.cluster.handle().clone();
        let deadline = handle.now() + self.client_settings.timeout_ns.max(ASK_TIMEOUT_NS_MIN);
        let (there, back) = self.link_delays();
        handle.sleep(there).await;
        let (node, life, guard) = self.cluster.begin_call(self.number, self.member, caller, "Other").ok()?;
        let (done, mut answer) = oneshot();
        let (member, cluster, called) = (self.member, self.cluster.clone(), call(node));
        let started = handle.spawn_on(member, "request", async move {
            let result = called.await;
            drop(guard);
            respond(&cluster, (member, life), back, done, result);
        });
        if !started {
            return None;
        }
        answer.until(&handle, deadline).await
    }

    /// Draws the delays of a request and of its response.
    fn link_delays(&mut self) -> (u64, u64) {
        (self.client_settings.link.draw(&mut self.rng), self.client_settings.link.draw(&mut self.rng))
    }

    /// Picks a random member for the next request.
    fn switch_member(&mut self) {
        self.member = self.rng.index(self.cluster.len());
    }

    /// Waits for a random time between a millisecond and `most_ns`.
    async fn pause(&mut self, most_ns: u64) {
        let pause_ns = self.rng.between(1_000_000, most_ns);
        self.cluster.handle().sleep(pause_ns).await;
    }

    pub(crate) fn report(&self, event: ClientEvent<'_>) {
        self.observers.report(event, &self.cluster);
    }

    fn count(&self, what: &'static str) {
        self.cluster.handle().enter(|world| world.count(what));
    }

    fn note(&self, line: std::fmt::Arguments<'_>) {
        let text = texts::line(line);
        self.cluster
            .handle()
            .enter(|world| world.record(&Event::Client { client: self.number as usize, line: &text }));
    }
}
