//! The hub: streams, their watchers, and which events they receive.
use super::{
    catch_up::{self, Slice},
    events::{Encodings, Events, Selection},
    index::Index,
    interface::{Census, HubConfig, HubInput, Sink, StreamEnd, StreamId, WatcherId},
    reply::{SharedReply, rejected, response},
    watcher::{State, Watcher},
};
use crate::{ClientError, KeyRange, Moment, Rng, SeededBug, Span, StateUpdate, store::Change};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::{String, ToString},
    sync::Arc,
    vec,
    vec::Vec,
};
use bytes::Bytes;
use detcd_proto::etcdserverpb::{WatchCreateRequest, WatchResponse, watch_request::RequestUnion};

/// Why a watcher is refused, in etcd's words.
pub const RANGE_EMPTY: &str = "mvcc: watcher range is empty";
pub const ID_TAKEN: &str = "mvcc: duplicate watch ID provided on the WatchStream";

#[derive(Debug, Default)]
struct Stream {
    watchers: BTreeMap<i64, Watcher>,
    /// The slow watchers.
    lagging: BTreeSet<i64>,
    /// The slow watcher served last. The next one comes after it.
    last_served: Option<i64>,
    next_id: i64,
    /// The stream refused a reply and has not asked for more since.
    full: bool,
    require_leader: bool,
}

impl Stream {
    fn next_lagging(&self) -> Option<i64> {
        use core::ops::Bound::{Excluded, Unbounded};
        let behind = self.last_served.map_or(Unbounded, Excluded);
        self.lagging.range((behind, Unbounded)).next().or_else(|| self.lagging.first()).copied()
    }

    /// Enters the stream among those that can be served, or removes it.
    fn schedule(&self, id: StreamId, lagging: &mut BTreeSet<StreamId>) {
        if self.full || self.lagging.is_empty() {
            lagging.remove(&id);
        } else {
            lagging.insert(id);
        }
    }
}

/// Shorter progress intervals are raised to this.
const PROGRESS_INTERVAL_MIN: Span = Span::millis(100);
/// Streams that require a leader end after this many election timeouts without one.
const LEADERLESS_TIMEOUTS: u64 = 3;

#[derive(Debug)]
pub struct Hub {
    latest: Arc<StateUpdate>,
    streams: BTreeMap<StreamId, Stream>,
    index: Index,
    /// Streams with slow watchers that are not full.
    lagging: BTreeSet<StreamId>,
    /// The stream served last. The next one comes after it.
    last_served: Option<StreamId>,
    /// The number of watchers, and that of the slow ones.
    watchers: usize,
    slow: usize,
    config: HubConfig,
    progress_at: Moment,
    leaderless_since: Option<Moment>,
}

impl Hub {
    pub fn new(latest: Arc<StateUpdate>, config: HubConfig, mut rng: Rng, now: Moment) -> Hub {
        let interval = config.progress_interval.max(PROGRESS_INTERVAL_MIN);
        // Up to a tenth longer, so that members started together do not notify together.
        let progress_interval = rng.span(interval, Span(interval.0 / 10));
        Hub {
            latest,
            streams: BTreeMap::new(),
            index: Index::default(),
            lagging: BTreeSet::new(),
            last_served: None,
            watchers: 0,
            slow: 0,
            config: HubConfig { progress_interval, ..config },
            progress_at: now + progress_interval,
            leaderless_since: Some(now),
        }
    }

    pub fn watchers(&self) -> usize {
        self.watchers
    }

    /// Whether there are slow watchers that can be served now.
    pub fn is_lagging(&self) -> bool {
        !self.lagging.is_empty()
    }

    pub fn census(&self) -> Census {
        Census { streams: self.streams.len(), watchers: self.watchers, slow: self.slow }
    }

    /// The lengths of all collections and the counts of watchers, by name. All are 0 once every stream is closed.
    pub fn sizes(&self) -> impl Iterator<Item = (&'static str, usize)> {
        // Names every field, so that a new one does not compile before it is measured or left out here.
        let Hub {
            streams,
            index,
            lagging,
            watchers,
            slow,
            latest: _,
            last_served: _,
            config: _,
            progress_at: _,
            leaderless_since: _,
        } = self;
        [("streams", streams.len()), ("lagging", lagging.len()), ("watchers", *watchers), ("slow", *slow)]
            .into_iter()
            .chain(index.sizes())
    }

    /// Handles the inputs, serves some slow watchers, and returns when to run next.
    pub fn turn(
        &mut self,
        now: Moment,
        inputs: impl Iterator<Item = HubInput>,
        sink: &mut impl Sink,
    ) -> Option<Moment> {
        for input in inputs {
            self.step(now, input, sink);
        }
        self.serve_lagging(sink);
        self.tick(now, sink);
        if self.lagging.is_empty() { self.deadline() } else { Some(now) }
    }

    fn deadline(&self) -> Option<Moment> {
        let leader =
            self.leaderless_end().filter(|_| self.streams.values().any(|stream| stream.require_leader));
        let progress = (!self.streams.is_empty()).then_some(self.progress_at);
        leader.into_iter().chain(progress).min()
    }

    fn leaderless_end(&self) -> Option<Moment> {
        let limit = self.config.election_timeout.times(LEADERLESS_TIMEOUTS);
        self.leaderless_since.map(|since| since + limit)
    }

    fn step(&mut self, now: Moment, input: HubInput, sink: &mut impl Sink) {
        match input {
            HubInput::StateUpdate(update) => self.update(now, update, sink),
            HubInput::Open { stream, require_leader } => {
                self.streams.insert(stream, Stream { require_leader, ..Stream::default() });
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

    fn update(&mut self, now: Moment, update: Arc<StateUpdate>, sink: &mut impl Sink) {
        self.leaderless_since = match update.raft_status.leader {
            Some(_) => None,
            None => self.leaderless_since.or(Some(now)),
        };
        if update.is_jump {
            let before = core::mem::replace(&mut self.latest, update);
            return self.jump(before.view.keyspace.revision());
        }
        // Slow watchers read the changes from the view.
        let due = if self.watchers > self.slow { &update.changes[..] } else { &[] };
        for changes in due.chunk_by(|a, b| a.record.mod_revision() == b.record.mod_revision()) {
            self.send_revision(changes, sink);
        }
        self.latest = update;
    }

    /// Sends the events of one revision: one reply per stream for all watchers that receive the same.
    fn send_revision(&mut self, changes: &[Change], sink: &mut impl Sink) {
        // Watchers, and the positions of changes for them.
        let mut due: Vec<(WatcherId, usize)> = Vec::new();
        for (at, change) in changes.iter().enumerate() {
            self.index.watching(self.config.bugs, change.record.key(), at, &mut due);
        }
        if due.is_empty() {
            return;
        }
        due.sort_unstable();
        let mut encodings = Encodings::new(changes, self.config.bugs);
        let mut replies = Vec::new();
        for of_stream in due.chunk_by(|((a, _), _), ((b, _), _)| a == b) {
            let Some(((stream_id, _), _)) = of_stream.first() else { continue };
            self.collect(*stream_id, of_stream, changes, &mut encodings, &mut replies);
            for reply in replies.drain(..) {
                self.deliver(*stream_id, reply, sink);
            }
        }
    }

    /// Appends the replies to one stream.
    fn collect(
        &mut self,
        stream_id: StreamId,
        due: &[(WatcherId, usize)],
        changes: &[Change],
        encodings: &mut Encodings<'_>,
        into: &mut Vec<SharedReply>,
    ) {
        let Some(stream) = self.streams.get_mut(&stream_id) else { return };
        let revision = changes.first().map_or(0, |change| change.record.mod_revision());
        let mut selection = Selection::default();
        let first = due.first().map_or(i64::MIN, |((_, id), _)| *id);
        let mut following = stream.watchers.range_mut(first..);
        for of_watcher in due.chunk_by(|(a, _), (b, _)| a == b) {
            let Some(((_, id), _)) = of_watcher.first() else { continue };
            // Often all watchers of a stream are due, so the next one needs no lookup.
            let watcher = match following.next() {
                Some((next, watcher)) if next == id => watcher,
                _ => {
                    following = stream.watchers.range_mut(*id..);
                    match following.next() {
                        Some((next, watcher)) if next == id => watcher,
                        _ => continue,
                    }
                }
            };
            let State::Synced { from } = watcher.state else { continue };
            if revision < from && !self.config.bugs.has(SeededBug::FutureRevWatch) {
                continue;
            }
            let positions = of_watcher.iter().map(|(_, at)| *at);
            let wanted = positions.filter(|at| watcher.wants(changes[*at].is_delete()));
            let is_repeated =
                watcher.prev_kv == selection.prev_kv && wanted.clone().eq(selection.changes.iter().copied());
            if !is_repeated {
                selection.prev_kv = watcher.prev_kv;
                selection.changes.clear();
                selection.changes.extend(wanted);
            }
            if selection.changes.is_empty() {
                continue;
            }
            watcher.busy = true;
            let fragment = watcher.fragment;
            if is_repeated && let Some(last) = into.last_mut().filter(|last| last.fragment == fragment) {
                last.watch_ids.push(*id);
                continue;
            }
            let events = encodings.of(selection.clone());
            match into.last_mut() {
                Some(last) if last.fragment == fragment && last.events.is_shared_with(&events) => {
                    last.watch_ids.push(*id);
                }
                _ => into.push(SharedReply { watch_ids: vec![*id], revision, events, fragment }),
            }
        }
    }

    /// The state jumped from revision `before`, as after an installed snapshot, without single changes. Synced
    /// watchers catch up from the view; those that start at a later revision keep waiting.
    fn jump(&mut self, before: i64) {
        let revision = self.latest.view.keyspace.revision();
        let seen = if self.config.bugs.has(SeededBug::RestoreWatchMinRev) { 0 } else { before };
        for (stream_id, stream) in &mut self.streams {
            for (id, watcher) in &mut stream.watchers {
                let State::Synced { from } = watcher.state else { continue };
                let next = from.max(seen + 1);
                if next > revision {
                    continue;
                }
                watcher.state = State::Lagging { next };
                self.index.remove(&watcher.range, (*stream_id, *id));
                stream.lagging.insert(*id);
                self.slow += 1;
            }
            stream.schedule(*stream_id, &mut self.lagging);
        }
    }

    /// Offers one revision's events to synced watchers. If the stream is full, they lag from there on.
    fn deliver(&mut self, stream_id: StreamId, reply: SharedReply, sink: &mut impl Sink) {
        let Some(stream) = self.streams.get_mut(&stream_id) else { return };
        let refused = if stream.full { Err(reply) } else { sink.offer(stream_id, reply) };
        let Err(SharedReply { watch_ids, revision, .. }) = refused else { return };
        for id in watch_ids {
            let Some(watcher) = stream.watchers.get_mut(&id) else { continue };
            watcher.state = State::Lagging { next: revision };
            self.index.remove(&watcher.range, (stream_id, id));
            stream.lagging.insert(id);
            self.slow += 1;
        }
        stream.full = true;
        stream.schedule(stream_id, &mut self.lagging);
    }

    fn serve_lagging(&mut self, sink: &mut impl Sink) {
        use core::ops::Bound::{Excluded, Unbounded};
        let mut cost = 0;
        for _ in 0..self.config.limits.watch_slices {
            // Bound the work per turn: other tasks share this thread.
            if cost >= self.config.slice_changes_max {
                return;
            }
            let behind = self.last_served.map_or(Unbounded, Excluded);
            let next = self.lagging.range((behind, Unbounded)).next().or_else(|| self.lagging.first());
            let Some(id) = next.copied() else { return };
            self.last_served = Some(id);
            cost += self.serve(id, sink);
        }
    }

    /// Serves the next slow watcher of a stream, and those after it that read the same. Returns the cost.
    fn serve(&mut self, stream_id: StreamId, sink: &mut impl Sink) -> usize {
        let stream = self.streams.get_mut(&stream_id).expect("a stream with slow watchers is open");
        let Some(id) = stream.next_lagging() else {
            unreachable!("only streams with slow watchers are served")
        };
        let watcher = stream.watchers.get(&id).expect("a slow watcher is known");
        let State::Lagging { next } = watcher.state else {
            unreachable!("only slow watchers are in `lagging`");
        };
        let reads_the_same =
            |id: &&i64| stream.watchers.get(*id).is_some_and(|other| other.reads_like(watcher));
        let mut watch_ids: Vec<i64> =
            stream.lagging.range(id..).take_while(reads_the_same).copied().collect();
        let (then, cost) = match catch_up::slice(&self.latest.view, watcher, next, &self.config) {
            Slice::Compacted => {
                for id in &watch_ids {
                    // Revision 0 and no reason, as in etcd: clients read the compaction revision.
                    let canceled = WatchResponse {
                        canceled: true,
                        compact_revision: self.latest.view.keyspace.compact_revision(),
                        ..response(*id, 0)
                    };
                    sink.control(stream_id, canceled);
                }
                (State::Compacted, watch_ids.len())
            }
            Slice::Events { events, then, cost } => {
                if !events.is_empty() {
                    let (revision, fragment) = (self.latest.view.keyspace.revision(), watcher.fragment);
                    let reply = SharedReply { watch_ids: watch_ids.clone(), revision, events, fragment };
                    if let Err(refused) = sink.offer(stream_id, reply) {
                        watch_ids.truncate(watch_ids.len() - refused.watch_ids.len());
                        stream.full = true;
                    }
                    for id in &watch_ids {
                        stream.watchers.get_mut(id).expect("a slow watcher is known").busy = true;
                    }
                }
                (then, cost + watch_ids.len())
            }
        };
        stream.last_served = watch_ids.last().copied().or(stream.last_served);
        for id in watch_ids {
            let watcher = stream.watchers.get_mut(&id).expect("a slow watcher is known");
            watcher.state = then;
            if !watcher.is_lagging() {
                stream.lagging.remove(&id);
                self.slow -= 1;
            }
            if let State::Synced { .. } = then {
                self.index.insert(&watcher.range, (stream_id, id));
            }
        }
        stream.schedule(stream_id, &mut self.lagging);
        cost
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
        stream.watchers.insert(id, Watcher::new(request, range, state));
        self.watchers += 1;
        sink.control(stream_id, WatchResponse { created: true, ..response(id, revision) });
    }

    fn cancel(&mut self, stream_id: StreamId, id: i64, sink: &mut impl Sink) {
        let revision = self.latest.view.keyspace.revision();
        let Some(stream) = self.streams.get_mut(&stream_id) else { return };
        // etcd does not answer for an unknown id.
        let Some(watcher) = stream.watchers.remove(&id) else { return };
        stream.lagging.remove(&id);
        stream.schedule(stream_id, &mut self.lagging);
        self.forget((stream_id, id), &watcher);
        sink.control(stream_id, WatchResponse { canceled: true, ..response(id, revision) });
    }

    fn close(&mut self, stream_id: StreamId) {
        let Some(stream) = self.streams.remove(&stream_id) else { return };
        self.lagging.remove(&stream_id);
        for (id, watcher) in &stream.watchers {
            self.forget((stream_id, *id), watcher);
            if self.config.bugs.has(SeededBug::ClosedStreamStaysIndexed) {
                self.index.insert(&watcher.range, (stream_id, *id));
            }
        }
    }

    fn forget(&mut self, id: WatcherId, watcher: &Watcher) {
        self.watchers -= 1;
        match watcher.state {
            State::Synced { .. } => self.index.remove(&watcher.range, id),
            State::Lagging { .. } => self.slow -= 1,
            State::Compacted => {}
        }
    }

    /// Answers only if the revision is true for every watcher of the stream at once.
    fn progress_request(&mut self, stream_id: StreamId, sink: &mut impl Sink) {
        let revision = self.latest.view.keyspace.revision();
        let Some(stream) = self.streams.get(&stream_id) else { return };
        let are_current = stream.watchers.values().all(|watcher| watcher.is_current(revision))
            || self.config.bugs.has(SeededBug::ProgressOvertakesEvents);
        if !stream.watchers.is_empty() && are_current {
            sink.control(stream_id, response(-1, revision));
        }
    }

    fn tick(&mut self, now: Moment, sink: &mut impl Sink) {
        if self.leaderless_end().is_some_and(|end| end <= now) {
            let ended: Vec<StreamId> =
                self.streams.iter().filter(|(_, stream)| stream.require_leader).map(|(id, _)| *id).collect();
            for stream in ended {
                self.close(stream);
                sink.end(stream, StreamEnd(ClientError::NoLeader));
            }
        }
        if now < self.progress_at {
            return;
        }
        self.progress_at = now + self.config.progress_interval;
        let revision = self.latest.view.keyspace.revision();
        for (stream_id, stream) in &mut self.streams {
            let mut watch_ids = Vec::new();
            for (id, watcher) in &mut stream.watchers {
                let idle = !core::mem::take(&mut watcher.busy);
                let current =
                    watcher.is_current(revision) || self.config.bugs.has(SeededBug::ProgressOvertakesEvents);
                if watcher.progress_notify && idle && current {
                    watch_ids.push(*id);
                }
            }
            // A full stream has events to read first; the next tick tries again.
            if !watch_ids.is_empty() && !stream.full {
                let reply = SharedReply { watch_ids, revision, events: Events::default(), fragment: false };
                stream.full = sink.offer(*stream_id, reply).is_err();
            }
            stream.schedule(*stream_id, &mut self.lagging);
        }
    }
}

/// The start of the watched range: an empty key means the smallest one.
pub fn key_of(request: &WatchCreateRequest) -> Bytes {
    if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key.clone() }
}
