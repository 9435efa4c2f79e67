//! One running call: its usage, its demand, and its part in its client's limits.
use super::{
    ShareKey, cost,
    demand::Resource,
    flow::Source,
    prefix::Prefix,
    session::{Session, SessionState},
};
use crate::sync::lock;
use detcd_core::{ClientError, Moment, seeded};
use detcd_proto::detcdpb::Usage;
use futures_util::task::AtomicWaker;
use std::{
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{
            AtomicBool, AtomicU64, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::{Context, Poll},
};

#[derive(Clone, Copy, Debug)]
pub struct Method {
    name: &'static str,
    /// No limit on calls refuses it.
    is_exempt: bool,
    /// Heavy clients are held back for a light client that calls it.
    is_protected: bool,
    /// False if it waits for other calls: waiters for a lock must not keep its holder from working.
    counts_in_flight: bool,
}

impl Method {
    /// `name` is that of a gRPC method, without its service.
    pub fn new(name: &'static str) -> Method {
        let is_health = matches!(name, "Check" | "List" | "Status" | "Alarm" | "MemberList");
        let frees_space = matches!(name, "Compact" | "LeaseRevoke" | "Unlock" | "Resign" | "Defragment");
        // An admin must get in. etcd's client gives up a refused watch stream for good; watchers have their own limit.
        let is_vital = matches!(name, "LeaseKeepAlive" | "Watch" | "Authenticate" | "Top" | "Terminate");
        let is_exempt = is_health || frees_space || is_vital;
        Method {
            name,
            is_exempt,
            is_protected: !is_exempt,
            counts_in_flight: !matches!(name, "Lock" | "Campaign" | "Observe"),
        }
    }
}

/// A handle for charging work to a call.
#[derive(Clone)]
pub struct Call(Arc<CallState>);

/// Held by the transport. The call runs until this is dropped.
pub struct CallGuard {
    call: Call,
    slot: usize,
    /// Written under the lock of the session.
    has_ended: AtomicBool,
}

struct CallState {
    session: Arc<Session>,
    id: u64,
    method: Method,
    started_at: Moment,
    /// Whether the client's limiter counts this call and its bytes.
    is_limited: bool,
    prefix: OnceLock<Prefix>,
    /// Falls when a later key of the call has another prefix.
    prefix_len_max: AtomicUsize,
    counters: Counters,
    is_heavy_read: AtomicBool,
    is_terminated: AtomicBool,
    on_terminate: AtomicWaker,
}

#[derive(Default)]
struct Counters {
    /// The cost of a large write that is not applied yet.
    applying: AtomicU64,
    cost: AtomicU64,
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
    refused: AtomicU64,
    over_limit: AtomicU64,
    watchers: AtomicU64,
    unread_bytes: AtomicU64,
    outbox_bytes: AtomicU64,
}

impl CallGuard {
    pub(crate) fn begin(
        session: &Arc<Session>,
        method: Method,
        now: Moment,
    ) -> Result<CallGuard, ClientError> {
        let verdict = (!method.is_exempt && session.client.limits_calls.load(Relaxed))
            .then(|| lock(&session.client.limiter).admit_call(now, method.counts_in_flight));
        let mut state = lock(&session.state);
        state.last_call_id += 1;
        let call = Call(Arc::new(CallState {
            session: session.clone(),
            id: state.last_call_id,
            method,
            started_at: now,
            is_limited: verdict == Some(Ok(())),
            prefix: OnceLock::new(),
            prefix_len_max: AtomicUsize::new(usize::MAX),
            counters: Counters::default(),
            is_heavy_read: AtomicBool::new(false),
            is_terminated: AtomicBool::new(false),
            on_terminate: AtomicWaker::new(),
        }));
        let (slot, entry) =
            (state.free_slots.pop().unwrap_or(state.running.len()), Some((call.clone(), None)));
        match state.running.get_mut(slot) {
            Some(free) => *free = entry,
            None => state.running.push(entry),
        }
        drop(state);
        let guard = CallGuard { call, slot, has_ended: AtomicBool::new(false) };
        if let Some(Err(limit)) = verdict {
            guard.call.exceed(limit)?;
        }
        Ok(guard)
    }

    pub fn call(&self) -> &Call {
        &self.call
    }

    /// Ready when an admin has ended this call. The transport then drops the call's work, and sends this error.
    pub fn poll_terminated(&self, cx: &mut Context<'_>) -> Poll<ClientError> {
        self.call.0.on_terminate.register(cx.waker());
        if self.is_terminated() { Poll::Ready(ClientError::Terminated) } else { Poll::Pending }
    }

    pub fn is_terminated(&self) -> bool {
        self.call.0.is_terminated.load(SeqCst) && !self.has_ended.load(Relaxed)
    }

    /// Must precede the end of the response, or the client's next call could find this call still in flight.
    pub fn end(&self) {
        let CallState { session, method, is_limited, counters, started_at, .. } = &*self.call.0;
        let mut state = lock(&session.state);
        // Not simulated: a second `end` of the same call.
        if self.has_ended.load(Relaxed) {
            return;
        }
        self.has_ended.store(true, Relaxed);
        let entry = state.running.get_mut(self.slot).and_then(Option::take);
        state.free_slots.push(self.slot);
        let counted = entry.and_then(|(_, counted)| counted);
        self.call.count_since(&mut state, counted.as_deref(), &self.call.usage());
        drop(state);

        if *is_limited && method.counts_in_flight {
            lock(&session.client.limiter).calls_in_flight -= seeded!(
                1,
                session.load.config.bugs,
                EndedCallStaysInFlight = u64::from(!self.call.0.is_terminated.load(Relaxed))
            );
        }
        // Heavy reads delay a call in its socket, where that cannot be measured. A client that comes back counts as
        // delayed; a health probe does not come back.
        if counters.refused.load(Relaxed) == 0
            && self.call.is_behind_backlog(Resource::HeavyReads)
            && let last @ 1.. = session.last_delayed_at.swap(started_at.0, Relaxed)
            && started_at.0.saturating_sub(last) < session.load.tick_interval().0
        {
            session.load.share(Resource::HeavyReads);
        }
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        // Not simulated: a call that was ended before its guard is dropped.
        if !*self.has_ended.get_mut() {
            self.end();
        }
    }
}

impl Drop for CallState {
    fn drop(&mut self) {
        if *self.is_heavy_read.get_mut() {
            self.session
                .demands(Resource::HeavyReads)
                .iter()
                .for_each(|demand| demand.remove(cost::HEAVY_READ));
        }
        // Not simulated: a call that is dropped while it still counts watchers.
        if let watchers @ 1.. = *self.counters.watchers.get_mut() {
            lock(&self.session.client.limiter).watchers -= watchers;
        }
    }
}

impl Call {
    pub fn count_received(&self, bytes: u64) {
        self.count_bytes(&self.0.counters.bytes_in, bytes);
    }

    pub fn count_sent(&self, bytes: u64) {
        self.count_bytes(&self.0.counters.bytes_out, bytes);
        // Not simulated: sent bytes of a heavy read.
        if self.is_heavy_read() {
            self.0.session.load.unpaced_bytes.fetch_add(bytes, Relaxed);
        }
    }

    fn count_bytes(&self, counter: &AtomicU64, bytes: u64) {
        // One task at a time serves each direction, so no atomic addition is needed.
        counter.store(counter.load(Relaxed) + bytes, Relaxed);
        if self.0.is_limited {
            lock(&self.0.session.client.limiter).unsettled_bytes += bytes;
        }
    }

    /// The bytes that the member holds until the client reads them.
    pub fn set_unread_bytes(&self, bytes: u64) {
        // Not simulated: only the gRPC and HTTP layers report unread bytes.
        self.0.counters.unread_bytes.store(bytes, Relaxed);
    }

    /// The unread bytes in a watch stream's outbox, including the reply that the transport took last.
    pub(crate) fn set_outbox_bytes(&self, bytes: u64) {
        self.0.counters.outbox_bytes.store(bytes, Relaxed);
    }

    /// Adds estimated microseconds of work.
    pub fn charge(&self, cost: u64) {
        self.0.counters.cost.fetch_add(cost, Relaxed);
    }

    /// A large write pays in advance. It pays again at each tick, or it would leave the report while it still runs.
    pub(crate) fn set_applying(&self, cost: u64) {
        self.0.counters.applying.store(cost, Relaxed);
    }

    pub(super) fn charge_tick(&self, usage: &Usage) {
        self.charge(
            cost::holding(usage.watchers, usage.unread_bytes) + self.0.counters.applying.load(Relaxed),
        );
    }

    /// A call with several keys counts under their common prefix.
    pub fn note_key(&self, key: &[u8]) {
        let prefix = self.0.prefix.get_or_init(|| Prefix::of_key(key));
        if !key.starts_with(prefix.as_bytes()) {
            let common = prefix.widened_until(|prefix| key.starts_with(prefix.as_bytes()));
            self.0.prefix_len_max.fetch_min(common.as_bytes().len(), Relaxed);
        }
    }

    /// Counts a new watcher, unless the client's limit refuses it.
    pub(crate) fn add_watcher(&self) -> Result<(), ClientError> {
        let mut limiter = lock(&self.0.session.client.limiter);
        limiter.watchers += 1;
        self.0.counters.watchers.fetch_add(1, Relaxed);
        let is_over = limiter.limit.watchers.is_some_and(|max| limiter.watchers > max);
        drop(limiter);
        self.charge(cost::RECORD_CHANGED);
        if is_over { self.exceed("watchers").inspect_err(|_| self.remove_watchers(1)) } else { Ok(()) }
    }

    pub(crate) fn remove_watchers(&self, count: u64) {
        let mut limiter = lock(&self.0.session.client.limiter);
        let count = count.min(self.0.counters.watchers.load(Relaxed));
        self.0.counters.watchers.fetch_sub(count, Relaxed);
        limiter.watchers -= count;
    }

    fn exceed(&self, limit: &'static str) -> Result<(), ClientError> {
        let CallState { session, counters, .. } = &*self.0;
        let report_only = lock(&session.client.limiter).limit.report_only;
        session.load.note_excess(&session.client, limit, report_only);
        if report_only { &counters.over_limit } else { &counters.refused }.fetch_add(1, Relaxed);
        if report_only { Ok(()) } else { Err(ClientError::Throttled) }
    }

    /// Counts that this call is refused for overload, and returns its error.
    pub(crate) fn shed(&self) -> ClientError {
        self.0.counters.refused.fetch_add(1, Relaxed);
        self.0.session.load.shed.fetch_add(1, Relaxed);
        ClientError::Throttled
    }

    pub fn connection_id(&self) -> u64 {
        self.0.session.id
    }

    /// Whether this is a light client's call, and heavier clients have a backlog in flight right now.
    pub(crate) fn is_behind_backlog(&self, resource: Resource) -> bool {
        self.0.method.is_protected
            && self.light_demand(resource).is_some()
            && self.0.session.load.has_backlog(resource)
    }

    pub(crate) fn share_key(&self) -> ShareKey {
        ShareKey { client: self.0.session.client.id, connection: self.0.session.id }
    }

    /// See [`Session::light_demand`].
    #[inline]
    pub(crate) fn light_demand(&self, resource: Resource) -> Option<u64> {
        self.0.session.light_demand(resource)
    }

    pub(crate) fn add_demand(&self, resource: Resource, cost: u64) {
        let [session, client, member] = self.0.session.demands(resource);
        session.add(cost, Some(client));
        client.add(cost, Some(member));
        member.add(cost, None);
    }

    pub(crate) fn remove_demand(&self, resource: Resource, cost: u64) {
        self.0.session.demands(resource).iter().for_each(|demand| demand.remove(cost));
    }

    /// The demand lasts as long as the call, because a large response is read in many jobs.
    pub(crate) fn mark_heavy_read(&self) {
        if !self.0.is_heavy_read.swap(true, Relaxed) {
            self.add_demand(Resource::HeavyReads, cost::HEAVY_READ);
        }
    }

    pub(crate) fn is_heavy_read(&self) -> bool {
        self.0.is_heavy_read.load(Relaxed)
    }

    pub(crate) fn own_lease(&self, id: i64) {
        let session = &self.0.session;
        let samples_max = 4 * session.load.config.limits.load.flows;
        lock(&session.load.leases).add(id, session.source("LeaseGrant", Prefix::EMPTY), samples_max);
    }

    pub(super) fn id(&self) -> u64 {
        self.0.id
    }

    pub(super) fn started_at(&self) -> Moment {
        self.0.started_at
    }

    pub(super) fn terminate(&self) {
        // A response that has begun can only be reset, and etcd's client repeats even a write after a reset.
        if matches!(self.0.method.name, "Put" | "DeleteRange" | "Txn") && self.usage().bytes_out > 0 {
            return self.0.session.terminated.open();
        }
        self.0.is_terminated.store(true, SeqCst);
        self.0.on_terminate.wake();
    }

    fn prefix(&self) -> Prefix {
        self.0
            .prefix
            .get()
            .map_or(Prefix::EMPTY, |prefix| prefix.truncated(self.0.prefix_len_max.load(Relaxed)))
    }

    pub(super) fn source(&self) -> Source {
        self.0.session.source(self.0.method.name, self.prefix())
    }

    /// The usage since the call began.
    pub(super) fn usage(&self) -> Usage {
        let counters = &self.0.counters;
        let (bytes_in, bytes_out) = (counters.bytes_in.load(Relaxed), counters.bytes_out.load(Relaxed));
        Usage {
            calls: 1,
            cost: cost::CALL + cost::transfer(bytes_in + bytes_out) + counters.cost.load(Relaxed),
            bytes_in,
            bytes_out,
            refused: counters.refused.load(Relaxed),
            over_limit: counters.over_limit.load(Relaxed),
            running: 1,
            watchers: counters.watchers.load(Relaxed),
            unread_bytes: counters.unread_bytes.load(Relaxed).max(counters.outbox_bytes.load(Relaxed)),
            leases: 0,
        }
    }

    /// Adds the growth of the counters to the session's flows.
    pub(super) fn count_since(&self, state: &mut SessionState, counted: Option<&Usage>, usage: &Usage) {
        let counted = counted.copied().unwrap_or_default();
        let growth = Usage {
            calls: usage.calls - counted.calls,
            cost: usage.cost - counted.cost,
            bytes_in: usage.bytes_in - counted.bytes_in,
            bytes_out: usage.bytes_out - counted.bytes_out,
            refused: usage.refused - counted.refused,
            over_limit: usage.over_limit - counted.over_limit,
            ..Usage::default()
        };
        if growth != Usage::default() {
            self.0.session.count(state, self.0.method.name, self.prefix(), &growth);
        }
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Not simulated: debug output.
        write!(f, "{} {:x}/{}", self.0.method.name, self.0.session.id, self.0.id)
    }
}
