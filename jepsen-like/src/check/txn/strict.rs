//! Infers the version order of registers from real time: if a write precedes a read that returns another write's value,
//! the other write came later. Each inferred edge can imply more edges, so the rule is iterated to a fixed point.

use std::collections::BTreeMap;

use super::{
    cycle::{self, Cycle},
    facts::Facts,
    graph::{Dependency, Graph},
};

/// The maximum number of entries in all vector clocks, of four bytes each.
const CLOCKS_MAX: usize = 100_000_000;

/// The maximum number of rounds of inference. A few are enough for most histories; the search finds the rest.
const ROUNDS_MAX: usize = 100;

/// A partition of the transactions into chains. Within a chain, each transaction completed before the next started.
struct Chains {
    /// The chain of each transaction, and its 1-based position in that chain.
    of: Vec<Option<(u32, u32)>>,
    count: usize,
}

impl Chains {
    fn new(facts: &Facts<'_>) -> Self {
        let mut order: Vec<(u64, u64, usize)> = facts
            .effects
            .iter()
            .enumerate()
            .filter_map(|(id, done)| done.as_ref().map(|done| (done.call, done.ret, id)))
            .collect();
        order.sort_unstable();
        let mut of = vec![None; facts.effects.len()];
        // The chains by the end of their last transaction.
        let mut ends: BTreeMap<(u64, u32), u32> = BTreeMap::new();
        let mut count = 0;
        for (call, ret, id) in order {
            let free =
                ends.first_key_value().map(|(&key, &len)| (key, len)).filter(|((end, _), _)| *end < call);
            let (chain, place) = match free {
                Some((key, len)) => {
                    ends.remove(&key);
                    (key.1, len + 1)
                }
                None => {
                    count += 1;
                    (count - 1, 1)
                }
            };
            ends.insert((ret, chain), place);
            of[id] = Some((chain, place));
        }
        Self { of, count: count as usize }
    }
}

/// Vector clocks: for each node and chain, the last position in the chain that has a path to the node, or 0. They are
/// incomplete if the graph has a cycle.
struct Clocks {
    width: usize,
    of: Vec<u32>,
}

impl Clocks {
    fn new(graph: &Graph<'_>, chains: &Chains) -> Self {
        let width = chains.count;
        let mut of = vec![0_u32; graph.edges.len() * width];
        let mut waiting = vec![0_u32; graph.edges.len()];
        graph.edges.iter().flatten().for_each(|(to, _)| waiting[*to as usize] += 1);
        let mut free: Vec<usize> = (0..waiting.len()).filter(|&node| waiting[node] == 0).collect();
        let mut now = vec![0; width];
        while let Some(node) = free.pop() {
            now.copy_from_slice(&of[node * width..][..width]);
            if let Some(&Some((chain, place))) = chains.of.get(node) {
                now[chain as usize] = now[chain as usize].max(place);
            }
            for &(to, _) in &graph.edges[node] {
                let to = to as usize;
                for (later, now) in of[to * width..][..width].iter_mut().zip(&now) {
                    *later = (*later).max(*now);
                }
                waiting[to] -= 1;
                if waiting[to] == 0 {
                    free.push(to);
                }
            }
        }
        Self { width, of }
    }

    fn at(&self, node: usize) -> &[u32] {
        &self.of[node * self.width..][..self.width]
    }

    fn is_before(&self, chains: &Chains, first: u32, second: u32) -> bool {
        chains.of[first as usize]
            .is_some_and(|(chain, place)| self.at(second as usize)[chain as usize] >= place)
    }
}

/// Adds the edges that follow from `graph`, which has no cycle yet. Returns a cycle as soon as there is one.
pub(super) fn infer<'t>(facts: &Facts<'t>, graph: &mut Graph<'t>) -> Option<Cycle<'t>> {
    let chains = Chains::new(facts);
    // The transactions that wrote each key, by chain and place, and those that read a transaction's value of a key.
    let mut writers: Vec<BTreeMap<u32, Vec<(u32, u32)>>> = vec![BTreeMap::new(); facts.keys.len()];
    let mut readers: BTreeMap<(u32, u32), Vec<u32>> = BTreeMap::new();
    for (id, done) in facts.effects.iter().enumerate() {
        let (Some(done), Some((chain, place))) = (done, chains.of[id]) else { continue };
        let id = id as u32;
        done.writes.iter().for_each(|&key| writers[key as usize].entry(chain).or_default().push((place, id)));
        for &(key, writer) in &done.reads {
            if let Some(writer) = writer {
                readers.entry((key, writer)).or_default().push(id);
            }
        }
    }
    writers.iter_mut().flat_map(BTreeMap::values_mut).for_each(|places| places.sort_unstable());
    for _ in 0..ROUNDS_MAX {
        if graph.edges.len().saturating_mul(chains.count) > CLOCKS_MAX {
            return None;
        }
        let clocks = Clocks::new(graph, &chains);
        let mut found: Vec<(u32, u32, Dependency<'t>)> = Vec::new();
        for (id, done) in facts.effects.iter().enumerate() {
            let Some(done) = done else { continue };
            let clock = clocks.at(id);
            let id = id as u32;
            // For each chain, the last writer of the key that precedes this transaction. Earlier writers follow by
            // transitivity.
            let before = |key: u32| {
                writers[key as usize].iter().filter_map(|(&chain, places)| {
                    let known = places.partition_point(|(place, _)| *place <= clock[chain as usize]);
                    Some(places[known.checked_sub(1)?].1).filter(|&writer| writer != id)
                })
            };
            for &(key, writer) in &done.reads {
                let Some(writer) = writer else { continue };
                let name = facts.keys[key as usize];
                let earlier =
                    before(key).filter(|&other| other != writer && !clocks.is_before(&chains, other, writer));
                found.extend(earlier.map(|other| (other, writer, Dependency::Followed(name))));
            }
            for &key in &done.writes {
                let name = facts.keys[key as usize];
                let missed = before(key).filter_map(|writer| readers.get(&(key, writer))).flatten();
                let missed = missed.filter(|&&reader| reader != id && !clocks.is_before(&chains, reader, id));
                found.extend(missed.map(|&reader| (reader, id, Dependency::Preceded(name))));
            }
        }
        if found.is_empty() {
            return None;
        }
        found.into_iter().for_each(|(before, after, why)| graph.add(before as usize, after as usize, why));
        if let Some(cycle) = cycle::shortest(graph) {
            return Some(cycle);
        }
    }
    None
}
