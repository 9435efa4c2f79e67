//! Leaves and branches: insertion, removal, splitting and merging.
//!
//! Invariants: all leaves have the same depth; a branch's `separators[i]` equals the first key under `children[i + 1]`;
//! every node but the root has at least `FANOUT_MIN` entries or children, except along the right edge, where a split
//! keeps the left node full.
use super::{
    Counted, Key, Probe,
    descent::Path,
    lists::{append, copy_with_spare, cut, insert_at, remove_range},
    search::{self, Before, Behind, Head},
};
use alloc::{sync::Arc, vec, vec::Vec};

/// The maximum number of entries in a leaf or children in a branch. Larger nodes make the tree shallower but cost more
/// to copy.
pub(super) const MOST: usize = 32;
/// A node with fewer entries or children is merged with a sibling, or borrows from it.
pub(super) const LEAST: usize = MOST / 4;

/// The number of all entries and of [`Counted`] entries in a subtree. Arithmetic wraps, so it can also hold a negative
/// delta.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Measure {
    pub items: usize,
    pub counted: usize,
}

impl Measure {
    pub fn of(value: &impl Counted) -> Measure {
        Measure { items: 1, counted: usize::from(value.counts()) }
    }
    pub fn plus(self, other: Measure) -> Measure {
        Measure {
            items: self.items.wrapping_add(other.items),
            counted: self.counted.wrapping_add(other.counted),
        }
    }
    pub fn minus(self, other: Measure) -> Measure {
        Measure {
            items: self.items.wrapping_sub(other.items),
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
    pub skip: usize,
    pub heads: Vec<K::Head>,
    pub keys: Vec<K>,
    pub values: Vec<V>,
}

/// A leaf and a position in it.
pub(super) type LeafPosition<'a, K, V> = (&'a Leaf<K, V>, usize);

pub(super) struct Branch<K: Key, V> {
    /// The first key of every child but the first. Copies of the branch share the separators and their abbreviations,
    /// which change only when nodes split or merge.
    pub firsts: Arc<[K]>,
    pub skip: usize,
    /// `triomphe::Arc` has no weak count, so a full array is in the same allocator size class as a leaf's. In a size
    /// class with short-lived records, each array would pin a page.
    pub heads: triomphe::Arc<[K::Head]>,
    pub children: Vec<Child<K, V>>,
}

pub(super) struct Child<K: Key, V> {
    pub node: Arc<Node<K, V>>,
    pub measure: Measure,
}

impl<K: Key, V> Clone for Child<K, V> {
    fn clone(&self) -> Self {
        Child { node: self.node.clone(), measure: self.measure }
    }
}

impl<K: Key, V: Clone> Clone for Node<K, V> {
    /// A node is only cloned to be modified, so the copy's vectors get spare capacity.
    fn clone(&self) -> Self {
        match self {
            Node::Leaf(leaf) => Node::Leaf(Leaf {
                skip: leaf.skip,
                heads: copy_with_spare(&leaf.heads),
                keys: copy_with_spare(&leaf.keys),
                values: copy_with_spare(&leaf.values),
            }),
            Node::Branch(branch) => Node::Branch(Branch {
                firsts: branch.firsts.clone(),
                skip: branch.skip,
                heads: branch.heads.clone(),
                children: copy_with_spare(&branch.children),
            }),
        }
    }
}

/// The new right sibling that results from splitting a full node.
pub(super) struct Split<K: Key, V> {
    pub first: K,
    pub right: Child<K, V>,
}

pub(super) struct Inserted<K: Key, V> {
    pub replaced: Option<V>,
    /// The change in the subtree's entry counts, including any split-off sibling.
    pub change: Measure,
    pub split: Option<Split<K, V>>,
}

pub(super) struct Removed<K, V> {
    pub key: K,
    pub value: V,
    /// The counts of all removed entries. `key` and `value` belong to the first removed entry.
    pub measure: Measure,
    /// The new first key of the subtree, if the old one was removed and entries are left.
    first: Option<K>,
}

impl<K: Key, V> Leaf<K, V> {
    pub fn of(keys: Vec<K>, values: Vec<V>) -> Self {
        let (skip, heads) = search::heads(&keys);
        Leaf { skip, heads, keys, values }
    }

    #[cfg(test)]
    pub fn assert_heads(&self) {
        let shares = |key: &K| key.bytes()[..self.skip] == self.keys[0].bytes()[..self.skip];
        assert!(self.keys.iter().all(shares));
        assert!(self.heads == search::heads_behind(&self.keys, self.skip));
    }

    /// The number of entries in this leaf that precede the probe's position.
    pub fn cut(&self, probe: &impl Probe<K>) -> usize {
        // Read the common prefix from the entry just before the position, which most searches read next anyway.
        search::cut(&self.keys, &self.heads, self.skip, probe, |end| end.saturating_sub(1))
    }

    /// Recomputes the common prefix and the abbreviated keys after arbitrary key changes.
    fn renew_heads(&mut self) {
        (self.skip, self.heads) = search::heads(&self.keys);
    }

    /// Moves the entries from this position on to a new leaf.
    fn split_off(&mut self, at: usize) -> Self {
        let (heads, keys, values) =
            (cut(&mut self.heads, at), cut(&mut self.keys, at), cut(&mut self.values, at));
        let mut right = Leaf { skip: self.skip, heads, keys, values };
        for part in [&mut *self, &mut right] {
            // Recompute the abbreviated keys only if necessary, because that dereferences every key.
            if !K::Head::are_distinct(&part.heads) {
                part.renew_heads();
            }
        }
        right
    }

    /// Updates the abbreviated keys after a key was inserted at index `at`.
    fn add_head(&mut self, at: usize) {
        let key = &self.keys[at];
        // Any other key can show whether the new key has the common prefix. Use its predecessor, which is still in
        // cache.
        let other = if at == 0 { self.keys.last() } else { self.keys.get(at - 1) };
        if other.is_some_and(|other| search::share(key, other, self.skip)) {
            insert_at(&mut self.heads, at, K::Head::of(key.bytes(), self.skip));
        } else {
            self.skip = other.map_or(0, |other| search::shared(key, other));
            self.heads = search::heads_behind(&self.keys, self.skip);
        }
    }

    /// Inserts an entry at index `at`. The leaf must not be full.
    fn add(&mut self, at: usize, key: K, value: V) {
        insert_at(&mut self.keys, at, key);
        insert_at(&mut self.values, at, value);
        self.add_head(at);
    }

    pub fn entry(&self, at: usize) -> (&K, &V) {
        (&self.keys[at], &self.values[at])
    }
}

impl<K: Key, V> Branch<K, V> {
    pub fn of(firsts: Vec<K>, children: Vec<Child<K, V>>) -> Self {
        let (skip, heads) = search::heads(&firsts);
        Branch { firsts: firsts.into(), skip, heads: heads.into(), children }
    }

    /// The index of the child that contains the probe's position.
    pub fn child_at(&self, probe: &impl Probe<K>) -> usize {
        // Always read the common prefix from the first separator, so that it stays in the CPU cache.
        search::cut(&self.firsts, &self.heads, self.skip, probe, |_| 0)
    }

    fn change_firsts(&mut self, change: impl FnOnce(&mut Vec<K>)) {
        let mut firsts = copy_with_spare(&self.firsts);
        change(&mut firsts);
        self.set_firsts(firsts);
    }

    /// Inserts a separator. Reuses the other abbreviated keys if possible, because recomputing them dereferences every
    /// key.
    fn insert_first(&mut self, at: usize, first: K) {
        if self.firsts.len() < 2 || !search::share(&first, &self.firsts[0], self.skip) {
            return self.change_firsts(|firsts| firsts.insert(at, first));
        }
        let head = K::Head::of(first.bytes(), self.skip);
        self.heads = [&self.heads[..at], &[head], &self.heads[at..]].concat().into();
        let (before, behind) = self.firsts.split_at(at);
        self.firsts = before.iter().cloned().chain([first]).chain(behind.iter().cloned()).collect();
    }

    fn set_firsts(&mut self, firsts: Vec<K>) {
        let (skip, heads) = search::heads(&firsts);
        self.firsts = firsts.into();
        self.skip = skip;
        self.heads = heads.into();
    }
}

impl<K: Key, V> Node<K, V> {
    pub fn empty() -> Self {
        Node::Leaf(Leaf::of(Vec::new(), Vec::new()))
    }

    /// Creates a root above the old root and its split-off sibling.
    pub fn root_of(left: Arc<Node<K, V>>, split: Split<K, V>) -> Self
    where
        V: Counted,
    {
        let measure = left.measure();
        let children = vec![Child { node: left, measure }, split.right];
        Node::Branch(Branch::of(vec![split.first], children))
    }

    /// The number of entries of a leaf, or of children of a branch.
    pub fn width(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.keys.len(),
            Node::Branch(branch) => branch.children.len(),
        }
    }

    pub fn measure(&self) -> Measure
    where
        V: Counted,
    {
        match self {
            Node::Leaf(leaf) => Measure {
                items: leaf.keys.len(),
                counted: leaf.values.iter().filter(|value| value.counts()).count(),
            },
            Node::Branch(branch) => {
                branch.children.iter().fold(Measure::default(), |sum, child| sum.plus(child.measure))
            }
        }
    }

    pub fn rank(&self, before: &impl Probe<K>) -> Measure
    where
        V: Counted,
    {
        let mut sum = Measure::default();
        let mut node = self;
        loop {
            match node {
                Node::Branch(branch) => {
                    let at = branch.child_at(before);
                    sum = branch.children[..at].iter().fold(sum, |sum, child| sum.plus(child.measure));
                    node = &branch.children[at].node;
                }
                Node::Leaf(leaf) => {
                    let items = leaf.cut(before);
                    let counted = leaf.values[..items].iter().filter(|value| value.counts()).count();
                    return sum.plus(Measure { items, counted });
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
                    node = descend(branch, &mut rank, |measure| measure.items);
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
                    node = descend(branch, &mut rank, |measure| measure.counted);
                }
                Node::Leaf(leaf) => {
                    let mut counting = (0..leaf.values.len()).filter(|at| leaf.values[*at].counts());
                    let at = counting.nth(rank).expect("the branch above said that so many entries count");
                    return (leaf, at);
                }
            }
        }
    }

    pub fn only_child(&self) -> Option<Arc<Node<K, V>>> {
        match self {
            Node::Branch(branch) => match &branch.children[..] {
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
    size: impl Fn(Measure) -> usize,
) -> &'a Node<K, V> {
    for child in &branch.children {
        let here = size(child.measure);
        if *rank < here {
            return &child.node;
        }
        *rank -= here;
    }
    unreachable!("a rank is below the measure of the node it is looked up in")
}

impl<K: Key, V: Counted + Clone> Node<K, V> {
    /// Inserts into this subtree. `path` leads from this node to the key's leaf, if known. `is_rightmost` is true on
    /// the right edge of the tree.
    pub fn insert(
        this: &mut Arc<Self>,
        key: K,
        value: V,
        mut path: Option<Path>,
        at_end: bool,
        edit: impl FnOnce(&K, &mut V),
    ) -> Inserted<K, V> {
        match Arc::make_mut(this) {
            Node::Leaf(leaf) => leaf.insert(key, value, at_end, edit),
            Node::Branch(branch) => {
                let at = path.as_mut().map_or_else(|| branch.child_at(&Behind(&key)), Path::next_child);
                let child_at_end = at_end && at + 1 == branch.children.len();
                let child = &mut branch.children[at];
                let inserted = Node::insert(&mut child.node, key, value, path, child_at_end, edit);
                child.measure = child.measure.plus(inserted.change);
                let Some(Split { first, right }) = inserted.split else { return inserted };
                child.measure = child.measure.minus(right.measure);
                insert_at(&mut branch.children, at + 1, right);
                branch.insert_first(at, first);
                Inserted { split: branch.split_if_full(at_end), ..inserted }
            }
        }
    }

    pub fn edit<R>(
        this: &mut Arc<Self>,
        upto: &impl Probe<K>,
        change: impl FnOnce(&mut V) -> R,
    ) -> Option<(R, Measure)> {
        match Arc::make_mut(this) {
            Node::Leaf(leaf) => {
                let at = leaf.cut(upto).checked_sub(1)?;
                let value = &mut leaf.values[at];
                let before = Measure::of(value);
                let result = change(value);
                Some((result, Measure::of(value).minus(before)))
            }
            Node::Branch(branch) => {
                let at = branch.child_at(upto);
                let child = &mut branch.children[at];
                let (result, change) = Node::edit(&mut child.node, upto, change)?;
                child.measure = child.measure.plus(change);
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
                while rank >= branch.children[at].measure.items {
                    rank -= branch.children[at].measure.items;
                    at += 1;
                }
                let first = Node::replace_keys(&mut branch.children[at].node, rank, replacements)?;
                let Some(before) = at.checked_sub(1) else { return Some(first) };
                Arc::make_mut(&mut branch.firsts)[before] = first;
                None
            }
        }
    }

    /// Removes up to `count_max` entries just before the position `upto`, all from one leaf.
    pub fn remove(this: &mut Arc<Self>, upto: &impl Probe<K>, most: usize) -> Option<Removed<K, V>> {
        match Arc::make_mut(this) {
            Node::Leaf(leaf) => {
                let end = leaf.cut(upto);
                let at = end.saturating_sub(most);
                let measure = leaf.values[at..end].iter().map(Measure::of).reduce(Measure::plus)?;
                let key = remove_range(&mut leaf.keys, at..end)?;
                let value = remove_range(&mut leaf.values, at..end)?;
                remove_range(&mut leaf.heads, at..end);
                let first = if at == 0 { leaf.keys.first().cloned() } else { None };
                Some(Removed { key, value, measure, first })
            }
            Node::Branch(branch) => {
                let at = branch.child_at(upto);
                let child = &mut branch.children[at];
                let mut removed = Node::remove(&mut child.node, upto, most)?;
                child.measure = child.measure.minus(removed.measure);
                let width = child.node.width();
                if at > 0
                    && let Some(first) = removed.first.take()
                {
                    branch.change_firsts(|firsts| firsts[at - 1] = first);
                }
                if width == 0 {
                    branch.children.remove(at);
                    if at > 0 {
                        branch.change_firsts(|firsts| drop(firsts.remove(at - 1)));
                    } else if !branch.firsts.is_empty() {
                        branch.change_firsts(|firsts| removed.first = Some(firsts.remove(0)));
                    }
                } else if width < LEAST && branch.children.len() > 1 {
                    branch.balance(at.saturating_sub(1));
                }
                Some(removed)
            }
        }
    }
}

impl<K: Key, V: Counted + Clone> Leaf<K, V> {
    fn insert(&mut self, key: K, value: V, at_end: bool, edit: impl FnOnce(&K, &mut V)) -> Inserted<K, V> {
        let mut change = Measure::of(&value);
        let at = self.cut(&Before(&key));
        // Compare the abbreviated keys first, which is cheaper than dereferencing the key.
        if self.heads.get(at) == Some(&K::Head::of(key.bytes(), self.skip)) && self.keys[at] == key {
            let replaced = core::mem::replace(&mut self.values[at], value);
            change = change.minus(Measure::of(&replaced));
            return Inserted { replaced: Some(replaced), change, split: None };
        }
        // A new key's predecessor, if it has one, is always in the same leaf.
        if let Some(before) = at.checked_sub(1) {
            let neighbour = &mut self.values[before];
            let was = Measure::of(neighbour);
            edit(&self.keys[before], neighbour);
            change = change.plus(Measure::of(neighbour)).minus(was);
        }
        if self.keys.len() < MOST {
            self.add(at, key, value);
            return Inserted { replaced: None, change, split: None };
        }
        // Split before inserting, so that no vector grows beyond a full leaf and keeps that capacity.
        let cut_at = if at_end && at == MOST { MOST } else { MOST / 2 };
        let mut right = self.split_off(cut_at);
        if at < cut_at {
            self.add(at, key, value);
        } else {
            right.add(at - cut_at, key, value);
        }
        let first = right.keys[0].clone();
        let node = Node::Leaf(right);
        let split = Split { first, right: Child { measure: node.measure(), node: Arc::new(node) } };
        Inserted { replaced: None, change, split: Some(split) }
    }
}

impl<K: Key, V: Counted + Clone> Branch<K, V> {
    fn split_if_full(&mut self, at_end: bool) -> Option<Split<K, V>> {
        if self.children.len() <= MOST {
            return None;
        }
        // The right edge grows by appends, so keep the left branch full instead of splitting it in half.
        let cut_at = if at_end { MOST } else { MOST / 2 };
        let right = Branch::of(self.firsts[cut_at..].to_vec(), cut(&mut self.children, cut_at));
        let first = self.firsts[cut_at - 1].clone();
        self.set_firsts(self.firsts[..cut_at - 1].to_vec());
        let node = Node::Branch(right);
        Some(Split { first, right: Child { measure: node.measure(), node: Arc::new(node) } })
    }

    /// Merges children `left` and `left + 1`, or redistributes their contents evenly if one node cannot hold both.
    fn balance(&mut self, left: usize) {
        let right = Arc::unwrap_or_clone(self.children.remove(left + 1).node);
        let between = self.firsts[left].clone();
        let child = &mut self.children[left];
        let split = match (Arc::make_mut(&mut child.node), right) {
            (Node::Leaf(a), Node::Leaf(b)) => {
                append(&mut a.keys, b.keys);
                append(&mut a.values, b.values);
                let split = (a.keys.len() > MOST).then(|| {
                    let middle = a.keys.len() / 2;
                    let right = Leaf::of(cut(&mut a.keys, middle), cut(&mut a.values, middle));
                    (right.keys[0].clone(), Node::Leaf(right))
                });
                a.renew_heads();
                split
            }
            (Node::Branch(a), Node::Branch(b)) => {
                let mut firsts = a.firsts.to_vec();
                firsts.push(between);
                firsts.extend_from_slice(&b.firsts);
                append(&mut a.children, b.children);
                let split = (a.children.len() > MOST).then(|| {
                    let middle = a.children.len() / 2;
                    let right = firsts.split_off(middle);
                    let first = firsts.pop().expect("half of many is at least one");
                    let children = cut(&mut a.children, middle);
                    (first, Node::Branch(Branch::of(right, children)))
                });
                a.set_firsts(firsts);
                split
            }
            (Node::Leaf(_), Node::Branch(_)) | (Node::Branch(_), Node::Leaf(_)) => {
                unreachable!("all leaves are equally deep")
            }
        };
        child.measure = child.node.measure();
        match split {
            None => self.change_firsts(|firsts| drop(firsts.remove(left))),
            Some((first, node)) => {
                self.change_firsts(|firsts| firsts[left] = first);
                let right = Child { measure: node.measure(), node: Arc::new(node) };
                insert_at(&mut self.children, left + 1, right);
            }
        }
    }
}
