//! Connects requests with the member's `load`: begins calls, queues their writes, and runs the periodic tick.
use crate::{
    Caller, Level, Node, Runtime,
    load::{
        Call, CallGuard, ClientLimits, Connection, Load, LoadSummary, Method, cost,
        demand::Resource,
        fair_queue::{Bid, Claim},
    },
    node::admission::CALL_OVERHEAD_BYTES,
};
use core::net::SocketAddr;
use detcd_core::{ClientError, Moment, Outcome, Span, seeded};
use std::{future::poll_fn, sync::Arc};

/// Clients of other members count as light while this member proposes this many times as much.
const REMOTE_LIGHT_RATIO: u64 = 8;

/// A write's demand and its place in the write window. Held until the write is applied.
pub(crate) struct WriteTurn<'a, R: Runtime> {
    node: &'a Node<R>,
    call: &'a Call,
    cost: u64,
    claim: Option<Claim>,
    has_waited: bool,
    /// Set only while writes are shared.
    admitted_at: Option<Moment>,
}

/// Passes the outcome of a write on. Only applied writes train the window: a timeout or an instant refusal says nothing
/// about the pipeline.
pub(crate) fn end_turn<R: Runtime>(turn: Option<WriteTurn<'_, R>>, outcome: Outcome) -> Outcome {
    if let Some(WriteTurn { node, cost, has_waited, admitted_at: Some(admitted_at), .. }) = turn
        && outcome.is_ok()
    {
        node.load().record_write(cost, has_waited, admitted_at, node.inner.rt.now());
    }
    outcome
}

impl<R: Runtime> Drop for WriteTurn<'_, R> {
    fn drop(&mut self) {
        self.call.remove_demand(Resource::Writes, self.cost);
        self.call.set_applying(0);
    }
}

impl<R: Runtime> Node<R> {
    /// Registers a client's connection. `address` is `None` for a Unix socket; `certificate_name` must be verified.
    pub fn accept(&self, address: Option<SocketAddr>, certificate_name: Option<Arc<str>>) -> Connection {
        Connection::new(self.load().clone(), address, certificate_name)
    }

    /// Begins a call, unless a limit of its client refuses it. [`Caller::with_call`] charges requests to the call.
    pub fn begin_call(
        &self,
        connection: &Connection,
        caller: &Caller,
        method: Method,
    ) -> Result<CallGuard, ClientError> {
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
            load.tick(rt.now()).into_iter().for_each(|line| rt.log(Level::Warn, line));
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

    /// Waits until it is this client's turn to propose. A write without a quota cost frees space, and goes first.
    /// `records_changed` estimates the keys that it deletes.
    pub(crate) async fn wait_for_write_turn(
        &self,
        quota_cost: i64,
        records_changed: impl FnOnce() -> usize,
    ) -> Result<Option<WriteTurn<'_, R>>, ClientError> {
        let Some(call) = self.caller.call() else { return Ok(None) };
        let (bytes, limits) = (quota_cost.unsigned_abs(), &self.config().limits);
        let work = cost::proposal(bytes) + records_changed() as u64 * cost::RECORD_CHANGED;
        call.charge(work);
        if work >= limits.overload_us as u64 {
            call.set_applying(work.min(self.load().tick_interval().0 / Span::micros(1).0));
        }
        // A single write is no overload, and does not wait for thousands of cheaper writes.
        let cost = (cost::CALL + work).min(limits.overload_us as u64 / 2);
        call.add_demand(Resource::Writes, cost);
        let mut turn =
            WriteTurn { node: self, call, cost, claim: None, has_waited: false, admitted_at: None };
        self.load().note_leader_changes(self.inner.meters.leader_changes.get());
        let light_demand =
            seeded!(call.light_demand(Resource::Writes), self.config().bugs, WritesInArrivalOrder = None);
        let key = seeded!(call.share_key(), self.config().bugs, WritesInArrivalOrder = Default::default());
        let bid = Bid { key, cost, is_urgent: bytes == 0, is_light: false };
        if light_demand.is_some_and(|demand| demand <= limits.write_window_us as u64)
            && let Some(claim) = self.load().light_writes.claim(bid, 0)
        {
            turn.claim = Some(claim);
            return Ok(Some(turn));
        }
        let waiting_max = limits.requests_waiting << u8::from(bid.is_urgent || light_demand.is_some());
        let claim = turn.claim.insert(self.load().writes.claim(bid, waiting_max).ok_or_else(|| call.shed())?);
        if claim.is_waiting() {
            let _memory =
                (bytes > 0).then(|| self.admit_incoming_request(bytes + CALL_OVERHEAD_BYTES)).transpose()?;
            if !poll_fn(|cx| claim.poll(cx)).await {
                return Err(call.shed());
            }
            turn.has_waited = true;
        }
        turn.admitted_at = self.load().is_sharing(Resource::Writes).then(|| self.inner.rt.now());
        Ok(Some(turn))
    }
}
