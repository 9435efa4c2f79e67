//! Linearizability of the clients' history, with etcd's revisions: the checker of `detcd-jepsen-like`, which also gets
//! the keys that each revision changed.
use super::RevisionRecords;
use detcd_core::store::Record;
use detcd_jepsen_like::{
    check::{Stats, Verdict, check_all, etcd},
    history::{History, OpId},
};
use detcd_testkit::origin::InitialStore;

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
        Verdict::Unknown(why) => Linearizability::Unknown(why),
    }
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
