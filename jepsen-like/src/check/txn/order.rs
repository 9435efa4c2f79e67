//! Searches an order of all transactions that explains their reads of registers. The graph leaves few choices in most
//! histories.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    facts::{Facts, Version},
    graph::Graph,
};
use crate::check::fingerprint::hash_words;

/// The maximum number of transactions that the search tries, far more than a usual history needs.
fn budget(txns: usize) -> usize {
    200_000 + 400 * txns
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum SearchResult {
    Order,
    /// No order exists. None of these transactions can extend the longest partial order.
    NoOrder(Vec<usize>),
    /// The budget is exhausted.
    Unknown,
}

/// The effects of one transaction, for backtracking.
struct Step {
    txn: u32,
    /// The nodes that the step released: the transaction's node, and virtual nodes.
    released: Vec<u32>,
    before: Vec<(u32, Version)>,
}

/// A choice, with the steps that followed from it.
struct Choice {
    steps: Vec<Step>,
    /// The transactions that are still to be tried instead.
    others: Vec<u32>,
}

struct Search<'f, 't> {
    facts: &'f Facts<'t>,
    graph: &'f Graph<'t>,
    /// For each node, the number of predecessors that are not placed yet.
    waiting: Vec<u32>,
    /// Transactions that can come next by the graph, by the time of their responses.
    ready: BTreeSet<(u64, u32)>,
    /// The current version of each key.
    now: Vec<Version>,
    /// For each version, the number of readers that are not placed yet.
    readers: BTreeMap<Version, u32>,
    /// Hashes of the finished transactions, and of the keys' versions.
    state: (u128, u128),
    done: usize,
    tried: usize,
}

pub(super) fn search(facts: &Facts<'_>, graph: &Graph<'_>) -> SearchResult {
    let mut waiting = vec![0_u32; graph.edges.len()];
    graph.edges.iter().flatten().for_each(|(to, _)| waiting[*to as usize] += 1);
    let mut readers = BTreeMap::new();
    for version in facts.effects.iter().flatten().flat_map(|done| &done.reads) {
        *readers.entry(*version).or_default() += 1;
    }
    let now = (0..facts.keys.len() as u32).map(|key| (key, None)).collect();
    let total = facts.effects.iter().flatten().count();
    let mut search = Search {
        facts,
        graph,
        waiting,
        ready: BTreeSet::new(),
        now,
        readers,
        state: (0, 0),
        done: 0,
        tried: 0,
    };
    let free: Vec<u32> =
        (0..search.waiting.len() as u32).filter(|&node| search.waiting[node as usize] == 0).collect();
    let (virtual_nodes, txns): (Vec<u32>, Vec<u32>) =
        free.into_iter().partition(|&node| node as usize >= graph.txns);
    txns.into_iter().for_each(|txn| search.set_ready(txn, true));
    search.release(virtual_nodes);
    search.run(total, budget(total))
}

impl Search<'_, '_> {
    fn run(&mut self, total: usize, budget: usize) -> SearchResult {
        let mut seen = BTreeSet::new();
        let mut furthest = (0, Vec::new());
        let mut choices = vec![Choice { steps: Vec::new(), others: Vec::new() }];
        loop {
            let mut steps = self.read_all();
            if self.done == total {
                return SearchResult::Order;
            }
            if self.tried > budget {
                return SearchResult::Unknown;
            }
            if self.done >= furthest.0 {
                furthest = (self.done, self.ready.iter().map(|(_, txn)| *txn as usize).collect());
            }
            let mut next = if seen.insert(self.state) { self.writers() } else { Vec::new() };
            choices.last_mut().expect("the first is never taken back").steps.append(&mut steps);
            // Transactions are tried in the order of their responses.
            next.reverse();
            loop {
                if let Some(txn) = next.pop() {
                    let step = self.step(txn);
                    choices.push(Choice { steps: vec![step], others: next });
                    break;
                }
                let Some(Choice { steps, others }) = choices.pop().filter(|_| !choices.is_empty()) else {
                    return SearchResult::NoOrder(furthest.1);
                };
                steps.into_iter().rev().for_each(|step| self.back(step));
                next = others;
            }
        }
    }

    /// Whether the reads of a transaction allow it to come next.
    fn fits(&mut self, txn: u32) -> bool {
        self.tried += 1;
        let Some(done) = &self.facts.effects[txn as usize] else { return false };
        let reads = |version: &Version| done.reads.contains(version);
        done.reads.iter().all(|version| self.now[version.0 as usize] == *version)
            && done.writes.iter().all(|&key| {
                // No other transaction may still have to read a version that this one overwrites.
                let held = &self.now[key as usize];
                self.readers.get(held).copied().unwrap_or(0) == u32::from(reads(held))
            })
    }

    /// Places all read-only transactions that fit now. They can always come as early as possible.
    fn read_all(&mut self) -> Vec<Step> {
        let mut steps = Vec::new();
        loop {
            let ready: Vec<u32> = self.ready.iter().map(|(_, txn)| *txn).collect();
            let is_read = |txn: &u32| {
                self.facts.effects[*txn as usize].as_ref().is_some_and(|done| done.writes.is_empty())
            };
            let reads: Vec<u32> = ready.into_iter().filter(is_read).collect();
            let before = steps.len();
            for txn in reads {
                if self.fits(txn) {
                    steps.push(self.step(txn));
                }
            }
            if steps.len() == before {
                return steps;
            }
        }
    }

    fn writers(&mut self) -> Vec<u32> {
        let ready: Vec<u32> = self.ready.iter().map(|(_, txn)| *txn).collect();
        ready.into_iter().filter(|&txn| self.fits(txn)).collect()
    }

    fn step(&mut self, txn: u32) -> Step {
        let facts = self.facts;
        let done = facts.effects[txn as usize].as_ref().expect("only what took effect is ready");
        self.set_ready(txn, false);
        for version in &done.reads {
            *self.readers.get_mut(version).expect("each version was counted") -= 1;
        }
        let mut before = Vec::with_capacity(done.writes.len());
        for &key in &done.writes {
            before.push((key, self.hold(key, (key, Some(txn)))));
        }
        self.done += 1;
        self.state.0 = self.state.0.wrapping_add(hash_words([txn.into()]));
        Step { txn, released: self.release(vec![txn]), before }
    }

    fn back(&mut self, Step { txn, released, before }: Step) {
        for node in released.into_iter().rev() {
            let graph = self.graph;
            for &(to, _) in graph.edges[node as usize].iter().rev() {
                if self.waiting[to as usize] == 0 && (to as usize) < graph.txns {
                    self.set_ready(to, false);
                }
                self.waiting[to as usize] += 1;
            }
        }
        self.state.0 = self.state.0.wrapping_sub(hash_words([txn.into()]));
        self.done -= 1;
        for (key, version) in before.into_iter().rev() {
            self.hold(key, version);
        }
        for version in &self.facts.effects[txn as usize].as_ref().expect("it was done").reads {
            *self.readers.get_mut(version).expect("each version was counted") += 1;
        }
        self.set_ready(txn, true);
    }

    /// Makes `version` the current version of `key`, and returns the previous version.
    fn hold(&mut self, key: u32, version: Version) -> Version {
        let of = |(key, writer): Version| hash_words([key.into(), writer.map_or(u64::MAX, u64::from)]);
        let before = std::mem::replace(&mut self.now[key as usize], version);
        self.state.1 = self.state.1.wrapping_sub(of(before)).wrapping_add(of(version));
        before
    }

    fn set_ready(&mut self, txn: u32, is_ready: bool) {
        let Some(done) = &self.facts.effects[txn as usize] else { return };
        if is_ready {
            self.ready.insert((done.ret, txn));
        } else {
            self.ready.remove(&(done.ret, txn));
        }
    }

    /// Releases `nodes` and the virtual nodes that they unblock. Returns all released nodes in order.
    fn release(&mut self, mut nodes: Vec<u32>) -> Vec<u32> {
        let mut at = 0;
        while let Some(&node) = nodes.get(at) {
            at += 1;
            let graph = self.graph;
            for &(to, _) in &graph.edges[node as usize] {
                self.waiting[to as usize] -= 1;
                if self.waiting[to as usize] > 0 {
                    continue;
                }
                if to as usize >= graph.txns {
                    nodes.push(to);
                } else {
                    self.set_ready(to, true);
                }
            }
        }
        nodes
    }
}
