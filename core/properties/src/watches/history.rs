//! Random state updates, and a plain list of the events that they must cause.
use bytes::Bytes;
use detcd_core::{Config, SeededBugs, StateUpdate, state::State, store::Change};
use detcd_proto::{
    Message as _,
    etcdserverpb::{WatchCreateRequest, WatchResponse},
    mvccpb::{Event, KeyValue},
};
use detcd_runtime_sim::Rng;
use detcd_testkit::property::{Checked, Stage};
use std::{collections::BTreeMap, mem::take, sync::Arc};

pub const KEYS: u8 = 40;

/// An event without its value: revision, key, whether it is a deletion, and the revision of the previous value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Outline {
    pub revision: i64,
    pub key: u8,
    pub is_delete: bool,
    pub prev: Option<i64>,
}

pub struct History {
    state: State,
    unpublished: Vec<Change>,
    live: BTreeMap<u8, i64>,
    value_len_max: usize,
    pub events: Vec<Outline>,
    pub revision: i64,
    pub compacted: i64,
    /// The values up to this revision are cold.
    pub spilled: i64,
}

impl History {
    pub fn new(bugs: SeededBugs, rng: &mut Rng) -> History {
        let (state, value_len_max) =
            (State::new(&Config { bugs, ..Stage::config(0, 1) }), *rng.pick(&[4, 40, 400]));
        let (unpublished, live, events) = Default::default();
        History { state, unpublished, live, value_len_max, events, revision: 1, compacted: 0, spilled: 0 }
    }

    /// Writes at most one revision, with up to two runs of ascending keys.
    pub fn write(&mut self, rng: &mut Rng) {
        let len = *rng.pick(&[1, 1, 1, 1, 2, 3, 4, 8, KEYS]);
        let first = 1 + rng.below(u64::from(KEYS - len) + 1) as u8;
        let middle = first + rng.below(len.into()) as u8;
        let deletes = [rng.permille(300), rng.permille(300)];
        self.change(
            (middle..first + len).chain(first..middle),
            |key| deletes[usize::from(key < middle)],
            rng,
        );
    }

    pub fn put(&mut self, keys: impl IntoIterator<Item = u8>, rng: &mut Rng) {
        self.change(keys, |_| false, rng);
    }

    fn change(&mut self, keys: impl IntoIterator<Item = u8>, deletes: impl Fn(u8) -> bool, rng: &mut Rng) {
        let (mut txn, revision) = (self.state.store.begin(), self.revision + 1);
        for key in keys {
            let is_delete = deletes(key);
            let prev = if is_delete {
                txn.delete(&[key]);
                self.live.remove(&key)
            } else {
                txn.put(&[key], &vec![key; 1 + rng.index(self.value_len_max)], 0);
                self.live.insert(key, revision)
            };
            if !is_delete || prev.is_some() {
                self.events.push(Outline { revision, key, is_delete, prev });
                self.revision = revision;
            }
        }
        self.unpublished.extend(txn.finish());
    }

    /// Returns false if the drawn revision is compacted already.
    pub fn compact(&mut self, rng: &mut Rng) -> bool {
        let revision = rng.between(1, self.revision as u64) as i64;
        self.compacted = self.compacted.max(revision);
        let is_new = self.state.store.compact(revision).is_ok();
        self.state.store.compact_step(rng.index(100));
        is_new
    }

    pub fn spill(&mut self) {
        let mut cold = crate::state::cold_copies(self.state.store.keyspace(), Into::into);
        self.state.store.relocate(&mut cold, usize::MAX, false);
        self.spilled = self.revision;
    }

    pub fn update(&mut self) -> StateUpdate {
        let (view, changes) = (self.state.view(), take(&mut self.unpublished));
        let (entries, raft_status, log_position) = Default::default();
        StateUpdate {
            view,
            changes,
            entries,
            is_from_snapshot: false,
            raft_status,
            log_position,
            tally: Arc::default(),
        }
    }

    /// The events that a watcher must receive from this revision on.
    pub fn due(&self, watcher: &WatchCreateRequest, from: i64) -> impl Iterator<Item = Outline> {
        let keys = watcher.key[0]..watcher.range_end.first().map_or(watcher.key[0] + 1, |end| *end);
        let events = self.events[self.events.partition_point(|event| event.revision < from)..].iter();
        // NOPUT and NODELETE have the numbers of the event types that they drop.
        events
            .filter(move |event| {
                keys.contains(&event.key) && !watcher.filters.contains(&event.is_delete.into())
            })
            .map(|event| Outline { prev: event.prev.filter(|_| watcher.prev_kv), ..*event })
    }

    /// Checks that `events` are a watcher's whole revisions from `next` on, and advances `next`.
    pub fn receive(&self, watcher: &WatchCreateRequest, next: &mut i64, events: &[Outline]) -> Checked {
        let last = events.last().ok_or("a reply has no events")?.revision;
        // A compaction may have removed the previous value before the event was read.
        let certain = |event: Outline| Outline {
            prev: event.prev.filter(|_| event.revision > self.compacted),
            ..event
        };
        let due = self.due(watcher, *next).take_while(|event| event.revision <= last);
        ensure!(
            due.map(certain).eq(events.iter().copied().map(certain)),
            "{watcher:?} at {next} receives {events:?}"
        );
        *next = last + 1;
        Ok(())
    }
}

/// The events of an encoded response, and the size of each.
pub fn decode(bytes: Bytes) -> Checked<(Vec<Outline>, Vec<usize>)> {
    let outline = |event: Event| {
        let (size, KeyValue { key, mod_revision, .. }) =
            (prost::encoding::message::encoded_len(11, &event), event.kv.unwrap_or_default());
        let prev = event.prev_kv.map(|prev| prev.mod_revision);
        (Outline { revision: mod_revision, key: key[0], is_delete: event.r#type == 1, prev }, size)
    };
    Ok(WatchResponse::decode(bytes)
        .map_err(|error| error.to_string())?
        .events
        .into_iter()
        .map(outline)
        .unzip())
}

pub fn draw_watcher(rng: &mut Rng) -> WatchCreateRequest {
    let len = *rng.pick(&[0, 2, 6, 20, 30, KEYS]);
    let first = 1 + rng.below(u64::from(KEYS - len) + 1) as u8;
    WatchCreateRequest {
        key: vec![first].into(),
        range_end: (len > 0).then_some(first + len).into_iter().collect(),
        filters: (0..2).filter(|_| rng.permille(150)).collect(),
        prev_kv: rng.coin(),
        progress_notify: rng.coin(),
        ..Default::default()
    }
}
