//! Leaves and branches: their layout, and lookups.
//!
//! Invariants: all leaves have the same depth; a branch's `separators[i]` equals the first key under `children[i + 1]`;
//! every node but the root has at least `FANOUT_MIN` entries or children, except along the right edge, where a split
//! keeps the left node full.
use super::{
    Counted, Key, Probe,
    lists::{copy_with_spare_capacity, insert_at, split_and_shrink},
    search::{self, AbbreviatedKey},
};
use alloc::{sync::Arc, vec, vec::Vec};

// Not in `Limits` (2 constants): a memory layout that simulated data exceeds.
/// The maximum number of entries in a leaf or children in a branch. Larger nodes make the tree shallower but cost more
/// to copy.
pub(super) const FANOUT_MAX: usize = 32;
/// A node with fewer entries or children is merged with a sibling, or borrows from it.
pub(super) const FANOUT_MIN: usize = FANOUT_MAX / 4;

/// The number of all entries and of [`Counted`] entries in a subtree. Arithmetic wraps, so it can also hold a negative
/// delta.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EntryCounts {
    pub total: usize,
    pub counted: usize,
}

impl EntryCounts {
    pub fn for_value(value: &impl Counted) -> EntryCounts {
        EntryCounts { total: 1, counted: value.weight() }
    }
    pub fn plus(self, other: EntryCounts) -> EntryCounts {
        EntryCounts {
            total: self.total.wrapping_add(other.total),
            counted: self.counted.wrapping_add(other.counted),
        }
    }
    pub fn minus(self, other: EntryCounts) -> EntryCounts {
        EntryCounts {
            total: self.total.wrapping_sub(other.total),
            counted: self.counted.wrapping_sub(other.counted),
        }
    }
}

pub(super) enum Node<K: Key, V> {
    Leaf(Leaf<K, V>),
    Branch(Branch<K, V>),
}

/// A leaf's entries, sorted by key. Keys and values are in separate vectors because values are small.
pub(super) struct Leaf<K: Key, V> {
    /// The length of a prefix that all keys in the leaf share.
    pub prefix_len: usize,
    pub abbreviated_keys: Vec<K::AbbreviatedKey>,
    pub keys: Vec<K>,
    pub values: Vec<V>,
}

/// A leaf and a position in it.
pub(super) type LeafPosition<'a, K, V> = (&'a Leaf<K, V>, usize);

pub(super) struct Branch<K: Key, V> {
    /// The first key of every child but the first. Copies of the branch share the separators and their abbreviations,
    /// which change only when nodes split or merge.
    pub separators: Arc<[K]>,
    pub prefix_len: usize,
    /// `triomphe::Arc` has no weak count, so a full array is in the same allocator size class as a leaf's. In a size
    /// class with short-lived records, each array would pin a page.
    pub abbreviated_keys: triomphe::Arc<[K::AbbreviatedKey]>,
    pub children: Vec<Child<K, V>>,
}

pub(super) struct Child<K: Key, V> {
    pub node: Arc<Node<K, V>>,
    pub counts: EntryCounts,
}

impl<K: Key, V> Clone for Child<K, V> {
    fn clone(&self) -> Self {
        Child { node: self.node.clone(), counts: self.counts }
    }
}

impl<K: Key, V: Clone> Clone for Node<K, V> {
    /// A node is only cloned to be modified, so the copy's vectors get spare capacity.
    fn clone(&self) -> Self {
        match self {
            Node::Leaf(leaf) => Node::Leaf(Leaf {
                prefix_len: leaf.prefix_len,
                abbreviated_keys: copy_with_spare_capacity(&leaf.abbreviated_keys),
                keys: copy_with_spare_capacity(&leaf.keys),
                values: copy_with_spare_capacity(&leaf.values),
            }),
            Node::Branch(branch) => Node::Branch(Branch {
                separators: branch.separators.clone(),
                prefix_len: branch.prefix_len,
                abbreviated_keys: branch.abbreviated_keys.clone(),
                children: copy_with_spare_capacity(&branch.children),
            }),
        }
    }
}

/// The new right sibling that results from splitting a full node.
pub(super) struct NodeSplit<K: Key, V> {
    pub separator: K,
    pub right: Child<K, V>,
}

impl<K: Key, V> Leaf<K, V> {
    pub fn new(keys: Vec<K>, values: Vec<V>) -> Self {
        let (prefix_len, abbreviated_keys) = search::abbreviated_keys(&keys);
        Leaf { prefix_len, abbreviated_keys, keys, values }
    }

    #[cfg(any(test, feature = "meter"))]
    pub fn assert_abbreviated_keys(&self) {
        let has_prefix = |key: &K| key.bytes()[..self.prefix_len] == self.keys[0].bytes()[..self.prefix_len];
        assert!(self.keys.iter().all(has_prefix));
        assert!(self.abbreviated_keys == search::abbreviate_keys(&self.keys, self.prefix_len));
    }

    /// The number of entries in this leaf that precede the probe's position.
    pub fn partition_point(&self, probe: &impl Probe<K>) -> usize {
        // Read the common prefix from the entry just before the position, which most searches read next anyway.
        search::partition_point(&self.keys, &self.abbreviated_keys, self.prefix_len, probe, |end| {
            end.saturating_sub(1)
        })
    }

    /// Recomputes the common prefix and the abbreviated keys after arbitrary key changes.
    pub fn recompute_abbreviated_keys(&mut self) {
        (self.prefix_len, self.abbreviated_keys) = search::abbreviated_keys(&self.keys);
    }

    /// Moves the entries from this position on to a new leaf.
    pub fn split_off(&mut self, at: usize) -> Self {
        let (abbreviated_keys, keys, values) = (
            split_and_shrink(&mut self.abbreviated_keys, at),
            split_and_shrink(&mut self.keys, at),
            split_and_shrink(&mut self.values, at),
        );
        let mut right = Leaf { prefix_len: self.prefix_len, abbreviated_keys, keys, values };
        for part in [&mut *self, &mut right] {
            // Recompute the abbreviated keys only if necessary, because that dereferences every key.
            if !K::AbbreviatedKey::have_short_common_prefix(&part.abbreviated_keys) {
                part.recompute_abbreviated_keys();
            }
        }
        right
    }

    /// Updates the abbreviated keys after a key was inserted at index `at`.
    fn insert_abbreviated_key(&mut self, at: usize) {
        let key = &self.keys[at];
        // Any other key can show whether the new key has the common prefix. Use its predecessor, which is still in
        // cache.
        let other = if at == 0 { self.keys.last() } else { self.keys.get(at - 1) };
        if other.is_some_and(|other| search::have_same_prefix(key, other, self.prefix_len)) {
            insert_at(
                &mut self.abbreviated_keys,
                at,
                K::AbbreviatedKey::abbreviate(key.bytes(), self.prefix_len),
            );
        } else {
            self.prefix_len = other.map_or(0, |other| search::common_prefix_len(key, other));
            self.abbreviated_keys = search::abbreviate_keys(&self.keys, self.prefix_len);
        }
    }

    /// Inserts an entry at index `at`. The leaf must not be full.
    pub fn add(&mut self, at: usize, key: K, value: V) {
        insert_at(&mut self.keys, at, key);
        insert_at(&mut self.values, at, value);
        self.insert_abbreviated_key(at);
    }

    pub fn entry(&self, at: usize) -> (&K, &V) {
        (&self.keys[at], &self.values[at])
    }
}

impl<K: Key, V> Branch<K, V> {
    pub fn new(separators: Vec<K>, children: Vec<Child<K, V>>) -> Self {
        let (prefix_len, abbreviated_keys) = search::abbreviated_keys(&separators);
        Branch {
            separators: separators.into(),
            prefix_len,
            abbreviated_keys: abbreviated_keys.into(),
            children,
        }
    }

    /// The index of the child that contains the probe's position.
    pub fn child_at(&self, probe: &impl Probe<K>) -> usize {
        // Always read the common prefix from the first separator, so that it stays in the CPU cache.
        search::partition_point(&self.separators, &self.abbreviated_keys, self.prefix_len, probe, |_| 0)
    }

    pub fn edit_separators(&mut self, change: impl FnOnce(&mut Vec<K>)) {
        let mut separators = copy_with_spare_capacity(&self.separators);
        change(&mut separators);
        self.set_separators(separators);
    }

    /// Inserts a separator. Reuses the other abbreviated keys if possible, because recomputing them dereferences every
    /// key.
    pub fn insert_separator(&mut self, at: usize, first: K) {
        if self.separators.len() < 2
            || !search::have_same_prefix(&first, &self.separators[0], self.prefix_len)
        {
            return self.edit_separators(|separators| separators.insert(at, first));
        }
        let abbreviated = K::AbbreviatedKey::abbreviate(first.bytes(), self.prefix_len);
        self.abbreviated_keys =
            [&self.abbreviated_keys[..at], &[abbreviated], &self.abbreviated_keys[at..]].concat().into();
        let (before, after) = self.separators.split_at(at);
        self.separators = before.iter().cloned().chain([first]).chain(after.iter().cloned()).collect();
    }

    pub fn set_separators(&mut self, separators: Vec<K>) {
        let (prefix_len, abbreviated_keys) = search::abbreviated_keys(&separators);
        self.separators = separators.into();
        self.prefix_len = prefix_len;
        self.abbreviated_keys = abbreviated_keys.into();
    }
}

impl<K: Key, V> Node<K, V> {
    pub fn empty() -> Self {
        Node::Leaf(Leaf::new(Vec::new(), Vec::new()))
    }

    /// Creates a root above the old root and its split-off sibling.
    pub fn new_root(left: Arc<Node<K, V>>, split: NodeSplit<K, V>) -> Self
    where
        V: Counted,
    {
        let counts = left.counts();
        let children = vec![Child { node: left, counts }, split.right];
        Node::Branch(Branch::new(vec![split.separator], children))
    }

    /// The number of entries of a leaf, or of children of a branch.
    pub fn fanout(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.keys.len(),
            Node::Branch(branch) => branch.children.len(),
        }
    }

    pub fn counts(&self) -> EntryCounts
    where
        V: Counted,
    {
        match self {
            Node::Leaf(leaf) => {
                EntryCounts { total: leaf.keys.len(), counted: leaf.values.iter().map(V::weight).sum() }
            }
            Node::Branch(branch) => {
                branch.children.iter().fold(EntryCounts::default(), |sum, child| sum.plus(child.counts))
            }
        }
    }

    pub fn rank(&self, before: &impl Probe<K>) -> (EntryCounts, LeafPosition<'_, K, V>)
    where
        V: Counted,
    {
        let mut sum = EntryCounts::default();
        let mut node = self;
        loop {
            match node {
                Node::Branch(branch) => {
                    let at = branch.child_at(before);
                    sum = branch.children[..at].iter().fold(sum, |sum, child| sum.plus(child.counts));
                    node = &branch.children[at].node;
                }
                Node::Leaf(leaf) => {
                    let total = leaf.partition_point(before);
                    let counted = leaf.values[..total].iter().map(V::weight).sum();
                    return (sum.plus(EntryCounts { total, counted }), (leaf, total));
                }
            }
        }
    }

    /// Finds the entry at position `rank` in key order, and returns its leaf and its index there.
    pub fn select_item(&self, mut rank: usize) -> LeafPosition<'_, K, V> {
        let mut node = self;
        loop {
            match node {
                Node::Branch(branch) => {
                    node = descend(branch, &mut rank, |counts| counts.total);
                }
                Node::Leaf(leaf) => return (leaf, rank),
            }
        }
    }

    /// Like [`Node::select_item`], but ranks only [`Counted`] entries.
    pub fn select_counted(&self, mut rank: usize) -> LeafPosition<'_, K, V>
    where
        V: Counted,
    {
        let mut node = self;
        loop {
            match node {
                Node::Branch(branch) => {
                    node = descend(branch, &mut rank, |counts| counts.counted);
                }
                Node::Leaf(leaf) => {
                    let mut counted_indices =
                        (0..leaf.values.len()).filter(|at| leaf.values[*at].is_counted());
                    let at =
                        counted_indices.nth(rank).expect("the branch above said that so many entries count");
                    return (leaf, at);
                }
            }
        }
    }

    pub fn only_child(&self) -> Option<Arc<Node<K, V>>> {
        match self {
            Node::Branch(branch) => match &branch.children[..] {
                // Not simulated: a branch without children; a root is replaced as soon as it has only one child.
                [] => Some(Arc::new(Node::empty())),
                [child] => Some(child.node.clone()),
                _ => None,
            },
            Node::Leaf(_) => None,
        }
    }
}

/// Returns the child that holds the entry at `rank`, and makes `rank` relative to that child.
fn descend<'a, K: Key, V>(
    branch: &'a Branch<K, V>,
    rank: &mut usize,
    entry_count: impl Fn(EntryCounts) -> usize,
) -> &'a Node<K, V> {
    for child in &branch.children {
        let child_len = entry_count(child.counts);
        if *rank < child_len {
            return &child.node;
        }
        *rank -= child_len;
    }
    // Not simulated: a rank beyond the branch's entries; the callers stay below its count.
    unreachable!("a rank is below the measure of the node it is looked up in")
}
