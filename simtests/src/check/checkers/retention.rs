//! Automatic compaction: leaders compact nothing that the retention protects. The checker sees every log being written,
//! so it knows the earliest time at which a revision can have been made, and the latest at which its compaction was
//! proposed.
use crate::{plan::auto_compaction::AutoCompaction, world::cluster::read_clocks};
use detcd_core::{Moment, Span, state::State};
use detcd_jepsen_like::history::{History, Operation, Request};
use detcd_proto::{Message as _, etcdserverpb::InternalRaftRequest, raftpb};
use detcd_runtime_sim::{Slot, World, observer};
use detcd_testkit::{
    shared::Shared,
    wal::{FOLDER, Record, is_log, read, records},
};
use std::collections::{BTreeMap, BTreeSet};

/// The revisions that clients have asked to compact.
pub fn compactions(history: &History) -> BTreeSet<i64> {
    let asked = |op: &Operation| match op.request {
        Request::Compact { revision } => Some(revision),
        _ => None,
    };
    history.ops().iter().filter_map(asked).collect()
}

#[derive(Clone, Default)]
pub struct Retention(Shared<Inner>);

#[derive(Default)]
struct Inner {
    /// The members' clocks when an entry was first written anywhere, by term and index.
    written: BTreeMap<(u64, u64), Vec<Moment>>,
    /// The revisions of all compactions in any log.
    bounds: BTreeSet<i64>,
    booted: BTreeSet<Slot>,
    checked: u64,
}

impl Retention {
    /// The revisions of all compactions that any member has logged. Some may never have been committed.
    pub fn bounds(&self) -> BTreeSet<i64> {
        self.0.lock().bounds.clone()
    }

    /// The number of checked compactions.
    pub fn checked(&self) -> u64 {
        self.0.lock().checked
    }

    /// Finds an automatic compaction that broke the retention.
    /// `log` has all committed entries, and `history` the clients' requests.
    pub fn check(
        &self,
        (mut state, from): (State, u64),
        log: &BTreeMap<u64, raftpb::Entry>,
        auto_compaction: AutoCompaction,
        history: &History,
    ) -> Option<String> {
        let asked = compactions(history);
        self.0.with(|inner| {
            let mut made: BTreeMap<i64, &Vec<Moment>> = BTreeMap::new();
            for (&index, entry) in log.range(from..) {
                let before = (state.store.keyspace().revision(), state.store.keyspace().compact_revision());
                state.apply(entry, &mut Vec::new());
                let after = (state.store.keyspace().revision(), state.store.keyspace().compact_revision());
                let Some(written) = inner.written.get(&(entry.term, index)) else { continue };
                if after.0 > before.0 {
                    made.insert(after.0, written);
                }
                if after.1 == before.1 || asked.contains(&after.1) {
                    continue;
                }
                inner.checked += 1;
                let is_promised = match auto_compaction {
                    AutoCompaction::None => true,
                    AutoCompaction::Period { ns } => made.get(&after.1).is_some_and(|made| {
                        let ages = written.iter().zip(*made).map(|(now, then)| *now - *then);
                        ages.max().is_some_and(|age| age < Span(ns))
                    }),
                    AutoCompaction::Revisions { kept, .. } => after.1 > before.0 - kept,
                };
                if is_promised {
                    return Some(format!(
                        "entry {index} compacts revision {} by nobody's wish, when {} was current, and {auto_compaction}",
                        after.1, before.0
                    ));
                }
            }
            None
        })
    }

    /// Timestamps the entries found at boot, so that imported entries count as older than any write of the run.
    fn booting(&self, member: Slot, world: &World) {
        for entry in read(world.disk(member).cached(FOLDER)).flatten().into_iter().flat_map(|log| log.entries)
        {
            self.0.lock().written.entry((entry.term, entry.index)).or_insert_with(|| read_clocks(world));
        }
    }

    fn appending(&self, bytes: &[u8], world: &World) {
        for entry in records(bytes).iter().filter_map(Record::entry) {
            let request = InternalRaftRequest::decode(entry.data.clone().unwrap_or_default());
            let compaction = request.ok().and_then(|request| request.compaction);
            self.0.with(|inner| {
                inner.bounds.extend(compaction.map(|compaction| compaction.revision));
                inner.written.entry((entry.term, entry.index)).or_insert_with(|| read_clocks(world));
            });
        }
    }
}

observer! {
    impl Observer for Retention (&mut self, world) {
        Appending { name, bytes, .. } if is_log(name) => { self.appending(bytes, world) }
        Booting { member } if self.0.lock().booted.insert(member) => { self.booting(member, world) }
    }
}
