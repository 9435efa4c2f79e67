//! Lists that are only appended to: the longest one that was read has all versions in order.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Access, Fate, Txn, Writers,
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
        check_own_appends(txns, by)?;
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
        // A transaction's own appends say nothing about others.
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
fn check_own_appends(txns: &[Txn], id: usize) -> Result<(), Violation> {
    // The known part of each key: the whole list, or only its end.
    let mut known: BTreeMap<&Value, (bool, Vec<&Value>)> = BTreeMap::new();
    for access in &txns[id].accesses {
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
                known.insert(key, (true, list));
            }
            Access::Write(..) | Access::Read(..) => {}
        }
    }
    Ok(())
}
