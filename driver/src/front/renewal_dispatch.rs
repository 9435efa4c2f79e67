//! Dispatches the lease renewals of all streams to the leader: to the local core, or to a peer in batches.
//!
//! The core confirms all pending renewals with one ReadIndex round. Renewals are idempotent, so a failed renewal is
//! retried, and a leader change abandons every call in flight. Timeouts are enforced by each renewal's stream.
use crate::{CallFailed, Net, Node, PeerCall, PeerResponse, Runtime, node::renewals::Renewal};
use detcd_core::{Input, MemberId, Moment, Reply, Span, seeded};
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
            leadership.changed.run_until_open(dispatcher.run()).await;
            seeded!(
                (),
                node.config().bugs,
                RenewalWaitsForOldLeader = while let Some(done) = dispatcher.calls.next().await {
                    dispatcher.finish_call(done);
                }
            );
            node.inner.renewals.retry_all();
        }
    };
    node.inner.stopping.run_until_open(dispatch).await;
}

/// Limits the calls in flight. A call stops counting at `age_max`, so that stuck calls do not block new calls.
struct InFlightWindow {
    size: usize,
    age_max: Span,
    /// The time at which each call in flight stops counting against the limit, by call number.
    expiry_by_call: BTreeMap<u64, Moment>,
}

impl InFlightWindow {
    fn new(size: usize, age_max: Span) -> InFlightWindow {
        InFlightWindow { size, age_max, expiry_by_call: BTreeMap::new() }
    }

    fn expire(&mut self, now: Moment) {
        while let Some(oldest) = self.expiry_by_call.first_entry().filter(|oldest| *oldest.get() <= now) {
            oldest.remove();
        }
    }

    fn free_slots(&self) -> usize {
        self.size - self.expiry_by_call.len()
    }

    /// The latest time at which a full window frees a slot. `None` if it is not full.
    fn next_slot_at(&self) -> Option<Moment> {
        self.expiry_by_call.values().next().copied().filter(|_| self.free_slots() == 0)
    }
}

enum RenewalCall {
    Local(Renewal),
    /// One renewal, forwarded with etcd's `POST /leases`.
    Single(Renewal),
    Batch(Vec<Renewal>),
}

enum RenewalOutcome {
    /// The TTL, or `None` after a failure.
    Single(Renewal, Option<i64>),
    Batch(Vec<Renewal>, Result<PeerResponse, CallFailed>),
}

/// Sends renewals to one leader. It is replaced when the leader changes.
struct Dispatcher<'a, R: Runtime> {
    node: &'a Node<R>,
    leader: MemberId,
    calls: FuturesUnordered<BoxFuture<'a, (u64, RenewalOutcome)>>,
    last_call_number: u64,
    /// Limits the calls in flight that carry a single renewal.
    single_call_window: InFlightWindow,
    batch_window: InFlightWindow,
    /// Whether renewals are forwarded in batches. False if the leader is this member, etcd, or an older detcd.
    is_batching: bool,
    /// Renewals that a batch returned without a result. Each is retried in a separate call.
    slow_renewals: VecDeque<Renewal>,
    failed_renewals: Vec<Renewal>,
    retry_at: Option<Moment>,
}

impl<'a, R: Runtime> Dispatcher<'a, R> {
    fn new(node: &'a Node<R>, leader: MemberId) -> Self {
        let (config, limits) = (node.config(), node.config().limits);
        let is_local = leader == config.me.id;
        let single_call_window = if is_local {
            // Renewals may fill only half of the core's queues. A renewal older than an election timeout no longer
            // counts: it is waiting for a revocation, outside the queues.
            let size =
                limits.leases.renewals_in_flight.min(limits.requests.inbox.min(limits.requests.pending) / 2);
            InFlightWindow::new(size, config.election_timeout)
        } else {
            InFlightWindow::new(limits.leases.renewal_calls, config.request_timeout())
        };
        Dispatcher {
            node,
            leader,
            calls: FuturesUnordered::new(),
            last_call_number: 0,
            single_call_window,
            batch_window: InFlightWindow::new(limits.leases.renewal_batches, config.heartbeat_interval),
            is_batching: !is_local,
            slow_renewals: VecDeque::new(),
            failed_renewals: Vec::new(),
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
            let at =
                [self.retry_at, self.single_call_window.next_slot_at(), self.batch_window.next_slot_at()]
                    .into_iter()
                    .flatten()
                    .min();
            if at != timer_at {
                timer_at = at;
                timer.set(at.map(|at| rt.sleep_until(at)));
            }
            let is_due = timer.as_mut().as_pin_mut().is_some_and(|timer| timer.poll(cx).is_ready());
            // Not simulated: a timer that expires during this poll, in which the simulated clock stands still.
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
        let batch_len_max = node.config().limits.leases.renewals_forwarded;
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            renewals.retry(std::mem::take(&mut self.failed_renewals));
        }
        let is_local = self.leader == node.config().me.id;
        self.single_call_window.expire(now);
        self.batch_window.expire(now);
        // Send nothing during the backoff: a peer that failed one call would fail the next calls too.
        if self.retry_at.is_some() && !is_local {
            return false;
        }
        while self.single_call_window.free_slots() > 0
            && let Some(renewal) = self.slow_renewals.pop_front()
        {
            if renewals.has_stream(renewal) {
                self.start_call(now, RenewalCall::Single(renewal));
            }
        }
        let free_slots = match self.is_batching {
            true => batch_len_max * usize::from(self.batch_window.free_slots() > 0),
            false => batch_len_max.min(self.single_call_window.free_slots()),
        };
        let batch = renewals.take_unsent(cx, free_slots);
        let is_busy = batch.len() == batch_len_max;
        if !self.is_batching {
            let call = if is_local { RenewalCall::Local } else { RenewalCall::Single };
            batch.into_iter().for_each(|renewal| self.start_call(now, call(renewal)));
        } else if !batch.is_empty() {
            self.start_call(now, RenewalCall::Batch(batch));
        }
        is_busy
    }

    fn start_call(&mut self, now: Moment, call: RenewalCall) {
        self.last_call_number += 1;
        let (node, leader, number) = (self.node, self.leader, self.last_call_number);
        let window = if matches!(call, RenewalCall::Batch(_)) {
            &mut self.batch_window
        } else {
            &mut self.single_call_window
        };
        window.expiry_by_call.insert(number, now + window.age_max);
        self.calls.push(match call {
            RenewalCall::Local(renewal) => {
                Box::pin(async move { (number, renew_locally(node, renewal).await) })
            }
            RenewalCall::Single(renewal) => {
                Box::pin(async move { (number, forward(node, leader, renewal).await) })
            }
            RenewalCall::Batch(batch) => {
                Box::pin(async move { (number, forward_batch(node, leader, batch).await) })
            }
        });
    }

    /// Handles a bounded number of finished calls. Returns true if any call finished, which frees a slot.
    fn finish_calls(&mut self, cx: &mut Context<'_>) -> bool {
        let mut finished = 0;
        while finished < self.node.config().limits.leases.renewals_forwarded
            && let Poll::Ready(Some(done)) = self.calls.poll_next_unpin(cx)
        {
            self.finish_call(done);
            finished += 1;
        }
        finished > 0
    }

    fn finish_call(&mut self, (number, outcome): (u64, RenewalOutcome)) {
        self.single_call_window.expiry_by_call.remove(&number);
        self.batch_window.expiry_by_call.remove(&number);
        let renewals = &self.node.inner.renewals;
        match outcome {
            RenewalOutcome::Single(renewal, Some(ttl)) => renewals.complete(renewal, ttl),
            RenewalOutcome::Single(renewal, None) => self.failed_renewals.push(renewal),
            RenewalOutcome::Batch(batch, Ok(PeerResponse::Renewed(ttls))) if ttls.len() == batch.len() => {
                for (renewal, ttl) in batch.into_iter().zip(ttls) {
                    match ttl {
                        Some(ttl) => renewals.complete(renewal, ttl),
                        None => self.slow_renewals.push_back(renewal),
                    }
                }
            }
            RenewalOutcome::Batch(batch, Err(CallFailed::NotFound)) => {
                self.is_batching = false;
                renewals.retry(batch);
            }
            RenewalOutcome::Batch(batch, _) => self.failed_renewals.extend(batch),
        }
        if !self.failed_renewals.is_empty() && self.retry_at.is_none() {
            self.retry_at = Some(self.node.inner.rt.now() + self.node.config().limits.leases.forward_retry);
        }
    }
}

async fn renew_locally<R: Runtime>(node: &Node<R>, renewal: Renewal) -> RenewalOutcome {
    let ttl = match node
        .inner
        .pending_requests
        .request(|ticket| Input::KeepAlive { ticket, lease: renewal.lease })
        .await
    {
        Ok(Reply::KeepAlive(response)) => Some(response.ttl),
        // Not simulated: another kind of reply; the core responds to a renewal with `KeepAlive` or an error.
        Ok(other) => unreachable!("a renewal was answered with {other:?}"),
        Err(_) => None,
    };
    node.inner.meters.leases_renewed.add(u64::from(ttl > Some(0)));
    RenewalOutcome::Single(renewal, ttl)
}

async fn forward<R: Runtime>(node: &Node<R>, leader: MemberId, renewal: Renewal) -> RenewalOutcome {
    let call = PeerCall::KeepAlive(LeaseKeepAliveRequest { id: renewal.lease });
    let ttl = match node.inner.rt.net().call(leader, call).await {
        Ok(PeerResponse::KeepAlive(response)) => Some(response.ttl),
        Err(CallFailed::NotFound) => Some(0),
        Ok(_) | Err(_) => None,
    };
    RenewalOutcome::Single(renewal, ttl)
}

async fn forward_batch<R: Runtime>(node: &Node<R>, leader: MemberId, batch: Vec<Renewal>) -> RenewalOutcome {
    // Send a batch of one through the single-renewal endpoint, which every leader supports.
    if let [renewal] = batch[..] {
        return forward(node, leader, renewal).await;
    }
    let call = PeerCall::Renew(batch.iter().map(|renewal| renewal.lease).collect());
    let response = node.inner.rt.net().call(leader, call).await;
    RenewalOutcome::Batch(batch, response)
}
