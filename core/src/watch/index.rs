//! Finds the watchers of a key without visiting all of them.
use super::interface::WatcherId;
use crate::{KeyRange, SeededBug, SeededBugs, key::End};
use alloc::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    vec::Vec,
};
use bytes::Bytes;

/// A set takes ten times the memory of one watcher, and most keys have only one.
#[derive(Debug)]
enum Watchers {
    One(WatcherId),
    Many(BTreeSet<WatcherId>),
}

impl Watchers {
    fn append_to(&self, change: usize, into: &mut Vec<(WatcherId, usize)>) {
        match self {
            Watchers::One(watcher) => into.push((*watcher, change)),
            Watchers::Many(watchers) => into.extend(watchers.iter().map(|watcher| (*watcher, change))),
        }
    }
}

/// Single keys and prefixes, nearly all that clients watch, cost a lookup each; other intervals are scanned.
#[derive(Debug, Default)]
pub struct Index {
    keys: BTreeMap<Bytes, Watchers>,
    prefixes: BTreeMap<Bytes, Watchers>,
    /// The number of distinct prefixes by length: only these lengths of a key need a lookup.
    prefix_lengths: BTreeMap<usize, usize>,
    intervals: BTreeMap<(Bytes, Option<Bytes>), Watchers>,
}

enum Shape {
    Key(Bytes),
    Prefix(Bytes),
    /// Start and end; `None` is no end.
    Interval(Bytes, Option<Bytes>),
}

impl Shape {
    fn of(range: &KeyRange) -> Shape {
        let start = range.start.clone();
        match &range.end {
            End::Single => Shape::Key(start),
            End::Open => Shape::Interval(start, None),
            End::Before(end) if is_prefix(&start, end) => Shape::Prefix(start),
            End::Before(end) => Shape::Interval(start, Some(end.clone())),
        }
    }
}

/// Whether `end` is `start` with its last byte incremented.
fn is_prefix(start: &[u8], end: &[u8]) -> bool {
    match (start.split_last(), end.split_last()) {
        (Some((a, head)), Some((b, end_head))) => *a < 0xff && *b == a + 1 && head == end_head,
        _ => false,
    }
}

impl Index {
    pub fn insert(&mut self, range: &KeyRange, watcher: WatcherId) {
        match Shape::of(range) {
            Shape::Key(key) => {
                add(&mut self.keys, key, watcher);
            }
            Shape::Prefix(prefix) => {
                let length = prefix.len();
                if add(&mut self.prefixes, prefix, watcher) {
                    *self.prefix_lengths.entry(length).or_default() += 1;
                }
            }
            Shape::Interval(start, end) => {
                add(&mut self.intervals, (start, end), watcher);
            }
        }
    }

    pub fn remove(&mut self, range: &KeyRange, watcher: WatcherId) {
        match Shape::of(range) {
            Shape::Key(key) => {
                take(&mut self.keys, &key, watcher);
            }
            Shape::Prefix(prefix) => {
                if take(&mut self.prefixes, &prefix, watcher) {
                    let length = prefix.len();
                    let count = self.prefix_lengths.get_mut(&length).expect("counted at insert");
                    *count -= 1;
                    if *count == 0 {
                        self.prefix_lengths.remove(&length);
                    }
                }
            }
            Shape::Interval(start, end) => {
                take(&mut self.intervals, &(start, end), watcher);
            }
        }
    }

    /// The lengths of all collections, by name.
    pub fn sizes(&self) -> [(&'static str, usize); 4] {
        let Index { keys, prefixes, prefix_lengths, intervals } = self;
        [
            ("index.keys", keys.len()),
            ("index.prefixes", prefixes.len()),
            ("index.prefix_lengths", prefix_lengths.len()),
            ("index.intervals", intervals.len()),
        ]
    }

    /// Appends every watcher whose range contains the key of the change, with the position of the change.
    pub fn watching(&self, bugs: SeededBugs, key: &[u8], change: usize, into: &mut Vec<(WatcherId, usize)>) {
        if let Some(watchers) = self.keys.get(key) {
            watchers.append_to(change, into);
        }
        for length in self.prefix_lengths.keys().take_while(|length| **length <= key.len()) {
            if let Some(watchers) = self.prefixes.get(&key[..*length]) {
                watchers.append_to(change, into);
            }
        }
        for ((start, end), watchers) in &self.intervals {
            if key < &start[..] || (bugs.has(SeededBug::IntervalWatchMissesFirst) && key == &start[..]) {
                break;
            }
            if end.as_ref().is_none_or(|end| key < &end[..]) {
                watchers.append_to(change, into);
            }
        }
    }
}

/// Adds the watcher; true if it is the first one there.
fn add<K: Ord>(map: &mut BTreeMap<K, Watchers>, at: K, watcher: WatcherId) -> bool {
    match map.entry(at) {
        Entry::Vacant(place) => {
            place.insert(Watchers::One(watcher));
            return true;
        }
        Entry::Occupied(mut place) => match place.get_mut() {
            Watchers::One(first) => {
                let watchers = BTreeSet::from([*first, watcher]);
                place.insert(Watchers::Many(watchers));
            }
            Watchers::Many(watchers) => {
                watchers.insert(watcher);
            }
        },
    }
    false
}

/// Removes the watcher; true if it was the last one there.
fn take<K: Ord>(map: &mut BTreeMap<K, Watchers>, at: &K, watcher: WatcherId) -> bool {
    let Some(watchers) = map.get_mut(at) else { return false };
    let empty = match watchers {
        Watchers::One(only) => *only == watcher,
        Watchers::Many(watchers) => {
            watchers.remove(&watcher);
            watchers.is_empty()
        }
    };
    if empty {
        map.remove(at);
    }
    empty
}
