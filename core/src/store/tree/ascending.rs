//! Bulk-loads a tree from sorted entries.
use super::{
    Counted, Key, Tree,
    node::{Branch, Child, Leaf, MOST, Node},
};
use alloc::{sync::Arc, vec, vec::Vec};

impl<K: Key, V: Counted> Tree<K, V> {
    /// Builds a tree from strictly ascending entries, several times faster than inserting them. All nodes are full,
    /// except along the right edge.
    pub fn of_ascending(mut entries: impl Iterator<Item = (K, V)>) -> Self {
        // The nodes of the level being built, each with its smallest key.
        let mut level: Vec<(K, Child<K, V>)> = Vec::new();
        loop {
            let (keys, values): (Vec<K>, Vec<V>) = entries.by_ref().take(MOST).unzip();
            let Some(first) = keys.first().cloned() else { break };
            level.push((first, child(Node::Leaf(Leaf::of(keys, values)))));
        }
        while level.len() > 1 {
            let mut above = Vec::new();
            let mut nodes = level.into_iter();
            while let Some((first, leftmost)) = nodes.next() {
                let (mut firsts, mut children) = (Vec::new(), vec![leftmost]);
                for (first, node) in nodes.by_ref().take(MOST - 1) {
                    firsts.push(first);
                    children.push(node);
                }
                above.push((first, child(Node::Branch(Branch::of(firsts, children)))));
            }
            level = above;
        }
        match level.pop() {
            Some((_, Child { node, measure })) => Tree { root: node, measure },
            None => Tree::new(),
        }
    }
}

fn child<K: Key, V: Counted>(node: Node<K, V>) -> Child<K, V> {
    Child { measure: node.measure(), node: Arc::new(node) }
}
