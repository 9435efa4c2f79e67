//! Bulk-loads a tree from sorted entries.
use super::{
    Counted, Key, Tree,
    node::{Branch, Child, FANOUT_MAX, Leaf, Node},
};
use alloc::{sync::Arc, vec, vec::Vec};

impl<K: Key, V: Counted> Tree<K, V> {
    /// Builds a tree from strictly ascending entries, several times faster than inserting them. All nodes are full,
    /// except along the right edge.
    pub fn from_sorted(mut entries: impl Iterator<Item = (K, V)>) -> Self {
        // The nodes of the level being built, each with its smallest key.
        let mut level: Vec<(K, Child<K, V>)> = Vec::new();
        loop {
            let (keys, values): (Vec<K>, Vec<V>) = entries.by_ref().take(FANOUT_MAX).unzip();
            let Some(first) = keys.first().cloned() else { break };
            level.push((first, child(Node::Leaf(Leaf::new(keys, values)))));
        }
        while level.len() > 1 {
            let mut parents = Vec::new();
            let mut nodes = level.into_iter();
            while let Some((first, leftmost)) = nodes.next() {
                let (mut separators, mut children) = (Vec::new(), vec![leftmost]);
                for (first, node) in nodes.by_ref().take(FANOUT_MAX - 1) {
                    separators.push(first);
                    children.push(node);
                }
                parents.push((first, child(Node::Branch(Branch::new(separators, children)))));
            }
            level = parents;
        }
        match level.pop() {
            Some((_, Child { node, counts })) => Tree { root: node, entry_counts: counts },
            None => Tree::new(),
        }
    }
}

fn child<K: Key, V: Counted>(node: Node<K, V>) -> Child<K, V> {
    Child { counts: node.counts(), node: Arc::new(node) }
}
