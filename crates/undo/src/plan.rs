//! The difference between an earlier state and the live cluster, and the writes that follow from it.
use crate::{CallError, Cluster, Selection, cluster, kubernetes, order, txn};
use bytes::Bytes;
use detcd_core::{
    View,
    store::{Record, RecordRef},
};
use detcd_proto::mvccpb::KeyValue;
use std::collections::BTreeMap;

/// In seconds. A snapshot has the history of keys but not of leases, and a leased key must not become permanent.
const UNKNOWN_TTL: i64 = 60;

/// A keyspace at a revision that it can still read.
#[derive(Debug)]
pub struct State {
    pub view: View,
    pub revision: i64,
    /// Later records that take the place of those at `revision`; see [`LastValues`](crate::LastValues).
    pub last_values: BTreeMap<Vec<u8>, Record>,
    /// The TTLs of the leases of those records.
    pub(crate) later_ttls: BTreeMap<i64, i64>,
}

impl State {
    pub fn new(view: View, revision: i64) -> State {
        State { view, revision, last_values: BTreeMap::new(), later_ttls: BTreeMap::new() }
    }

    /// The selected keys, ascending.
    pub fn records<'a>(&'a self, selection: &'a Selection) -> impl Iterator<Item = RecordRef<'a>> {
        let covered =
            selection.ranges().into_iter().flat_map(|range| self.view.keyspace.range(&range, self.revision));
        let mut older = covered.filter(|record| !self.last_values.contains_key(record.key())).peekable();
        let mut later = self.last_values.values().map(RecordRef::Borrowed).peekable();
        std::iter::from_fn(move || {
            let is_next =
                |record: &RecordRef<'_>| later.peek().is_none_or(|later| record.key() < later.key());
            older.next_if(is_next).or_else(|| later.next())
        })
        .filter(|record| selection.contains(record.key()))
    }

    /// The selected keys that the cluster lacks, the keys that both have, and the number that only the cluster has.
    pub async fn partition<'a>(
        &'a self,
        cluster: &mut impl Cluster,
        selection: &'a Selection,
    ) -> Result<(Vec<RecordRef<'a>>, Vec<RecordRef<'a>>, usize), CallError> {
        let (mut records, mut absent, mut present, mut added) =
            (self.records(selection).peekable(), Vec::new(), Vec::new(), 0);
        for range in selection.ranges() {
            cluster::scan(cluster, &range, true, |live| {
                absent.extend(std::iter::from_fn(|| records.next_if(|record| record.key() < &live.key[..])));
                match records.next_if(|record| record.key() == live.key) {
                    Some(record) => present.push(record),
                    None => added += usize::from(selection.contains(&live.key)),
                }
            })
            .await?;
        }
        absent.extend(records);
        Ok((absent, present, added))
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Policy {
    pub overwrites: bool,
    pub skips_leased: bool,
    /// One transaction or none.
    pub is_atomic: bool,
}

#[derive(Clone, Debug)]
pub struct Write {
    pub record: Record,
    /// The `mod_revision` that the key must still have; 0 if it must be absent.
    pub guard: i64,
    /// The write is a Kubernetes object that must not share the revision of the previous write.
    pub(crate) starts_revision: bool,
}

#[derive(Debug, Default)]
pub struct Plan {
    pub policy: Policy,
    pub(crate) selection: Selection,
    /// In the order of writing.
    pub writes: Vec<Write>,
    /// The positions of the writes that wait until Kubernetes' controllers have seen the earlier writes. Ascending.
    pub pauses: Vec<usize>,
    /// Whether the writes include Kubernetes objects that need separate revisions.
    pub has_objects: bool,
    /// The TTLs of the writes' leases.
    pub leases: BTreeMap<i64, i64>,
    /// Keys that have another value or lease now, and keep it.
    pub kept: Vec<Record>,
    /// Those of them that were deleted and created again, perhaps as another object.
    pub(crate) recreated: Vec<Bytes>,
    /// The number of objects that no order protects from a running controller manager.
    pub contested: usize,
    pub unchanged: usize,
    /// Selected keys that only the cluster has. An undo deletes nothing.
    pub added: usize,
    pub skipped_leased: usize,
    /// The keys of Namespace objects that Kubernetes is deleting now.
    pub terminating: Vec<Bytes>,
}

impl Plan {
    /// Only reads.
    pub async fn new(
        cluster: &mut impl Cluster,
        state: &State,
        selection: &Selection,
        policy: Policy,
    ) -> Result<Plan, CallError> {
        let (absent, present, added) = state.partition(cluster, selection).await?;
        let mut plan = Plan { policy, added, selection: selection.clone(), ..Plan::default() };
        let mut compare = |record: &Record, live: Option<KeyValue>| {
            let is_namespace = selection.path(record.key()).is_some_and(kubernetes::Path::is_namespace);
            let terminating =
                live.as_ref().filter(|live| is_namespace && kubernetes::is_terminating(&live.value));
            plan.terminating.extend(terminating.map(|live| live.key.clone()));
            match live {
                Some(live) if is_same(record, &live) => plan.unchanged += 1,
                Some(live) if !policy.overwrites => {
                    plan.recreated.extend(
                        (live.create_revision != record.create_revision())
                            .then(|| Bytes::copy_from_slice(&live.key)),
                    );
                    plan.kept.push(record.clone());
                }
                _ if policy.skips_leased && record.lease() != 0 => plan.skipped_leased += 1,
                _ => {
                    let guard = live.map_or(0, |live| live.mod_revision);
                    plan.writes.push(Write { record: record.clone(), guard, starts_revision: false });
                }
            }
        };
        absent.into_iter().for_each(|record| compare(&record, None));
        let keys: Vec<&[u8]> = present.iter().map(|record| record.key()).collect();
        cluster::get_each(cluster, &keys, |at, live| compare(&present[at], live)).await?;
        for id in plan.writes.iter().map(|write| write.record.lease()).filter(|id| *id != 0) {
            let ttl = state.later_ttls.get(&id).or(state.view.leases.get(id).map(|lease| &lease.ttl));
            plan.leases.insert(id, ttl.copied().unwrap_or(UNKNOWN_TTL));
        }
        order::Schedule { writes: plan.writes, pauses: plan.pauses, contested: plan.contested } =
            order::schedule(plan.writes, selection);
        plan.pauses.retain(|_| !policy.is_atomic);
        plan.has_objects = plan.writes.iter().skip(1).any(|write| write.starts_revision);
        Ok(plan)
    }

    pub(crate) fn is_object(&self, record: &Record) -> bool {
        self.selection.path(record.key()).is_some()
            && (kubernetes::is_opaque(record.value()) || kubernetes::metadata(record.value()).is_some())
    }

    pub(crate) fn is_volume(&self, write: &Write) -> bool {
        self.selection.path(write.record.key()).is_some_and(|path| path.resource == b"persistentvolumes")
    }

    /// The writes that may share the next transaction.
    pub(crate) fn due(&self, done: usize) -> &[Write] {
        let next_pause = self.pauses.iter().copied().find(|at| *at > done);
        let due = &self.writes[done..next_pause.unwrap_or(self.writes.len())];
        let divides = self.has_objects && !self.policy.is_atomic;
        let end = divides.then(|| (1..due.len()).find(|at| due[*at].starts_revision)).flatten();
        &due[..end.unwrap_or(due.len())]
    }

    /// The number of transactions, if the cluster accepts requests of this size.
    pub fn transactions(&self, request_bytes: usize) -> usize {
        let (mut done, mut count) = (0, 0);
        let request_bytes = if self.policy.is_atomic { usize::MAX } else { request_bytes };
        while done < self.writes.len() {
            done += txn::batch(self.due(done), request_bytes, usize::MAX).len();
            count += 1;
        }
        count
    }
}

pub(crate) fn is_same(record: &Record, live: &KeyValue) -> bool {
    record.lease() == live.lease && record.value() == live.value
}
