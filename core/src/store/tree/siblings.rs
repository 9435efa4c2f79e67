//! Finds and prefetches sibling leaves, for sequential iteration.
use super::{
    Key,
    descent::KEYS_PER_CACHE_LINE,
    node::{Child, EntryCounts, Node},
};
use crate::prefetch::prefetch;

impl<K: Key, V> Node<K, V> {
    /// The right siblings of the leaf that holds the entry at `rank`. `entry_count` selects which entries the rank
    /// counts.
    pub fn right_sibling_leaves(
        &self,
        mut rank: usize,
        entry_count: fn(EntryCounts) -> usize,
    ) -> &[Child<K, V>] {
        let (mut node, mut siblings) = (self, &[][..]);
        while let Node::Branch(branch) = node {
            let mut children = branch.children.iter();
            for child in children.by_ref() {
                node = &child.node;
                let Some(rest) = rank.checked_sub(entry_count(child.counts)) else { break };
                rank = rest;
            }
            siblings = children.as_slice();
        }
        siblings
    }

    /// Prefetches the leaves that hold the next `entries` entries. Leaves are scattered in memory, and back-to-back
    /// loads let their cache misses overlap.
    pub fn prefetch_leaves(
        leaves: &[Child<K, V>],
        entries: usize,
        entry_count: fn(EntryCounts) -> usize,
        find_first: fn(&[V]) -> Option<usize>,
    ) {
        let mut offset = 0;
        let needed = leaves.iter().take_while(|child| {
            offset += entry_count(child.counts);
            offset <= entries
        });
        let leaves = &leaves[..needed.count()];
        for child in leaves {
            prefetch(child.node.fanout());
        }
        for child in leaves {
            // Not simulated: a branch among `leaves`, here and below; all leaves are equally deep.
            if let Node::Leaf(leaf) = &*child.node {
                prefetch(leaf.values.get(..1).map(find_first));
            }
        }
        for child in leaves {
            let Node::Leaf(leaf) = &*child.node else { continue };
            // Prefetch only cache lines with a key that the iterator yields: old versions can fill most of a leaf.
            let mut from = 0;
            while let Some(offset) = leaf.values.get(from..).and_then(find_first) {
                leaf.keys[from + offset].prefetch_slot();
                from = (from + offset + 1).next_multiple_of(KEYS_PER_CACHE_LINE);
            }
        }
    }
}
