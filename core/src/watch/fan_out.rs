//! Sends the changes of a state update to the synced watchers, over several turns if needed. Each revision is first
//! matched against the watched ranges, and then delivered to their watchers in batches.
use super::{
    budget::TurnBudget,
    events::Events,
    hub::Hub,
    index::WatcherIndex,
    interface::{HubConfig, ResponseSink, WatcherId},
    matching::{MatchedChanges, RangeMatcher},
    reply::SharedReply,
    unencoded::{self, ChangeSelection},
    watcher::{EventOptions, WatcherState},
};
use crate::{StateUpdate, seeded};
use alloc::{collections::BTreeMap, sync::Arc, vec, vec::Vec};

/// The resumable state of delivering the hub's latest update to the synced watchers.
#[derive(Debug, Default)]
pub struct FanOut {
    matching: RangeMatcher,
    /// The revision being delivered. `None` while its changes are still being matched.
    revision: Option<i64>,
    /// If the last batch filled up within a range: the watcher after which the next batch resumes.
    resume_after_watcher: Option<WatcherId>,
    /// The watchers still to serve in this batch, in descending order, each with its index into
    /// `EncodingCache::groups`.
    batch: Vec<(WatcherId, usize)>,
    encodings: EncodingCache,
}

/// Caches the encoded events of the current revision, so that each distinct response is encoded once.
#[derive(Debug, Default)]
struct EncodingCache {
    /// For each watched range in the batch: its matched changes, and their encoding for each set of watch options seen
    /// so far.
    groups: Vec<(MatchedChanges, Vec<(EventOptions, Events)>)>,
    /// Encodings shared across watched ranges, because different ranges often match the same changes.
    by_selection: BTreeMap<ChangeSelection, Events>,
}

impl FanOut {
    /// Fills the batch with the next watchers of the matched ranges. It is sorted, so that watchers of one stream are
    /// adjacent and can share replies.
    fn fill_batch(&mut self, index: &mut WatcherIndex, batch_max: usize, budget: &mut TurnBudget) {
        let groups = &mut self.encodings.groups;
        groups.clear();
        while self.batch.len() < batch_max
            && groups.len() < batch_max
            && let Some(first) = self.matching.matched.first_entry()
        {
            let (free_slots, group) = (batch_max - self.batch.len(), groups.len());
            let watchers = index.watchers(first.key(), self.resume_after_watcher.take());
            self.batch.extend(watchers.take(free_slots).map(|watcher| (watcher, group)));
            if self.batch.len() == batch_max {
                self.resume_after_watcher = self.batch.last().map(|(watcher, _)| *watcher);
                groups.push((first.get().clone(), Vec::new()));
            } else {
                groups.push((first.remove(), Vec::new()));
            }
        }
        budget.spend(groups.len());
        self.batch.sort_unstable_by(|a, b| b.cmp(a));
    }
}

impl EncodingCache {
    fn has_events(&self, group: usize, options: EventOptions) -> bool {
        let (matched, _) = &self.groups[group];
        matched.has_put && options.passes_filters(false) || matched.has_delete && options.passes_filters(true)
    }

    fn get_or_encode(
        &mut self,
        (group, options): (usize, EventOptions),
        update: &Arc<StateUpdate>,
        config: &HubConfig,
        budget: &mut TurnBudget,
        sink: &mut impl ResponseSink,
    ) -> &Events {
        let (matched, events_by_options) = &mut self.groups[group];
        if let Some(at) = events_by_options.iter().position(|(other, _)| *other == options) {
            return &events_by_options[at].1;
        }
        // This cost is bounded by the number of operations in a transaction, not by the number of keys that they
        // change.
        budget.spend(matched.index_ranges.len());
        let runs = matched
            .index_ranges
            .iter()
            .filter(|run| options.passes_filters(update.changes[run.start].is_delete()));
        let mut selection = ChangeSelection {
            prev_kv: options.prev_kv,
            index_ranges: runs.map(|run| (run.start, run.end)).collect(),
        };
        // Seeded bug: all watchers get the first watcher's encoding, whatever their `prev_kv` option.
        let foreign = seeded!(
            None,
            config.bugs,
            ForeignEncoding = Some(ChangeSelection { prev_kv: !options.prev_kv, ..selection.clone() })
        );
        // Not simulated: a foreign selection, which needs the seeded bug `ForeignEncoding`.
        if let Some(foreign) = foreign.filter(|foreign| self.by_selection.contains_key(foreign)) {
            selection = foreign;
        }
        if self.by_selection.len() > config.limits.watch.fan_out_changes {
            self.by_selection.clear();
        }
        let encode = |selection: &ChangeSelection| {
            unencoded::events_from_update(update, selection, config, budget, sink)
        };
        events_by_options
            .push((options, self.by_selection.entry(selection).or_insert_with_key(encode).clone()));
        &events_by_options[events_by_options.len() - 1].1
    }
}

impl Hub {
    /// Continues a fan-out until the budget is spent. Returns true when the whole update is delivered.
    pub(super) fn fan_out(
        &mut self,
        job: &mut FanOut,
        budget: &mut TurnBudget,
        sink: &mut impl ResponseSink,
    ) -> bool {
        loop {
            if job.batch.is_empty() && job.matching.matched.is_empty() && job.revision.take().is_some() {
                if job.matching.is_done(&self.latest_update.changes) {
                    return true;
                }
                job.encodings.by_selection.clear();
            }
            if budget.is_spent() {
                return false;
            }
            match job.revision {
                None => {
                    job.revision = job.matching.advance(
                        &self.latest_update.changes,
                        &self.index,
                        self.config.bugs,
                        budget,
                    )
                }
                Some(_) if job.batch.is_empty() => {
                    job.fill_batch(&mut self.index, self.config.limits.watch.fan_out_changes, budget);
                }
                Some(revision) => self.deliver(job, revision, budget, sink),
            }
        }
    }

    /// Serves the next stream of the batch: one reply for consecutive watchers that receive the same events. If the stream
    /// is full, its watchers lag from this revision on.
    fn deliver(
        &mut self,
        job: &mut FanOut,
        revision: i64,
        budget: &mut TurnBudget,
        sink: &mut impl ResponseSink,
    ) {
        let Some(&((stream_id, first), _)) = job.batch.last() else { return };
        // Not simulated: a closed stream or unsynced watcher in the batch, and an empty batch, which `fan_out` refills.
        let Some(stream) = self.streams.get_mut(&stream_id) else {
            job.batch.pop();
            return budget.spend(1);
        };
        let (mut reply, mut refused) = (None::<SharedReply>, Vec::new());
        let mut following = stream.watchers.range_mut(first..);
        while !budget.is_spent()
            && let Some(((_, id), group)) =
                job.batch.pop_if(|((batch_stream, _), _)| *batch_stream == stream_id)
        {
            budget.spend(1);
            // The batch often has every watcher of the stream, so try the iterator's next watcher before a map lookup.
            let watcher = match following.next() {
                Some((next, watcher)) if *next == id => watcher,
                _ => {
                    following = stream.watchers.range_mut(id..);
                    following.next().expect("a synced watcher is known").1
                }
            };
            let WatcherState::Synced { from_revision } = watcher.state else { continue };
            let has_reached_start =
                seeded!(revision >= from_revision, self.config.bugs, FutureRevWatch = true);
            if !has_reached_start || !job.encodings.has_events(group, watcher.options) {
                continue;
            }
            watcher.has_recent_events = true;
            if stream.is_full {
                refused.push(id);
                continue;
            }
            let events = job.encodings.get_or_encode(
                (group, watcher.options),
                &self.latest_update,
                &self.config,
                budget,
                sink,
            );
            seeded!((), self.config.bugs, FanOutInOneTurn = budget.spend(events.len()));
            let fragment = watcher.fragment;
            match &mut reply {
                Some(last) if last.fragment == fragment && last.events.is_shared_with(events) => {
                    last.watch_ids.push(id);
                }
                _ => {
                    let next =
                        SharedReply { watch_ids: vec![id], revision, events: events.clone(), fragment };
                    if let Some(Err(last)) =
                        reply.replace(next).map(|last| sink.try_send_events(stream_id, last))
                    {
                        stream.is_full = true;
                        refused.extend(last.watch_ids);
                    }
                }
            }
        }
        if let Some(Err(last)) =
            reply.map(|last| if stream.is_full { Err(last) } else { sink.try_send_events(stream_id, last) })
        {
            stream.is_full = true;
            refused.extend(last.watch_ids);
        }
        for id in refused {
            self.mark_lagging((stream_id, id), revision);
        }
    }
}
