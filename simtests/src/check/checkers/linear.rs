//! Linearizability of the clients' history, with etcd's revisions: the checker of `detcd-jepsen-like`, which also gets
//! the keys that each revision changed.
use super::Made;
use crate::world::origin::Initial;
use detcd_core::store::Record;
use detcd_jepsen_like::{
    check::{Stats, Verdict, check_all, etcd},
    history::{History, OpId},
};

pub enum Linear {
    Legal(Stats),
    Illegal(String),
    /// The search ran out of budget.
    Unknown(String),
}

/// The evidence of one run.
#[derive(Clone, Copy)]
pub struct Seen<'a> {
    pub history: &'a History,
    pub made: &'a Made,
    pub initial: &'a Initial,
    /// Members compact without being asked.
    pub compacts: bool,
}

pub fn linearizable(seen: Seen) -> Linear {
    match check(seen) {
        Verdict::Ok { stats } => Linear::Legal(stats),
        Verdict::Illegal(violation) => Linear::Illegal(violation.to_string()),
        Verdict::Unknown(why) => Linear::Unknown(why),
    }
}

/// The operations that prove the violation, the impossible one first.
pub fn impossible(seen: Seen) -> Vec<OpId> {
    check(seen).violation().map(|violation| violation.ops.clone()).unwrap_or_default()
}

fn check(Seen { history, made, initial, compacts }: Seen) -> Verdict {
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
