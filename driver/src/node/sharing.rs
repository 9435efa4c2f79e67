//! Connects requests with the member's `load`: begins calls, and runs the periodic tick.
use crate::{
    Caller, Level, Node, Runtime,
    load::{CallGuard, ClientLimits, Connection, Load, LoadSummary, Method, demand::Resource},
};
use core::net::SocketAddr;
use detcd_core::{ClientError, Span};
use std::sync::{Arc, atomic::Ordering::Relaxed};

// Not in `Limits`: relative to a setting or a measurement.
/// Clients of other members count as light while this member proposes this many times as much.
const REMOTE_LIGHT_RATIO: u64 = 8;

impl<R: Runtime> Node<R> {
    /// Registers a client's connection. `address` is `None` for a Unix socket; `certificate_name` must be verified.
    pub fn accept(&self, address: Option<SocketAddr>, certificate_name: Option<Arc<str>>) -> Connection {
        self.inner.budgets.memory_activity.note();
        Connection::new(self.load().clone(), address, certificate_name)
    }

    /// Begins a call, unless a limit of its client refuses it. [`Caller::with_call`] charges requests to the call.
    pub fn begin_call(
        &self,
        connection: &Connection,
        caller: &Caller,
        method: Method,
    ) -> Result<CallGuard, ClientError> {
        self.inner.budgets.memory_activity.note();
        let session = connection.session(caller.token(), || self.with_caller(caller.clone()).user_name());
        CallGuard::begin(&session, method, self.inner.rt.now())
    }

    /// Replaces the limits. Running calls and existing watchers go on.
    pub fn set_client_limits(&self, limits: ClientLimits) {
        self.load().set_limits(limits);
    }

    pub fn load_summary(&self, window: Span) -> LoadSummary {
        self.load().summary(self.inner.rt.now(), window)
    }

    /// The accounting and its tick start with their first use.
    pub(crate) fn load(&self) -> &Arc<Load> {
        self.inner.load.get_or_init(|| {
            let (rt, node) = (&self.inner.rt, self.with_caller(Caller::default()));
            // An ID from another member, or from before a restart, must not name a connection here.
            let first_id = (self.config().me.id.0 ^ rt.wall_nanos()) & u64::from(u32::MAX);
            let load = Arc::new(Load::new(self.inner.config.clone(), rt.now(), first_id));
            let ticked = load.clone();
            rt.spawn("load", async move {
                node.inner.stopping.run_until_open(node.run_ticks(&ticked)).await;
                // The waiting writes go on, and fail as all requests to a stopped member do.
                ticked.writes.set_capacity(u64::MAX);
            });
            load
        })
    }

    async fn run_ticks(&self, load: &Load) {
        let (rt, meters) = (&self.inner.rt, &self.inner.meters);
        let entries = || (meters.local_entries.get(), meters.remote_entries.get());
        loop {
            let (local_before, remote_before) = entries();
            rt.sleep_until(rt.now() + load.tick_interval()).await;
            load.tick_sessions(rt).await;
            self.forget_ended_leases();
            let used = self.inner.budgets.memory_used.load(Relaxed);
            let has_free_memory =
                self.config().memory.is_none_or(|budget| used < budget.admission_threshold());
            load.tick(rt.now(), has_free_memory).into_iter().for_each(|line| rt.log(Level::Warn, line));
            // All members share one log, so the writers at other members wait behind this member's heavy clients too.
            let (local, remote) = entries();
            let remote_light = 1..=(local - local_before) / REMOTE_LIGHT_RATIO;
            if load.is_overloaded(Resource::Writes) && remote_light.contains(&(remote - remote_before)) {
                load.share(Resource::Writes);
            }
        }
    }

    pub(crate) fn forget_ended_leases(&self) {
        self.load().forget_ended_leases(|| {
            let update = self.latest();
            move |id| update.view.leases.get(id).is_some()
        });
    }

    pub(crate) fn note_key(&self, key: &[u8]) {
        self.caller.call().iter().for_each(|call| call.note_key(key));
    }

    pub(crate) fn charge(&self, cost: u64) {
        self.caller.call().iter().for_each(|call| call.charge(cost));
    }
}
