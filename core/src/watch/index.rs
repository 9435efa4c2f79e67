//! An index of the synced watchers by key range. A lookup by key visits only the ranges that contain the key.
use super::{interface::WatcherId, intervals::Intervals};
use crate::{KeyRange, Rng};
use alloc::collections::{BTreeMap, BTreeSet};
use bytes::Bytes;
use core::ops::Bound::{Excluded, Unbounded};

/// The watchers of one range. Most ranges have a single watcher, which takes a tenth of the memory of a set.
#[derive(Debug)]
enum Watchers {
    One(WatcherId),
    Many(BTreeSet<WatcherId>),
}

#[derive(Debug)]
pub struct Index {
    keys: BTreeMap<Bytes, Watchers>,
    intervals: Intervals<Watchers>,
    /// Draws the treap priorities that keep `intervals` balanced.
    rng: Rng,
}

impl Index {
    pub fn new(rng: Rng) -> Index {
        Index { keys: BTreeMap::new(), intervals: Intervals::new(), rng }
    }

    fn group(&mut self, range: &KeyRange) -> Option<&mut Watchers> {
        if range.is_single() { self.keys.get_mut(&range.start) } else { self.intervals.get_mut(range) }
    }

    pub fn insert(&mut self, range: &KeyRange, watcher: WatcherId) {
        let Some(group) = self.group(range) else {
            if range.is_single() {
                self.keys.insert(range.start.clone(), Watchers::One(watcher));
            } else {
                self.intervals.insert(range.clone(), Watchers::One(watcher), self.rng.u64());
            }
            return;
        };
        match group {
            Watchers::One(first) => *group = Watchers::Many(BTreeSet::from([*first, watcher])),
            Watchers::Many(watchers) => {
                watchers.insert(watcher);
            }
        }
    }

    pub fn remove(&mut self, range: &KeyRange, watcher: WatcherId) {
        let is_empty = match self.group(range) {
            None => false,
            Some(Watchers::One(only)) => *only == watcher,
            Some(Watchers::Many(watchers)) => watchers.remove(&watcher) && watchers.is_empty(),
        };
        if is_empty && range.is_single() {
            self.keys.remove(&range.start);
        } else if is_empty {
            self.intervals.remove(range);
        }
    }

    /// The lengths of all collections, by name.
    pub fn sizes(&self) -> [(&'static str, usize); 2] {
        let Index { keys, intervals, rng: _ } = self;
        [("index.keys", keys.len()), ("index.intervals", intervals.len())]
    }

    /// The single-key range for `key`, if it is watched.
    pub fn single(&self, key: &[u8]) -> Option<KeyRange> {
        self.keys.get_key_value(key).map(|(key, _)| KeyRange::single(key.clone()))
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
        let (one, many) = match self.group(range) {
            None => (None, None),
            Some(Watchers::One(only)) => (Some(*only).filter(|only| Some(*only) > after), None),
            Some(Watchers::Many(all)) => {
                (None, Some(all.range((after.map_or(Unbounded, Excluded), Unbounded))))
            }
        };
        one.into_iter().chain(many.into_iter().flatten().copied())
    }
}
