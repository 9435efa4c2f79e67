//! Snapshot isolation: a transaction reads from one snapshot, and concurrent transactions write different keys.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Access, Consistency, Fate, Isolation, Proof, Txn, Writers,
    cycle::{self, Cycle},
    facts::Facts,
    graph::{Dependency, Graph},
    prove, wrong,
};
use crate::{
    check::{Violation, ViolationKind},
    formats::Value,
};

/// Checks that no two committed transactions read the same version of a key and then wrote the key.
pub(super) fn check_updates(txns: &[Txn]) -> Result<(), Violation> {
    let mut updaters = BTreeMap::new();
    for (id, txn) in txns.iter().enumerate().filter(|(_, txn)| txn.fate == Fate::Committed) {
        let (mut read, mut written) = (BTreeMap::new(), BTreeSet::new());
        for access in &txn.accesses {
            match access {
                Access::List(key, list) => drop(read.insert(key, list.last())),
                Access::Read(key, value) => drop(read.insert(key, Some(value))),
                Access::Append(key, _) | Access::Write(key, _) => {
                    if written.insert(key)
                        && let Some(&version) = read.get(key)
                        && let Some(other) = updaters.insert((key, version), id)
                        && !(version == Some(&Value::Nil) && writes_nil(txns, key))
                    {
                        let why = lost_update(other, id, key);
                        return Err(wrong(txns, ViolationKind::NotLinearizable, why, &[id, other]));
                    }
                }
            }
        }
    }
    Ok(())
}

/// A written `nil` cannot be told from the initial version.
fn writes_nil(txns: &[Txn], key: &Value) -> bool {
    let write = Access::Write(key.clone(), Value::Nil);
    txns.iter().any(|txn| txn.accesses.contains(&write))
}

pub(super) fn lost_update(first: usize, second: usize, key: &Value) -> String {
    format!("#{first} and #{second} read the same version of {key}, and both wrote it (lost-update)")
}

/// A cycle without two adjacent anti-dependencies (Cerone and Gotsman, "Analysing Snapshot Isolation").
pub(super) fn forbidden_cycle<'t>(graph: &Graph<'t>) -> Option<Cycle<'t>> {
    // Node 2n + 1 is node n, reached by an anti-dependency.
    let mut doubled = Graph { txns: 2 * graph.txns, edges: vec![Vec::new(); 2 * graph.edges.len()] };
    for (from, edges) in graph.edges.iter().enumerate() {
        for &(to, why) in edges {
            let (from, to) = (2 * from, 2 * to as usize);
            doubled.add(from, to + usize::from(why.is_anti()), why);
            if !why.is_anti() {
                doubled.add(from + 1, to + usize::from(why == Dependency::Same), why);
            }
        }
    }
    Some(cycle::shortest(&doubled)?.into_iter().map(|(node, why)| (node / 2, why)).collect())
}

/// Searches an order of snapshots and commits, by a reduction to serializability (Biswas and Enea, "On the Complexity
/// of Checking Transactional Consistency").
pub(super) fn search(
    txns: &[Txn],
    facts: &Facts<'_>,
    sessions: &[(usize, usize)],
    model: Consistency,
) -> Result<Proof, Violation> {
    let halves = split(txns, facts);
    let sessions: Vec<_> =
        sessions.iter().flat_map(|&(from, to)| [(2 * from, 2 * to), (2 * from + 1, 2 * to)]).collect();
    let model = Consistency { isolation: Isolation::Serializable, ..model };
    let writers = Writers::of(&halves, model.isolation).expect("each half writes its own number");
    prove(&halves, &writers, &sessions, model).map_err(|violation| {
        let ops: BTreeSet<usize> = violation.ops.iter().map(|half| half / 2).collect();
        let why = "no order of snapshots and commits explains the reads of these transactions (G-SI)";
        wrong(txns, ViolationKind::NotLinearizable, why.into(), &Vec::from_iter(ops))
    })
}

/// Splits each transaction into its snapshot and its commit. The snapshot sets a guard for each key to be written, and
/// the commit reads the guard, so that two writers of a key cannot overlap.
fn split(txns: &[Txn], facts: &Facts<'_>) -> Vec<Txn> {
    let number = |n: u32| Value::Int(n.into());
    let mut halves = Vec::with_capacity(2 * txns.len());
    for ((id, txn), effects) in (0..).zip(txns).zip(&facts.effects) {
        let (mut snapshot, mut commit) = (Vec::new(), Vec::new());
        if let Some(effects) = effects {
            for &(key, writer) in &effects.reads {
                snapshot.push(Access::Read(number(key), writer.map_or(Value::Nil, number)));
            }
            for &key in &effects.writes {
                snapshot.push(Access::Write(number(!key), number(id)));
                commit
                    .extend([Access::Read(number(!key), number(id)), Access::Write(number(key), number(id))]);
            }
        }
        let fate = if effects.is_some() { Fate::Committed } else { Fate::Unknown };
        let ret = txn.ret.filter(|_| txn.fate == Fate::Committed);
        halves.extend([snapshot, commit].map(|accesses| Txn { call: txn.call, ret, fate, accesses }));
    }
    halves
}
