//! A reference model of etcd's keyspace, leases and users. All members run the same core, so a bug of the core is the same on
//! every member, and comparing them does not find it.
//!
//! The model is written from etcd's rules and shares no code with the core: it decodes log entries, hashes and bbolt
//! files itself, keeps everything in plain maps and removes nothing. `apply` has the requests, `users` and `rights` have
//! authentication, `hash` has HashKV, and [`backend`] reads files. [`responses`] and [`outcomes`] derive what a client
//! is told, in the core's types.
mod apply;
pub mod backend;
pub mod compare;
mod hash;
pub mod outcomes;
pub mod responses;
mod rights;
#[cfg(test)]
mod tests;
mod users;

pub use apply::{Refusal, Unmodelled};
pub use rights::Rights;
pub use users::{Auth, User, from_base64};

use bytes::Bytes;
use detcd_proto::mvccpb::KeyValue;
use std::collections::{BTreeMap, BTreeSet};

/// Main and sub-revision.
pub type Revision = (i64, i64);

/// One change of one key, as a row of etcd's bucket `key`.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// The pair after the change; only its key if it was deleted.
    pub pair: KeyValue,
    pub is_tombstone: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The time to live in seconds. `remaining_ttl` is in seconds too, and 0 until the lease was checkpointed.
    pub ttl: i64,
    pub remaining_ttl: i64,
}

#[derive(Clone, Debug)]
pub struct Model {
    pub revision: i64,
    /// The bound of the last compaction; -1 before the first.
    pub compacted: i64,
    /// The bounds of all compactions, each with the one before.
    pub compactions: BTreeMap<i64, i64>,
    pub leases: BTreeMap<i64, Lease>,
    pub auth: Auth,
    /// Every change ever made.
    rows: BTreeMap<Revision, Row>,
    /// The revisions of each key, ascending.
    versions: BTreeMap<Bytes, Vec<Revision>>,
    /// Member and type of each active alarm.
    alarms: BTreeSet<(u64, i32)>,
    /// The shortest lease, in seconds.
    ttl_min: i64,
}

impl Model {
    /// An empty cluster whose leases last at least `ttl_min` seconds.
    pub fn new(ttl_min: i64) -> Model {
        Model {
            revision: 1,
            compacted: -1,
            compactions: BTreeMap::new(),
            leases: BTreeMap::new(),
            rows: BTreeMap::new(),
            versions: BTreeMap::new(),
            alarms: BTreeSet::new(),
            auth: Auth::default(),
            ttl_min,
        }
    }

    /// The newest change of a key up to this main revision.
    fn version_at(&self, key: &[u8], at: i64) -> Option<(Revision, &Row)> {
        let versions = self.versions.get(key)?;
        let newer = versions.partition_point(|&(main, _)| main <= at);
        let revision = *versions.get(newer.checked_sub(1)?)?;
        self.rows.get(&revision).map(|row| (revision, row))
    }

    pub fn get(&self, key: &[u8], at: i64) -> Option<&KeyValue> {
        self.version_at(key, at).filter(|(_, row)| !row.is_tombstone).map(|(_, row)| &row.pair)
    }

    /// The pairs of an interval at a revision, ascending by key. `end` is as in a request: empty for a single key, one
    /// zero byte for all keys from `key` on.
    pub fn range(&self, key: &Bytes, end: &Bytes, at: i64) -> Vec<&KeyValue> {
        if end.is_empty() {
            return self.get(key, at).into_iter().collect();
        }
        let keys = self.versions.range(key.clone()..).map(|(key, _)| key);
        let inside = keys.take_while(|key| end[..] == [0] || *key < end);
        inside.filter_map(|key| self.get(key, at)).collect()
    }

    /// Whether a compaction at `bound` leaves this change: everything later, the newest value of each key, and the
    /// tombstones of the bound itself.
    fn is_left(&self, revision: Revision, row: &Row, bound: i64) -> bool {
        let is_newest =
            || self.version_at(&row.pair.key, bound).is_some_and(|(newest, _)| newest == revision);
        revision.0 > bound || (!row.is_tombstone || revision.0 == bound) && is_newest()
    }

    /// The rows that etcd's file holds once the last compaction has ended.
    pub fn rows(&self) -> impl Iterator<Item = (Revision, &Row)> {
        let rows = self.rows.iter().map(|(&revision, row)| (revision, row));
        rows.filter(|(revision, row)| self.is_left(*revision, row, self.compacted))
    }

    /// The changes of the revisions after `main`.
    pub fn rows_after(&self, main: i64) -> impl Iterator<Item = (Revision, &Row)> {
        self.rows.range((main + 1, 0)..).map(|(&revision, row)| (revision, row))
    }

    /// The keys whose last put named this lease, ascending.
    pub fn keys_of(&self, lease: i64) -> Vec<&Bytes> {
        let pairs = self.versions.keys().filter_map(|key| self.get(key, self.revision));
        pairs.filter(|pair| pair.lease == lease).map(|pair| &pair.key).collect()
    }

    fn add(&mut self, revision: Revision, row: Row) {
        self.versions.entry(row.pair.key.clone()).or_default().push(revision);
        self.rows.insert(revision, row);
    }
}
