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
const IDLE_GRACE: Duration = Duration::from_millis(20);
/// How long a TLS handshake, a non-Raft request, or a client that has sent nothing is safe from eviction.
const BUSY_GRACE: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    Client,
    Peer,
    Metrics,
}

#[derive(Debug)]
pub(super) struct Seats {
    port: Port,
    capacity: usize,
    state: Mutex<State>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct State {
    taken: usize,
    next_id: u64,
    /// Evictable connections, by the end of their grace period and their ID.
    evictable: BTreeMap<(Instant, u64), Arc<Occupant>>,
    /// The end of each evictable connection's grace period, by connection ID. Used to find its key in `evictable`.
    deadlines: BTreeMap<u64, Instant>,
    warned_at: Option<Instant>,
}

#[derive(Debug)]
struct Occupant {
    id: u64,
    source: Option<IpAddr>,
    seats: Arc<Seats>,
    /// Set permanently, under the limiter's lock, once the connection can never be evicted or has closed.
    is_settled: AtomicBool,
    is_evicted: AtomicBool,
    /// Whether the slot has been returned to the limiter.
    is_released: AtomicBool,
    waker: AtomicWaker,
}

enum Protection {
    For(Duration),
    UntilChanged,
    ForGood,
}

/// One connection's share of its port's connection limit. It must be dropped after the socket.
#[derive(Debug)]
pub struct Seat {
    occupant: Arc<Occupant>,
    is_silent: bool,
}

/// A non-owning handle to a connection's slot, if the connection has a slot.
#[derive(Clone, Debug, Default)]
pub struct SeatHandle(Option<Arc<Occupant>>);

/// A request in progress. Dropping it makes the connection idle.
pub struct RequestGuard(SeatHandle);

impl Port {
    pub(super) fn name(self) -> &'static str {
        match self {
            Port::Client => "client",
            Port::Peer => "peer",
            Port::Metrics => "metrics",
        }
    }
}

impl Seats {
    pub(super) fn new(port: Port, capacity: usize) -> Arc<Seats> {
        Arc::new(Seats { port, capacity, state: Mutex::default(), freed: Notify::new() })
    }

    pub(super) fn port(&self) -> Port {
        self.port
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a free slot, evicting connections whose grace period has expired.
    pub(super) async fn take(self: &Arc<Self>, source: Option<IpAddr>) -> Seat {
        loop {
            let mut freed = pin!(self.freed.notified());
            freed.as_mut().enable();
            match self.try_take(source) {
                Ok(seat) => return seat,
                // Retry whether a slot was freed or the wait timed out.
                Err(wait) => timeout(wait, freed).await.ok(),
            };
        }
    }

    /// Takes a free slot, or else evicts at most one connection and returns the delay before the next attempt.
    fn try_take(self: &Arc<Self>, source: Option<IpAddr>) -> Result<Seat, Duration> {
        let (mut state, now) = (self.lock(), Instant::now());
        if state.taken < self.capacity {
            state.taken += 1;
            state.next_id += 1;
            let occupant = Arc::new(Occupant {
                id: state.next_id,
                source,
                seats: self.clone(),
                is_settled: false.into(),
                is_evicted: false.into(),
                is_released: false.into(),
                waker: AtomicWaker::new(),
            });
            let grace = if self.port == Port::Client { BUSY_GRACE } else { IDLE_GRACE };
            state.list(&occupant, now + grace);
            return Ok(Seat { occupant, is_silent: true });
        }
        if state.warned_at.is_none_or(|at| now >= at + WARNING_INTERVAL) {
            state.warned_at = Some(now);
            tracing::warn!(
                port = self.port.name(),
                connections = self.capacity,
                "reached the connection limit that the file descriptor limit permits; new connections wait"
            );
        }
        match state.evictable.first_key_value() {
            Some((&(deadline, id), occupant)) if deadline <= now => {
                occupant.is_evicted.store(true, SeqCst);
                occupant.waker.wake();
                state.unlist(id);
                Err(IDLE_GRACE)
            }
            // A request can end at any time, which shortens the grace period of its connection.
            Some((&(deadline, _), _)) => Err((deadline - now).min(IDLE_GRACE)),
            None => Err(BUSY_GRACE),
        }
    }
}

impl State {
    fn list(&mut self, occupant: &Arc<Occupant>, deadline: Instant) {
        self.deadlines.insert(occupant.id, deadline);
        self.evictable.insert((deadline, occupant.id), occupant.clone());
    }

    fn unlist(&mut self, id: u64) {
        if let Some(deadline) = self.deadlines.remove(&id) {
            self.evictable.remove(&(deadline, id));
        }
    }
}

impl Occupant {
    /// The grace period after a connection's first byte. On a full port, one host gets `BUSY_GRACE_PERIOD` for at most
    /// half of the slots. Otherwise a flood of unfinished handshakes would drain too slowly for the peers queued after
    /// it.
    fn handshake_grace(&self) -> Duration {
        let (state, capacity) = (self.seats.lock(), self.seats.capacity);
        let busy = state.evictable.range((Instant::now() + IDLE_GRACE, 0)..);
        let mut of_source = busy.filter(|(_, other)| other.source == self.source);
        let is_crowded = state.taken >= capacity && of_source.nth((capacity / 2).saturating_sub(1)).is_some();
        if is_crowded { IDLE_GRACE } else { BUSY_GRACE }
    }

    /// Sets the connection's protection from eviction, and cancels any pending eviction.
    fn protect(self: &Arc<Self>, protection: Protection) {
        let mut state = self.seats.lock();
        if self.is_settled.load(SeqCst) {
            return;
        }
        state.unlist(self.id);
        self.is_evicted.store(false, SeqCst);
        match protection {
            Protection::For(grace) => state.list(self, Instant::now() + grace),
            Protection::UntilChanged => {}
            Protection::ForGood => self.is_settled.store(true, SeqCst),
        }
    }

    fn release(self: &Arc<Self>) {
        self.protect(Protection::ForGood);
        if !self.is_released.swap(true, SeqCst) {
            self.seats.lock().taken -= 1;
            self.seats.freed.notify_one();
        }
    }
}

impl Seat {
    pub(super) fn handle(&self) -> SeatHandle {
        SeatHandle(Some(self.occupant.clone()))
    }

    /// Records that the connection has received bytes. The first read renews its protection from eviction.
    #[inline]
    pub(super) fn note_read(&mut self) {
        if self.is_silent {
            self.is_silent = false;
            let occupant = &self.occupant;
            occupant.protect(match occupant.seats.port {
                Port::Client => Protection::ForGood,
                Port::Peer | Port::Metrics => Protection::For(occupant.handshake_grace()),
            });
        }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.occupant.release();
    }
}

impl SeatHandle {
    /// Protects a peer port connection from eviction during a request. `is_link`: the request carries Raft messages or
    /// a snapshot of this cluster, so the protection does not time out.
    pub fn begin_request(&self, is_link: bool) -> RequestGuard {
        self.protect(if is_link { Protection::UntilChanged } else { Protection::For(BUSY_GRACE) });
        RequestGuard(self.clone())
    }

    /// Frees the slot while the connection stays open. Used for Raft streams that the peer transport has accepted.
    pub fn release(&self) {
        if let Some(occupant) = &self.0 {
            occupant.release();
        }
    }

    fn protect(&self, protection: Protection) {
        if let Some(occupant) = self.0.as_ref().filter(|occupant| !occupant.is_settled.load(SeqCst)) {
            occupant.protect(protection);
        }
    }

    /// Runs the future that owns the connection, and ends early if the connection is evicted.
    pub fn until_evicted<F: Future<Output = ()>>(self, connection: F) -> UntilEvicted<F> {
        UntilEvicted { connection, seat: self }
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.protect(Protection::For(IDLE_GRACE));
    }
}

pin_project! {
    pub struct UntilEvicted<F> {
        #[pin]
        connection: F,
        seat: SeatHandle,
    }
}

impl<F: Future<Output = ()>> Future for UntilEvicted<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        // Poll the connection first: newly arrived bytes cancel a pending eviction.
        let polled = this.connection.poll(context);
        let Some(occupant) = &this.seat.0 else { return polled };
        if occupant.is_settled.load(SeqCst) {
            this.seat.0 = None;
            return polled;
        }
        occupant.waker.register(context.waker());
        if occupant.is_evicted.load(SeqCst) { Poll::Ready(()) } else { polled }
    }
}
