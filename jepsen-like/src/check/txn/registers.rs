//! Registers in which no value is written twice. Only reads show the order of their versions.

use std::collections::BTreeMap;

use super::{
    Access, Fate, Isolation, Txn, Writers,
    graph::{Dependency, Graph, Group},
    wrong,
};
use crate::{
    check::{Violation, ViolationKind},
    formats::Value,
};

/// The transactions that read a version, and those that overwrote it.
#[derive(Default)]
struct Version {
    readers: Vec<usize>,
    replaced_by: Vec<usize>,
}

pub(super) fn infer<'t>(
    txns: &'t [Txn],
    writers: &Writers<'t>,
    graph: &mut Graph<'t>,
) -> Result<(), Violation> {
    let mut versions: BTreeMap<(&Value, &Value), Version> = BTreeMap::new();
    for (id, txn) in txns.iter().enumerate().filter(|(_, txn)| txn.fate == Fate::Committed) {
        let mut known: BTreeMap<&Value, &Value> = BTreeMap::new();
        for access in &txn.accesses {
            // Weaker levels allow non-repeatable reads, so only the transaction's own writes stay known.
            if writers.isolation < Isolation::ReadAtomic
                && let Access::Read(key, _) = access
                && let Some(&value) = known.get(key)
                && writers.by_value.get(&(key, value)).is_none_or(|&(writer, _)| writer != id)
            {
                known.remove(key);
            }
            match access {
                Access::Read(key, value) => match known.insert(key, value) {
                    Some(before) if before != value => {
                        let why = format!("#{id} reads {value} from {key}, where it knew {before}");
                        return Err(wrong(txns, ViolationKind::ReadMismatch, why, &[id]));
                    }
                    // `nil` may be the initial value, or a written one.
                    None if *value == Value::Nil && writers.by_value.contains_key(&(key, value)) => {}
                    Some(_) => {}
                    None => versions.entry((key, value)).or_default().readers.push(id),
                },
                Access::Write(key, value) => {
                    if let Some(before) = known.insert(key, value) {
                        versions.entry((key, before)).or_default().replaced_by.push(id);
                    }
                }
                Access::Append(..) | Access::List(..) => {}
            }
        }
    }
    // Every written value comes after the initial one.
    let mut written: BTreeMap<&Value, Vec<usize>> = BTreeMap::new();
    for (&(key, value), version) in &versions {
        let Some(&reader) = version.readers.first() else { continue };
        match writers.seen(txns, reader, key, value, true)? {
            Some(writer) => {
                if version.readers.contains(&writer) {
                    let why = format!("#{writer} reads {value} from {key} before it writes that itself");
                    return Err(wrong(txns, ViolationKind::ReadMismatch, why, &[writer]));
                }
                written.entry(key).or_default().push(writer);
                version.readers.iter().for_each(|&reader| graph.add(writer, reader, Dependency::Seen(key)));
            }
            None if *value == Value::Nil => {}
            // A test may have set its registers to 0 before it began.
            None if *value == Value::Int(0) && !versions.contains_key(&(key, &Value::Nil)) => {}
            None => {
                let why = format!("#{reader} read {value} from {key}, which was never written");
                return Err(wrong(txns, ViolationKind::ReadMismatch, why, &[reader]));
            }
        }
    }
    for (&(key, _), &(writer, _)) in &writers.by_value {
        if txns[writer].fate == Fate::Committed {
            written.entry(key).or_default().push(writer);
        }
    }
    let written: BTreeMap<&Value, Group> =
        written.into_iter().map(|(key, writers)| (key, graph.group(writers))).collect();
    for (&(key, value), Version { readers, replaced_by }) in &versions {
        let is_written = writers.by_value.contains_key(&(key, value));
        for &reader in readers {
            if is_written {
                // A transaction that reads and writes a key overwrites exactly the version that it read.
                replaced_by.iter().for_each(|&next| graph.add(reader, next, Dependency::Missed(key)));
            } else if let Some(written) = written.get(key) {
                graph.add_group(reader, written, Dependency::Missed(key));
            }
        }
    }
    Ok(())
}
