//! Dispatches the lease renewals of all streams to the leader: to the local core, or to a peer in batches.
//!
//! The core confirms all pending renewals with one ReadIndex round. Renewals are idempotent, so a failed renewal is
//! retried, and a leader change abandons every call in flight. Timeouts are enforced by each renewal's stream.
use super::lease::RETRY_PAUSE;
use crate::{CallFailed, Net, Node, PeerAnswer, PeerCall, Runtime, node::renewals::Renewal};
use detcd_core::{Input, MemberId, Moment, Reply, SeededBug, Span};
use detcd_proto::etcdserverpb::LeaseKeepAliveRequest;
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use std::{
    collections::{BTreeMap, VecDeque},
    future::{Future, poll_fn},
    pin::pin,
    task::{Context, Poll},
};

pub(crate) async fn run<R: Runtime>(node: Node<R>) {
    let dispatch = async {
        loop {
            let leadership = node.inner.latest_state.leadership();
            let Some(leader) = leadership.leader else {
                leadership.changed.wait().await;
                continue;
            };
            let mut dispatcher = Dispatcher::new(&node, leader);
            leadership.changed.or_open(dispatcher.run()).await;
            if node.config().bugs.has(SeededBug::RenewalWaitsForOldLeader) {
                while let Some(done) = dispatcher.calls.next().await {
                    dispatcher.finish(done);
                }
            }
            node.inner.renewals.retry_all();
        }
    };
    node.inner.stopping.or_open(dispatch).await;
}

/// Limits the calls in flight. A call stops counting at `age_max`, so that stuck calls do not block new calls.
struct Window {
    size: usize,
    age_max: Span,
    /// The time at which each call in flight stops counting against the limit, by call number.
    counted: BTreeMap<u64, Moment>,
}

impl Window {
    fn new(size: usize, age_max: Span) -> Window {
        Window { size, age_max, counted: BTreeMap::new() }
    }

    fn expire(&mut self, now: Moment) {
        while let Some(oldest) = self.counted.first_entry().filter(|oldest| *oldest.get() <= now) {
            oldest.remove();
        }
    }

    fn room(&self) -> usize {
        self.size - self.counted.len()
    }

    /// The latest time at which a full window frees a slot. `None` if it is not full.
    fn opens(&self) -> Option<Moment> {
        self.counted.values().next().copied().filter(|_| self.room() == 0)
    }
}

enum Call {
    Core(Renewal),
    /// One renewal, forwarded with etcd's `POST /leases`.
    Single(Renewal),
    Batch(Vec<Renewal>),
}

enum Outcome {
    /// The TTL, or `None` after a failure.
    One(Renewal, Option<i64>),
    Batch(Vec<Renewal>, Result<PeerAnswer, CallFailed>),
}

/// Sends renewals to one leader. It is replaced when the leader changes.
struct Dispatcher<'a, R: Runtime> {
    node: &'a Node<R>,
    leader: MemberId,
    calls: FuturesUnordered<BoxFuture<'a, (u64, Outcome)>>,
    last_call: u64,
    /// Limits the calls in flight that carry a single renewal.
    singles: Window,
    batches: Window,
    /// Whether renewals are forwarded in batches. False if the leader is this member, etcd, or an older detcd.
    is_batching: bool,
    /// Renewals that a batch returned without a result. Each is retried in a separate call.
    slow: VecDeque<Renewal>,
    failed: Vec<Renewal>,
    retry_at: Option<Moment>,
}

impl<'a, R: Runtime> Dispatcher<'a, R> {
    fn new(node: &'a Node<R>, leader: MemberId) -> Self {
        let (config, limits) = (node.config(), node.config().limits);
        let is_local = leader == config.me.id;
        let singles = if is_local {
            // Renewals may fill only half of the core's queues. A renewal older than an election timeout no longer
            // counts: it is waiting for a revocation, outside the queues.
            let size = limits.lease_renewals_in_flight.min(limits.inbox.min(limits.requests_waiting) / 2);
            Window::new(size, config.election_timeout)
        } else {
            Window::new(limits.lease_renewal_calls, config.request_timeout())
        };
        Dispatcher {
            node,
            leader,
            calls: FuturesUnordered::new(),
            last_call: 0,
            singles,
            batches: Window::new(limits.lease_renewal_batches, config.heartbeat_interval),
            is_batching: !is_local,
            slow: VecDeque::new(),
            failed: Vec::new(),
            retry_at: None,
        }
    }

    /// Dispatches renewals until the future is dropped.
    async fn run(&mut self) {
        let rt = &self.node.inner.rt;
        let (mut timer, mut timer_at) = (pin!(None), None);
        poll_fn(|cx| {
            // Start new calls before polling `calls`, because a new call makes no progress until it is polled.
            let is_busy = self.start_calls(cx) | self.finish_calls(cx);
            let at = [self.retry_at, self.singles.opens(), self.batches.opens()].into_iter().flatten().min();
            if at != timer_at {
                timer_at = at;
                timer.set(at.map(|at| rt.sleep_until(at)));
            }
            let is_due = timer.as_mut().as_pin_mut().is_some_and(|timer| timer.poll(cx).is_ready());
            if is_due {
                timer_at = None;
                timer.set(None);
            }
            if is_busy || is_due {
                cx.waker().wake_by_ref();
            }
            Poll::<()>::Pending
        })
        .await
    }

    /// Starts a bounded number of renewals. True if more may be ready.
    fn start_calls(&mut self, cx: &Context<'_>) -> bool {
        let node = self.node;
        let (renewals, now) = (&node.inner.renewals, node.inner.rt.now());
        let slice = node.config().limits.lease_renewals_forwarded;
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            renewals.retry(std::mem::take(&mut self.failed));
        }
        let is_local = self.leader == node.config().me.id;
        self.singles.expire(now);
        self.batches.expire(now);
        // Send nothing during the backoff: a peer that failed one call would fail the next calls too.
        if self.retry_at.is_some() && !is_local {
            return false;
        }
        while self.singles.room() > 0
            && let Some(renewal) = self.slow.pop_front()
        {
            if renewals.is_wanted(renewal) {
                self.start(now, Call::Single(renewal));
            }
        }
        let room = match self.is_batching {
            true => slice * usize::from(self.batches.room() > 0),
            false => slice.min(self.singles.room()),
        };
        let taken = renewals.take(cx, room);
        let is_busy = taken.len() == slice;
        if !self.is_batching {
            let call = if is_local { Call::Core } else { Call::Single };
            taken.into_iter().for_each(|renewal| self.start(now, call(renewal)));
        } else if !taken.is_empty() {
            self.start(now, Call::Batch(taken));
        }
        is_busy
    }

    fn start(&mut self, now: Moment, call: Call) {
        self.last_call += 1;
        let (node, leader, number) = (self.node, self.leader, self.last_call);
        let window = if matches!(call, Call::Batch(_)) { &mut self.batches } else { &mut self.singles };
        window.counted.insert(number, now + window.age_max);
        self.calls.push(match call {
            Call::Core(renewal) => Box::pin(async move { (number, ask_core(node, renewal).await) }),
            Call::Single(renewal) => Box::pin(async move { (number, forward(node, leader, renewal).await) }),
            Call::Batch(batch) => Box::pin(async move { (number, forward_all(node, leader, batch).await) }),
        });
    }

    /// Handles a bounded number of finished calls. Returns true if any call finished, which frees a slot.
    fn finish_calls(&mut self, cx: &mut Context<'_>) -> bool {
        let mut finished = 0;
        while finished < self.node.config().limits.lease_renewals_forwarded
            && let Poll::Ready(Some(done)) = self.calls.poll_next_unpin(cx)
        {
            self.finish(done);
            finished += 1;
        }
        finished > 0
    }

    fn finish(&mut self, (number, outcome): (u64, Outcome)) {
        self.singles.counted.remove(&number);
        self.batches.counted.remove(&number);
        let renewals = &self.node.inner.renewals;
        match outcome {
            Outcome::One(renewal, Some(ttl)) => renewals.answer(renewal, ttl),
            Outcome::One(renewal, None) => self.failed.push(renewal),
            Outcome::Batch(batch, Ok(PeerAnswer::Renewed(ttls))) if ttls.len() == batch.len() => {
                for (renewal, ttl) in batch.into_iter().zip(ttls) {
                    match ttl {
                        Some(ttl) => renewals.answer(renewal, ttl),
                        None => self.slow.push_back(renewal),
                    }
                }
            }
            Outcome::Batch(batch, Err(CallFailed::NotFound)) => {
                self.is_batching = false;
                renewals.retry(batch);
            }
            Outcome::Batch(batch, _) => self.failed.extend(batch),
        }
        if !self.failed.is_empty() && self.retry_at.is_none() {
            self.retry_at = Some(self.node.inner.rt.now() + RETRY_PAUSE);
        }
    }
}

async fn ask_core<R: Runtime>(node: &Node<R>, renewal: Renewal) -> Outcome {
    let ttl = match node.inner.pending.ask(|ticket| Input::KeepAlive { ticket, lease: renewal.lease }).await {
        Ok(Reply::KeepAlive(response)) => Some(response.ttl),
        Ok(other) => unreachable!("a renewal was answered with {other:?}"),
        Err(_) => None,
    };
    node.inner.meters.leases_renewed.add(u64::from(ttl > Some(0)));
    Outcome::One(renewal, ttl)
}

async fn forward<R: Runtime>(node: &Node<R>, leader: MemberId, renewal: Renewal) -> Outcome {
    let call = PeerCall::KeepAlive(LeaseKeepAliveRequest { id: renewal.lease });
    let ttl = match node.inner.rt.net().call(leader, call).await {
        Ok(PeerAnswer::KeepAlive(response)) => Some(response.ttl),
        Err(CallFailed::NotFound) => Some(0),
        Ok(_) | Err(_) => None,
    };
    Outcome::One(renewal, ttl)
}

async fn forward_all<R: Runtime>(node: &Node<R>, leader: MemberId, batch: Vec<Renewal>) -> Outcome {
    // Send a batch of one through the single-renewal endpoint, which every leader supports.
    if let [renewal] = batch[..] {
        return forward(node, leader, renewal).await;
    }
    let call = PeerCall::Renew(batch.iter().map(|renewal| renewal.lease).collect());
    let answer = node.inner.rt.net().call(leader, call).await;
    Outcome::Batch(batch, answer)
}
