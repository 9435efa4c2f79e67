//! The watch hub owns streams and their watchers, and schedules their work within a budget per turn.
use super::{
    budget::TurnBudget,
    catch_up::CatchUp,
    fan_out::FanOut,
    index::WatcherIndex,
    interface::{HubConfig, HubInput, ResponseSink, StreamCloseReason, StreamId, WatcherCounts, WatcherId},
    lagging::LaggingStreams,
    reply::{rejection_response, response},
    stream::Stream,
    sweep::WatcherSweep,
    watcher::{Watcher, WatcherState},
};
use crate::{ClientError, KeyRange, Moment, Rng, Span, StateUpdate, fair_order::ShareKey, seeded};
use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    format,
    string::{String, ToString},
    sync::Arc,
};
use bytes::Bytes;
use detcd_proto::etcdserverpb::{WatchCreateRequest, WatchResponse, watch_request::RequestUnion};

/// etcd's cancel reasons for a rejected create request.
pub const EMPTY_RANGE_REASON: &str = "mvcc: watcher range is empty";
pub const DUPLICATE_ID_REASON: &str = "mvcc: duplicate watch ID provided on the WatchStream";

// Not in `Limits` (2 constants): etcd's value, which clients or peers observe.
/// Shorter progress intervals are raised to this.
const PROGRESS_INTERVAL_MIN: Span = Span::millis(100);
/// Streams that require a leader are closed after this many election timeouts without a leader.
const LEADERLESS_ELECTION_TIMEOUTS_MAX: u64 = 3;

/// Work that can take several turns. Nothing else happens until it is done, so no reply can overtake its events.
#[derive(Debug)]
enum Job {
    FanOut(FanOut),
    Sweep(WatcherSweep),
}

#[derive(Debug)]
pub struct Hub {
    pub(super) latest_update: Arc<StateUpdate>,
    pub(super) streams: BTreeMap<StreamId, Stream>,
    pub(super) index: WatcherIndex,
    pub(super) lagging_streams: LaggingStreams,
    pub(super) catch_up: CatchUp,
    /// The number of watchers in all streams, including the lagging watchers.
    watcher_count: usize,
    pub(super) lagging_watcher_count: usize,
    pub(super) config: HubConfig,
    job: Option<Job>,
    /// Inputs that an earlier turn had no budget for.
    pending_inputs: VecDeque<HubInput>,
    streams_requiring_leader: BTreeSet<StreamId>,
    pub(super) next_progress_at: Moment,
    leaderless_since: Option<Moment>,
}

impl Hub {
    pub fn new(latest_update: Arc<StateUpdate>, config: HubConfig, mut rng: Rng, now: Moment) -> Hub {
        let interval = config.progress_interval.max(PROGRESS_INTERVAL_MIN);
        // Add up to 10% jitter, so that members started together do not send progress notifications together.
        let progress_interval = rng.span(interval, Span(interval.0 / 10));
        Hub {
            latest_update,
            streams: BTreeMap::new(),
            index: WatcherIndex::new(rng),
            lagging_streams: LaggingStreams::default(),
            catch_up: CatchUp::default(),
            watcher_count: 0,
            lagging_watcher_count: 0,
            config: HubConfig { progress_interval, ..config },
            job: None,
            pending_inputs: VecDeque::new(),
            streams_requiring_leader: BTreeSet::new(),
            next_progress_at: now + progress_interval,
            leaderless_since: Some(now),
        }
    }

    #[cfg(test)]
    pub fn watcher_count(&self) -> usize {
        self.watcher_count
    }

    /// Whether earlier inputs are unfinished. The caller holds back new inputs meanwhile, which bounds the hub's queue
    /// and keeps lagging watchers and timers from starving.
    pub fn is_busy(&self) -> bool {
        self.job.is_some() || !self.pending_inputs.is_empty()
    }

    pub fn has_lagging_watchers(&self, stream: StreamId) -> bool {
        self.streams.get(&stream).is_some_and(|stream| !stream.lagging_watchers.is_empty())
    }

    pub fn watcher_counts(&self) -> WatcherCounts {
        WatcherCounts {
            streams: self.streams.len(),
            watchers: self.watcher_count,
            slow_watchers: self.lagging_watcher_count,
        }
    }

    /// The lengths of all collections and the counts of watchers, by name. All are 0 once every stream is closed and the
    /// hub is not busy.
    pub fn collection_sizes(&self) -> impl Iterator<Item = (&'static str, usize)> {
        // Destructure exhaustively, so that a new field fails to compile until it is measured or ignored here.
        let Hub {
            streams,
            index,
            lagging_streams,
            catch_up,
            watcher_count,
            lagging_watcher_count,
            pending_inputs,
            streams_requiring_leader,
            job: _,
            latest_update: _,
            config: _,
            next_progress_at: _,
            leaderless_since: _,
        } = self;
        [
            ("streams", streams.len()),
            ("lagging", lagging_streams.len()),
            ("slices", catch_up.len()),
            ("watchers", *watcher_count),
            ("slow", *lagging_watcher_count),
            ("waiting", pending_inputs.len()),
            ("require_leader", streams_requiring_leader.len()),
        ]
        .into_iter()
        .chain(index.collection_sizes())
    }

    /// Handles inputs, serves some slow watchers, and returns when to run next. The work is a small multiple of
    /// `limits.watch.fan_out_changes`, whatever the inputs.
    pub fn turn(
        &mut self,
        now: Moment,
        mut inputs: impl Iterator<Item = HubInput>,
        sink: &mut impl ResponseSink,
    ) -> Option<Moment> {
        let budget = &mut TurnBudget(seeded!(
            self.config.limits.watch.fan_out_changes,
            self.config.bugs,
            FanOutInOneTurn = usize::MAX
        ));
        while self.continue_job(now, budget, sink) && !budget.is_spent() {
            let Some(input) = self.pending_inputs.pop_front().or_else(|| inputs.next()) else { break };
            budget.spend(1);
            self.handle_input(now, input, sink);
        }
        self.pending_inputs.extend(inputs);
        if self.is_busy() {
            return Some(now);
        }
        self.serve_lagging(sink);
        while self.start_timer_job(now, sink) && self.continue_job(now, budget, sink) && !budget.is_spent() {}
        if self.is_busy() || !self.lagging_streams.is_empty() || self.catch_up.is_scanning() {
            Some(now)
        } else {
            self.deadline()
        }
    }

    /// Continues the current job until the budget is spent. Returns true if no job is left.
    fn continue_job(&mut self, now: Moment, budget: &mut TurnBudget, sink: &mut impl ResponseSink) -> bool {
        let Some(mut job) = self.job.take() else { return true };
        let is_done = match &mut job {
            Job::FanOut(fan_out) => self.fan_out(fan_out, budget, sink),
            Job::Sweep(sweep) => self.continue_sweep(sweep, now, budget, sink),
        };
        if !is_done {
            self.job = Some(job);
        }
        is_done
    }

    /// Starts the job for an expired no-leader or progress timer. Returns false if no job was started.
    fn start_timer_job(&mut self, now: Moment, sink: &mut impl ResponseSink) -> bool {
        if let Some(&stream) = self.streams_requiring_leader.first()
            && self.leaderless_deadline().is_some_and(|end| end <= now)
        {
            self.close_stream(stream);
            sink.close_stream(stream, StreamCloseReason(ClientError::NoLeader));
        } else if self.next_progress_at <= now {
            self.job = Some(Job::Sweep(WatcherSweep::progress_notifications()));
        }
        self.job.is_some()
    }

    fn deadline(&self) -> Option<Moment> {
        let leader = self.leaderless_deadline().filter(|_| !self.streams_requiring_leader.is_empty());
        let progress = (!self.streams.is_empty()).then_some(self.next_progress_at);
        leader.into_iter().chain(progress).min()
    }

    fn leaderless_deadline(&self) -> Option<Moment> {
        let limit = self.config.election_timeout.times(LEADERLESS_ELECTION_TIMEOUTS_MAX);
        self.leaderless_since.map(|since| since + limit)
    }

    fn handle_input(&mut self, now: Moment, input: HubInput, sink: &mut impl ResponseSink) {
        match input {
            HubInput::StateUpdate(update) => self.handle_state_update(now, update.is_from_snapshot, update),
            HubInput::UpdatesSkipped(update) => self.handle_state_update(now, true, update),
            HubInput::Open { stream, require_leader, owner } => {
                let owner = seeded!(owner, self.config.bugs, CatchUpByStream = ShareKey::default());
                self.streams.insert(stream, Stream { owner, ..Stream::default() });
                if require_leader {
                    self.streams_requiring_leader.insert(stream);
                }
            }
            HubInput::Request { stream, request } => match request.request_union {
                Some(RequestUnion::CreateRequest(request)) => self.create_watcher(stream, &request, sink),
                Some(RequestUnion::CancelRequest(request)) => {
                    self.cancel_watcher(stream, request.watch_id, sink)
                }
                Some(RequestUnion::ProgressRequest(_)) => self.handle_progress_request(stream, sink),
                None => {}
            },
            HubInput::CreateRejected { stream, error } => {
                let reason = rejection_reason(&error);
                sink.send_control(
                    stream,
                    rejection_response(self.latest_update.view.keyspace.revision(), reason),
                );
            }
            HubInput::Writable { stream } => {
                let Some(open_stream) = self.streams.get_mut(&stream) else { return };
                open_stream.is_full = false;
                open_stream.reschedule_catch_up(stream, &mut self.lagging_streams);
            }
            HubInput::Close { stream } => self.close_stream(stream),
        }
    }

    fn handle_state_update(&mut self, now: Moment, is_jump: bool, update: Arc<StateUpdate>) {
        self.leaderless_since = match update.raft_status.leader {
            Some(_) => None,
            None => self.leaderless_since.or(Some(now)),
        };
        let before = core::mem::replace(&mut self.latest_update, update);
        let before = &before.view.keyspace;
        if before.compact_revision() != self.latest_update.view.keyspace.compact_revision() {
            self.catch_up.clear_cache();
        }
        if is_jump {
            self.job = Some(Job::Sweep(WatcherSweep::after_revision_jump(before.revision())));
        } else if self.watcher_count > self.lagging_watcher_count && !self.latest_update.changes.is_empty() {
            // Only synced watchers need a fan-out; lagging watchers read the changes from the view.
            self.job = Some(Job::FanOut(FanOut::default()));
        }
    }

    /// Moves a synced watcher to the lagging set. It will catch up from revision `next`.
    pub(super) fn mark_lagging(&mut self, (stream_id, id): WatcherId, next_revision: i64) {
        let stream = self.streams.get_mut(&stream_id).expect("a synced watcher's stream is open");
        let watcher = stream.watchers.get_mut(&id).expect("a synced watcher is known");
        watcher.state = WatcherState::Lagging { next_revision };
        self.index.remove(&watcher.range, (stream_id, id));
        stream.lagging_watchers.insert(id);
        stream.reschedule_catch_up(stream_id, &mut self.lagging_streams);
        self.lagging_watcher_count += 1;
    }

    fn create_watcher(
        &mut self,
        stream_id: StreamId,
        request: &WatchCreateRequest,
        sink: &mut impl ResponseSink,
    ) {
        let revision = self.latest_update.view.keyspace.revision();
        let Some(stream) = self.streams.get_mut(&stream_id) else { return };
        let reject = |reason: String| rejection_response(revision, reason);
        let range = KeyRange::new(start_key(request), request.range_end.clone());
        if request.start_revision < 0 {
            return sink.send_control(stream_id, reject(ClientError::Compacted.message().into_owned()));
        }
        if range.is_empty() {
            return sink.send_control(stream_id, reject(EMPTY_RANGE_REASON.to_string()));
        }
        if request.watch_id != 0 && stream.watchers.contains_key(&request.watch_id) {
            return sink.send_control(stream_id, reject(DUPLICATE_ID_REASON.to_string()));
        }
        if let Err(error) = sink.admit_watcher(stream_id) {
            return sink.send_control(stream_id, reject(rejection_reason(&error)));
        }
        let id = match request.watch_id {
            0 => {
                while stream.watchers.contains_key(&stream.next_id) {
                    stream.next_id += 1;
                }
                stream.next_id += 1;
                stream.next_id - 1
            }
            id => id,
        };
        let state = match request.start_revision {
            0 => WatcherState::Synced { from_revision: revision + 1 },
            start if start > revision => WatcherState::Synced { from_revision: start },
            start => WatcherState::Lagging { next_revision: start },
        };
        if let WatcherState::Synced { .. } = state {
            self.index.insert(&range, (stream_id, id));
        } else {
            stream.lagging_watchers.insert(id);
            stream.reschedule_catch_up(stream_id, &mut self.lagging_streams);
            self.lagging_watcher_count += 1;
        }
        if request.start_revision > revision {
            stream.future_start_revisions.insert((request.start_revision, id));
        }
        stream.watchers.insert(id, Watcher::new(request, range, state));
        self.watcher_count += 1;
        sink.send_control(stream_id, WatchResponse { created: true, ..response(id, revision) });
    }

    fn cancel_watcher(&mut self, stream_id: StreamId, id: i64, sink: &mut impl ResponseSink) {
        let revision = self.latest_update.view.keyspace.revision();
        let Some(stream) = self.streams.get_mut(&stream_id) else { return };
        // etcd sends no response for an unknown watch ID.
        let Some(watcher) = stream.remove(id) else { return };
        stream.reschedule_catch_up(stream_id, &mut self.lagging_streams);
        self.unregister_watcher((stream_id, id), &watcher);
        if watcher.state != WatcherState::Compacted {
            sink.release_watchers(stream_id, 1);
        }
        sink.send_control(stream_id, WatchResponse { canceled: true, ..response(id, revision) });
    }

    fn close_stream(&mut self, id: StreamId) {
        self.streams_requiring_leader.remove(&id);
        if let Some(stream) = self.streams.get(&id) {
            self.lagging_streams.remove(stream.owner, id);
        }
        self.job = self.streams.remove(&id).map(|stream| Job::Sweep(WatcherSweep::Close { id, stream }));
        if self.streams.is_empty() {
            self.catch_up.clear_cache();
        }
    }

    pub(super) fn unregister_watcher(&mut self, id: WatcherId, watcher: &Watcher) {
        self.watcher_count -= 1;
        match watcher.state {
            WatcherState::Synced { .. } => self.index.remove(&watcher.range, id),
            WatcherState::Lagging { .. } => self.lagging_watcher_count -= 1,
            WatcherState::Compacted => {}
        }
    }

    /// Responds to a progress request only if every watcher of the stream has caught up to the current revision.
    fn handle_progress_request(&mut self, stream_id: StreamId, sink: &mut impl ResponseSink) {
        let revision = self.latest_update.view.keyspace.revision();
        let Some(stream) = self.streams.get(&stream_id) else { return };
        let are_caught_up =
            seeded!(stream.is_caught_up(revision), self.config.bugs, ProgressOvertakesEvents = true);
        if !stream.watchers.is_empty() && are_caught_up {
            sink.send_control(stream_id, response(-1, revision));
        }
    }
}

fn rejection_reason(error: &ClientError) -> String {
    format!("rpc error: code = {:?} desc = {error}", error.code())
}

/// The first key of the watched range. An empty key means the smallest key, `\0`.
pub fn start_key(request: &WatchCreateRequest) -> Bytes {
    if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key.clone() }
}
