//! Finds and classifies cycles in the dependency graph.

use std::collections::VecDeque;

use super::{
    Txn,
    consistency::Isolation,
    describe,
    graph::{Dependency, Graph},
    snapshot,
};
use crate::{
    check::{Violation, ViolationKind},
    formats::Value,
};

/// The transactions of a cycle, each with its edge to the next transaction.
pub(super) type Cycle<'t> = Vec<(usize, Dependency<'t>)>;

/// The maximum number of nodes at which the search for a short cycle starts.
const STARTS_MAX: usize = 200;

/// A short cycle of the worst kind in the graph.
pub(super) fn shortest<'t>(graph: &Graph<'t>) -> Option<Cycle<'t>> {
    let worst = Dependency::Time.rank();
    // Most histories are legal, which one pass over all edges shows.
    if components(graph, worst).1.is_empty() {
        return None;
    }
    (0..=worst).find_map(|rank| {
        let (component, starts) = components(graph, rank);
        let ways = starts.iter().take(STARTS_MAX).filter_map(|&start| {
            around(graph, start, |_, to, why| {
                why.rank() <= rank && component[to as usize] == component[start as usize]
            })
        });
        ways.min_by_key(Vec::len)
    })
}

/// A cycle with at most one anti-dependency.
pub(super) fn single<'t>(graph: &Graph<'t>) -> Option<Cycle<'t>> {
    let rank = Dependency::Seen(&Value::Nil).rank();
    // Tarjan's algorithm numbers the nodes of an acyclic graph so that each edge leads to a lower number.
    let (height, circular) = components(graph, rank);
    if !circular.is_empty() {
        return shortest(graph);
    }
    let (component, starts) = components(graph, Dependency::Time.rank());
    starts.into_iter().find_map(|start| {
        around(graph, start, |from, to, why| {
            why.is_anti() == (from == start)
                && component[to as usize] == component[start as usize]
                && height[to as usize] >= height[start as usize]
        })
    })
}

/// The strongly connected component of each node, by edges up to `rank`, and the transactions in components of several
/// nodes (Tarjan's algorithm, without recursion).
fn components(graph: &Graph<'_>, rank: u8) -> (Vec<u32>, Vec<u32>) {
    const NONE: u32 = u32::MAX;
    let len = graph.edges.len();
    let (mut index, mut low, mut component) = (vec![NONE; len], vec![0; len], vec![NONE; len]);
    let (mut next_index, mut next_component) = (0, 0);
    let mut open: Vec<u32> = Vec::new();
    let mut circular = Vec::new();
    let mut calls: Vec<(u32, usize)> = Vec::new();
    for root in 0..len as u32 {
        if index[root as usize] != NONE {
            continue;
        }
        calls.push((root, 0));
        while let Some((node, edge)) = calls.pop() {
            let at = node as usize;
            if edge == 0 {
                index[at] = next_index;
                low[at] = next_index;
                next_index += 1;
                open.push(node);
            }
            let mut edge = edge;
            let mut deeper = None;
            while let Some(&(to, why)) = graph.edges[at].get(edge) {
                edge += 1;
                if why.rank() > rank {
                    continue;
                }
                if index[to as usize] == NONE {
                    deeper = Some(to);
                    break;
                }
                if component[to as usize] == NONE {
                    low[at] = low[at].min(index[to as usize]);
                }
            }
            if let Some(to) = deeper {
                // Resume at the next edge once `to` is finished and has passed its lowlink to this node.
                calls.push((node, edge));
                calls.push((to, 0));
                continue;
            }
            if low[at] == index[at] {
                let from =
                    open.iter().rposition(|&other| other == node).expect("a node stays open until here");
                let members = open.split_off(from);
                let txns = members.iter().copied().filter(|&member| (member as usize) < graph.txns);
                if members.len() > 1 {
                    circular.extend(txns);
                }
                members.iter().for_each(|&member| component[member as usize] = next_component);
                next_component += 1;
            }
            if let Some(&(parent, _)) = calls.last() {
                let parent = parent as usize;
                if component[at] == NONE {
                    low[parent] = low[parent].min(low[at]);
                }
            }
        }
    }
    (component, circular)
}

/// The shortest cycle through `start`, on the edges that `admits` accepts.
fn around<'t>(
    graph: &Graph<'t>,
    start: u32,
    admits: impl Fn(u32, u32, Dependency<'t>) -> bool,
) -> Option<Cycle<'t>> {
    let mut came_from: std::collections::BTreeMap<u32, (u32, Dependency<'t>)> =
        std::collections::BTreeMap::new();
    let mut queue = VecDeque::from([start]);
    while let Some(node) = queue.pop_front() {
        for &(to, why) in &graph.edges[node as usize] {
            if !admits(node, to, why) || came_from.contains_key(&to) {
                continue;
            }
            came_from.insert(to, (node, why));
            if to == start {
                return Some(way_back(graph, &came_from, start));
            }
            queue.push_back(to);
        }
    }
    None
}

fn way_back<'t>(
    graph: &Graph<'t>,
    came_from: &std::collections::BTreeMap<u32, (u32, Dependency<'t>)>,
    start: u32,
) -> Cycle<'t> {
    let mut cycle = Vec::new();
    let mut node = start;
    let mut reason = Dependency::Same;
    loop {
        let (before, why) = came_from[&node];
        if why != Dependency::Same {
            reason = why;
        }
        node = before;
        if (node as usize) < graph.txns {
            cycle.push((node as usize, reason));
            reason = Dependency::Same;
        }
        if node == start {
            cycle.reverse();
            return cycle;
        }
    }
}

pub(super) fn violation(txns: &[Txn], cycle: &Cycle<'_>, isolation: Isolation) -> Violation {
    let count = |is_one: fn(&Dependency<'_>) -> bool| cycle.iter().filter(|(_, why)| is_one(why)).count();
    let missed = count(|why| why.is_anti());
    let name = match missed {
        0 if count(|why| matches!(why, Dependency::Superseded(..))) > 0 => "fractured-read",
        0 if count(|why| matches!(why, Dependency::Seen(_))) == 0 => "G0",
        0 => "G1c",
        1 => "G-single",
        // The only kind of G2-item that snapshot isolation forbids.
        _ if isolation == Isolation::Snapshot => "G-nonadjacent",
        _ => "G2-item",
    };
    let suffix = if count(|why| *why == Dependency::Process) > 0 {
        "-process"
    } else if count(|why| why.rank() == Dependency::Time.rank()) > 0 {
        "-realtime"
    } else {
        ""
    };
    let mut text = format!(
        "each of these {} transactions came before the next one, and the last before the first ({name}{suffix})",
        cycle.len(),
    );
    for (n, (id, why)) in cycle.iter().enumerate() {
        let next = cycle[(n + 1) % cycle.len()].0;
        let reason = match why {
            Dependency::Overwritten(key) | Dependency::Followed(key) => {
                format!("#{next} wrote to {key} after it")
            }
            Dependency::Seen(key) => format!("#{next} saw what it wrote to {key}"),
            Dependency::Missed(key) | Dependency::Preceded(key) => {
                format!("#{next} wrote to {key} what it did not see")
            }
            Dependency::Superseded(key, reader) => {
                format!("#{reader} saw a write of it, but read {key} from #{next}")
            }
            Dependency::Process => format!("its process ran #{next} later"),
            Dependency::Time | Dependency::Same => format!("it had ended when #{next} began"),
        };
        text.push_str(&format!("\n    #{id} {}\n        {reason}", describe(&txns[*id])));
    }
    if let [(first, Dependency::Missed(key)), (second, Dependency::Missed(other))] = cycle[..]
        && key == other
    {
        text.push_str(&format!("\n{}", snapshot::lost_update(first, second, key)));
    }
    let ops = cycle.iter().map(|(id, _)| *id).collect();
    Violation { kind: ViolationKind::NotLinearizable, text, ops }
}
