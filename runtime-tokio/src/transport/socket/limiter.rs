//! Limits the accepted connections of a port. Each connection holds a slot until it closes.
//!
//! A limit alone would let idle connections lock out peers and health probes. So a connection that waits for a slot
//! evicts the connection whose grace period expired first. Clients that have sent a byte, and in-flight Raft requests,
//! are never evicted. Raft streams release their slots: the membership bounds their number, and a cluster of any size
//! needs them.
use futures_util::task::AtomicWaker;
use pin_project_lite::pin_project;
use std::{
    collections::BTreeMap,
    net::IpAddr,
    pin::{Pin, pin},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

/// How long an idle connection on the peer or metrics port is safe from eviction. Legitimate callers send immediately.
/// During a flood they wait in the listen backlog, which drains by one connection per slot and grace period.
const IDLE_GRACE_PERIOD: Duration = Duration::from_millis(20);
/// How long a TLS handshake, a non-Raft request, or a client that has sent nothing is safe from eviction.
const BUSY_GRACE_PERIOD: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortKind {
    Client,
    Peer,
    Metrics,
}

#[derive(Debug)]
pub(super) struct ConnectionLimiter {
    port: PortKind,
    capacity: usize,
    state: Mutex<LimiterState>,
    slot_freed: Notify,
}

#[derive(Debug, Default)]
struct LimiterState {
    used_slots: usize,
    next_id: u64,
    /// Evictable connections, by the end of their grace period and their ID.
    evictable: BTreeMap<(Instant, u64), Arc<SlotHolder>>,
    /// The end of each evictable connection's grace period, by connection ID. Used to find its key in `evictable`.
    deadlines: BTreeMap<u64, Instant>,
    warned_at: Option<Instant>,
    /// When a connection last found no free slot.
    full_at: Option<Instant>,
}

#[derive(Debug)]
struct SlotHolder {
    id: u64,
    source: Option<IpAddr>,
    limiter: Arc<ConnectionLimiter>,
    /// Set permanently, under the limiter's lock, once the connection can never be evicted or has closed.
    is_eviction_disabled: AtomicBool,
    is_evicted: AtomicBool,
    /// Whether the slot has been returned to the limiter.
    is_released: AtomicBool,
    waker: AtomicWaker,
}

enum EvictionProtection {
    GracePeriod(Duration),
    UntilChanged,
    Permanent,
}

/// One connection's share of its port's connection limit. It must be dropped after the socket.
#[derive(Debug)]
pub struct ConnectionSlot {
    holder: Arc<SlotHolder>,
    is_awaiting_first_byte: bool,
}

/// A non-owning handle to a connection's slot, if the connection has a slot.
#[derive(Clone, Debug, Default)]
pub struct SlotHandle(Option<Arc<SlotHolder>>);

/// A request in progress. Dropping it makes the connection idle.
pub struct RequestGuard(SlotHandle);

impl PortKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            PortKind::Client => "client",
            PortKind::Peer => "peer",
            PortKind::Metrics => "metrics",
        }
    }
}

impl ConnectionLimiter {
    pub(super) fn new(port: PortKind, capacity: usize) -> Arc<ConnectionLimiter> {
        Arc::new(ConnectionLimiter { port, capacity, state: Mutex::default(), slot_freed: Notify::new() })
    }

    pub(super) fn port(&self) -> PortKind {
        self.port
    }

    fn lock(&self) -> MutexGuard<'_, LimiterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a free slot, evicting connections whose grace period has expired.
    pub(super) async fn take(self: &Arc<Self>, source: Option<IpAddr>) -> ConnectionSlot {
        loop {
            let mut slot_freed = pin!(self.slot_freed.notified());
            slot_freed.as_mut().enable();
            match self.try_take(source) {
                Ok(slot) => return slot,
                // Retry whether a slot was freed or the wait timed out.
                Err(wait) => timeout(wait, slot_freed).await.ok(),
            };
        }
    }

    /// Takes a free slot, or else evicts and returns the delay before the next attempt.
    fn try_take(self: &Arc<Self>, source: Option<IpAddr>) -> Result<ConnectionSlot, Duration> {
        let (mut state, now) = (self.lock(), Instant::now());
        if state.used_slots < self.capacity {
            state.used_slots += 1;
            state.next_id += 1;
            let holder = Arc::new(SlotHolder {
                id: state.next_id,
                source,
                limiter: self.clone(),
                is_eviction_disabled: false.into(),
                is_evicted: false.into(),
                is_released: false.into(),
                waker: AtomicWaker::new(),
            });
            let grace = if self.port == PortKind::Client { BUSY_GRACE_PERIOD } else { IDLE_GRACE_PERIOD };
            state.add_evictable(&holder, now + grace);
            return Ok(ConnectionSlot { holder, is_awaiting_first_byte: true });
        }
        if state.warned_at.is_none_or(|at| now >= at + WARNING_INTERVAL) {
            state.warned_at = Some(now);
            tracing::warn!(
                port = self.port.name(),
                connections = self.capacity,
                "reached the connection limit that the file descriptor limit permits; new connections wait"
            );
        }
        // An eviction takes a round trip to another thread. One at a time, a backlog would outlast the peers' timeouts.
        let has_backlog = self.port != PortKind::Client && state.was_full_within(BUSY_GRACE_PERIOD);
        state.full_at = Some(now);
        let Some((&(deadline, _), _)) = state.evictable.first_key_value() else {
            return Err(BUSY_GRACE_PERIOD);
        };
        if deadline > now {
            // A request can end at any time, which shortens the grace period of its connection.
            return Err((deadline - now).min(IDLE_GRACE_PERIOD));
        }
        let expired = state.evictable.range(..=(now, u64::MAX)).map(|(_, holder)| holder.clone());
        for holder in Vec::from_iter(expired.take(if has_backlog { self.capacity } else { 1 })) {
            holder.is_evicted.store(true, SeqCst);
            holder.waker.wake();
            state.remove_evictable(holder.id);
        }
        Err(IDLE_GRACE_PERIOD)
    }
}

impl LimiterState {
    fn was_full_within(&self, period: Duration) -> bool {
        self.full_at.is_some_and(|at| at.elapsed() < period)
    }

    fn add_evictable(&mut self, holder: &Arc<SlotHolder>, deadline: Instant) {
        self.deadlines.insert(holder.id, deadline);
        self.evictable.insert((deadline, holder.id), holder.clone());
    }

    fn remove_evictable(&mut self, id: u64) {
        if let Some(deadline) = self.deadlines.remove(&id) {
            self.evictable.remove(&(deadline, id));
        }
    }
}

impl SlotHolder {
    /// The grace period after a connection's first byte. On a full port, one host gets `BUSY_GRACE_PERIOD` for at most
    /// half of the slots. Otherwise a flood of unfinished handshakes would drain too slowly for the peers queued after
    /// it.
    fn handshake_grace(&self) -> Duration {
        let (state, capacity) = (self.limiter.lock(), self.limiter.capacity);
        let busy = state.evictable.range((Instant::now() + IDLE_GRACE_PERIOD, 0)..);
        let mut from_same_host = busy.filter(|(_, other)| other.source == self.source);
        // During a flood, evictions free slots for moments.
        let is_full = state.used_slots >= capacity || state.was_full_within(BUSY_GRACE_PERIOD);
        let is_over_host_share = is_full && from_same_host.nth((capacity / 2).saturating_sub(1)).is_some();
        if is_over_host_share { IDLE_GRACE_PERIOD } else { BUSY_GRACE_PERIOD }
    }

    /// Sets the connection's protection from eviction, and cancels any pending eviction.
    fn protect(self: &Arc<Self>, protection: EvictionProtection) {
        let mut state = self.limiter.lock();
        if self.is_eviction_disabled.load(SeqCst) {
            return;
        }
        state.remove_evictable(self.id);
        self.is_evicted.store(false, SeqCst);
        match protection {
            EvictionProtection::GracePeriod(grace) => state.add_evictable(self, Instant::now() + grace),
            EvictionProtection::UntilChanged => {}
            EvictionProtection::Permanent => self.is_eviction_disabled.store(true, SeqCst),
        }
    }

    fn release(self: &Arc<Self>) {
        self.protect(EvictionProtection::Permanent);
        if !self.is_released.swap(true, SeqCst) {
            self.limiter.lock().used_slots -= 1;
            self.limiter.slot_freed.notify_one();
        }
    }
}

impl ConnectionSlot {
    pub(super) fn handle(&self) -> SlotHandle {
        SlotHandle(Some(self.holder.clone()))
    }

    /// Records that the connection has received bytes. The first read renews its protection from eviction.
    #[inline]
    pub(super) fn note_read(&mut self) {
        if self.is_awaiting_first_byte {
            self.is_awaiting_first_byte = false;
            let holder = &self.holder;
            holder.protect(match holder.limiter.port {
                PortKind::Client => EvictionProtection::Permanent,
                PortKind::Peer | PortKind::Metrics => {
                    EvictionProtection::GracePeriod(holder.handshake_grace())
                }
            });
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.holder.release();
    }
}

impl SlotHandle {
    /// Protects a peer port connection from eviction during a request. `is_link`: the request carries Raft messages or
    /// a snapshot of this cluster, so the protection does not time out.
    pub fn begin_request(&self, is_link: bool) -> RequestGuard {
        self.protect(if is_link {
            EvictionProtection::UntilChanged
        } else {
            EvictionProtection::GracePeriod(BUSY_GRACE_PERIOD)
        });
        RequestGuard(self.clone())
    }

    /// Frees the slot while the connection stays open. Used for Raft streams that the peer transport has accepted.
    pub fn release(&self) {
        if let Some(holder) = &self.0 {
            holder.release();
        }
    }

    fn protect(&self, protection: EvictionProtection) {
        if let Some(holder) = self.0.as_ref().filter(|holder| !holder.is_eviction_disabled.load(SeqCst)) {
            holder.protect(protection);
        }
    }

    /// Runs the future that owns the connection, and ends early if the connection is evicted.
    pub fn until_evicted<F: Future<Output = ()>>(self, connection: F) -> UntilEvicted<F> {
        UntilEvicted { connection, slot: self }
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.protect(EvictionProtection::GracePeriod(IDLE_GRACE_PERIOD));
    }
}

pin_project! {
    pub struct UntilEvicted<F> {
        #[pin]
        connection: F,
        slot: SlotHandle,
    }
}

impl<F: Future<Output = ()>> Future for UntilEvicted<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        // Poll the connection first: newly arrived bytes cancel a pending eviction.
        let polled = this.connection.poll(context);
        let Some(holder) = &this.slot.0 else { return polled };
        if holder.is_eviction_disabled.load(SeqCst) {
            this.slot.0 = None;
            return polled;
        }
        holder.waker.register(context.waker());
        if holder.is_evicted.load(SeqCst) { Poll::Ready(()) } else { polled }
    }
}
