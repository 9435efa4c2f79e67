//! The watch hub owns streams and their watchers, and schedules their work within a budget per turn.
use super::{
    budget::Budget,
    catch_up::CatchUp,
    fan_out::FanOut,
    index::Index,
    interface::{Census, HubConfig, HubInput, Sink, StreamEnd, StreamId, WatcherId},
    reply::{rejected, response},
    stream::Stream,
    sweep::Sweep,
    watcher::{State, Watcher},
};
use crate::{ClientError, KeyRange, Moment, Rng, SeededBug, Span, StateUpdate};
use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    format,
    string::{String, ToString},
    sync::Arc,
};
use bytes::Bytes;
use detcd_proto::etcdserverpb::{WatchCreateRequest, WatchResponse, watch_request::RequestUnion};

/// etcd's cancel reasons for a rejected create request.
pub const RANGE_EMPTY: &str = "mvcc: watcher range is empty";
pub const ID_TAKEN: &str = "mvcc: duplicate watch ID provided on the WatchStream";

/// Shorter progress intervals are raised to this.
const PROGRESS_INTERVAL_MIN: Span = Span::millis(100);
/// Streams that require a leader are closed after this many election timeouts without a leader.
const LEADERLESS_TIMEOUTS: u64 = 3;

/// Work that can take several turns. Nothing else happens until it is done, so no reply can overtake its events.
#[derive(Debug)]
enum Job {
    FanOut(FanOut),
    Sweep(Sweep),
}

#[derive(Debug)]
pub struct Hub {
    pub(super) latest: Arc<StateUpdate>,
    pub(super) streams: BTreeMap<StreamId, Stream>,
    pub(super) index: Index,
    /// Streams that have lagging watchers and can accept a reply.
    pub(super) lagging: BTreeSet<StreamId>,
    pub(super) catch_up: CatchUp,
    /// The number of watchers in all streams, including the lagging watchers.
    watchers: usize,
    pub(super) slow: usize,
    pub(super) config: HubConfig,
    job: Option<Job>,
    /// Inputs that an earlier turn had no budget for.
    waiting: VecDeque<HubInput>,
    require_leader: BTreeSet<StreamId>,
    pub(super) progress_at: Moment,
    leaderless_since: Option<Moment>,
}

impl Hub {
    pub fn new(latest: Arc<StateUpdate>, config: HubConfig, mut rng: Rng, now: Moment) -> Hub {
        let interval = config.progress_interval.max(PROGRESS_INTERVAL_MIN);
        // Add up to 10% jitter, so that members started together do not send progress notifications together.
        let progress_interval = rng.span(interval, Span(interval.0 / 10));
        Hub {
            latest,
            streams: BTreeMap::new(),
            index: Index::new(rng),
            lagging: BTreeSet::new(),
            catch_up: CatchUp::default(),
            watchers: 0,
            slow: 0,
            config: HubConfig { progress_interval, ..config },
            job: None,
            waiting: VecDeque::new(),
            require_leader: BTreeSet::new(),
            progress_at: now + progress_interval,
            leaderless_since: Some(now),
        }
    }

    pub fn watchers(&self) -> usize {
        self.watchers
    }

    /// Whether earlier inputs are unfinished. The caller holds back new inputs meanwhile, which bounds the hub's queue
    /// and keeps lagging watchers and timers from starving.
    pub fn is_busy(&self) -> bool {
        self.job.is_some() || !self.waiting.is_empty()
    }

    pub fn census(&self) -> Census {
        Census { streams: self.streams.len(), watchers: self.watchers, slow: self.slow }
    }

    /// The lengths of all collections and the counts of watchers, by name. All are 0 once every stream is closed and the
    /// hub is not busy.
    pub fn sizes(&self) -> impl Iterator<Item = (&'static str, usize)> {
        // Destructure exhaustively, so that a new field fails to compile until it is measured or ignored here.
        let Hub {
            streams,
            index,
            lagging,
            catch_up,
            watchers,
            slow,
            waiting,
            require_leader,
            job: _,
            latest: _,
            config: _,
            progress_at: _,
            leaderless_since: _,
        } = self;
        [
            ("streams", streams.len()),
            ("lagging", lagging.len()),
            ("slices", catch_up.len()),
            ("watchers", *watchers),
            ("slow", *slow),
            ("waiting", waiting.len()),
            ("require_leader", require_leader.len()),
        ]
        .into_iter()
        .chain(index.sizes())
    }

    /// Handles inputs, serves some slow watchers, and returns when to run next. The work is a small multiple of
    /// `Limits::watch_fan_out_changes`, whatever the inputs.
    pub fn turn(
        &mut self,
        now: Moment,
        mut inputs: impl Iterator<Item = HubInput>,
        sink: &mut impl Sink,
    ) -> Option<Moment> {
        let is_unbounded = self.config.bugs.has(SeededBug::FanOutInOneTurn);
        let budget =
            &mut Budget(if is_unbounded { usize::MAX } else { self.config.limits.watch_fan_out_changes });
        while self.work(now, budget, sink) && !budget.is_spent() {
            let Some(input) = self.waiting.pop_front().or_else(|| inputs.next()) else { break };
            budget.spend(1);
            self.step(now, input, sink);
        }
        self.waiting.extend(inputs);
        if self.is_busy() {
            return Some(now);
        }
        self.serve_lagging(sink);
        while self.start_due(now, sink) && self.work(now, budget, sink) && !budget.is_spent() {}
        if self.is_busy() || !self.lagging.is_empty() || self.catch_up.is_scanning() {
            Some(now)
        } else {
            self.deadline()
        }
    }

    /// Continues the current job until the budget is spent. Returns true if no job is left.
    fn work(&mut self, now: Moment, budget: &mut Budget, sink: &mut impl Sink) -> bool {
        let Some(mut job) = self.job.take() else { return true };
        let is_done = match &mut job {
            Job::FanOut(fan_out) => self.fan_out(fan_out, budget, sink),
            Job::Sweep(sweep) => self.sweep(sweep, now, budget, sink),
        };
        if !is_done {
            self.job = Some(job);
        }
        is_done
    }

    /// Starts the job for an expired no-leader or progress timer. Returns false if no job was started.
    fn start_due(&mut self, now: Moment, sink: &mut impl Sink) -> bool {
        if let Some(&stream) = self.require_leader.first()
            && self.leaderless_end().is_some_and(|end| end <= now)
        {
            self.close(stream);
            sink.end(stream, StreamEnd(ClientError::NoLeader));
        } else if self.progress_at <= now {
            self.job = Some(Job::Sweep(Sweep::progress()));
        }
        self.job.is_some()
    }

    fn deadline(&self) -> Option<Moment> {
        let leader = self.leaderless_end().filter(|_| !self.require_leader.is_empty());
        let progress = (!self.streams.is_empty()).then_some(self.progress_at);
        leader.into_iter().chain(progress).min()
    }

    fn leaderless_end(&self) -> Option<Moment> {
        let limit = self.config.election_timeout.times(LEADERLESS_TIMEOUTS);
        self.leaderless_since.map(|since| since + limit)
    }

    fn step(&mut self, now: Moment, input: HubInput, sink: &mut impl Sink) {
        match input {
            HubInput::StateUpdate(update) => self.update(now, update.is_jump, update),
            HubInput::Skipped(update) => self.update(now, true, update),
            HubInput::Open { stream, require_leader } => {
                self.streams.insert(stream, Stream::default());
                if require_leader {
                    self.require_leader.insert(stream);
                }
            }
            HubInput::Request { stream, request } => match request.request_union {
                Some(RequestUnion::CreateRequest(request)) => self.create(stream, &request, sink),
                Some(RequestUnion::CancelRequest(request)) => self.cancel(stream, request.watch_id, sink),
                Some(RequestUnion::ProgressRequest(_)) => self.progress_request(stream, sink),
                None => {}
            },
            HubInput::Refused { stream, error } => {
                let text = format!("rpc error: code = {:?} desc = {error}", error.code());
                sink.control(stream, rejected(self.latest.view.keyspace.revision(), text));
            }
            HubInput::Room { stream } => {
                let Some(known) = self.streams.get_mut(&stream) else { return };
                known.full = false;
                known.schedule(stream, &mut self.lagging);
            }
            HubInput::Close { stream } => self.close(stream),
        }
    }

    fn update(&mut self, now: Moment, is_jump: bool, update: Arc<StateUpdate>) {
        self.leaderless_since = match update.raft_status.leader {
            Some(_) => None,
            None => self.leaderless_since.or(Some(now)),
        };
        let before = core::mem::replace(&mut self.latest, update);
        let before = &before.view.keyspace;
        if before.compact_revision() != self.latest.view.keyspace.compact_revision() {
            self.catch_up.forget_slices();
        }
        if is_jump {
            self.job = Some(Job::Sweep(Sweep::jump(before.revision())));
        } else if self.watchers > self.slow && !self.latest.changes.is_empty() {
            // Only synced watchers need a fan-out; lagging watchers read the changes from the view.
            self.job = Some(Job::FanOut(FanOut::default()));
        }
    }

    /// Moves a synced watcher to the lagging set. It will catch up from revision `next`.
    pub(super) fn fall_behind(&mut self, (stream_id, id): WatcherId, next: i64) {
        let stream = self.streams.get_mut(&stream_id).expect("a synced watcher's stream is open");
        let watcher = stream.watchers.get_mut(&id).expect("a synced watcher is known");
        watcher.state = State::Lagging { next };
        self.index.remove(&watcher.range, (stream_id, id));
        stream.lagging.insert(id);
        stream.schedule(stream_id, &mut self.lagging);
        self.slow += 1;
    }

    fn create(&mut self, stream_id: StreamId, request: &WatchCreateRequest, sink: &mut impl Sink) {
        let revision = self.latest.view.keyspace.revision();
        let Some(stream) = self.streams.get_mut(&stream_id) else { return };
        let reject = |reason: String| rejected(revision, reason);
        let range = KeyRange::new(key_of(request), request.range_end.clone());
        if request.start_revision < 0 {
            return sink.control(stream_id, reject(ClientError::Compacted.message().into_owned()));
        }
        if range.is_empty() {
            return sink.control(stream_id, reject(RANGE_EMPTY.to_string()));
        }
        let id = match request.watch_id {
            0 => {
                while stream.watchers.contains_key(&stream.next_id) {
                    stream.next_id += 1;
                }
                stream.next_id += 1;
                stream.next_id - 1
            }
            id if stream.watchers.contains_key(&id) => {
                return sink.control(stream_id, reject(ID_TAKEN.to_string()));
            }
            id => id,
        };
        let state = match request.start_revision {
            0 => State::Synced { from: revision + 1 },
            start if start > revision => State::Synced { from: start },
            start => State::Lagging { next: start },
        };
        if let State::Synced { .. } = state {
            self.index.insert(&range, (stream_id, id));
        } else {
            stream.lagging.insert(id);
            stream.schedule(stream_id, &mut self.lagging);
            self.slow += 1;
        }
        if request.start_revision > revision {
            stream.future_starts.insert((request.start_revision, id));
        }
        stream.watchers.insert(id, Watcher::new(request, range, state));
        self.watchers += 1;
        sink.control(stream_id, WatchResponse { created: true, ..response(id, revision) });
    }

    fn cancel(&mut self, stream_id: StreamId, id: i64, sink: &mut impl Sink) {
        let revision = self.latest.view.keyspace.revision();
        let Some(stream) = self.streams.get_mut(&stream_id) else { return };
        // etcd sends no response for an unknown watch ID.
        let Some(watcher) = stream.remove(id) else { return };
        stream.schedule(stream_id, &mut self.lagging);
        self.forget((stream_id, id), &watcher);
        sink.control(stream_id, WatchResponse { canceled: true, ..response(id, revision) });
    }

    fn close(&mut self, id: StreamId) {
        self.require_leader.remove(&id);
        self.lagging.remove(&id);
        self.job = self.streams.remove(&id).map(|stream| Job::Sweep(Sweep::Close { id, stream }));
        if self.streams.is_empty() {
            self.catch_up.forget_slices();
        }
    }

    pub(super) fn forget(&mut self, id: WatcherId, watcher: &Watcher) {
        self.watchers -= 1;
        match watcher.state {
            State::Synced { .. } => self.index.remove(&watcher.range, id),
            State::Lagging { .. } => self.slow -= 1,
            State::Compacted => {}
        }
    }

    /// Responds to a progress request only if every watcher of the stream has caught up to the current revision.
    fn progress_request(&mut self, stream_id: StreamId, sink: &mut impl Sink) {
        let revision = self.latest.view.keyspace.revision();
        let Some(stream) = self.streams.get(&stream_id) else { return };
        let are_current =
            stream.is_current(revision) || self.config.bugs.has(SeededBug::ProgressOvertakesEvents);
        if !stream.watchers.is_empty() && are_current {
            sink.control(stream_id, response(-1, revision));
        }
    }
}

/// The first key of the watched range. An empty key means the smallest key, `\0`.
pub fn key_of(request: &WatchCreateRequest) -> Bytes {
    if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key.clone() }
}
