//! Reads the past for slow watchers, one bounded slice at a time.
use super::{
    events::{Encoder, Events},
    interface::HubConfig,
    watcher::{State, Watcher},
};
use crate::{SeededBug, View};

/// The number of bytes that cost as much as reading one change.
const CHANGE_BYTES: usize = 128;

pub enum Slice {
    /// The events to deliver (perhaps none), the watcher's state once they are delivered, and the cost in
    /// changes read.
    Events { events: Events, then: State, cost: usize },
    /// Compaction removed changes that the watcher has yet to see.
    Compacted,
}

/// Collects the events from `next` on. A revision is never split.
pub fn slice(view: &View, watcher: &Watcher, next: i64, config: &HubConfig) -> Slice {
    let (keyspace, limits) = (&view.keyspace, &config.limits);
    if next < keyspace.compact_revision() && !config.bugs.has(SeededBug::SlowWatcherSkipsCompacted) {
        return Slice::Compacted;
    }
    let mut events = Encoder::default();
    // The last revision read, and the last one with an event.
    let (mut last, mut told) = (0, 0);
    let (mut revisions, mut cost) = (0, 0);
    for record in keyspace.changes(next) {
        let revision = record.mod_revision();
        let is_full = revisions == limits.watch_slice_revisions
            || cost >= config.slice_changes_max
            || events.bytes() >= limits.watch_slice_bytes;
        if revision != last && is_full {
            return done(events, State::Lagging { next: revision }, cost);
        }
        cost += 1;
        if watcher.range.contains(record.key()) && watcher.wants(record.is_tombstone()) {
            revisions += usize::from(told != revision);
            told = revision;
            let prev = watcher.prev_kv.then(|| keyspace.prev(record)).flatten();
            events.add(record, prev);
        }
        last = revision;
    }
    done(events, State::Synced { from: next.max(keyspace.revision() + 1) }, cost)
}

fn done(events: Encoder, then: State, changes: usize) -> Slice {
    let cost = changes.max(events.bytes() / CHANGE_BYTES);
    Slice::Events { events: events.finish(), then, cost }
}
