//! Root-to-leaf descent with few memory stalls.
//!
//! In a large tree, a search spends most of its time on dependent cache misses. So it prefetches all arrays of a node
//! together, and *guesses* each child from the abbreviated keys alone, without dereferencing a key. If the leaf does
//! not confirm the guesses, an exact search follows.
use super::{
    Head, Key, Probe,
    node::{Branch, Leaf, LeafPosition, MOST, Node},
};
use crate::prefetch::prefetch;

/// Array elements per CPU cache line: a key takes two words, a child three.
pub(super) const KEYS_IN_LINE: usize = 4;
const HEADS_IN_LINE: usize = 8;
const CHILDREN_IN_LINE: usize = 2;

/// The number of searches to prefetch together: roughly how many cache misses a CPU can have in flight.
pub const FETCHED_TOGETHER: usize = 16;

/// A root-to-leaf path: the child index at each level, bit-packed with the root's in the lowest bits.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Path(u64);

impl Path {
    const STEP_BITS: u32 = MOST.next_power_of_two().ilog2();

    /// Extends the path with child `at`. Returns `None` if the tree is too deep for the path to fit in 64 bits.
    fn with_child(self, depth: u32, at: usize) -> Option<Path> {
        (depth < u64::BITS / Path::STEP_BITS).then(|| Path(self.0 | (at as u64) << (depth * Path::STEP_BITS)))
    }

    pub fn next_child(&mut self) -> usize {
        let at = self.0 % (1 << Path::STEP_BITS);
        self.0 >>= Path::STEP_BITS;
        at as usize
    }
}

/// Estimates how many of a node's keys are at most `bytes`, from the abbreviated keys alone. Assumes that `bytes` has
/// the node's common prefix.
fn guess_cut<H: Head>(heads: &[H], skip: usize, bytes: &[u8]) -> usize {
    let head = H::of(bytes, skip);
    heads.partition_point(|other| *other <= head)
}

fn touch_heads<H: Head>(heads: &[H]) {
    for head in heads.iter().step_by(HEADS_IN_LINE).chain(heads.last()) {
        prefetch(*head);
    }
}

impl<K: Key, V> Branch<K, V> {
    fn guess_child(&self, bytes: &[u8]) -> usize {
        guess_cut(&self.heads, self.skip, bytes)
    }
}

impl<K: Key, V> Leaf<K, V> {
    fn guess_floor(&self, bytes: &[u8]) -> Option<&K> {
        self.keys.get(guess_cut(&self.heads, self.skip, bytes).checked_sub(1)?)
    }
}

impl<K: Key, V> Node<K, V> {
    fn touch_lists(&self) {
        match self {
            Node::Leaf(leaf) => {
                touch_heads(&leaf.heads);
                leaf.keys.iter().step_by(KEYS_IN_LINE).for_each(Key::touch);
            }
            Node::Branch(branch) => {
                touch_heads(&branch.heads);
                for child in branch.children.iter().step_by(CHILDREN_IN_LINE) {
                    prefetch(child.measure.items);
                }
            }
        }
    }

    /// Descends by abbreviated keys alone. Returns the leaf with the last entry before `probe`, the probe's position in
    /// that leaf, and the path to it. Returns `None` if the leaf cannot confirm the guess.
    pub fn guess(&self, probe: &impl Probe<K>) -> Option<(LeafPosition<'_, K, V>, Path)> {
        let bytes = probe.bytes().filter(|_| K::Head::IS_USED)?;
        let (mut node, mut path, mut depth, mut at_end) = (self, Path::default(), 0, true);
        loop {
            node.touch_lists();
            match node {
                Node::Branch(branch) => {
                    let at = branch.guess_child(bytes);
                    at_end &= at + 1 == branch.children.len();
                    (node, path, depth) = (&branch.children[at].node, path.with_child(depth, at)?, depth + 1);
                }
                Node::Leaf(leaf) => {
                    let cut = leaf.cut(probe);
                    return (cut > 0 && (cut < leaf.keys.len() || at_end)).then_some(((leaf, cut), path));
                }
            }
        }
    }

    fn search(&self, probe: &impl Probe<K>) -> LeafPosition<'_, K, V> {
        let mut node = self;
        loop {
            match node {
                Node::Branch(branch) => node = &branch.children[branch.child_at(probe)].node,
                Node::Leaf(leaf) => return (leaf, leaf.cut(probe)),
            }
        }
    }

    pub fn floor(&self, upto: &impl Probe<K>) -> Option<(&K, &V)> {
        let (leaf, cut) = self.guess(upto).map_or_else(|| self.search(upto), |(found, _)| found);
        // A leaf's first key is the separator that led here, so only the leftmost leaf can have no entry before the
        // probe.
        cut.checked_sub(1).map(|at| leaf.entry(at))
    }

    /// Prefetches the nodes and keys that searches for the first [`PREFETCH_BATCH`] `keys` will read. Each loop is
    /// short and its loads are independent, so their cache misses overlap.
    pub fn fetch_paths<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        let mut searches = [(self, &[][..]); FETCHED_TOGETHER];
        let count = searches.iter_mut().zip(keys).map(|((_, bytes), key)| *bytes = key).count();
        let searches = &mut searches[..count];
        while matches!(searches.first(), Some((Node::Branch(_), _))) {
            for (node, bytes) in searches.iter_mut() {
                if let Node::Branch(branch) = node {
                    *node = &branch.children[branch.guess_child(bytes)].node;
                }
            }
            for (node, _) in &*searches {
                prefetch(node.width());
            }
            searches.iter().for_each(|(node, _)| node.touch_lists());
        }
        let mut found = [None; FETCHED_TOGETHER];
        for (key, (node, bytes)) in found.iter_mut().zip(searches) {
            if let Node::Leaf(leaf) = node {
                *key = leaf.guess_floor(bytes);
            }
        }
        found.into_iter().flatten().for_each(Key::fetch);
        found.into_iter().flatten().for_each(Key::fetch_bytes);
    }
}
