//! Linearizability of the clients' history, with etcd's revisions: the checker of `detcd-jepsen-like`, which also gets
//! the keys that each revision changed.
use super::RevisionRecords;
use detcd_core::store::Record;
use detcd_jepsen_like::{
    check::{Stats, Verdict, check_all, etcd},
    history::{History, OpId, Operation, Outcome, PutRequest, PutResponse, Request, Response},
};
use detcd_testkit::origin::InitialStore;
use std::collections::BTreeMap;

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
    /// Automatic compaction is enabled.
    pub compacts: bool,
}

pub fn linearizable(seen: RunHistory) -> Linearizability {
    match check(seen) {
        Verdict::Ok { stats } => Linearizability::Legal(stats),
        Verdict::Illegal(violation) => Linearizability::Illegal(violation.to_string()),
        Verdict::Unknown(why) => match check(RunHistory {
            history: &with_decided_puts(seen.history, &first_revisions(seen.made)),
            ..seen
        }) {
            Verdict::Ok { stats } => Linearizability::Legal(stats),
            Verdict::Illegal(_) | Verdict::Unknown(_) => Linearizability::Unknown(why),
        },
    }
}

/// The revision at which a key first had a value.
type FirstRevisions<'a> = BTreeMap<(&'a [u8], &'a [u8]), i64>;

fn first_revisions(made: &RevisionRecords) -> FirstRevisions<'_> {
    made.values()
        .flatten()
        .rev()
        .map(|record| ((record.key(), record.value()), record.mod_revision()))
        .collect()
}

/// Resolves puts with an unknown outcome: each either succeeded at the revision that has its value, or never took
/// effect. Both outcomes are legal for such a put, so a linearization of the result is valid for the original history.
fn with_decided_puts(history: &History, revisions: &FirstRevisions) -> History {
    let end = history.ops().iter().map(|op| op.ret.unwrap_or(op.call) + 1).max();
    let mut attempts = BTreeMap::new();
    for op in history.ops() {
        if let Request::Put(put) = &op.request {
            *attempts.entry((&put.key, &put.value)).or_insert(0) += 1;
        }
    }
    let decide = |op: &Operation| match (&op.request, &op.outcome) {
        (Request::Put(put), Outcome::Unknown(_))
            if !put.value.is_empty() && attempts[&(&put.key, &put.value)] == 1 =>
        {
            let revision = *revisions.get(&(&put.key[..], &put.value[..]))?;
            let request = Request::Put(PutRequest { prev_kv: false, ..put.clone() });
            let outcome = Outcome::Ok(Response::Put(PutResponse { revision, prev_kv: None }));
            Some(Operation { request, outcome, ret: end, ..*op })
        }
        _ => Some(op.clone()),
    };
    history.ops().iter().filter_map(decide).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_put_that_was_sent_once_is_decided() {
        let mut history = History::default();
        for (client, value) in (0..).zip(["applied", "lost", "twice", "twice"]) {
            let op = history.call(client, 0, Request::put("k", value));
            history.ret(op, 1, Outcome::Unknown("timeout".into()));
        }
        let revisions = [("applied", 2), ("twice", 3)]
            .map(|(value, revision)| (("k".as_bytes(), value.as_bytes()), revision));
        let decided = with_decided_puts(&history, &revisions.into());
        let outcomes = Vec::from_iter(decided.ops().iter().map(|op| &op.outcome));
        assert!(matches!(
            outcomes[..],
            [
                Outcome::Ok(Response::Put(PutResponse { revision: 2, .. })),
                Outcome::Unknown(_),
                Outcome::Unknown(_)
            ]
        ));
    }
}
