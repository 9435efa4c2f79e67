//! State equality: members that have applied the same entries show the same revisions, changes and alarms. Every
//! published state is compared during the run.
//!
//! This checker is also a client. It reads every key that a revision changed, soon after the change, so that the
//! linearizability checker has evidence even for writes without a response.
use crate::world::{
    client::{
        HistoryRecorder,
        events::{ClientEvent, ClientObserver, Finding},
    },
    cluster::Cluster,
};
use detcd_core::{
    StateUpdate,
    saved::{Reader, Saved},
    store::Record,
};
use detcd_jepsen_like::history::{
    Change, Event, KeyValue, Outcome, RangeRequest, RangeResponse, Request, Response, messages::key_value,
};
use detcd_proto::etcdserverpb::AlarmMember;
use detcd_runtime_sim::{Slot, transcript::StableHasher};
use detcd_testkit::{
    difference::{alarms as describe_alarms, changes},
    saved,
    shared::Shared,
};
use std::{collections::BTreeMap, hash::Hasher, sync::Arc};

/// The client number of these reads in the history.
pub const READER: u32 = 1_000;

/// The changes of each revision, unless a compaction came first.
pub type RevisionRecords = BTreeMap<i64, Vec<Record>>;

#[derive(Clone)]
pub struct ShownRevisions {
    inner: Shared<Inner>,
    recorder: HistoryRecorder,
}

#[derive(Default)]
struct Inner {
    /// A hash of the changes of each revision, and the first member that showed them.
    changes: BTreeMap<i64, (u64, Slot)>,
    records: Arc<RevisionRecords>,
    /// For each applied index: the revision, the alarms, and the first member that published them.
    applied: BTreeMap<u64, (i64, Arc<Vec<AlarmMember>>, Slot)>,
    /// For each member: its life, and the last revision compared in that life.
    last_compared: BTreeMap<Slot, (u64, i64)>,
    /// The newest revision that any member has shown.
    newest: i64,
    /// The number of revisions that a second member has shown, too.
    compared: u64,
}

impl ShownRevisions {
    /// `recorder` gets the checker's own reads.
    pub fn new(recorder: HistoryRecorder) -> ShownRevisions {
        ShownRevisions { inner: Shared::default(), recorder }
    }

    /// Compares a published state with those of other members. Returns the difference, if there is one.
    pub fn check_state(&self, member: Slot, life: u64, update: &StateUpdate) -> Option<String> {
        self.inner.with(|inner| inner.check_state(member, life, update, &self.recorder))
    }

    pub fn records(&self) -> Arc<RevisionRecords> {
        self.inner.lock().records.clone()
    }

    /// The number of revisions that several members have shown.
    pub fn compared(&self) -> u64 {
        self.inner.lock().compared
    }
}

impl ClientObserver for ShownRevisions {
    fn observe(&self, event: ClientEvent<'_>, cluster: &Cluster) -> Option<Finding> {
        let ClientEvent::Answering(answer) = event else { return None };
        if cluster.has_changed_pages(answer.member) {
            return None;
        }
        Some(("same-state", self.check_state(answer.member, answer.life, answer.state)?))
    }
}

impl Inner {
    fn check_state(
        &mut self,
        member: Slot,
        life: u64,
        update: &StateUpdate,
        recorder: &HistoryRecorder,
    ) -> Option<String> {
        let keyspace = &update.view.keyspace;
        let (revision, compacted) = (keyspace.revision(), keyspace.compact_revision());
        let applied = update.raft_status.applied;
        let alarms = &update.view.alarms;
        let (known, raised, first) =
            self.applied.entry(applied).or_insert_with(|| (revision, alarms.clone(), member));
        if raised != alarms {
            return Some(format!(
                "with {applied} entries applied the alarms differ (m{}: {}, m{}: {})",
                *first + 1,
                describe_alarms(raised),
                member + 1,
                describe_alarms(alarms)
            ));
        }
        if *known != revision {
            return Some(format!(
                "with {applied} entries applied m{} is at revision {known} and m{} at {revision}",
                *first + 1,
                member + 1
            ));
        }
        let before = self.last_compared.insert(member, (life, revision));
        let from = before.filter(|&(known, _)| known == life).map_or(1, |(_, revision)| revision) + 1;
        if from > revision {
            return None;
        }
        let newest = self.newest;
        let records = Arc::make_mut(&mut self.records);
        // Changes come in revision order, so only the last hasher can belong to a change's revision.
        let mut sums: Vec<(i64, StableHasher)> = Vec::new();
        for record in keyspace.changes(from.max(compacted + 1)) {
            let at = record.mod_revision();
            if sums.last().is_none_or(|(last, _)| *last != at) {
                sums.push((at, StableHasher::default()));
            }
            let Some((_, sum)) = sums.last_mut() else { continue };
            sum.write_i64(record.sub_revision());
            sum.write_i64(record.create_revision());
            sum.write_i64(record.version());
            sum.write_i64(record.lease());
            sum.write(record.key());
            sum.write(record.value());
            if at > newest {
                records.entry(at).or_default().push(on_heap(&record));
            }
        }
        for (at, records) in records.range(newest + 1..) {
            for (i, record) in records.iter().enumerate() {
                // If a revision changes a key twice, only the last change is readable.
                if records[i + 1..].iter().all(|later| later.key() != record.key()) {
                    recorder.witness(READER, read_at(record, *at), shown(record, revision));
                }
            }
        }
        for (at, sum) in sums {
            let sum = sum.finish();
            let &mut (known, first) = self.changes.entry(at).or_insert((sum, member));
            if known != sum {
                let before = records.get(&at).map_or_else(|| "nothing".to_owned(), changes);
                let now = keyspace.changes(at).take_while(|record| record.mod_revision() == at);
                let now = changes(&Vec::from_iter(now.map(|record| record.into_owned())));
                return Some(format!(
                    "m{} and m{} show different changes at revision {at} (m{}: {before}, m{}: {now})",
                    first + 1,
                    member + 1,
                    first + 1,
                    member + 1
                ));
            }
            self.compared += u64::from(first != member);
        }
        self.newest = newest.max(revision);
        None
    }
}

/// Copies a record to the heap. A plain clone would pin the member's file, and could fill a small disk.
fn on_heap(record: &Record) -> Record {
    if !record.is_cold() {
        return record.clone();
    }
    Record::load(&mut Reader::new(&saved(record))).expect("a record loads as it was saved")
}

fn read_at(record: &Record, revision: i64) -> Request {
    let key = record.key().to_vec();
    Request::Range(RangeRequest { key, revision, serializable: true, ..RangeRequest::default() })
}

fn shown(record: &Record, revision: i64) -> Outcome {
    let kvs: Vec<KeyValue> =
        (!record.is_tombstone()).then(|| key_value(record.to_kv())).into_iter().collect();
    let count = kvs.len() as i64;
    Outcome::Ok(Response::Range(RangeResponse { revision, kvs, more: false, count }))
}

/// The event that a watcher gets for this record.
pub fn event(record: &Record) -> Event {
    let kv = key_value(record.to_kv());
    if record.is_tombstone() {
        Event { change: Change::Delete, kv, prev_kv: None }
    } else {
        Event::put(kv, None)
    }
}
