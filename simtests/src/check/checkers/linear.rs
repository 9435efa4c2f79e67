//! Linearizability of the clients' history, with etcd's revisions: the checker of `detcd-jepsen-like`, which also gets
//! the keys that each revision changed.
use super::RevisionRecords;
use detcd_core::store::Record;
use detcd_jepsen_like::{
    check::{Stats, Verdict, check_all, etcd},
    history::{History, OpId, Request},
};
use detcd_testkit::origin::InitialStore;
use std::collections::BTreeSet;

pub enum Linearizability {
    Legal(Stats),
    Illegal(String),
    /// The search ran out of budget.
    Unknown(String),
}

/// The history of a run, with all else that the linearizability checker needs.
#[derive(Clone, Copy)]
pub struct RunHistory<'a> {
    pub history: &'a History,
    pub made: &'a RevisionRecords,
    pub initial: &'a InitialStore,
    /// Members compact without being asked.
    pub compacts: bool,
}

pub fn linearizable(seen: RunHistory) -> Linearizability {
    match check(seen) {
        Verdict::Ok { stats } => Linearizability::Legal(stats),
        Verdict::Illegal(violation) => Linearizability::Illegal(violation.to_string()),
        // An order without some writes of unknown fate is also an order of the whole history.
        Verdict::Unknown(why) => match check(RunHistory { history: &without_unseen_writes(seen), ..seen }) {
            Verdict::Ok { stats } => Linearizability::Legal(stats),
            Verdict::Illegal(_) | Verdict::Unknown(_) => Linearizability::Unknown(why),
        },
    }
}

/// Drops the writes of unknown fate that would have put a value which no member has shown.
fn without_unseen_writes(RunHistory { history, made, .. }: RunHistory) -> History {
    /// Whether the request can run without putting another value, and if so, whether it can then write.
    fn may_write(request: &Request, values: &BTreeSet<&[u8]>) -> Option<bool> {
        match request {
            Request::Range(_) => Some(false),
            Request::Put(put) => (put.ignore_value || values.contains(&put.value[..])).then_some(true),
            Request::Txn(txn) => [&txn.success, &txn.failure]
                .into_iter()
                .filter_map(|branch| {
                    branch.iter().try_fold(false, |writes, op| Some(writes | may_write(op, values)?))
                })
                .max(),
            Request::Delete(_)
            | Request::Compact { .. }
            | Request::LeaseGrant { .. }
            | Request::LeaseRevoke { .. } => Some(true),
        }
    }
    let values = made.values().flatten().map(Record::value).collect();
    let ops =
        history.ops().iter().filter(|op| op.is_decided() || may_write(&op.request, &values) == Some(true));
    let mut kept = History::from_iter(ops.cloned());
    history.watches().iter().for_each(|watch| kept.watch(watch.clone()));
    kept
}

/// The operations that prove the violation, the impossible one first.
pub fn impossible(seen: RunHistory) -> Vec<OpId> {
    check(seen).violation().map(|violation| violation.ops.clone()).unwrap_or_default()
}

fn check(RunHistory { history, made, initial, compacts }: RunHistory) -> Verdict {
    let changed = |(&revision, records): (&i64, &Vec<Record>)| {
        let mut keys: Vec<Vec<u8>> = records.iter().map(|record| record.key().to_vec()).collect();
        keys.sort_unstable();
        keys.dedup();
        (revision, keys)
    };
    let options = etcd::Options {
        initial_revision: initial.revision,
        initial: initial.pairs.clone(),
        initial_compacted: initial.compacted,
        lease_expiry: true,
        auto_compaction: compacts,
        changed: made.iter().map(changed).collect(),
        ..etcd::Options::default()
    };
    check_all(history, &options).verdict
}
