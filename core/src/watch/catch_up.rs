//! Sends past events to lagging watchers from the latest view, in bounded batches and round robin. Watchers that need
//! the same batch share its scan and its encoding, even across streams.
use super::{
    budget::Budget,
    draft,
    events::{Events, WeakEvents},
    hub::Hub,
    interface::{Sink, StreamId, WatcherId},
    reply::{SharedReply, response},
    scan::{Query, Scan},
    stream::next_round_robin,
    watcher::{State, Watcher},
};
use crate::SeededBug;
use alloc::{
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};
use detcd_proto::etcdserverpb::WatchResponse;

#[derive(Debug, Default)]
pub struct CatchUp {
    /// The round-robin cursor: the stream served last.
    last_served: Option<StreamId>,
    /// A paused scan of a large revision, and the watcher that it serves. No other scan starts before it finishes, so
    /// only one scan holds memory.
    scan: Option<(WatcherId, Scan)>,
    /// A cache of recent catch-up batches, each with the first revision after the batch.
    slices: BTreeMap<Query, (Cached, i64)>,
    /// The keys of `cached_batches`, oldest first.
    order: VecDeque<Query>,
}

/// The events of a cached batch. Large batches are referenced weakly, so the cache alone does not keep them in memory.
#[derive(Debug)]
enum Cached {
    Light(Events),
    Heavy(WeakEvents),
}

impl CatchUp {
    /// The number of paused scans plus cached batches.
    pub fn len(&self) -> usize {
        usize::from(self.scan.is_some()) + self.slices.len()
    }

    pub fn is_scanning(&self) -> bool {
        self.scan.is_some()
    }

    pub fn forget_slices(&mut self) {
        self.slices.clear();
        self.order.clear();
    }

    fn cached(&self, query: &Query) -> Option<(Events, i64)> {
        match self.slices.get(query)? {
            (Cached::Light(events), until) => Some((events.clone(), *until)),
            (Cached::Heavy(events), until) => Some((events.upgrade()?, *until)),
        }
    }

    fn remember(&mut self, query: Query, events: &Events, until: i64, slices_max: usize) {
        let cached = events.downgrade().map_or_else(|| Cached::Light(events.clone()), Cached::Heavy);
        if self.slices.insert(query.clone(), (cached, until)).is_none() {
            self.order.push_back(query);
        }
        if self.order.len() > slices_max
            && let Some(oldest) = self.order.pop_front()
        {
            self.slices.remove(&oldest);
        }
    }
}

impl Hub {
    pub(super) fn serve_lagging(&mut self, sink: &mut impl Sink) {
        let mut budget = Budget(self.changes_max());
        for _ in 0..self.config.limits.watch_slices {
            let Some(watcher) = self.next_slow(&mut budget, sink) else { break };
            self.serve(watcher, &mut budget, sink);
            if budget.is_spent() {
                break;
            }
        }
    }

    fn changes_max(&self) -> usize {
        self.config.slice_changes_max.clamp(1, self.config.limits.watch_fan_out_changes)
    }

    fn watcher(&self, (stream, id): WatcherId) -> Option<&Watcher> {
        self.streams.get(&stream)?.watchers.get(&id)
    }

    fn next_slow(&mut self, budget: &mut Budget, sink: &mut impl Sink) -> Option<WatcherId> {
        if let Some((id, scan)) = self.catch_up.scan.take() {
            // The client may have cancelled the watcher and reused its ID, so compare the query too.
            if self.lagging.contains(&id.0) && self.watcher(id).and_then(query).as_ref() == Some(&scan.query)
            {
                self.catch_up.scan = Some((id, scan));
                return Some(id);
            }
            // The scan is obsolete. Encoding it anyway moves a large result to a worker, so its records are freed
            // outside the hub.
            draft::of_past(scan.found.changes, &self.config, budget, sink);
        }
        let stream = next_round_robin(&self.lagging, self.catch_up.last_served)?;
        self.catch_up.last_served = Some(stream);
        Some((stream, self.streams.get(&stream)?.next_lagging()?))
    }

    /// Returns the events of the next catch-up batch, and the first revision after it. `None` if the scan needs another
    /// turn.
    fn read_slice(
        &mut self,
        id: WatcherId,
        query: Query,
        budget: &mut Budget,
        sink: &mut impl Sink,
    ) -> Option<(Events, i64)> {
        let mut scan = match self.catch_up.scan.take() {
            Some((_, scan)) => scan,
            None => match self.catch_up.cached(&query) {
                Some(slice) => return Some(slice),
                None => Scan::new(query, self.latest.view.keyspace.clone()),
            },
        };
        let Some(until) = scan.advance(self.changes_max(), &self.config.limits, budget) else {
            self.catch_up.scan = Some((id, scan));
            return None;
        };
        let events = draft::of_past(scan.found.changes, &self.config, budget, sink);
        self.catch_up.remember(scan.query, &events, until, self.config.limits.watch_slices_cached);
        Some((events, until))
    }

    /// Sends one batch to a lagging watcher, and to the following watchers of its stream that need the same events.
    fn serve(&mut self, (stream_id, id): WatcherId, budget: &mut Budget, sink: &mut impl Sink) {
        let keyspace = &self.latest.view.keyspace;
        let (revision, compact_revision) = (keyspace.revision(), keyspace.compact_revision());
        let query = self.watcher((stream_id, id)).and_then(query).expect("only slow watchers are served");
        let is_compacted = query.from < compact_revision
            && self.catch_up.scan.is_none()
            && !self.config.bugs.has(SeededBug::SlowWatcherSkipsCompacted);
        let slice = if is_compacted { None } else { self.read_slice((stream_id, id), query, budget, sink) };
        if slice.is_none() && !is_compacted {
            return;
        }
        let stream = self.streams.get_mut(&stream_id).expect("a stream with slow watchers is open");
        let watcher = stream.watchers.get(&id).expect("a slow watcher is known");
        let reads_the_same =
            |id: &i64| stream.watchers.get(id).is_some_and(|other| other.reads_like(watcher));
        let following = stream.lagging.range(id..).copied().take(self.config.limits.watch_fan_out_changes);
        let mut watch_ids: Vec<i64> = following.take_while(reads_the_same).collect();
        budget.spend(watch_ids.len());
        let has_events = slice.as_ref().is_some_and(|(events, _)| !events.is_empty());
        let then = match slice {
            None => {
                for id in &watch_ids {
                    // As in etcd, the header revision is 0 and there is no cancel reason: clients read
                    // `compact_revision`.
                    sink.control(
                        stream_id,
                        WatchResponse { canceled: true, compact_revision, ..response(*id, 0) },
                    );
                }
                stream.compacted += watch_ids.len();
                State::Compacted
            }
            Some((events, until)) => {
                if has_events {
                    let reply = SharedReply {
                        watch_ids: watch_ids.clone(),
                        revision,
                        events,
                        fragment: watcher.fragment,
                    };
                    if let Err(refused) = sink.offer(stream_id, reply) {
                        watch_ids.truncate(watch_ids.len() - refused.watch_ids.len());
                        stream.full = true;
                    }
                }
                if until > revision { State::Synced { from: until } } else { State::Lagging { next: until } }
            }
        };
        stream.last_served = watch_ids.last().copied().or(stream.last_served);
        for id in watch_ids {
            let watcher = stream.watchers.get_mut(&id).expect("a slow watcher is known");
            watcher.state = then;
            watcher.busy |= has_events;
            if !watcher.is_lagging() {
                stream.lagging.remove(&id);
                self.slow -= 1;
            }
            if let State::Synced { .. } = then {
                self.index.insert(&watcher.range, (stream_id, id));
            }
        }
        stream.schedule(stream_id, &mut self.lagging);
    }
}

/// The query for a watcher's next catch-up batch. `None` unless the watcher is lagging.
fn query(watcher: &Watcher) -> Option<Query> {
    let State::Lagging { next } = watcher.state else { return None };
    Some(Query { from: next, options: watcher.options, range: watcher.range.clone() })
}
