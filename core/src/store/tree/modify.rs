//! Insertion, removal, splitting and merging, which keep the invariants of [`super::node`].
use super::{
    Counted, Key, Probe,
    descent::Path,
    lists::{append, insert_at, remove_range, split_and_shrink},
    node::{Branch, Child, EntryCounts, FANOUT_MAX, FANOUT_MIN, Leaf, Node, NodeSplit},
    search::{AbbreviatedKey, AfterKey, BeforeKey},
};
use alloc::{sync::Arc, vec::Vec};

pub(super) struct InsertResult<K: Key, V> {
    pub old_value: Option<V>,
    /// The change in the subtree's entry counts, including any split-off sibling.
    pub counts_delta: EntryCounts,
    pub split: Option<NodeSplit<K, V>>,
}

pub(super) struct RemoveResult<K, V> {
    pub key: K,
    pub value: V,
    /// The counts of all removed entries. `key` and `value` belong to the first removed entry.
    pub counts: EntryCounts,
    /// The new first key of the subtree, if the old one was removed and entries are left.
    new_first_key: Option<K>,
}

impl<K: Key, V: Counted + Clone> Node<K, V> {
    /// Inserts into this subtree. `path` leads from this node to the key's leaf, if known. `is_rightmost` is true on
    /// the right edge of the tree.
    pub fn insert(
        this: &mut Arc<Self>,
        key: K,
        value: V,
        mut path: Option<Path>,
        is_rightmost: bool,
        edit: impl FnOnce(&K, &mut V),
    ) -> InsertResult<K, V> {
        match Arc::make_mut(this) {
            Node::Leaf(leaf) => leaf.insert(key, value, is_rightmost, edit),
            Node::Branch(branch) => {
                let at = path.as_mut().map_or_else(|| branch.child_at(&AfterKey(&key)), Path::next_child);
                let is_child_rightmost = is_rightmost && at + 1 == branch.children.len();
                let child = &mut branch.children[at];
                let inserted = Node::insert(&mut child.node, key, value, path, is_child_rightmost, edit);
                child.counts = child.counts.plus(inserted.counts_delta);
                let Some(NodeSplit { separator, right }) = inserted.split else { return inserted };
                child.counts = child.counts.minus(right.counts);
                insert_at(&mut branch.children, at + 1, right);
                branch.insert_separator(at, separator);
                InsertResult { split: branch.split_if_full(is_rightmost), ..inserted }
            }
        }
    }

    pub fn edit<R>(
        this: &mut Arc<Self>,
        upto: &impl Probe<K>,
        change: impl FnOnce(&mut V) -> R,
    ) -> Option<(R, EntryCounts)> {
        match Arc::make_mut(this) {
            Node::Leaf(leaf) => {
                // Not simulated: no entry up to the probe, here or in a child; the caller has found the key.
                let at = leaf.partition_point(upto).checked_sub(1)?;
                let value = &mut leaf.values[at];
                let before = EntryCounts::for_value(value);
                let result = change(value);
                Some((result, EntryCounts::for_value(value).minus(before)))
            }
            Node::Branch(branch) => {
                let at = branch.child_at(upto);
                let child = &mut branch.children[at];
                let (result, change) = Node::edit(&mut child.node, upto, change)?;
                child.counts = child.counts.plus(change);
                Some((result, change))
            }
        }
    }

    /// Swaps in equal keys at the given indices of the leaf that holds `rank`, and updates the separators that
    /// duplicate them. Returns the subtree's first key if it was replaced.
    pub fn replace_keys(this: &mut Arc<Self>, mut rank: usize, replacements: Vec<(usize, K)>) -> Option<K> {
        match Arc::make_mut(this) {
            Node::Leaf(leaf) => {
                let is_first = replacements.first().is_some_and(|(at, _)| *at == 0);
                for (at, key) in replacements {
                    leaf.keys[at] = key;
                }
                is_first.then(|| leaf.keys[0].clone())
            }
            Node::Branch(branch) => {
                let mut at = 0;
                while rank >= branch.children[at].counts.total {
                    rank -= branch.children[at].counts.total;
                    at += 1;
                }
                let first = Node::replace_keys(&mut branch.children[at].node, rank, replacements)?;
                let Some(before) = at.checked_sub(1) else { return Some(first) };
                Arc::make_mut(&mut branch.separators)[before] = first;
                None
            }
        }
    }

    /// Removes up to `count_max` entries just before the position `upto`, all from one leaf.
    pub fn remove(
        this: &mut Arc<Self>,
        upto: &impl Probe<K>,
        count_max: usize,
    ) -> Option<RemoveResult<K, V>> {
        match Arc::make_mut(this) {
            Node::Leaf(leaf) => {
                let end = leaf.partition_point(upto);
                let at = end.saturating_sub(count_max);
                let counts =
                    leaf.values[at..end].iter().map(EntryCounts::for_value).reduce(EntryCounts::plus)?;
                // Not simulated: an empty range of keys or values; `reduce` has already returned for it.
                let key = remove_range(&mut leaf.keys, at..end)?;
                let value = remove_range(&mut leaf.values, at..end)?;
                remove_range(&mut leaf.abbreviated_keys, at..end);
                let new_first_key = if at == 0 { leaf.keys.first().cloned() } else { None };
                Some(RemoveResult { key, value, counts, new_first_key })
            }
            Node::Branch(branch) => {
                let at = branch.child_at(upto);
                let child = &mut branch.children[at];
                let mut removed = Node::remove(&mut child.node, upto, count_max)?;
                child.counts = child.counts.minus(removed.counts);
                let fanout = child.node.fanout();
                if at > 0
                    && let Some(new_first_key) = removed.new_first_key.take()
                {
                    branch.edit_separators(|separators| separators[at - 1] = new_first_key);
                }
                if fanout == 0 {
                    branch.children.remove(at);
                    if at > 0 {
                        branch.edit_separators(|separators| drop(separators.remove(at - 1)));
                    } else if !branch.separators.is_empty() {
                        branch
                            .edit_separators(|separators| removed.new_first_key = Some(separators.remove(0)));
                    }
                } else if fanout < FANOUT_MIN && branch.children.len() > 1 {
                    branch.rebalance(at.saturating_sub(1));
                }
                Some(removed)
            }
        }
    }
}

impl<K: Key, V: Counted + Clone> Leaf<K, V> {
    fn insert(
        &mut self,
        key: K,
        value: V,
        is_rightmost: bool,
        edit: impl FnOnce(&K, &mut V),
    ) -> InsertResult<K, V> {
        let mut counts_delta = EntryCounts::for_value(&value);
        let at = self.partition_point(&BeforeKey(&key));
        // Compare the abbreviated keys first, which is cheaper than dereferencing the key.
        if self.abbreviated_keys.get(at) == Some(&K::AbbreviatedKey::abbreviate(key.bytes(), self.prefix_len))
            && self.keys[at] == key
        {
            let replaced = core::mem::replace(&mut self.values[at], value);
            counts_delta = counts_delta.minus(EntryCounts::for_value(&replaced));
            return InsertResult { old_value: Some(replaced), counts_delta, split: None };
        }
        // A new key's predecessor, if it has one, is always in the same leaf.
        if let Some(before) = at.checked_sub(1) {
            let neighbour = &mut self.values[before];
            let old_counts = EntryCounts::for_value(neighbour);
            edit(&self.keys[before], neighbour);
            counts_delta = counts_delta.plus(EntryCounts::for_value(neighbour)).minus(old_counts);
        }
        if self.keys.len() < FANOUT_MAX {
            self.add(at, key, value);
            return InsertResult { old_value: None, counts_delta, split: None };
        }
        // Split before inserting, so that no vector grows beyond a full leaf and keeps that capacity.
        let split_at = if is_rightmost && at == FANOUT_MAX { FANOUT_MAX } else { FANOUT_MAX / 2 };
        let mut right = self.split_off(split_at);
        if at < split_at {
            self.add(at, key, value);
        } else {
            right.add(at - split_at, key, value);
        }
        let separator = right.keys[0].clone();
        let node = Node::Leaf(right);
        let split = NodeSplit { separator, right: Child { counts: node.counts(), node: Arc::new(node) } };
        InsertResult { old_value: None, counts_delta, split: Some(split) }
    }
}

impl<K: Key, V: Counted + Clone> Branch<K, V> {
    fn split_if_full(&mut self, is_rightmost: bool) -> Option<NodeSplit<K, V>> {
        if self.children.len() <= FANOUT_MAX {
            return None;
        }
        // The right edge grows by appends, so keep the left branch full instead of splitting it in half.
        let split_at = if is_rightmost { FANOUT_MAX } else { FANOUT_MAX / 2 };
        let right =
            Branch::new(self.separators[split_at..].to_vec(), split_and_shrink(&mut self.children, split_at));
        let separator = self.separators[split_at - 1].clone();
        self.set_separators(self.separators[..split_at - 1].to_vec());
        let node = Node::Branch(right);
        Some(NodeSplit { separator, right: Child { counts: node.counts(), node: Arc::new(node) } })
    }

    /// Merges children `left` and `left + 1`, or redistributes their contents evenly if one node cannot hold both.
    fn rebalance(&mut self, left: usize) {
        let right = Arc::unwrap_or_clone(self.children.remove(left + 1).node);
        let separator = self.separators[left].clone();
        let child = &mut self.children[left];
        let split = match (Arc::make_mut(&mut child.node), right) {
            (Node::Leaf(a), Node::Leaf(b)) => {
                append(&mut a.keys, b.keys);
                append(&mut a.values, b.values);
                let split = (a.keys.len() > FANOUT_MAX).then(|| {
                    let middle = a.keys.len() / 2;
                    let right = Leaf::new(
                        split_and_shrink(&mut a.keys, middle),
                        split_and_shrink(&mut a.values, middle),
                    );
                    (right.keys[0].clone(), Node::Leaf(right))
                });
                a.recompute_abbreviated_keys();
                split
            }
            (Node::Branch(a), Node::Branch(b)) => {
                let mut separators = a.separators.to_vec();
                separators.push(separator);
                separators.extend_from_slice(&b.separators);
                append(&mut a.children, b.children);
                let split = (a.children.len() > FANOUT_MAX).then(|| {
                    let middle = a.children.len() / 2;
                    let right = separators.split_off(middle);
                    let first = separators.pop().expect("half of many is at least one");
                    let children = split_and_shrink(&mut a.children, middle);
                    (first, Node::Branch(Branch::new(right, children)))
                });
                a.set_separators(separators);
                split
            }
            // Not simulated: a leaf beside a branch; all leaves are equally deep.
            (Node::Leaf(_), Node::Branch(_)) | (Node::Branch(_), Node::Leaf(_)) => {
                unreachable!("all leaves are equally deep")
            }
        };
        child.counts = child.node.counts();
        match split {
            None => self.edit_separators(|separators| drop(separators.remove(left))),
            Some((first, node)) => {
                self.edit_separators(|separators| separators[left] = first);
                let right = Child { counts: node.counts(), node: Arc::new(node) };
                insert_at(&mut self.children, left + 1, right);
            }
        }
    }
}
