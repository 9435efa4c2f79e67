//! A persistent copy-on-write B+tree: cloning is O(1), and a write copies only the nodes that a clone still shares.
//!
//! After a clone, the next write copies the nodes on its path, and later writes modify them in place. So a batch of
//! writes copies each node at most once, and a reader's clone never changes. Only leaves hold entries. Branches store
//! each child's number of entries and of [`Counted`] entries, so counting a range and finding the n-th entry take O(log
//! n).
//!
//! A [`Probe`] identifies a position between entries; two probes define a range.
use crate::meter;
use alloc::{sync::Arc, vec::Vec};
use core::{borrow::Borrow, fmt};

mod bulk_load;
mod descent;
#[cfg(any(test, feature = "meter"))]
mod invariants;
mod iter;
mod lists;
mod modify;
mod node;
mod search;
mod siblings;
#[cfg(test)]
mod tests;

pub use descent::PREFETCH_BATCH;
pub use iter::Iter;
use node::{EntryCounts, Node};
pub use search::{AbbreviatedKey, Key, Probe};

/// Selects the entries, such as live keys, that the tree counts separately and that its `*_counted` methods see.
pub trait Counted {
    fn is_counted(&self) -> bool {
        true
    }

    /// The entry's share of the count. Only ranks support a weight above 1; iterators and selection do not.
    fn weight(&self) -> usize {
        self.is_counted().into()
    }
}

impl Counted for () {}

pub struct Tree<K: Key, V> {
    root: Arc<Node<K, V>>,
    entry_counts: EntryCounts,
}

impl<K: Key, V> Clone for Tree<K, V> {
    fn clone(&self) -> Self {
        Tree { root: self.root.clone(), entry_counts: self.entry_counts }
    }
}

impl<K: Key, V> Default for Tree<K, V> {
    fn default() -> Self {
        Tree { root: Arc::new(Node::empty()), entry_counts: EntryCounts::default() }
    }
}

impl<K: Key + fmt::Debug, V: fmt::Debug> fmt::Debug for Tree<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Key, V> Tree<K, V> {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn len(&self) -> usize {
        self.entry_counts.total
    }

    pub fn is_empty(&self) -> bool {
        // Not simulated: this function, the companion of `len`; the tree's unit tests call it.
        self.entry_counts.total == 0
    }

    /// The number of entries for which [`Counted::is_counted`] is true.
    pub fn counted_len(&self) -> usize {
        self.entry_counts.counted
    }

    #[cfg(test)]
    pub fn first(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    #[cfg(test)]
    pub fn last(&self) -> Option<(&K, &V)> {
        self.iter().next_back()
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter::over_all(&self.root, 0, self.entry_counts.total)
    }

    pub fn range_by_rank(&self, ranks: core::ops::Range<usize>) -> Iter<'_, K, V> {
        Iter::over_all(&self.root, ranks.start, ranks.end)
    }

    /// The last entry before the position `upto`.
    pub fn floor(&self, upto: impl Probe<K>) -> Option<(&K, &V)> {
        meter::records(1);
        self.root.floor(&upto)
    }

    /// Prefetches the search paths of the first [`PREFETCH_BATCH`] `keys` into the CPU cache.
    pub fn prefetch_paths<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        self.root.prefetch_paths(keys);
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (found, value) = self.floor(|k: &K| k.borrow() <= key)?;
        (found.borrow() == key).then_some(value)
    }

    pub fn contains<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }
}

impl<K: Key, V: Counted> Tree<K, V> {
    /// The number of entries that precede the probe's position.
    pub fn rank(&self, before: impl Probe<K>) -> usize {
        meter::records(1);
        self.root.rank(&before).0.total
    }

    /// The entry at zero-based position `rank` in key order.
    pub fn nth(&self, rank: usize) -> Option<(&K, &V)> {
        meter::records(1);
        (rank < self.len()).then(|| {
            let (leaf, at) = self.root.select_item(rank);
            leaf.entry(at)
        })
    }

    /// The number of [`Counted`] entries that precede the probe's position.
    pub fn rank_counted(&self, before: impl Probe<K>) -> usize {
        meter::records(1);
        self.root.rank(&before).0.counted
    }

    /// [`Tree::rank`], [`Tree::rank_counted`] and [`Tree::floor`] in one descent.
    pub fn rank_and_floor(&self, before: impl Probe<K>) -> (usize, usize, Option<(&K, &V)>) {
        meter::records(1);
        let (counts, (leaf, position)) = self.root.rank(&before);
        (counts.total, counts.counted, position.checked_sub(1).map(|at| leaf.entry(at)))
    }

    /// The rank of the entry in which the sum of the weights passes `weight`, and how much of `weight` is left for it.
    pub fn locate_weight(&self, mut weight: usize) -> (usize, usize) {
        let (mut node, mut rank) = (&*self.root, 0);
        let mut passes = |counts: EntryCounts| {
            let rest = weight.checked_sub(counts.counted);
            rest.inspect(|rest| (weight, rank) = (*rest, rank + counts.total)).is_some()
        };
        while let Node::Branch(branch) = node
            && let Some(child) = branch.children.iter().find(|child| !passes(child.counts))
        {
            node = &child.node;
        }
        if let Node::Leaf(leaf) = node {
            leaf.values.iter().map(EntryCounts::for_value).all(passes);
        }
        (rank, weight)
    }

    pub fn range(&self, before: impl Probe<K>, end: impl Probe<K>) -> Iter<'_, K, V> {
        Iter::over_all(&self.root, self.rank(before), self.rank(end))
    }

    /// Like [`Tree::range`], but yields only entries for which [`Counted::is_counted`] is true.
    pub fn range_counted(&self, before: impl Probe<K>, end: impl Probe<K>) -> Iter<'_, K, V> {
        Iter::over_counted(&self.root, self.rank_counted(before), self.rank_counted(end))
    }

    /// The length of [`Tree::range_counted`], without walking it.
    pub fn count_range(&self, before: impl Probe<K>, end: impl Probe<K>) -> usize {
        self.rank_counted(end).saturating_sub(self.rank_counted(before))
    }
}

impl<K: Key, V: Counted + Clone> Tree<K, V> {
    /// Inserts an entry, and returns the key's previous value, if any.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.insert_and_edit_previous(key, value, |_, _| ())
    }

    /// Like [`Tree::insert`]. If the key is new, `edit` may change the value of the entry before it.
    pub fn insert_and_edit_previous(&mut self, key: K, value: V, edit: impl FnOnce(&K, &mut V)) -> Option<V> {
        meter::records(1);
        let path = self.root.guess_leaf(&search::AfterKey(&key)).map(|(_, path)| path);
        let inserted = Node::insert(&mut self.root, key, value, path, true, edit);
        if let Some(split) = inserted.split {
            let target_len = core::mem::replace(&mut self.root, Arc::new(Node::empty()));
            self.root = Arc::new(Node::new_root(target_len, split));
        }
        self.entry_counts = self.entry_counts.plus(inserted.counts_delta);
        inserted.old_value
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        // Look the key up first, so that a miss copies no shared nodes.
        self.get(key)?;
        self.remove_floor(|k: &K| k.borrow() <= key)
    }

    /// Removes the last entry before the position `upto`.
    pub fn remove_floor(&mut self, upto: impl Probe<K>) -> Option<(K, V)> {
        self.remove_in_leaf(&upto, 1)
    }

    /// Removes the last `count` entries before the position `upto`, leaf by leaf.
    pub fn remove_before(&mut self, upto: impl Probe<K>, count: usize) {
        let target_len = self.len().saturating_sub(count);
        while self.len() > target_len && self.remove_in_leaf(&upto, self.len() - target_len).is_some() {}
    }

    fn remove_in_leaf(&mut self, upto: &impl Probe<K>, count_max: usize) -> Option<(K, V)> {
        meter::records(1);
        let removed = Node::remove(&mut self.root, upto, count_max)?;
        while let Some(child) = self.root.only_child() {
            self.root = child;
        }
        self.entry_counts = self.entry_counts.minus(removed.counts);
        Some((removed.key, removed.value))
    }

    /// Visits up to `count_max` keys from `rank` on, stopping at the end of the leaf, and returns how many it visited.
    /// `replacement` may return an equal key, backed by different memory, to store instead.
    pub fn replace_keys(
        &mut self,
        rank: usize,
        count_max: usize,
        mut replacement: impl FnMut(&K, &V) -> Option<K>,
    ) -> usize {
        let (leaf, from) = self.root.select_item(rank);
        let keys = leaf.keys.iter().enumerate().skip(from).take(count_max);
        let visited = keys.len();
        meter::records(visited);
        let replacements: Vec<(usize, K)> =
            keys.filter_map(|(at, key)| Some((at, replacement(key, &leaf.values[at])?))).collect();
        // Avoid copying a shared leaf if nothing in it is replaced.
        if !replacements.is_empty() {
            Node::replace_keys(&mut self.root, rank, replacements);
        }
        visited
    }

    /// Changes a value in place.
    pub fn edit<Q: Ord + ?Sized, R>(&mut self, key: &Q, change: impl FnOnce(&mut V) -> R) -> Option<R>
    where
        K: Borrow<Q>,
    {
        self.get(key)?;
        // Not simulated: a missing entry; `get` has just found the key.
        let (result, change) = Node::edit(&mut self.root, &|k: &K| k.borrow() <= key, change)?;
        self.entry_counts = self.entry_counts.plus(change);
        Some(result)
    }
}

impl<K: Key, V: Counted + Clone> FromIterator<(K, V)> for Tree<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut tree = Tree::new();
        for (key, value) in entries {
            tree.insert(key, value);
        }
        tree
    }
}
