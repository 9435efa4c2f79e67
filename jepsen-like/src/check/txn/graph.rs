//! The graph of transactions: which one came before which, and why.

use super::{Fate, Isolation, Txn};
use crate::formats::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dependency<'t> {
    /// The second overwrote a value of the first.
    Overwritten(&'t Value),
    /// The second read a value of the first.
    Seen(&'t Value),
    /// The first read the key before the second wrote it.
    Missed(&'t Value),
    /// The second must have overwritten the value of the first or a later one, because real time allows no other order.
    Followed(&'t Value),
    /// The first read the key, and by real time the second wrote it later.
    Preceded(&'t Value),
    /// This reader saw a write of the first, and read the key from the second, although the first wrote the key too.
    Superseded(&'t Value, u32),
    /// The first had ended when the second began.
    Time,
    /// The same process ran the first and then the second.
    Process,
    /// Continues from a virtual node, for the reason that led there.
    Same,
}

impl Dependency<'_> {
    /// Whether this is an anti-dependency: a read before a write.
    pub fn is_anti(self) -> bool {
        matches!(self, Dependency::Missed(_) | Dependency::Preceded(_))
    }

    /// Whether a cycle with this edge can violate `isolation`.
    pub fn counts_at(self, isolation: Isolation) -> bool {
        match self {
            Dependency::Seen(_) => isolation >= Isolation::ReadCommitted,
            _ => !self.is_anti() || isolation >= Isolation::ParallelSnapshot,
        }
    }

    /// The order in which the search for cycles admits edges. A cycle of lower ranks is a worse anomaly.
    pub fn rank(self) -> u8 {
        match self {
            Dependency::Same | Dependency::Overwritten(_) => 0,
            Dependency::Seen(_) => 1,
            Dependency::Missed(_) | Dependency::Superseded(..) => 2,
            Dependency::Followed(_) | Dependency::Preceded(_) | Dependency::Time | Dependency::Process => 3,
        }
    }
}

pub(super) struct Graph<'t> {
    pub txns: usize,
    /// The outgoing edges of each node. Nodes from `txns` on are virtual: they stand for no transaction and save edges.
    pub edges: Vec<Vec<(u32, Dependency<'t>)>>,
}

/// Nodes that can be reached together by one or two edges.
pub(super) struct Group {
    members: Vec<usize>,
    /// The first virtual node.
    first_virtual: usize,
}

impl<'t> Graph<'t> {
    pub fn new(txns: usize) -> Self {
        Self { txns, edges: vec![Vec::new(); txns] }
    }

    pub fn virtual_node(&mut self) -> usize {
        self.edges.push(Vec::new());
        self.edges.len() - 1
    }

    pub fn group(&mut self, mut members: Vec<usize>) -> Group {
        members.sort_unstable();
        members.dedup();
        let first_virtual = self.edges.len();
        // Two virtual nodes for each member: one leads to it and all later ones, the other to it and all earlier ones.
        for (n, &member) in members.iter().enumerate() {
            let (later, earlier) = (self.virtual_node(), self.virtual_node());
            self.add(later, member, Dependency::Same);
            self.add(earlier, member, Dependency::Same);
            if n > 0 {
                self.add(later - 2, later, Dependency::Same);
                self.add(earlier, earlier - 2, Dependency::Same);
            }
        }
        Group { members, first_virtual }
    }

    /// Records that `before` came before all members of the group but itself.
    pub fn add_group(&mut self, before: usize, group: &Group, why: Dependency<'t>) {
        let (earlier, later) = match group.members.binary_search(&before) {
            Ok(n) => (n, n + 1),
            Err(_) => (0, 0),
        };
        if let Some(n) = earlier.checked_sub(1) {
            self.add(before, group.first_virtual + 2 * n + 1, why);
        }
        if later < group.members.len() {
            self.add(before, group.first_virtual + 2 * later, why);
        }
    }

    pub fn add(&mut self, before: usize, after: usize, why: Dependency<'t>) {
        if before != after {
            self.edges[before].push((after as u32, why));
        }
    }

    /// Adds one virtual node per answer, in a chain, instead of an edge for each pair of transactions.
    pub fn add_real_time(&mut self, txns: &[Txn]) {
        let mut events = Vec::with_capacity(2 * txns.len());
        for (id, txn) in txns.iter().enumerate().filter(|(_, txn)| txn.fate != Fate::Aborted) {
            events.push((txn.call, false, id));
            if let (Some(ret), Fate::Committed) = (txn.ret, txn.fate) {
                events.push((ret, true, id));
            }
        }
        events.sort_unstable();
        let mut last = None;
        for (_, is_answer, id) in events {
            if is_answer {
                let now = self.virtual_node();
                self.add(id, now, Dependency::Time);
                if let Some(last) = last.replace(now) {
                    self.add(last, now, Dependency::Same);
                }
            } else if let Some(last) = last {
                self.add(last, id, Dependency::Same);
            }
        }
    }
}
