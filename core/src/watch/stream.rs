//! One client's stream and its watchers.
use super::{
    interface::StreamId,
    lagging::LaggingStreams,
    watcher::{Watcher, WatcherState},
};
use crate::fair_order::ShareKey;
use alloc::collections::{BTreeMap, BTreeSet};
use core::ops::Bound::{Excluded, Unbounded};

#[derive(Debug, Default)]
pub struct Stream {
    pub owner: ShareKey,
    pub watchers: BTreeMap<i64, Watcher>,
    /// The IDs of the lagging watchers.
    pub lagging_watchers: BTreeSet<i64>,
    /// The start revision and ID of each watcher that was created with a future start revision.
    pub future_start_revisions: BTreeSet<(i64, i64)>,
    /// The number of watchers that a compaction has cancelled.
    pub compacted_watcher_count: usize,
    /// The round-robin cursor: the lagging watcher served last.
    pub last_served: Option<i64>,
    pub next_id: i64,
    /// The stream refused a reply, and has not become writable since.
    pub is_full: bool,
}

impl Stream {
    pub fn next_lagging(&self) -> Option<i64> {
        next_round_robin(&self.lagging_watchers, self.last_served)
    }

    /// Adds the stream to the hub's catch-up set if it has lagging watchers and is not full. Otherwise removes it from
    /// that set.
    pub fn reschedule_catch_up(&self, id: StreamId, lagging: &mut LaggingStreams) {
        if self.is_full || self.lagging_watchers.is_empty() {
            lagging.remove(self.owner, id);
        } else {
            lagging.insert(self.owner, id);
        }
    }

    /// Whether [`Watcher::is_caught_up`] holds for every watcher of the stream.
    pub fn is_caught_up(&self, revision: i64) -> bool {
        self.lagging_watchers.is_empty()
            && self.compacted_watcher_count == 0
            && self.future_start_revisions.last().is_none_or(|(start, _)| *start <= revision)
    }

    pub fn remove(&mut self, id: i64) -> Option<Watcher> {
        let watcher = self.watchers.remove(&id)?;
        self.lagging_watchers.remove(&id);
        self.future_start_revisions.remove(&(watcher.start_revision, id));
        self.compacted_watcher_count -= usize::from(watcher.state == WatcherState::Compacted);
        Some(watcher)
    }
}

pub fn next_round_robin<T: Ord + Copy>(waiting: &BTreeSet<T>, last: Option<T>) -> Option<T> {
    waiting.range((last.map_or(Unbounded, Excluded), Unbounded)).next().or_else(|| waiting.first()).copied()
}
