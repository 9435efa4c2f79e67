//! Atomic visibility: a transaction that sees one write of another transaction sees all its writes, or later versions.
//! Monotonic atomic view demands this only of the reads that follow.

use std::collections::BTreeSet;

use super::{
    Access, Fate, Isolation, Txn, Writers,
    graph::{Dependency, Graph},
    wrong,
};
use crate::{
    check::{Violation, ViolationKind},
    formats::Value,
};

/// Adds the order of versions that atomic visibility implies, or finds a read that lacks a visible write.
pub(super) fn infer<'t>(
    txns: &'t [Txn],
    writers: &Writers<'t>,
    graph: &mut Graph<'t>,
) -> Result<(), Violation> {
    for (reader, txn) in txns.iter().enumerate().filter(|(_, txn)| txn.fate == Fate::Committed) {
        // A list is the version of its last writer. Visibility does not extend to the writers of its earlier elements.
        let source = |access: &'t Access| sources(access, writers).filter(|writer| *writer != reader).last();
        let mut visible = BTreeSet::new();
        if writers.isolation >= Isolation::ReadAtomic {
            visible.extend(txn.accesses.iter().filter_map(source));
        }
        for read in txn.accesses.iter().filter(|access| !is_write(access)) {
            let (key, seen) = (read.key(), BTreeSet::from_iter(sources(read, writers)));
            let wrote_key =
                |id: &&usize| txns[**id].accesses.iter().any(|it| is_write(it) && it.key() == key);
            for &unseen in visible.difference(&seen).filter(wrote_key) {
                match (read, seen.first()) {
                    (Access::Read(..), Some(&writer)) => {
                        graph.add(unseen, writer, Dependency::Superseded(key, reader as u32));
                    }
                    (Access::Read(_, nil), None) if writers.by_value.contains_key(&(key, nil)) => {}
                    _ => {
                        let why = format!(
                            "#{reader} saw a write of #{unseen}, but not its write to {key} (fractured-read)"
                        );
                        return Err(wrong(txns, ViolationKind::ReadMismatch, why, &[reader, unseen]));
                    }
                }
            }
            visible.extend(source(read));
        }
    }
    Ok(())
}

fn is_write(access: &Access) -> bool {
    matches!(access, Access::Append(..) | Access::Write(..))
}

/// The writers of the values that a read returned. `nil` has no known writer, because it may be the initial version.
fn sources<'t>(access: &'t Access, writers: &Writers<'t>) -> impl Iterator<Item = usize> {
    let values = match access {
        Access::List(_, list) => &list[..],
        Access::Read(_, value) if *value != Value::Nil => std::slice::from_ref(value),
        _ => &[],
    };
    values.iter().filter_map(|value| Some(writers.by_value.get(&(access.key(), value))?.0))
}
