//! An index of the synced watchers by key range. A lookup by key visits only the ranges that contain the key.
use super::{interface::WatcherId, interval_tree::IntervalTree};
use crate::{KeyRange, Rng};
use alloc::collections::{BTreeMap, BTreeSet};
use bytes::Bytes;
use core::ops::Bound::{Excluded, Unbounded};

/// The watchers of one range. Most ranges have a single watcher, which takes a tenth of the memory of a set.
#[derive(Debug)]
enum WatcherSet {
    One(WatcherId),
    Many(BTreeSet<WatcherId>),
}

#[derive(Debug)]
pub struct WatcherIndex {
    single_keys: BTreeMap<Bytes, WatcherSet>,
    intervals: IntervalTree<WatcherSet>,
    /// Draws the treap priorities that keep `intervals` balanced.
    rng: Rng,
}

impl WatcherIndex {
    pub fn new(rng: Rng) -> WatcherIndex {
        WatcherIndex { single_keys: BTreeMap::new(), intervals: IntervalTree::new(), rng }
    }

    fn watchers_mut(&mut self, range: &KeyRange) -> Option<&mut WatcherSet> {
        if range.is_single() { self.single_keys.get_mut(&range.start) } else { self.intervals.get_mut(range) }
    }

    pub fn insert(&mut self, range: &KeyRange, watcher: WatcherId) {
        let Some(group) = self.watchers_mut(range) else {
            if range.is_single() {
                self.single_keys.insert(range.start.clone(), WatcherSet::One(watcher));
            } else {
                self.intervals.insert(range.clone(), WatcherSet::One(watcher), self.rng.u64());
            }
            return;
        };
        match group {
            WatcherSet::One(first) => *group = WatcherSet::Many(BTreeSet::from([*first, watcher])),
            WatcherSet::Many(watchers) => {
                watchers.insert(watcher);
            }
        }
    }

    pub fn remove(&mut self, range: &KeyRange, watcher: WatcherId) {
        let is_empty = match self.watchers_mut(range) {
            // Not simulated: removing a watcher whose range is not in the index.
            None => false,
            Some(WatcherSet::One(only)) => *only == watcher,
            Some(WatcherSet::Many(watchers)) => watchers.remove(&watcher) && watchers.is_empty(),
        };
        if is_empty && range.is_single() {
            self.single_keys.remove(&range.start);
        } else if is_empty {
            self.intervals.remove(range);
        }
    }

    /// The lengths of all collections, by name.
    pub fn collection_sizes(&self) -> [(&'static str, usize); 2] {
        let WatcherIndex { single_keys, intervals, rng: _ } = self;
        [("index.keys", single_keys.len()), ("index.intervals", intervals.len())]
    }

    /// The single-key range for `key`, if it is watched.
    pub fn single_key_range(&self, key: &[u8]) -> Option<KeyRange> {
        self.single_keys.get_key_value(key).map(|(key, _)| KeyRange::single(key.clone()))
    }

    /// The first watched interval that contains `key` and is not skipped. See [`IntervalTree::first_containing`].
    pub fn first_interval(&self, key: &[u8], is_skipped: impl Fn(&KeyRange) -> bool) -> Option<&KeyRange> {
        self.intervals.first_containing(key, is_skipped)
    }

    /// The watchers of exactly this range that come after `after`, in order.
    pub fn watchers(
        &mut self,
        range: &KeyRange,
        after: Option<WatcherId>,
    ) -> impl Iterator<Item = WatcherId> {
        let (one, many) = match self.watchers_mut(range) {
            None => (None, None),
            Some(WatcherSet::One(only)) => (Some(*only).filter(|only| Some(*only) > after), None),
            Some(WatcherSet::Many(all)) => {
                (None, Some(all.range((after.map_or(Unbounded, Excluded), Unbounded))))
            }
        };
        one.into_iter().chain(many.into_iter().flatten().copied())
    }
}
