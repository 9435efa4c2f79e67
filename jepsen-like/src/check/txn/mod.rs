//! Transactions on many keys, checked by their dependencies, as Elle does (Kingsbury and Alvaro, "Elle: Inferring
//! Isolation Anomalies from Experimental Observations"). The names of the anomalies are Adya's.
//!
//! Lists that are only appended to, and registers in which no value is written twice, show the order of their versions.
//! It implies which transaction came before which. If they form a cycle, no order of all transactions explains the
//! reads. This takes linear time, where a search would not end.
//!
//! ```
//! use detcd_jepsen_like::{
//!     check::txn::{self, Access, Fate, Level, Txn},
//!     formats::Value::{self, Int},
//! };
//!
//! let key = || Value::Name("x".into());
//! let txn = |call, accesses| Txn { call, ret: Some(call + 1), fate: Fate::Committed, accesses };
//! let txns = [
//!     txn(1, vec![Access::Append(key(), Int(1))]),
//!     txn(3, vec![Access::Append(key(), Int(2))]),
//!     // It began after the second append and misses it.
//!     txn(5, vec![Access::List(key(), vec![Int(1)])]),
//! ];
//! assert!(txn::check(&txns, Level::Serializable).is_ok());
//! let verdict = txn::check(&txns, Level::StrictSerializable);
//! assert!(verdict.violation().is_some_and(|violation| violation.text.contains("G-single-realtime")));
//! ```

mod atomic;
mod consistency;
mod cycle;
mod facts;
mod graph;
mod lists;
mod order;
mod registers;
mod snapshot;
mod strict;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use self::consistency::Consistency;
use self::{
    consistency::{Isolation, Order},
    facts::Facts,
    graph::{Dependency, Graph},
    order::SearchResult,
};
use super::{Stats, Verdict, Violation, ViolationKind};
use crate::formats::Value;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Txn {
    pub call: u64,
    /// The time of the response, if there was one.
    pub ret: Option<u64>,
    pub fate: Fate,
    /// The operations in their order. Only the reads of a committed transaction are known.
    pub accesses: Vec<Access>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Committed,
    Aborted,
    Unknown,
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    Append(Value, Value),
    /// A read of a list; empty if the key does not exist.
    List(Value, Vec<Value>),
    Write(Value, Value),
    /// A read of a register; [`Value::Nil`] if the key does not exist.
    Read(Value, Value),
}

impl Access {
    fn key(&self) -> &Value {
        match self {
            Self::Append(key, _) | Self::List(key, _) | Self::Write(key, _) | Self::Read(key, _) => key,
        }
    }
}

/// Isolation levels. [`Consistency`] has more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// No transaction reads an aborted or intermediate value.
    ReadCommitted,
    /// Some order of all transactions explains all reads.
    Serializable,
    /// Some order that keeps real time explains all reads.
    #[default]
    StrictSerializable,
}

impl Level {
    pub const ALL: [Self; 3] = [Self::ReadCommitted, Self::Serializable, Self::StrictSerializable];

    pub fn name(self) -> &'static str {
        match self {
            Self::ReadCommitted => "read-committed",
            Self::Serializable => "serializable",
            Self::StrictSerializable => "strict-serializable",
        }
    }
}

/// Checks `txns`. Registers begin with `nil`, or with 0 if `nil` was never read.
///
/// A history of lists is legal if its dependencies have no cycle. For registers an order of all transactions is
/// searched as well, unless there are too many to try.
pub fn check(txns: &[Txn], level: Level) -> Verdict {
    judge(txns, &[], level.into()).0
}

/// The grounds on which a history is legal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    /// Every check of the model ran to its end.
    Complete,
    /// There is no forbidden cycle, but the search for an order gave up.
    CyclesOnly,
}

/// Checks `txns`, which are in the order of their calls. `processes` has the process of each transaction.
pub(crate) fn judge(txns: &[Txn], processes: &[&Value], model: Consistency) -> (Verdict, Option<Proof>) {
    let writers = match Writers::of(txns, model.isolation) {
        Ok(writers) => writers,
        Err(why) => return (Verdict::Unknown(why), None),
    };
    let sessions = match model.order {
        Order::Session if processes.contains(&&Value::Nil) => {
            return (Verdict::Unknown("a session model needs the :process of every operation".into()), None);
        }
        Order::Session => sessions(txns, processes),
        Order::Any | Order::RealTime => Vec::new(),
    };
    let cleaned =
        (model.isolation == Isolation::ReadUncommitted).then(|| lists::without_dirty(txns, &writers));
    match prove(cleaned.as_deref().unwrap_or(txns), &writers, &sessions, model) {
        Err(violation) => (Verdict::Illegal(violation), None),
        Ok(proof) => {
            let count = |fate| txns.iter().filter(|txn| txn.fate == fate).count() as u64;
            let stats = Stats {
                ops: txns.len() as u64,
                checked: count(Fate::Committed),
                unknown_fate: count(Fate::Unknown),
                keys: writers.keys as u64,
                ..Stats::default()
            };
            (Verdict::Ok { stats }, Some(proof))
        }
    }
}

/// Pairs of a committed transaction and a successor in the same process.
fn sessions(txns: &[Txn], processes: &[&Value]) -> Vec<(usize, usize)> {
    let (mut last, mut pairs) = (BTreeMap::new(), Vec::new());
    for (id, (txn, process)) in txns.iter().zip(processes).enumerate() {
        pairs.extend(last.get(process).map(|&before| (before, id)));
        if txn.fate == Fate::Committed {
            last.insert(process, id);
        }
    }
    pairs
}

fn prove<'t>(
    txns: &'t [Txn],
    writers: &Writers<'t>,
    sessions: &[(usize, usize)],
    model: Consistency,
) -> Result<Proof, Violation> {
    let Consistency { isolation, order } = model;
    let mut graph = Graph::new(txns.len());
    lists::infer(txns, writers, &mut graph)?;
    registers::infer(txns, writers, &mut graph)?;
    sessions.iter().for_each(|&(before, after)| graph.add(before, after, Dependency::Process));
    if order == Order::RealTime {
        graph.add_real_time(txns);
    }
    graph.edges.iter_mut().for_each(|edges| edges.retain(|(_, why)| why.counts_at(isolation)));
    match isolation {
        Isolation::CursorStability | Isolation::ParallelSnapshot | Isolation::Snapshot => {
            snapshot::check_updates(txns)?
        }
        Isolation::MonotonicAtomicView | Isolation::ReadAtomic => atomic::infer(txns, writers, &mut graph)?,
        _ => {}
    }
    let find = match isolation {
        Isolation::ParallelSnapshot => cycle::single,
        Isolation::Snapshot => snapshot::forbidden_cycle,
        _ => cycle::shortest,
    };
    if let Some(cycle) = find(&graph) {
        return Err(cycle::violation(txns, &cycle, isolation));
    }
    if isolation < Isolation::ParallelSnapshot {
        return Ok(Proof::Complete);
    }
    // Reads of registers give only a partial version order, so an acyclic graph is no proof yet.
    let Some(facts) = Facts::of(txns, writers, &graph) else { return Ok(Proof::Complete) };
    if isolation == Isolation::ParallelSnapshot {
        // There is no search for this model. A weaker model can refute the history, and a stronger model can prove it.
        atomic::infer(txns, writers, &mut graph)?;
        graph.edges.iter_mut().for_each(|edges| edges.retain(|(_, why)| !why.is_anti()));
        return match cycle::shortest(&graph) {
            Some(cycle) => Err(cycle::violation(txns, &cycle, isolation)),
            None => Ok(snapshot::search(txns, &facts, sessions, model).unwrap_or(Proof::CyclesOnly)),
        };
    }
    if isolation == Isolation::Snapshot {
        return snapshot::search(txns, &facts, sessions, model);
    }
    if order == Order::RealTime
        && let Some(cycle) = strict::infer(&facts, &mut graph)
    {
        return Err(cycle::violation(txns, &cycle, isolation));
    }
    let why = "no order of the transactions explains what they read; where one leads furthest, none of these can come next";
    match order::search(&facts, &graph) {
        SearchResult::Order => Ok(Proof::Complete),
        SearchResult::Unknown => Ok(Proof::CyclesOnly),
        SearchResult::NoOrder(ops) => Err(wrong(txns, ViolationKind::NotLinearizable, why.into(), &ops)),
    }
}

/// The transaction that wrote each value.
struct Writers<'t> {
    /// The transaction, and whether it wrote the same key again later.
    by_value: BTreeMap<(&'t Value, &'t Value), (usize, bool)>,
    keys: usize,
    /// Decides which writes a read may see.
    isolation: Isolation,
}

impl<'t> Writers<'t> {
    /// Fails if a value has two writers.
    fn of(txns: &'t [Txn], isolation: Isolation) -> Result<Self, String> {
        let mut by_value = BTreeMap::new();
        let mut keys = std::collections::BTreeSet::new();
        for (id, txn) in txns.iter().enumerate() {
            for (n, access) in txn.accesses.iter().enumerate() {
                keys.insert(access.key());
                let (Access::Append(key, value) | Access::Write(key, value)) = access else { continue };
                let is_write = |later: &Access| matches!(later, Access::Append(other, _) | Access::Write(other, _) if other == key);
                let again = txn.accesses[n + 1..].iter().any(is_write);
                if let Some((first, _)) = by_value.insert((key, value), (id, again)) {
                    return Err(format!(
                        "{value} is written to {key} by #{first} and by #{id}, so nobody can tell which one was read"
                    ));
                }
            }
        }
        Ok(Self { by_value, keys: keys.len(), isolation })
    }

    /// The writer of a value that `reader` read. Fails for an aborted read (G1a) or an intermediate read (G1b).
    fn seen(
        &self,
        txns: &[Txn],
        reader: usize,
        key: &'t Value,
        value: &'t Value,
        is_last: bool,
    ) -> Result<Option<usize>, Violation> {
        let Some(&(writer, again)) = self.by_value.get(&(key, value)) else { return Ok(None) };
        if self.isolation == Isolation::ReadUncommitted {
            return Ok(Some(writer));
        }
        let because = if txns[writer].fate == Fate::Aborted {
            "which was written by a transaction that did not take effect (G1a)"
        } else if is_last && again && writer != reader {
            "which its writer replaced before it was done (G1b)"
        } else {
            return Ok(Some(writer));
        };
        let why = format!("#{reader} read {value} from {key}, {because}");
        Err(wrong(txns, ViolationKind::ReadMismatch, why, &[reader, writer]))
    }
}

fn wrong(txns: &[Txn], kind: ViolationKind, why: String, ops: &[usize]) -> Violation {
    let mut text = why;
    for &id in ops {
        text.push_str(&format!("\n    #{id} {}", describe(&txns[id])));
    }
    Violation { kind, text, ops: ops.to_vec() }
}

pub(crate) fn describe(txn: &Txn) -> String {
    const ITEMS_MAX: usize = 12;
    let access = |access: &Access| match access {
        Access::Append(key, value) => format!("append {value} to {key}"),
        Access::Write(key, value) => format!("{key} = {value}"),
        Access::Read(key, value) => format!("{key} -> {value}"),
        Access::List(key, list) => {
            let from = list.len().saturating_sub(ITEMS_MAX);
            let items: Vec<String> = list[from..].iter().map(Value::to_string).collect();
            format!("{key} -> [{}{}]", if from > 0 { "... " } else { "" }, items.join(" "))
        }
    };
    let accesses: Vec<String> = txn.accesses.iter().map(access).collect();
    let end = match txn.fate {
        Fate::Committed => "",
        Fate::Aborted => " (without effect)",
        Fate::Unknown => " (nobody knows)",
    };
    format!("{}{end}", accesses.join(", "))
}
