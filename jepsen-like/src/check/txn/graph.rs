//! The dependency graph. An edge says that its source transaction precedes its target, and why.

use super::{Fate, Isolation, Txn};
use crate::formats::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dependency<'t> {
    /// Write-write: the target overwrote the source's value.
    Overwritten(&'t Value),
    /// Write-read: the target read the source's value.
    Seen(&'t Value),
    /// Read-write: the source read the key before the target wrote it.
    Missed(&'t Value),
    /// Write-write, inferred from real time: the target overwrote the source's value or a later value.
    Followed(&'t Value),
    /// Read-write, inferred from real time: the target wrote the key after the source read it.
    Preceded(&'t Value),
    /// Both transactions wrote the key. The given reader saw a write of the source, yet read this key from the target.
    Superseded(&'t Value, u32),
    /// Real time: the source completed before the target started.
    Time,
    /// Session order: the same process ran the source and then the target.
    Process,
    /// An edge out of a virtual node. It inherits the dependency of the edge into that node.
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

/// A set of nodes that one or two edges can reach through virtual nodes, which avoids an edge per member.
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
        // Two virtual nodes per member: `later` reaches it and all later members, `earlier` it and all earlier members.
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

    /// Adds one virtual node per response, in a chain, instead of an edge for each pair of transactions.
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
