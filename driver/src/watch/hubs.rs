//! Runs each watch hub on a separate task, and connects the hubs to client streams. A slow watcher fills only its
//! stream's outbox and delays no other stream.
use crate::{
    Runtime,
    budget::{Account, Charge, Unread, Waiter},
    observe::{meters::Meters, size_probe::SizeProbe},
    sync::mailbox::{Mailbox, Refused},
    watch::{
        encoder,
        outbox::Outbox,
        updates::{self, Admission, Backlog},
    },
};
use detcd_core::{
    ClientError, Limits, Moment, Rng, StateUpdate,
    saved::Sizes,
    watch::{
        Census, Deferred, Draft, Events, Hub, HubConfig, HubInput, SharedReply, Sink, StreamEnd, StreamId,
    },
};
use detcd_proto::etcdserverpb::{WatchRequest, WatchResponse};
use std::{
    collections::{BTreeMap, VecDeque},
    iter, mem,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
};

pub(crate) enum HubMessage {
    Hub(HubInput),
    /// Registers a new watch stream, with the handle through which its client gets responses.
    Open {
        stream: StreamId,
        require_leader: bool,
        outlet: Weak<HubStream>,
    },
    /// A placeholder for the updates that overflowed the [`UpdateBacklog`]: the hub skips to the newest update.
    Skip,
    /// Triggers a turn, after which the hub reports its collection sizes to its `SizeProbe`.
    Measure,
}

/// All hubs of a member. Each stream belongs to one of them.
#[derive(Clone)]
pub struct WatchHubs {
    hubs: Arc<[Mailbox<HubMessage>]>,
    backlogs: Arc<[Arc<Backlog>]>,
    size_probes: Arc<[SizeProbe]>,
    streams: Arc<AtomicU64>,
    /// Maximum number of event replies that wait for one client.
    replies_max: usize,
    limits: Limits,
    meters: Arc<Meters>,
    unread: Arc<Unread>,
}

impl WatchHubs {
    /// Creates the hubs at the initial state `first`. Also returns their event loops, for the caller to run.
    pub fn new<R: Runtime>(
        rt: &R,
        first: &Arc<StateUpdate>,
        config: HubConfig,
        replies_max: usize,
        meters: &Arc<Meters>,
        unread: &Arc<Unread>,
        rng: &mut Rng,
    ) -> (WatchHubs, Vec<HubTurns<R>>) {
        let limits = config.limits;
        let make = |number| {
            let hub = Hub::new(first.clone(), config, Rng::from_seed(rng.u64()), rt.now());
            HubTurns::new(rt.clone(), hub, limits, meters.clone(), unread.clone(), number == 0)
        };
        let turns: Vec<HubTurns<R>> = (0..limits.watch_hubs).map(make).collect();
        let backlogs = turns.iter().map(|hub| hub.backlog.clone()).collect();
        let hubs = turns.iter().map(|hub| hub.inbox.clone()).collect();
        let size_probes = turns.iter().map(|hub| hub.size_probe.clone()).collect();
        (
            WatchHubs {
                hubs,
                backlogs,
                size_probes,
                streams: Arc::default(),
                replies_max,
                limits,
                meters: meters.clone(),
                unread: unread.clone(),
            },
            turns,
        )
    }

    /// Queues a state update for every hub, and appends the hubs' wakers to `wakers`.
    pub fn publish(&self, update: &Arc<StateUpdate>, wakers: &mut Vec<std::task::Waker>) {
        for (hub, backlog) in self.hubs.iter().zip(self.backlogs.iter()) {
            let message = match backlog.admit(update) {
                Admission::Queued => HubMessage::Hub(HubInput::StateUpdate(update.clone())),
                Admission::FirstSkipped => HubMessage::Skip,
                Admission::Skipped => continue,
            };
            wakers.extend(hub.push_unwoken(message));
        }
    }

    /// The number of messages in the fullest hub inbox.
    pub fn longest_inbox(&self) -> usize {
        self.hubs.iter().map(Mailbox::len).max().unwrap_or_default()
    }

    pub fn ask_for_sizes(&self) {
        for (hub, probe) in self.hubs.iter().zip(self.size_probes.iter()) {
            probe.ask();
            hub.push_completion(HubMessage::Measure);
        }
    }

    /// The collection sizes of all hubs, added up. `None` until every hub has reported.
    pub fn sizes(&self) -> Option<Sizes> {
        let mut sum = Sizes::new();
        for probe in self.size_probes.iter() {
            for (name, len) in probe.sizes()? {
                *sum.entry(name).or_default() += len;
            }
        }
        Some(sum)
    }

    /// Stops the hubs: each drains its inbox, then closes all its streams.
    pub fn stop(&self) {
        for hub in self.hubs.iter() {
            hub.close();
        }
    }

    pub(crate) fn open(&self, require_leader: bool) -> Result<Arc<HubStream>, ClientError> {
        let stream = StreamId(self.streams.fetch_add(1, Ordering::Relaxed));
        let hub = self.hubs[stream.0 as usize % self.hubs.len()].clone();
        let account = self.unread.max.map(|_| self.unread.open());
        let outbox = Outbox::new(self.replies_max, &self.limits, self.meters.clone(), account.clone());
        let outlet = Arc::new(HubStream { hub, stream, outbox, account });
        outlet
            .hub
            .push(HubMessage::Open { stream, require_leader, outlet: Arc::downgrade(&outlet) })
            .map_err(error)?;
        Ok(outlet)
    }
}

/// A stream's connection to its hub.
pub(crate) struct HubStream {
    hub: Mailbox<HubMessage>,
    stream: StreamId,
    pub outbox: Outbox,
    /// The stream's account in the budget for unread responses; `None` without a memory limit.
    pub account: Option<Arc<Account>>,
}

impl Waiter for HubStream {
    fn granted(&self, charge: Charge) {
        self.account.as_ref().and_then(|account| account.replace_ticket(Some(charge)));
        self.has_room();
    }
}

impl HubStream {
    pub fn request(&self, request: WatchRequest) -> Result<(), ClientError> {
        self.hub.push(HubMessage::Hub(HubInput::Request { stream: self.stream, request })).map_err(error)
    }

    /// Queues a rejection in place of a request that the client may not make.
    pub fn reject_request(&self, why: ClientError) -> Result<(), ClientError> {
        self.hub.push(HubMessage::Hub(HubInput::Refused { stream: self.stream, error: why })).map_err(error)
    }

    /// Charges events to the budget for unread responses. Returns `None` if the budget is exhausted: the stream's
    /// watchers then lag, which costs no memory, until the hub is notified of free space.
    fn charge(
        self: &Arc<Self>,
        unread: &Unread,
        events: &Events,
        ticket: Option<Charge>,
        limits: &Limits,
    ) -> Option<Charge> {
        let bytes = match events.streamed() {
            Some(_) => {
                events.len() * size_of::<detcd_core::store::Change>()
                    + limits.watch_slice_bytes.min(events.size())
            }
            None => events.size(),
        } as u64;
        if ticket.is_none() {
            if let Some(charge) = unread.credit.try_take(bytes) {
                return Some(charge);
            }
            if self.outbox.refuse_unless_idle() {
                return None;
            }
            if !unread.is_small(bytes) {
                unread.credit.enqueue(bytes, Arc::downgrade(self) as _);
                return None;
            }
        }
        Some(unread.credit.force(bytes))
    }

    pub fn has_room(&self) {
        self.hub.push_completion(HubMessage::Hub(HubInput::Room { stream: self.stream }));
    }

    pub fn close(&self) {
        self.hub.push_completion(HubMessage::Hub(HubInput::Close { stream: self.stream }));
    }
}

fn error(why: Refused) -> ClientError {
    match why {
        Refused::Full => ClientError::TooManyRequests,
        Refused::Closed => ClientError::Stopped,
    }
}

struct Outboxes<R> {
    open: BTreeMap<StreamId, Arc<HubStream>>,
    unread: Arc<Unread>,
    /// The events last charged to the memory budget in this turn. A fan-out offers them to many streams, which share
    /// the charge.
    charged: Option<(Events, Arc<Charge>)>,
    /// Streams with new events. They are woken when the hub has finished its batch of inputs, so that each sends all events
    /// of the batch in one write. One write per event and stream would make a hub with many streams fall behind.
    readers: VecDeque<Waker>,
    rt: R,
    limits: Limits,
}

impl<R: Runtime> Sink for Outboxes<R> {
    fn defer(&mut self, draft: Draft) -> Arc<dyn Deferred> {
        encoder::start(&self.rt, draft, self.limits, self.unread.max)
    }

    fn offer(&mut self, stream: StreamId, reply: SharedReply) -> Result<(), SharedReply> {
        let Outboxes { open, unread, charged, limits, readers, .. } = self;
        let Some(outlet) = open.get(&stream) else { return Ok(()) };
        let events = &reply.events;
        let charge = match &outlet.account {
            Some(account) if !events.is_empty() => {
                let ticket = account.replace_ticket(None);
                if !charged.as_ref().is_some_and(|(last, _)| last.is_shared_with(events)) {
                    let Some(charge) = outlet.charge(unread, events, ticket, limits) else {
                        return Err(reply);
                    };
                    *charged = Some((events.clone(), Arc::new(charge)));
                }
                charged.as_ref().map(|(_, charge)| charge.clone())
            }
            _ => None,
        };
        readers.extend(outlet.outbox.events(reply, charge)?);
        Ok(())
    }

    fn control(&mut self, stream: StreamId, response: WatchResponse) {
        if let Some(outlet) = self.open.get(&stream) {
            outlet.outbox.control(response);
        }
    }

    fn end(&mut self, stream: StreamId, end: StreamEnd) {
        if let Some(outlet) = self.open.remove(&stream) {
            outlet.outbox.end(end);
        }
    }
}

/// The sink for the simulator's extra empty turn. Panics on any output, since the previous turn should have sent it.
struct Silence;

impl Sink for Silence {
    fn defer(&mut self, draft: Draft) -> Arc<dyn Deferred> {
        panic!("left for the next input: {draft:?}")
    }

    fn offer(&mut self, _: StreamId, reply: SharedReply) -> Result<(), SharedReply> {
        panic!("left for the next input: {reply:?}")
    }

    fn control(&mut self, _: StreamId, response: WatchResponse) {
        panic!("left for the next input: {response:?}")
    }

    fn end(&mut self, _: StreamId, end: StreamEnd) {
        panic!("left for the next input: {end:?}")
    }
}

pub struct HubTurns<R: Runtime> {
    rt: R,
    hub: Hub,
    inbox: Mailbox<HubMessage>,
    /// Maximum number of messages in one turn.
    inputs_max: usize,
    backlog: Arc<Backlog>,
    /// Whether this hub hands large updates to a worker thread to be freed. Exactly one hub does.
    retires: bool,
    /// The newest update, if it is large and this hub must have it freed on a worker thread.
    large: Option<Arc<StateUpdate>>,
    outboxes: Outboxes<R>,
    batch: Vec<HubMessage>,
    closed: Vec<StreamId>,
    meters: Arc<Meters>,
    /// The stream and watcher counts that were last reported to the metrics.
    census: Census,
    wake: Option<Moment>,
    repeats: bool,
    size_probe: SizeProbe,
}

impl<R: Runtime> HubTurns<R> {
    fn new(
        rt: R,
        hub: Hub,
        limits: Limits,
        meters: Arc<Meters>,
        unread: Arc<Unread>,
        retires: bool,
    ) -> HubTurns<R> {
        let repeats = rt.repeats_turns();
        HubTurns {
            outboxes: Outboxes {
                open: BTreeMap::new(),
                readers: VecDeque::new(),
                rt: rt.clone(),
                limits,
                unread,
                charged: None,
            },
            rt,
            hub,
            inbox: Mailbox::bounded(limits.watch_inbox),
            inputs_max: limits.watch_inputs_per_turn,
            backlog: Arc::new(Backlog::new(limits.watch_updates_waiting)),
            retires,
            large: None,
            batch: Vec::new(),
            closed: Vec::new(),
            meters,
            census: Census::default(),
            wake: None,
            repeats,
            size_probe: SizeProbe::default(),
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
                self.backlog.note_taken();
            } else if let HubMessage::Skip = message
                && let Some(newest) = self.backlog.take_newest()
            {
                *message = HubMessage::Hub(HubInput::Skipped(newest));
            }
            match message {
                HubMessage::Hub(HubInput::StateUpdate(update) | HubInput::Skipped(update))
                    if self.retires =>
                {
                    let is_large = update.changes.len() > self.outboxes.limits.watch_fan_out_changes;
                    if let Some(before) = mem::replace(&mut self.large, is_large.then(|| update.clone())) {
                        updates::retire(&self.rt, before);
                    }
                }
                HubMessage::Open { stream, outlet, .. } => {
                    self.outboxes.open.extend(outlet.upgrade().map(|outlet| (*stream, outlet)));
                }
                HubMessage::Hub(HubInput::Close { stream }) => self.closed.push(*stream),
                HubMessage::Hub(_) | HubMessage::Skip | HubMessage::Measure => {}
            }
        }
        let inputs = self.batch.drain(..).filter_map(|message| match message {
            HubMessage::Open { stream, require_leader, .. } => {
                Some(HubInput::Open { stream, require_leader })
            }
            HubMessage::Hub(input) => Some(input),
            HubMessage::Skip | HubMessage::Measure => None,
        });
        self.wake = self.hub.turn(now, inputs, &mut self.outboxes);
        if self.repeats && self.wake.is_none_or(|wake| wake > now) {
            self.hub.turn(now, iter::empty(), &mut Silence);
        }
        self.count();
        if self.hub.is_busy() {
            return;
        }
        self.outboxes.charged = None;
        self.wake_readers();
        for stream in self.closed.drain(..) {
            self.outboxes.open.remove(&stream);
        }
        self.size_probe.answer(|| {
            let sizes = self.hub.sizes().chain([("outboxes", self.outboxes.open.len())]);
            sizes.map(|(name, len)| (format!("watch.{name}"), len)).collect()
        });
    }

    fn wake_readers(&mut self) {
        let Outboxes { readers, limits, .. } = &mut self.outboxes;
        iter::from_fn(|| readers.pop_front()).take(limits.watch_fan_out_changes).for_each(Waker::wake);
    }

    /// Whether the last batch of messages needs another turn.
    fn is_busy(&self) -> bool {
        self.hub.is_busy() || !self.outboxes.readers.is_empty()
    }

    fn count(&mut self) {
        let census = self.hub.census();
        // Skip the update if possible: most turns change no count, and all hubs share these metrics.
        if census == self.census {
            return;
        }
        let before = mem::replace(&mut self.census, census);
        for (meter, old, new) in [
            (&self.meters.watch_streams, before.streams, census.streams),
            (&self.meters.watchers, before.watchers, census.watchers),
            (&self.meters.watchers_slow, before.slow, census.slow),
        ] {
            meter.add(new as u64);
            meter.sub(old as u64);
        }
    }

    /// Like [`crate::member::turn::Turns::poll`], for this hub.
    pub fn poll(&mut self, mut now: Moment, cx: &mut Context<'_>) -> Poll<Option<Moment>> {
        if self.is_busy() {
            self.take_turn(self.rt.now());
            return Poll::Pending;
        }
        match self.inbox.poll_batch(cx, &mut self.batch, self.inputs_max) {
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
        for (_, outlet) in self.outboxes.open {
            outlet.outbox.end(StreamEnd(ClientError::Stopped));
        }
    }
}

pub async fn run<R: Runtime>(mut hub: HubTurns<R>) {
    let inbox = hub.inbox.clone();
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
