//! Runs each watch hub on a separate task, and connects the hubs to client streams. A slow watcher fills only its
//! stream's outbox and delays no other stream.
use crate::{
    Runtime,
    budget::{Charge, StreamAccount, UnreadBudget, Waiter},
    load::{
        ShareKey, cost,
        fair_queue::{Bid, Claim, FairQueue},
    },
    observe::{meters::Meters, size_probe::SizeProbe},
    sync::mailbox::{Mailbox, PushError},
    watch::{
        encoder,
        outbox::Outbox,
        owner::{StreamKind, StreamOwner},
        panic_sink::PanicSink,
        updates::{self, Admission, UpdateBacklog},
    },
};
use detcd_core::{
    ClientError, Limits, Moment, Rng, StateUpdate,
    saved::CollectionSizes,
    watch::{
        DeferredEncoding, Events, Hub, HubConfig, HubInput, ResponseSink, SharedReply, StreamCloseReason,
        StreamId, UnencodedEvents, WatcherCounts,
    },
};
use detcd_proto::etcdserverpb::{WatchRequest, WatchResponse};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::poll_fn,
    iter, mem,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
};

pub(crate) enum HubMessage {
    Hub(HubInput),
    /// A request of a call, with its slot in the inbox.
    Admitted(HubInput, Arc<Claim>),
    /// Registers a new watch stream, with the handle through which its client gets responses.
    Open {
        stream: StreamId,
        require_leader: bool,
        owner: ShareKey,
        hub_stream: Weak<HubStream>,
    },
    /// A placeholder for the updates that overflowed the [`UpdateBacklog`]: the hub skips to the newest update.
    SkipToNewest,
    /// Triggers a turn, after which the hub reports its collection sizes to its `SizeProbe`.
    ReportSizes,
}

/// The parts of a hub that other tasks use.
struct HubHandle {
    inbox: Mailbox<HubMessage>,
    /// Admits requests for one turn at a time, fairly by client. A flood of requests therefore waits in its own streams,
    /// and neither fills the inbox nor delays state updates.
    request_slots: FairQueue,
    backlog: UpdateBacklog,
    size_probe: SizeProbe,
}

/// All hubs of a member. Each stream belongs to one of them.
pub struct WatchHubs {
    hubs: Vec<Arc<HubHandle>>,
    next_stream_id: AtomicU64,
    /// Maximum number of event replies that wait for one client.
    replies_max: usize,
    limits: Limits,
    meters: Arc<Meters>,
    unread: Arc<UnreadBudget>,
}

impl WatchHubs {
    pub fn slots_in_use(&self) -> u64 {
        self.hubs.iter().map(|hub| hub.request_slots.in_use()).sum()
    }

    /// Creates the hubs at the initial state `first`. Also returns their event loops, for the caller to run.
    pub fn new<R: Runtime>(
        rt: &R,
        first: &Arc<StateUpdate>,
        config: HubConfig,
        replies_max: usize,
        meters: &Arc<Meters>,
        unread: &Arc<UnreadBudget>,
        rng: &mut Rng,
    ) -> (WatchHubs, Vec<HubLoop<R>>) {
        let limits = config.limits;
        let make = |number| {
            let hub = Hub::new(first.clone(), config, Rng::from_seed(rng.u64()), rt.now());
            HubLoop::new(rt.clone(), hub, limits, meters.clone(), unread.clone(), number == 0)
        };
        let turns: Vec<HubLoop<R>> = (0..limits.watch.hubs).map(make).collect();
        let hubs = turns.iter().map(|hub| hub.handle.clone()).collect();
        let (meters, unread, next_stream_id) = (meters.clone(), unread.clone(), AtomicU64::new(0));
        (WatchHubs { hubs, next_stream_id, replies_max, limits, meters, unread }, turns)
    }

    /// Queues a state update for every hub, and appends the hubs' wakers to `wakers`.
    pub fn publish(&self, update: &Arc<StateUpdate>, wakers: &mut Vec<std::task::Waker>) {
        for hub in &self.hubs {
            let message = match hub.backlog.admit(update) {
                Admission::Queued => HubMessage::Hub(HubInput::StateUpdate(update.clone())),
                Admission::FirstSkipped => HubMessage::SkipToNewest,
                Admission::Skipped => continue,
            };
            wakers.extend(hub.inbox.push_without_wake(message));
        }
    }

    /// The number of messages in the fullest hub inbox.
    pub fn longest_inbox(&self) -> usize {
        self.hubs.iter().map(|hub| hub.inbox.len()).max().unwrap_or_default()
    }

    pub fn request_sizes(&self) {
        for hub in &self.hubs {
            hub.size_probe.request();
            hub.inbox.push_completion(HubMessage::ReportSizes);
        }
    }

    /// The collection sizes of all hubs, added up. `None` until every hub has reported.
    pub fn sizes(&self) -> Option<CollectionSizes> {
        let mut sum = CollectionSizes::new();
        for hub in &self.hubs {
            // Not simulated: a hub that has not reported yet.
            for (name, len) in hub.size_probe.sizes()? {
                *sum.entry(name).or_default() += len;
            }
        }
        Some(sum)
    }

    /// Stops the hubs: each drains its inbox, then closes all its streams.
    pub fn stop(&self) {
        self.hubs.iter().for_each(|hub| hub.inbox.close());
    }

    pub fn open(
        &self,
        require_leader: bool,
        owner: Option<StreamOwner>,
    ) -> Result<Arc<HubStream>, ClientError> {
        let stream = StreamId(self.next_stream_id.fetch_add(1, Ordering::Relaxed));
        let hub = self.hubs[stream.0 as usize % self.hubs.len()].clone();
        let call = owner.as_ref().map(|owner| owner.call.clone());
        let share_key = call.as_ref().map(|call| call.share_key()).unwrap_or_default();
        let account = self.unread.bytes_min.map(|_| self.unread.open_account(share_key.connection));
        let outbox = Outbox::new(self.replies_max, &self.limits, self.meters.clone(), account.clone(), call);
        let hub_stream =
            Arc::new(HubStream { hub, stream, owner, outbox, account, awaits_memory: false.into() });
        let weak = Arc::downgrade(&hub_stream);
        let open = HubMessage::Open { stream, require_leader, owner: share_key, hub_stream: weak };
        hub_stream.hub.inbox.push(open).map_err(to_client_error)?;
        Ok(hub_stream)
    }
}

/// A stream's connection to its hub.
pub struct HubStream {
    hub: Arc<HubHandle>,
    stream: StreamId,
    owner: Option<StreamOwner>,
    pub outbox: Outbox,
    /// The stream's account in the budget for unread responses; `None` without a memory limit.
    pub account: Option<Arc<StreamAccount>>,
    /// The stream is in the queue of that budget.
    awaits_memory: AtomicBool,
}

impl Waiter for HubStream {
    fn on_granted(&self, charge: Charge) {
        self.account.as_ref().and_then(|account| account.replace_prepaid_charge(Some(charge)));
        self.awaits_memory.store(false, Ordering::Relaxed);
        self.notify_room();
    }
}

impl HubStream {
    pub async fn request(&self, request: WatchRequest) -> Result<(), ClientError> {
        self.submit(HubInput::Request { stream: self.stream, request }).await
    }

    /// Queues a rejection in place of a request that the client may not make.
    pub async fn reject_request(&self, reason: ClientError) -> Result<(), ClientError> {
        self.submit(HubInput::CreateRejected { stream: self.stream, error: reason }).await
    }

    async fn submit(&self, input: HubInput) -> Result<(), ClientError> {
        // An internal stream sends few requests, and flow control can suspend its task, which would then keep a slot.
        let Some(StreamOwner { call, kind: StreamKind::Client, .. }) = &self.owner else {
            return self.hub.inbox.push(HubMessage::Hub(input)).map_err(to_client_error);
        };
        call.charge(cost::CALL);
        // Each stream waits with a single request, so the number of streams bounds the queue.
        let slot = self.hub.request_slots.claim(Bid::one_slot(call.share_key()), usize::MAX);
        // Not simulated: a refused claim; this queue has no length limit.
        let mut slot = slot.ok_or_else(|| call.shed())?;
        poll_fn(|cx| slot.poll(cx)).await;
        // The inbox drops a refused message under its lock, where releasing the slot must not wake other streams.
        let slot = Arc::new(slot);
        self.hub.inbox.push(HubMessage::Admitted(input, slot.clone())).map_err(to_client_error)
    }

    /// Charges events to the budget for unread responses. Returns `None` if the budget is exhausted: the stream's
    /// watchers then lag, which costs no memory, until the hub is notified of free space. Beyond the shared limit, the
    /// charge counts for the stream's connection, so that its other streams wait for it.
    fn charge(
        self: &Arc<Self>,
        unread: &UnreadBudget,
        events: &Events,
        ticket: Option<Charge>,
        limits: &Limits,
    ) -> Option<Charge> {
        let bytes = match events.events_to_stream() {
            Some(_) => {
                events.len() * size_of::<detcd_core::store::Change>()
                    + limits.watch.slice_bytes.min(events.size_bytes())
            }
            None => events.size_bytes(),
        } as u64;
        let (used_bytes, bytes_max) = unread.semaphore.usage();
        let connection = self.account.as_ref().filter(|_| used_bytes >= bytes_max).map(|it| it.connection);
        if let (Some(connection), None) = (connection, &ticket) {
            if self.outbox.refuse_unless_idle() {
                return None;
            }
            if !unread.is_small(bytes) {
                let charge = unread.semaphore.try_acquire(connection, bytes);
                if charge.is_none() && !self.awaits_memory.swap(true, Ordering::Relaxed) {
                    unread.semaphore.enqueue(connection, bytes, Arc::downgrade(self) as _);
                }
                return charge;
            }
        }
        Some(unread.semaphore.force_acquire(connection, bytes))
    }

    pub fn notify_room(&self) {
        self.hub.inbox.push_completion(HubMessage::Hub(HubInput::Writable { stream: self.stream }));
    }

    pub fn close(&self) {
        self.owner.iter().for_each(StreamOwner::close);
        self.hub.inbox.push_completion(HubMessage::Hub(HubInput::Close { stream: self.stream }));
    }
}

fn to_client_error(reason: PushError) -> ClientError {
    match reason {
        PushError::Full => ClientError::TooManyRequests,
        PushError::Closed => ClientError::Stopped,
    }
}

struct Outboxes<R> {
    open: BTreeMap<StreamId, Arc<HubStream>>,
    unread: Arc<UnreadBudget>,
    /// The events last charged to the memory budget in this turn. A fan-out offers them to many streams, which share
    /// the charge.
    last_charged: Option<(Events, Arc<Charge>)>,
    /// Streams with new events. They are woken when the hub has finished its batch of inputs, so that each sends all events
    /// of the batch in one write. One write per event and stream would make a hub with many streams fall behind.
    readers: VecDeque<Waker>,
    /// The number and size of the events that were deferred last. The first stream that is offered them pays.
    unpaid_encoding: Option<(usize, usize)>,
    rt: R,
    limits: Limits,
}

impl<R> Outboxes<R> {
    fn owner(&self, stream: StreamId) -> Option<&StreamOwner> {
        self.open.get(&stream)?.owner.as_ref()
    }
}

impl<R: Runtime> ResponseSink for Outboxes<R> {
    fn admit_watcher(&mut self, stream: StreamId) -> Result<(), ClientError> {
        self.owner(stream).map_or(Ok(()), StreamOwner::admit_watcher)
    }

    fn release_watchers(&mut self, stream: StreamId, count: usize) {
        if let Some(owner) = self.owner(stream) {
            owner.release_watchers(count as u64);
        }
    }

    fn charge_catch_up(&mut self, stream: StreamId, changes: usize) {
        if let Some(owner) = self.owner(stream) {
            owner.call.charge(cost::CALL + cost::records_read(changes));
        }
    }

    fn defer_encoding(&mut self, draft: UnencodedEvents) -> Arc<dyn DeferredEncoding> {
        let size = draft.count_and_estimated_bytes();
        let encoding = encoder::start(&self.rt, draft, self.limits, self.unread.bytes_min);
        // Streamed events are encoded on the worker pool, which charges each stream.
        self.unpaid_encoding = encoding.events_to_stream().is_none().then_some(size);
        encoding
    }

    fn try_send_events(&mut self, stream: StreamId, reply: SharedReply) -> Result<(), SharedReply> {
        let Outboxes { open, unread, last_charged, limits, readers, unpaid_encoding, .. } = self;
        // Not simulated: events for a stream that is already closed.
        let Some(hub_stream) = open.get(&stream) else { return Ok(()) };
        let events = &reply.events;
        if let Some((len, bytes)) =
            unpaid_encoding.take_if(|size| *size == (events.len(), events.size_bytes()))
            && let Some(owner) = &hub_stream.owner
        {
            owner.call.charge(cost::records_read(len) + cost::transfer(bytes as u64));
        }
        let charge = match &hub_stream.account {
            Some(account) if !events.is_empty() => {
                let ticket = account.replace_prepaid_charge(None);
                if let Some((_, charge)) =
                    last_charged.as_ref().filter(|(last, _)| last.is_shared_with(events))
                {
                    Some(charge.clone())
                } else if let Some(charge) = hub_stream.charge(unread, events, ticket, limits).map(Arc::new) {
                    // No connection pays for what another has not read.
                    *last_charged = charge.connection.is_none().then(|| (events.clone(), charge.clone()));
                    Some(charge)
                } else {
                    return Err(reply);
                }
            }
            _ => None,
        };
        readers.extend(hub_stream.outbox.push_events(reply, charge)?);
        Ok(())
    }

    fn send_control(&mut self, stream: StreamId, response: WatchResponse) {
        if let Some(hub_stream) = self.open.get(&stream) {
            // The stream may be waiting only for this watcher's events, and small events of others need no memory.
            if response.canceled && hub_stream.awaits_memory.load(Ordering::Relaxed) {
                hub_stream.notify_room();
            }
            hub_stream.outbox.push_control(response);
        }
    }

    fn close_stream(&mut self, stream: StreamId, end: StreamCloseReason) {
        // Not simulated: a stream that is already closed.
        if let Some(hub_stream) = self.open.remove(&stream) {
            hub_stream.owner.iter().for_each(StreamOwner::close);
            hub_stream.outbox.end(end);
        }
    }
}

pub struct HubLoop<R: Runtime> {
    rt: R,
    hub: Hub,
    handle: Arc<HubHandle>,
    /// Maximum number of messages in one turn.
    inputs_max: usize,
    /// Whether this hub hands large updates to a worker thread to be freed. Exactly one hub does.
    frees_large_updates: bool,
    /// The newest update, if it is large and this hub must have it freed on a worker thread.
    large_update: Option<Arc<StateUpdate>>,
    outboxes: Outboxes<R>,
    batch: Vec<HubMessage>,
    closed: Vec<StreamId>,
    /// Streams that may hold a prepaid charge. They are few, because small replies are never prepaid.
    prepaid: BTreeSet<StreamId>,
    meters: Arc<Meters>,
    /// The stream and watcher counts that were last reported to the metrics.
    watcher_counts: WatcherCounts,
    wake: Option<Moment>,
    checks_empty_turns: bool,
}

impl<R: Runtime> HubLoop<R> {
    fn new(
        rt: R,
        hub: Hub,
        limits: Limits,
        meters: Arc<Meters>,
        unread: Arc<UnreadBudget>,
        frees_large_updates: bool,
    ) -> HubLoop<R> {
        let checks_empty_turns = rt.checker().is_some();
        HubLoop {
            outboxes: Outboxes {
                open: BTreeMap::new(),
                readers: VecDeque::new(),
                rt: rt.clone(),
                limits,
                unread,
                last_charged: None,
                unpaid_encoding: None,
            },
            rt,
            hub,
            handle: Arc::new(HubHandle {
                inbox: Mailbox::bounded(limits.watch.inbox),
                request_slots: FairQueue::new(limits.watch.inputs_per_turn.min(limits.watch.inbox / 2) as u64),
                backlog: UpdateBacklog::new(limits.watch.updates_waiting),
                size_probe: SizeProbe::default(),
            }),
            inputs_max: limits.watch.inputs_per_turn,
            frees_large_updates,
            large_update: None,
            batch: Vec::new(),
            closed: Vec::new(),
            prepaid: BTreeSet::new(),
            meters,
            watcher_counts: WatcherCounts::default(),
            wake: None,
            checks_empty_turns,
        }
    }

    /// Runs one turn of the hub. Not inlined, to keep `poll` small: most polls find no turn due.
    #[inline(never)]
    fn take_turn(&mut self, now: Moment) {
        if !self.hub.is_busy() && !self.outboxes.readers.is_empty() {
            return self.wake_readers();
        }
        for message in &mut self.batch {
            if let HubMessage::Hub(HubInput::StateUpdate(_)) = message {
                self.handle.backlog.note_dequeued();
            } else if let HubMessage::SkipToNewest = message
                && let Some(newest) = self.handle.backlog.take_newest()
            {
                *message = HubMessage::Hub(HubInput::UpdatesSkipped(newest));
            }
            match message {
                HubMessage::Hub(HubInput::StateUpdate(update) | HubInput::UpdatesSkipped(update))
                    if self.frees_large_updates =>
                {
                    let is_large = update.changes.len() > self.outboxes.limits.watch.fan_out_changes;
                    if let Some(previous) =
                        mem::replace(&mut self.large_update, is_large.then(|| update.clone()))
                    {
                        updates::free_on_worker(&self.rt, previous);
                    }
                }
                HubMessage::Open { stream, hub_stream, .. } => {
                    self.outboxes.open.extend(hub_stream.upgrade().map(|hub_stream| (*stream, hub_stream)));
                }
                HubMessage::Hub(HubInput::Close { stream }) => self.closed.push(*stream),
                HubMessage::Hub(HubInput::Writable { stream }) => {
                    self.prepaid.insert(*stream);
                }
                HubMessage::Hub(_)
                | HubMessage::Admitted(..)
                | HubMessage::SkipToNewest
                | HubMessage::ReportSizes => {}
            }
        }
        let inputs = self.batch.drain(..).filter_map(|message| match message {
            HubMessage::Open { stream, require_leader, owner, .. } => {
                Some(HubInput::Open { stream, require_leader, owner })
            }
            HubMessage::Hub(input) => Some(input),
            HubMessage::Admitted(input, _slot) => Some(input),
            HubMessage::SkipToNewest | HubMessage::ReportSizes => None,
        });
        self.wake = self.hub.turn(now, inputs, &mut self.outboxes);
        if self.checks_empty_turns && self.wake.is_none_or(|wake| wake > now) {
            self.hub.turn(now, iter::empty(), &mut PanicSink);
        }
        self.update_metrics();
        if self.hub.is_busy() {
            return;
        }
        self.outboxes.last_charged = None;
        self.release_unused_charges();
        self.wake_readers();
        for stream in self.closed.drain(..) {
            self.outboxes.open.remove(&stream);
        }
        self.handle.size_probe.measure_if_requested(|| {
            let sizes = self.hub.collection_sizes().chain([("outboxes", self.outboxes.open.len())]);
            sizes.map(|(name, len)| (format!("watch.{name}"), len)).collect()
        });
    }

    /// The watcher that waited for a charge may have been cancelled or compacted since. Its stream can stay idle
    /// indefinitely, while other responses wait for the memory.
    fn release_unused_charges(&mut self) {
        self.prepaid.retain(|stream| {
            let account = self.outboxes.open.get(stream).and_then(|hub_stream| hub_stream.account.as_ref());
            let Some(account) = account else { return false };
            if !self.hub.has_lagging_watchers(*stream) {
                account.replace_prepaid_charge(None);
            }
            account.has_prepaid_charge()
        });
    }

    fn wake_readers(&mut self) {
        let Outboxes { readers, limits, .. } = &mut self.outboxes;
        iter::from_fn(|| readers.pop_front()).take(limits.watch.fan_out_changes).for_each(Waker::wake);
    }

    /// Whether the last batch of messages needs another turn.
    fn is_busy(&self) -> bool {
        self.hub.is_busy() || !self.outboxes.readers.is_empty()
    }

    fn update_metrics(&mut self) {
        let watcher_counts = self.hub.watcher_counts();
        // Skip the update if possible: most turns change no count, and all hubs share these metrics.
        if watcher_counts == self.watcher_counts {
            return;
        }
        let previous = mem::replace(&mut self.watcher_counts, watcher_counts);
        for (meter, old, new) in [
            (&self.meters.watch_streams, previous.streams, watcher_counts.streams),
            (&self.meters.watchers, previous.watchers, watcher_counts.watchers),
            (&self.meters.watchers_slow, previous.slow_watchers, watcher_counts.slow_watchers),
        ] {
            meter.add(new as u64);
            meter.sub(old as u64);
        }
    }

    /// Like [`crate::member::event_loop::EventLoop::poll`], for this hub.
    pub fn poll(&mut self, mut now: Moment, cx: &mut Context<'_>) -> Poll<Option<Moment>> {
        if self.is_busy() {
            self.take_turn(self.rt.now());
            return Poll::Pending;
        }
        match self.handle.inbox.poll_batch(cx, &mut self.batch, self.inputs_max) {
            Poll::Ready(false) => return Poll::Ready(None),
            Poll::Ready(true) => {}
            Poll::Pending => match self.wake {
                Some(wake) if wake <= now => now = self.rt.now(),
                wake => return Poll::Ready(Some(wake.unwrap_or(Moment(u64::MAX)))),
            },
        }
        self.take_turn(now);
        Poll::Pending
    }

    pub fn stop(self) {
        for (_, hub_stream) in self.outboxes.open {
            hub_stream.outbox.end(StreamCloseReason(ClientError::Stopped));
        }
    }
}

pub async fn run<R: Runtime>(mut hub: HubLoop<R>) {
    let inbox = hub.handle.inbox.clone();
    while hub.is_busy() || inbox.recv_until(&hub.rt, hub.wake, &mut hub.batch, hub.inputs_max).await {
        let now = hub.rt.now();
        hub.take_turn(now);
        // Yield if more work is due: the next turn would otherwise run in the same poll.
        if hub.is_busy() || hub.wake.is_some_and(|wake| wake <= now) || inbox.len() > 0 {
            hub.rt.yield_now().await;
        }
    }
    hub.stop();
}
