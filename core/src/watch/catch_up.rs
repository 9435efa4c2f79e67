//! Sends past events to lagging watchers from the latest view, in bounded batches and fair shares. Watchers that need
//! the same batch share its scan and its encoding, even across streams.
use super::{
    budget::TurnBudget,
    events::{Events, WeakEvents},
    hub::Hub,
    interface::{ResponseSink, StreamId, WatcherId},
    reply::{SharedReply, response},
    scan::{CatchUpQuery, HistoryScan},
    unencoded,
    watcher::{Watcher, WatcherState},
};
use crate::seeded;
use alloc::{
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};
use detcd_proto::etcdserverpb::WatchResponse;

#[derive(Debug, Default)]
pub struct CatchUp {
    /// A paused scan of a large revision, and the watcher that it serves. No other scan starts before it finishes, so
    /// only one scan holds memory.
    paused_scan: Option<(WatcherId, HistoryScan)>,
    /// A cache of recent catch-up batches, each with the first revision after the batch.
    cached_batches: BTreeMap<CatchUpQuery, (CachedEvents, i64)>,
    /// The keys of `cached_batches`, oldest first.
    eviction_order: VecDeque<CatchUpQuery>,
}

/// The events of a cached batch. Large batches are referenced weakly, so the cache alone does not keep them in memory.
#[derive(Debug)]
enum CachedEvents {
    Owned(Events),
    Weak(WeakEvents),
}

impl CatchUp {
    /// The number of paused scans plus cached batches.
    pub fn len(&self) -> usize {
        usize::from(self.paused_scan.is_some()) + self.cached_batches.len()
    }

    pub fn is_scanning(&self) -> bool {
        self.paused_scan.is_some()
    }

    pub fn clear_cache(&mut self) {
        self.cached_batches.clear();
        self.eviction_order.clear();
    }

    fn cached_batch(&self, query: &CatchUpQuery) -> Option<(Events, i64)> {
        match self.cached_batches.get(query)? {
            (CachedEvents::Owned(events), next_revision) => Some((events.clone(), *next_revision)),
            (CachedEvents::Weak(events), next_revision) => Some((events.upgrade()?, *next_revision)),
        }
    }

    fn cache_batch(&mut self, query: CatchUpQuery, events: &Events, next_revision: i64, batches_max: usize) {
        let cached =
            events.downgrade().map_or_else(|| CachedEvents::Owned(events.clone()), CachedEvents::Weak);
        if self.cached_batches.insert(query.clone(), (cached, next_revision)).is_none() {
            self.eviction_order.push_back(query);
        }
        if self.eviction_order.len() > batches_max
            && let Some(oldest) = self.eviction_order.pop_front()
        {
            self.cached_batches.remove(&oldest);
        }
    }
}

impl Hub {
    pub(super) fn serve_lagging(&mut self, sink: &mut impl ResponseSink) {
        let mut budget = TurnBudget(self.changes_max());
        for _ in 0..self.config.limits.watch.slices {
            let Some(watcher) = self.next_lagging_watcher(&mut budget, sink) else { break };
            let (sent_bytes, cost) = budget.measure(|budget| self.serve_watcher(watcher, budget, sink));
            sink.charge_catch_up(watcher.0, cost);
            // A cached or deferred batch is cheap for the hub, but workers and connections handle all its bytes.
            self.charge_and_reschedule(watcher.0, cost + sent_bytes / self.config.limits.watch.unit_bytes);
            if budget.is_spent() {
                break;
            }
        }
    }

    fn charge_and_reschedule(&mut self, id: StreamId, cost: usize) {
        let stream = self.streams.get(&id).expect("a stream with slow watchers is open");
        self.lagging_streams.charge(stream.owner, cost);
        stream.reschedule_catch_up(id, &mut self.lagging_streams);
    }

    fn changes_max(&self) -> usize {
        self.config.catch_up_changes_max.clamp(1, self.config.limits.watch.fan_out_changes)
    }

    fn watcher(&self, (stream, id): WatcherId) -> Option<&Watcher> {
        // Not simulated: a lookup in a closed stream.
        self.streams.get(&stream)?.watchers.get(&id)
    }

    fn next_lagging_watcher(
        &mut self,
        budget: &mut TurnBudget,
        sink: &mut impl ResponseSink,
    ) -> Option<WatcherId> {
        if let Some((id, scan)) = self.catch_up.paused_scan.take() {
            // The client may have cancelled the watcher and reused its ID, so compare the query too.
            if self.streams.get(&id.0).is_some_and(|stream| !stream.is_full)
                && self.watcher(id).and_then(query).as_ref() == Some(&scan.query)
            {
                self.catch_up.paused_scan = Some((id, scan));
                return Some(id);
            }
            // The scan is obsolete. Encoding it anyway moves a large result to a worker, so its records are freed
            // outside the hub.
            unencoded::events_from_history(scan.batch.changes, &self.config, budget, sink);
        }
        let stream = self.lagging_streams.select_next()?;
        // Not simulated: a scheduled stream that is closed or has no lagging watcher.
        Some((stream, self.streams.get(&stream)?.next_lagging()?))
    }

    /// Returns the events of the next catch-up batch, and the first revision after it. `None` if the scan needs another
    /// turn.
    fn read_batch(
        &mut self,
        id: WatcherId,
        query: CatchUpQuery,
        budget: &mut TurnBudget,
        sink: &mut impl ResponseSink,
    ) -> Option<(Events, i64)> {
        let mut scan = match self.catch_up.paused_scan.take() {
            Some((_, scan)) => scan,
            None => match self.catch_up.cached_batch(&query) {
                Some(batch) => return Some(batch),
                None => HistoryScan::new(query, self.latest_update.view.keyspace.clone()),
            },
        };
        let Some(next_revision) = scan.advance(self.changes_max(), &self.config.limits, budget) else {
            self.catch_up.paused_scan = Some((id, scan));
            return None;
        };
        let events = unencoded::events_from_history(scan.batch.changes, &self.config, budget, sink);
        self.catch_up.cache_batch(scan.query, &events, next_revision, self.config.limits.watch.slices_cached);
        Some((events, next_revision))
    }

    /// Sends one batch to a lagging watcher, and to the following watchers of its stream that need the same events.
    /// Returns the bytes of the events for all these watchers.
    fn serve_watcher(
        &mut self,
        (stream_id, id): WatcherId,
        budget: &mut TurnBudget,
        sink: &mut impl ResponseSink,
    ) -> usize {
        let keyspace = &self.latest_update.view.keyspace;
        let (revision, compact_revision) = (keyspace.revision(), keyspace.compact_revision());
        let query = self.watcher((stream_id, id)).and_then(query).expect("only slow watchers are served");
        let is_compacted = seeded!(
            query.from_revision < compact_revision && self.catch_up.paused_scan.is_none(),
            self.config.bugs,
            SlowWatcherSkipsCompacted = false
        );
        let batch = if is_compacted { None } else { self.read_batch((stream_id, id), query, budget, sink) };
        if batch.is_none() && !is_compacted {
            return 0;
        }
        let stream = self.streams.get_mut(&stream_id).expect("a stream with slow watchers is open");
        let watcher = stream.watchers.get(&id).expect("a slow watcher is known");
        let needs_same_events =
            |id: &i64| stream.watchers.get(id).is_some_and(|other| other.can_share_reply_with(watcher));
        let following =
            stream.lagging_watchers.range(id..).copied().take(self.config.limits.watch.fan_out_changes);
        let mut watch_ids: Vec<i64> = following.take_while(needs_same_events).collect();
        budget.spend(watch_ids.len());
        let has_events = batch.as_ref().is_some_and(|(events, _)| !events.is_empty());
        let bytes = batch.as_ref().map_or(0, |(events, _)| events.size_bytes());
        let next_state = match batch {
            None => {
                sink.release_watchers(stream_id, watch_ids.len());
                for id in &watch_ids {
                    // As in etcd, the header revision is 0 and there is no cancel reason: clients read
                    // `compact_revision`.
                    sink.send_control(
                        stream_id,
                        WatchResponse { canceled: true, compact_revision, ..response(*id, 0) },
                    );
                }
                stream.compacted_watcher_count += watch_ids.len();
                WatcherState::Compacted
            }
            Some((events, next_revision)) => {
                if has_events {
                    let reply = SharedReply {
                        watch_ids: watch_ids.clone(),
                        revision,
                        events,
                        fragment: watcher.fragment,
                    };
                    if let Err(refused) = sink.try_send_events(stream_id, reply) {
                        watch_ids.truncate(watch_ids.len() - refused.watch_ids.len());
                        stream.is_full = true;
                    }
                }
                if next_revision > revision {
                    WatcherState::Synced { from_revision: next_revision }
                } else {
                    WatcherState::Lagging { next_revision }
                }
            }
        };
        stream.last_served = watch_ids.last().copied().or(stream.last_served);
        for &id in &watch_ids {
            let watcher = stream.watchers.get_mut(&id).expect("a slow watcher is known");
            watcher.state = next_state;
            watcher.has_recent_events |= has_events;
            if !watcher.is_lagging() {
                stream.lagging_watchers.remove(&id);
                self.lagging_watcher_count -= 1;
            }
            if let WatcherState::Synced { .. } = next_state {
                self.index.insert(&watcher.range, (stream_id, id));
            }
        }
        bytes.saturating_mul(watch_ids.len())
    }
}

/// The query for a watcher's next catch-up batch. `None` unless the watcher is lagging.
fn query(watcher: &Watcher) -> Option<CatchUpQuery> {
    // Not simulated: a watcher that is not lagging, as when a synced watcher reuses the ID of a paused scan.
    let WatcherState::Lagging { next_revision } = watcher.state else { return None };
    Some(CatchUpQuery {
        from_revision: next_revision,
        options: watcher.options,
        range: watcher.range.clone(),
    })
}
