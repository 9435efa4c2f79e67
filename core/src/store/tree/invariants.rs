//! Checks the invariants of `node.rs`, for tests and the simulator.
use super::{
    Counted, Key, Tree,
    node::{EntryCounts, FANOUT_MAX, FANOUT_MIN, Node},
};
use alloc::vec::Vec;

impl<K: Key, V: Counted> Tree<K, V> {
    /// Returns the length and the capacity of each leaf.
    pub fn assert_invariants(&self) -> Vec<(usize, usize)> {
        let mut leaves = Vec::new();
        walk(&self.root, true, self.entry_counts, &mut leaves);
        leaves
    }
}

/// Returns the height and the first key of the subtree.
fn walk<'a, K: Key, V: Counted>(
    node: &'a Node<K, V>,
    is_rightmost: bool,
    counts: EntryCounts,
    leaves: &mut Vec<(usize, usize)>,
) -> (usize, Option<&'a K>) {
    assert_eq!(node.counts(), counts);
    assert!(node.fanout() <= FANOUT_MAX);
    assert!(is_rightmost || node.fanout() >= FANOUT_MIN, "{} is too few", node.fanout());
    match node {
        Node::Leaf(leaf) => {
            leaf.assert_abbreviated_keys();
            assert!(leaf.keys.is_sorted_by(|a, b| a < b));
            assert_eq!(leaf.keys.len(), leaf.values.len());
            leaves.push((leaf.keys.len(), leaf.keys.capacity()));
            (0, leaf.keys.first())
        }
        Node::Branch(branch) => {
            assert!(branch.separators.is_sorted_by(|a, b| a < b));
            let last = branch.children.len() - 1;
            let mut subtrees = (branch.children.iter().enumerate())
                .map(|(at, child)| walk(&child.node, is_rightmost && at == last, child.counts, leaves));
            let (height, first) = subtrees.next().expect("a branch has a child");
            assert!(first.is_some());
            assert!(subtrees.eq(branch.separators.iter().map(|separator| (height, Some(separator)))));
            (height + 1, first)
        }
    }
}
