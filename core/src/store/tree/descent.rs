//! Root-to-leaf descent with few memory stalls.
//!
//! In a large tree, a search spends most of its time on dependent cache misses. So it prefetches all arrays of a node
//! together, and *guesses* each child from the abbreviated keys alone, without dereferencing a key. If the leaf does
//! not confirm the guesses, an exact search follows.
use super::{
    AbbreviatedKey, Key, Probe,
    node::{Branch, FANOUT_MAX, Leaf, LeafPosition, Node},
};
use crate::prefetch::prefetch;

// Not in `Limits` (3 constants): a memory layout that simulated data exceeds.
/// Array elements per CPU cache line: a key takes two words, a child three.
pub(super) const KEYS_PER_CACHE_LINE: usize = 4;
const ABBREVIATED_KEYS_PER_CACHE_LINE: usize = 8;
const CHILDREN_PER_CACHE_LINE: usize = 2;

// Not in `Limits`: a memory layout that simulated data exceeds.
/// The number of searches to prefetch together: roughly how many cache misses a CPU can have in flight.
pub const PREFETCH_BATCH: usize = 16;

/// A root-to-leaf path: the child index at each level, bit-packed with the root's in the lowest bits.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Path(u64);

impl Path {
    // Not in `Limits`: a memory layout that simulated data exceeds.
    const BITS_PER_LEVEL: u32 = FANOUT_MAX.next_power_of_two().ilog2();

    /// Extends the path with child `at`. Returns `None` if the tree is too deep for the path to fit in 64 bits.
    fn with_child(self, depth: u32, at: usize) -> Option<Path> {
        (depth < u64::BITS / Path::BITS_PER_LEVEL)
            .then(|| Path(self.0 | (at as u64) << (depth * Path::BITS_PER_LEVEL)))
    }

    pub fn next_child(&mut self) -> usize {
        let at = self.0 % (1 << Path::BITS_PER_LEVEL);
        self.0 >>= Path::BITS_PER_LEVEL;
        at as usize
    }
}

/// Estimates how many of a node's keys are at most `bytes`, from the abbreviated keys alone. Assumes that `bytes` has
/// the node's common prefix.
fn guess_position<H: AbbreviatedKey>(abbreviated_keys: &[H], prefix_len: usize, bytes: &[u8]) -> usize {
    let abbreviated = H::abbreviate(bytes, prefix_len);
    abbreviated_keys.partition_point(|other| *other <= abbreviated)
}

fn prefetch_abbreviated_keys<H: AbbreviatedKey>(abbreviated_keys: &[H]) {
    for abbreviated in
        abbreviated_keys.iter().step_by(ABBREVIATED_KEYS_PER_CACHE_LINE).chain(abbreviated_keys.last())
    {
        prefetch(*abbreviated);
    }
}

impl<K: Key, V> Branch<K, V> {
    fn guess_child(&self, bytes: &[u8]) -> usize {
        guess_position(&self.abbreviated_keys, self.prefix_len, bytes)
    }
}

impl<K: Key, V> Leaf<K, V> {
    fn guess_floor(&self, bytes: &[u8]) -> Option<&K> {
        self.keys.get(guess_position(&self.abbreviated_keys, self.prefix_len, bytes).checked_sub(1)?)
    }
}

impl<K: Key, V> Node<K, V> {
    fn prefetch_arrays(&self) {
        match self {
            Node::Leaf(leaf) => {
                prefetch_abbreviated_keys(&leaf.abbreviated_keys);
                leaf.keys.iter().step_by(KEYS_PER_CACHE_LINE).for_each(Key::prefetch_slot);
            }
            Node::Branch(branch) => {
                prefetch_abbreviated_keys(&branch.abbreviated_keys);
                for child in branch.children.iter().step_by(CHILDREN_PER_CACHE_LINE) {
                    prefetch(child.counts.total);
                }
            }
        }
    }

    /// Descends by abbreviated keys alone. Returns the leaf with the last entry before `probe`, the probe's position in
    /// that leaf, and the path to it. Returns `None` if the leaf cannot confirm the guess.
    pub fn guess_leaf(&self, probe: &impl Probe<K>) -> Option<(LeafPosition<'_, K, V>, Path)> {
        let bytes = probe.bytes().filter(|_| K::AbbreviatedKey::IS_ENABLED)?;
        let (mut node, mut path, mut depth, mut is_rightmost) = (self, Path::default(), 0, true);
        loop {
            node.prefetch_arrays();
            match node {
                Node::Branch(branch) => {
                    let at = branch.guess_child(bytes);
                    is_rightmost &= at + 1 == branch.children.len();
                    // Not simulated: a tree with more levels than a `Path` can hold.
                    (node, path, depth) = (&branch.children[at].node, path.with_child(depth, at)?, depth + 1);
                }
                Node::Leaf(leaf) => {
                    let position = leaf.partition_point(probe);
                    return (position > 0 && (position < leaf.keys.len() || is_rightmost))
                        .then_some(((leaf, position), path));
                }
            }
        }
    }

    fn search(&self, probe: &impl Probe<K>) -> LeafPosition<'_, K, V> {
        let mut node = self;
        loop {
            match node {
                Node::Branch(branch) => node = &branch.children[branch.child_at(probe)].node,
                Node::Leaf(leaf) => return (leaf, leaf.partition_point(probe)),
            }
        }
    }

    pub fn floor(&self, upto: &impl Probe<K>) -> Option<(&K, &V)> {
        let (leaf, position) = self.guess_leaf(upto).map_or_else(|| self.search(upto), |(found, _)| found);
        // A leaf's first key is the separator that led here, so only the leftmost leaf can have no entry before the
        // probe.
        position.checked_sub(1).map(|at| leaf.entry(at))
    }

    /// Prefetches the nodes and keys that searches for the first [`PREFETCH_BATCH`] `keys` will read. Each loop is
    /// short and its loads are independent, so their cache misses overlap.
    pub fn prefetch_paths<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        let mut searches = [(self, &[][..]); PREFETCH_BATCH];
        let count = searches.iter_mut().zip(keys).map(|((_, bytes), key)| *bytes = key).count();
        let searches = &mut searches[..count];
        while matches!(searches.first(), Some((Node::Branch(_), _))) {
            for (node, bytes) in searches.iter_mut() {
                // Not simulated: a leaf here, or a branch after the loop; all leaves are equally deep.
                if let Node::Branch(branch) = node {
                    *node = &branch.children[branch.guess_child(bytes)].node;
                }
            }
            for (node, _) in &*searches {
                prefetch(node.fanout());
            }
            searches.iter().for_each(|(node, _)| node.prefetch_arrays());
        }
        let mut found = [None; PREFETCH_BATCH];
        for (key, (node, bytes)) in found.iter_mut().zip(searches) {
            if let Node::Leaf(leaf) = node {
                *key = leaf.guess_floor(bytes);
            }
        }
        found.into_iter().flatten().for_each(Key::prefetch_refcount);
        found.into_iter().flatten().for_each(Key::prefetch_bytes);
    }
}
