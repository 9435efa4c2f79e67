//! Finds and prefetches sibling leaves, for sequential iteration.
use super::{
    Key,
    descent::KEYS_IN_LINE,
    node::{Child, Measure, Node},
};
use crate::prefetch::prefetch;

impl<K: Key, V> Node<K, V> {
    /// The right siblings of the leaf that holds the entry at `rank`. `entry_count` selects which entries the rank
    /// counts.
    pub fn leaves_behind(&self, mut rank: usize, size: fn(Measure) -> usize) -> &[Child<K, V>] {
        let (mut node, mut behind) = (self, &[][..]);
        while let Node::Branch(branch) = node {
            let mut children = branch.children.iter();
            for child in children.by_ref() {
                node = &child.node;
                let Some(rest) = rank.checked_sub(size(child.measure)) else { break };
                rank = rest;
            }
            behind = children.as_slice();
        }
        behind
    }

    /// Prefetches the leaves that hold the next `entries` entries. Leaves are scattered in memory, and back-to-back
    /// loads let their cache misses overlap.
    pub fn fetch_leaves(
        leaves: &[Child<K, V>],
        entries: usize,
        size: fn(Measure) -> usize,
        first_seen: fn(&[V]) -> Option<usize>,
    ) {
        let mut passed = 0;
        let needed = leaves.iter().take_while(|child| {
            passed += size(child.measure);
            passed <= entries
        });
        let leaves = &leaves[..needed.count()];
        for child in leaves {
            prefetch(child.node.width());
        }
        for child in leaves {
            if let Node::Leaf(leaf) = &*child.node {
                prefetch(leaf.values.get(..1).map(first_seen));
            }
        }
        for child in leaves {
            let Node::Leaf(leaf) = &*child.node else { continue };
            // Prefetch only cache lines with a key that the iterator yields: old versions can fill most of a leaf.
            let mut from = 0;
            while let Some(passed) = leaf.values.get(from..).and_then(first_seen) {
                leaf.keys[from + passed].touch();
                from = (from + passed + 1).next_multiple_of(KEYS_IN_LINE);
            }
        }
    }
}
