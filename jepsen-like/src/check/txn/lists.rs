//! Dependencies of append-only lists. The longest read of a list gives its version order.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Access, Fate, Isolation, Txn, Writers,
    graph::{Dependency, Graph},
    wrong,
};
use crate::{
    check::{Violation, ViolationKind},
    formats::Value,
};

struct Read<'t> {
    by: usize,
    list: &'t [Value],
}

pub(super) fn infer<'t>(
    txns: &'t [Txn],
    writers: &Writers<'t>,
    graph: &mut Graph<'t>,
) -> Result<(), Violation> {
    let mut reads: BTreeMap<&Value, Vec<Read<'t>>> = BTreeMap::new();
    for (by, txn) in txns.iter().enumerate().filter(|(_, txn)| txn.fate == Fate::Committed) {
        check_own_appends(txns, by, writers.isolation)?;
        for access in &txn.accesses {
            if let Access::List(key, list) = access {
                reads.entry(key).or_default().push(Read { by, list });
            }
        }
    }
    let mut appended: BTreeMap<&Value, Vec<usize>> = BTreeMap::new();
    let mut versions: BTreeMap<&Value, BTreeSet<&Value>> = BTreeMap::new();
    for (&key, reads) in &reads {
        let longest = reads.iter().max_by_key(|read| read.list.len()).expect("a key is there for its reads");
        order(txns, writers, graph, key, longest, reads)?;
        versions.insert(key, longest.list.iter().collect());
    }
    // Appends that no transaction read come after all that were read.
    for (id, txn) in txns.iter().enumerate().filter(|(_, txn)| txn.fate == Fate::Committed) {
        for access in &txn.accesses {
            if let Access::Append(key, value) = access
                && versions.get(key).is_some_and(|known| !known.contains(value))
            {
                appended.entry(key).or_default().push(id);
            }
        }
    }
    for (key, later) in appended {
        let later = graph.group(later);
        let reads = &reads[key];
        let len = versions[key].len();
        for read in reads.iter().filter(|read| read.list.len() == len) {
            graph.add_group(read.by, &later, Dependency::Missed(key));
        }
        let last = reads.iter().find_map(|read| read.list.last().filter(|_| read.list.len() == len));
        if let Some(&(writer, _)) = last.and_then(|last| writers.by_value.get(&(key, last))) {
            graph.add_group(writer, &later, Dependency::Overwritten(key));
        }
    }
    Ok(())
}

/// Removes from all reads the elements that may have been rolled back, since they show no order of versions.
pub(super) fn without_dirty(txns: &[Txn], writers: &Writers<'_>) -> Vec<Txn> {
    let mut cleaned = txns.to_vec();
    for access in cleaned.iter_mut().flat_map(|txn| &mut txn.accesses) {
        if let Access::List(key, list) = access {
            list.retain(|value| {
                writers
                    .by_value
                    .get(&(&*key, value))
                    .is_none_or(|&(writer, _)| txns[writer].fate == Fate::Committed)
            });
        }
    }
    cleaned
}

/// Adds the edges of one key.
fn order<'t>(
    txns: &'t [Txn],
    writers: &Writers<'t>,
    graph: &mut Graph<'t>,
    key: &'t Value,
    longest: &Read<'t>,
    reads: &[Read<'t>],
) -> Result<(), Violation> {
    let mut writer_of = Vec::with_capacity(longest.list.len());
    let mut seen = BTreeSet::new();
    for value in longest.list {
        if !seen.insert(value) {
            let why = format!("#{} read {value} from {key} twice, and it was appended once", longest.by);
            return Err(wrong(txns, ViolationKind::ReadMismatch, why, &[longest.by]));
        }
        let Some(writer) = writers.seen(txns, longest.by, key, value, false)? else {
            let why = format!("#{} read {value} from {key}, and nobody appended it", longest.by);
            return Err(wrong(txns, ViolationKind::ReadMismatch, why, &[longest.by]));
        };
        writer_of.push(writer);
    }
    for pair in writer_of.windows(2) {
        graph.add(pair[0], pair[1], Dependency::Overwritten(key));
    }
    for Read { by, list } in reads {
        if longest.list[..list.len()] != **list {
            let why = format!("#{by} and #{} saw {key} grow in different orders", longest.by);
            return Err(wrong(txns, ViolationKind::ReadMismatch, why, &[*by, longest.by]));
        }
        if let Some(last) = list.last() {
            writers.seen(txns, *by, key, last, true)?;
        }
        // A transaction's own appends imply no dependency on other transactions.
        let own = list.iter().rev().take_while(|value| writers.by_value[&(key, *value)].0 == *by).count();
        let len = list.len() - own;
        if let Some(before) = len.checked_sub(1) {
            graph.add(writer_of[before], *by, Dependency::Seen(key));
        }
        if own == 0
            && let Some(&next) = writer_of.get(len)
        {
            graph.add(*by, next, Dependency::Missed(key));
        }
    }
    Ok(())
}

/// Checks that a transaction sees its own appends, and no others between them.
fn check_own_appends(txns: &[Txn], id: usize, isolation: Isolation) -> Result<(), Violation> {
    // The known part of each key: the whole list, or only its end.
    let mut known: BTreeMap<&Value, (bool, Vec<&Value>)> = BTreeMap::new();
    for (n, access) in txns[id].accesses.iter().enumerate() {
        match access {
            Access::Append(key, value) => known.entry(key).or_default().1.push(value),
            Access::List(key, list) => {
                let list: Vec<&Value> = list.iter().collect();
                if let Some((is_whole, expected)) = known.get(key)
                    && (!list.ends_with(expected) || (*is_whole && list.len() != expected.len()))
                {
                    let why = format!("#{id} does not see in {key} what it has read and appended itself");
                    return Err(wrong(txns, ViolationKind::ReadMismatch, why, &[id]));
                }
                let is_seen = |later: &Access| matches!(later, Access::Append(other, value) if other == key && list.contains(&value));
                if txns[id].accesses[n..].iter().any(is_seen) {
                    let why = format!("#{id} reads from {key} a value that it appends later (future-read)");
                    return Err(wrong(txns, ViolationKind::ReadMismatch, why, &[id]));
                }
                // Weaker levels allow non-repeatable reads.
                if isolation >= Isolation::ReadAtomic {
                    known.insert(key, (true, list));
                }
            }
            Access::Write(..) | Access::Read(..) => {}
        }
    }
    Ok(())
}
