//! The load of one member: its clients and sessions, its ledger, and whether it is sharing.
use super::{
    ClientLimits, cost,
    demand::{Demand, Resource},
    fair_queue::FairQueue,
    flow::ClientName,
    leases::LeaseOwners,
    ledger::Ledger,
    limiter::Limiter,
    session::Session,
    write_window::WriteWindow,
};
use crate::sync::lock;
use detcd_core::{Config, Line, Moment, Span};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

// Not in `Limits`: relative to a setting or a measurement.
/// Sharing goes on for this many ticks after the last call of a light client.
const SHARING_TICKS: u64 = 10;
// Not in `Limits`: no decision depends on this size.
const NAME_CHARS_MAX: usize = 128;
// Not in `Limits`: relative to a setting or a measurement.
/// Exceeded limits are logged once in this many ticks, and for at most this many clients.
const LOG_TICKS: u64 = 20;
// Not in `Limits`: no decision depends on this size.
const LOGGED_CLIENTS_MAX: usize = 16;

/// Lock order: a connection's tokens, a session's state, `ledger` or `clients`, a limiter or `sessions`.
pub struct Load {
    pub config: Arc<Config>,
    last_id: AtomicU64,
    clients: Mutex<Clients>,
    pub(super) sessions: Mutex<BTreeMap<u64, Weak<Session>>>,
    pub(super) ledger: Mutex<Ledger>,
    pub(super) leases: Mutex<LeaseOwners>,
    pub(super) demand: [Demand; 2],
    /// The ticks for which heavy clients are still held back.
    sharing_ticks: [AtomicU64; 2],
    pub writes: FairQueue,
    /// Bounds the writes that bypass `writes`: many light clients together could fill the core's queues too.
    pub light_writes: FairQueue,
    leader_changes: AtomicU64,
    /// `None` unless writes are shared.
    window: Mutex<Option<WriteWindow>>,
    /// Output of heavy reads that the worker pool has not paused for yet.
    pub unpaced_bytes: AtomicU64,
    pub(super) shed: AtomicU64,
    pub(super) excesses: Mutex<Excesses>,
}

#[derive(Default)]
struct Clients {
    /// Clients with their numbers of sessions. A limited client stays until it has paid off its use, or reconnecting would
    /// reset its rates.
    by_name: BTreeMap<ClientName, (Arc<Client>, usize)>,
    without_session: usize,
    limits: ClientLimits,
}

pub struct Client {
    pub id: u64,
    pub name: ClientName,
    /// The name in the ledger, which outlives the client.
    pub short_name: ClientName,
    pub demand: [Demand; 2],
    /// Spares an unlimited client the limiter's lock.
    pub limits_calls: AtomicBool,
    pub limiter: Mutex<Limiter>,
}

impl Client {
    fn set_limits(&self, limits: &ClientLimits) {
        let limit = limits.of(&self.name.name);
        lock(&self.limiter).set_limit(limit);
        self.limits_calls.store(limit.limits_calls(), Relaxed);
    }
}

#[derive(Default)]
pub struct Excesses {
    pub refused: u64,
    pub reported: u64,
    /// Counts by client, limit and whether the limit only reports.
    unlogged: BTreeMap<(ClientName, &'static str, bool), u64>,
    ticks_until_log: u64,
}

/// The cost of the writes in flight that fit their share of the memory limit.
fn writes_memory_max(config: &Config) -> u64 {
    config.memory.map_or(u64::MAX, |budget| budget.writes.div_ceil(cost::BYTES_PER_COST))
}

/// Writes never fill the core's queues either, so that renewals and health checks always find room.
fn writes_cost_max(config: &Config) -> u64 {
    (config.limits.requests.inbox.min(config.limits.requests.pending) as u64 / 2 * cost::WRITE_MIN)
        .min(writes_memory_max(config))
}

impl Load {
    pub fn new(config: Arc<Config>, now: Moment, first_id: u64) -> Load {
        Load {
            last_id: AtomicU64::new(first_id),
            clients: Mutex::default(),
            sessions: Mutex::default(),
            ledger: Mutex::new(Ledger::new(now, config.limits.load.flows)),
            leases: Mutex::default(),
            demand: Default::default(),
            sharing_ticks: Default::default(),
            writes: FairQueue::new(writes_cost_max(&config)),
            light_writes: FairQueue::new(writes_cost_max(&config) / 2),
            leader_changes: AtomicU64::new(0),
            window: Mutex::default(),
            unpaced_bytes: AtomicU64::default(),
            shed: AtomicU64::default(),
            excesses: Mutex::default(),
            config,
        }
    }

    pub fn tick_interval(&self) -> Span {
        self.config.limits.load.tick
    }

    pub(super) fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Relaxed) + 1
    }

    pub(super) fn attach_client(&self, name: ClientName) -> Arc<Client> {
        let clients = &mut *lock(&self.clients);
        if let Some((client, sessions)) = clients.by_name.get_mut(&name) {
            clients.without_session -= usize::from(*sessions == 0);
            *sessions += 1;
            return client.clone();
        }
        let short_name = String::from_iter(name.name.chars().take(NAME_CHARS_MAX)).into();
        let client = Arc::new(Client {
            id: self.next_id(),
            short_name: ClientName { kind: name.kind, name: short_name },
            name: name.clone(),
            demand: Default::default(),
            limits_calls: AtomicBool::default(),
            limiter: Mutex::default(),
        });
        client.set_limits(&clients.limits);
        clients.by_name.insert(name, (client.clone(), 1));
        client
    }

    pub(super) fn detach_client(&self, client: &Client) {
        let clients = &mut *lock(&self.clients);
        let (_, sessions) = clients.by_name.get_mut(&client.name).expect("a session keeps its client");
        *sessions -= 1;
        if *sessions > 0 {
            return;
        }
        // Not simulated: so many clients without a session that only clients with named limits are kept.
        let has_room = clients.without_session < 16 * self.config.limits.load.flows
            || clients.limits.by_name.contains_key(&*client.name.name);
        if client.limits_calls.load(Relaxed) && has_room {
            clients.without_session += 1;
        } else {
            clients.by_name.remove(&client.name);
        }
    }

    pub(super) fn client_count(&self) -> usize {
        lock(&self.clients).by_name.len()
    }

    /// The use of the queues of writes, and of the limits of all clients.
    pub fn capacity_in_use(&self) -> [(&'static str, u64); 3] {
        let clients = lock(&self.clients);
        let limiters = || clients.by_name.values().map(|(client, _)| lock(&client.limiter));
        [
            ("the write window", self.writes.in_use() + self.light_writes.in_use()),
            ("the clients' calls in flight", limiters().map(|limiter| limiter.calls_in_flight).sum()),
            ("the clients' watchers", limiters().map(|limiter| limiter.watchers).sum()),
        ]
    }

    pub fn set_limits(&self, limits: ClientLimits) {
        let mut clients = lock(&self.clients);
        clients.by_name.values().for_each(|(client, _)| client.set_limits(&limits));
        let _freed_outside_lock = std::mem::replace(&mut clients.limits, limits);
        drop(clients);
    }

    pub(super) fn note_excess(&self, client: &Client, limit: &'static str, report_only: bool) {
        let excesses = &mut *lock(&self.excesses);
        *if report_only { &mut excesses.reported } else { &mut excesses.refused } += 1;
        let key = (client.short_name.clone(), limit, report_only);
        if excesses.unlogged.len() < LOGGED_CLIENTS_MAX || excesses.unlogged.contains_key(&key) {
            *excesses.unlogged.entry(key).or_default() += 1;
        }
    }

    pub fn is_overloaded(&self, resource: Resource) -> bool {
        resource.of(&self.demand).peak() >= self.config.limits.load.overload_cost as u64
    }

    pub(super) fn has_backlog(&self, resource: Resource) -> bool {
        resource.of(&self.demand).current() >= self.config.limits.load.overload_cost as u64 / 4
    }

    /// Whether it is the memory limit that makes writes wait.
    pub fn do_writes_wait_for_memory(&self) -> bool {
        // Not simulated: a refused write while the memory limit bounds the writes in flight.
        writes_cost_max(&self.config) == writes_memory_max(&self.config) && !self.is_sharing(Resource::Writes)
    }

    pub fn is_sharing(&self, resource: Resource) -> bool {
        resource.of(&self.sharing_ticks).load(Relaxed) > 0
    }

    /// Holds heavy clients back, because a light client has had to wait for them.
    pub fn share(&self, resource: Resource) {
        if resource.of(&self.sharing_ticks).swap(SHARING_TICKS, Relaxed) == 0 {
            self.resize_window();
        }
    }

    fn resize_window(&self) {
        let (mut window, cost_max) = (lock(&self.window), writes_cost_max(&self.config));
        let fresh = || WriteWindow::new(self.config.limits.load.write_window_cost as u64, cost_max);
        *window = self.is_sharing(Resource::Writes).then(|| window.take().unwrap_or_else(fresh));
        let capacity = window.as_ref().map_or(cost_max, WriteWindow::size);
        // Waking a waiter can drop its call, which may come here again. A race is repaired by the next tick.
        drop(window);
        self.writes.set_capacity(capacity);
    }

    /// Proposals that were lost with a leader hold their claims until they time out. Later writes do not wait for them.
    pub fn note_leader_changes(&self, count: u64) {
        if self.leader_changes.load(Relaxed) < count && self.leader_changes.fetch_max(count, Relaxed) < count
        {
            self.writes.write_off_holders();
            self.light_writes.write_off_holders();
        }
    }

    pub fn record_write(&self, cost: u64, has_waited: bool, admitted_at: Moment, now: Moment) {
        if lock(&self.window).as_mut().is_some_and(|window| window.record(cost, has_waited, admitted_at, now))
        {
            self.resize_window();
        }
    }

    /// Ends a tick, after the sessions were harvested. Returns warnings to log.
    pub fn tick(&self, now: Moment, has_free_memory: bool) -> Vec<Line> {
        lock(&self.ledger).rotate(now);
        for resource in Resource::ALL {
            resource.of(&self.demand).tick(None);
            let left =
                |ticks: u64| Some(if self.is_overloaded(resource) { ticks.saturating_sub(1) } else { 0 });
            resource.of(&self.sharing_ticks).fetch_update(Relaxed, Relaxed, left).ok();
        }
        self.tick_clients(now);
        self.resize_window();
        self.writes.tick(self.config.request_timeout().0.div_ceil(self.tick_interval().0), has_free_memory);
        self.take_warnings()
    }

    fn tick_clients(&self, now: Moment) {
        let clients = &mut *lock(&self.clients);
        clients.by_name.retain(|_, (client, sessions)| {
            client.demand.iter().zip(&self.demand).for_each(|(demand, member)| demand.tick(Some(member)));
            let is_gone = lock(&client.limiter).settle(now) && *sessions == 0;
            clients.without_session -= usize::from(is_gone);
            !is_gone
        });
    }

    fn take_warnings(&self) -> Vec<Line> {
        let mut excesses = lock(&self.excesses);
        excesses.ticks_until_log = excesses.ticks_until_log.saturating_sub(1);
        if excesses.ticks_until_log > 0 || excesses.unlogged.is_empty() {
            return Vec::new();
        }
        excesses.ticks_until_log = LOG_TICKS;
        let lines = std::mem::take(&mut excesses.unlogged).into_iter().map(
            |((client, limit, report_only), count)| {
                let message = match report_only {
                    true => "a client limit would have refused requests",
                    false => "a client limit refused requests",
                };
                Line::new(message)
                    .with_text("client", client.name)
                    .with_text("limit", limit)
                    .with_text("count", count)
            },
        );
        lines.collect()
    }
}
