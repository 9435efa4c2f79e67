//! An interval tree: a treap ordered by range start, in which each node stores the highest range end of its subtree
//! (Cormen et al., Introduction to Algorithms, §14.3).
use crate::{KeyRange, key::End};
use alloc::boxed::Box;
use core::cmp::Ordering;

/// A map from key ranges to values. Single-key ranges are not stored here.
#[derive(Debug)]
pub struct IntervalTree<V> {
    root: Subtree<V>,
    len: usize,
}

type Subtree<V> = Option<Box<Node<V>>>;

#[derive(Debug)]
struct Node<V> {
    range: KeyRange,
    value: V,
    /// The treap's heap invariant: a node's priority is at least as high as its children's.
    priority: u64,
    /// The highest range end in this subtree.
    end_max: End,
    left: Subtree<V>,
    right: Subtree<V>,
}

impl<V> IntervalTree<V> {
    pub fn new() -> IntervalTree<V> {
        IntervalTree { root: None, len: 0 }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn get_mut(&mut self, range: &KeyRange) -> Option<&mut V> {
        let mut node = self.root.as_mut()?;
        loop {
            node = match range.cmp(&node.range) {
                Ordering::Less => node.left.as_mut()?,
                Ordering::Equal => return Some(&mut node.value),
                Ordering::Greater => node.right.as_mut()?,
            };
        }
    }

    /// Adds a range that is not in the tree. Random priorities keep the depth logarithmic whatever clients watch.
    pub fn insert(&mut self, range: KeyRange, value: V, priority: u64) {
        let (left, right) = split(self.root.take(), &|other| *other < range);
        let node = Node { end_max: range.end.clone(), range, value, priority, left: None, right: None };
        self.root = join(join(left, Some(Box::new(node))), right);
        self.len += 1;
    }

    pub fn remove(&mut self, range: &KeyRange) {
        let (left, rest) = split(self.root.take(), &|other| other < range);
        let (removed, right) = split(rest, &|other| other == range);
        self.len -= usize::from(removed.is_some());
        self.root = join(left, right);
    }

    /// The first range that contains `key` and is not skipped. `is_skipped` must hold for a prefix of the ordered ranges.
    pub fn first_containing(&self, key: &[u8], is_skipped: impl Fn(&KeyRange) -> bool) -> Option<&KeyRange> {
        find(&self.root, key, &is_skipped)
    }
}

fn find<'a, V>(
    subtree: &'a Subtree<V>,
    key: &[u8],
    is_skipped: &impl Fn(&KeyRange) -> bool,
) -> Option<&'a KeyRange> {
    let node = subtree.as_ref().filter(|node| ends_after(&node.end_max, key))?;
    if node.range.start[..] > *key {
        return find(&node.left, key, is_skipped);
    }
    if is_skipped(&node.range) {
        return find(&node.right, key, is_skipped);
    }
    find(&node.left, key, is_skipped)
        .or_else(|| ends_after(&node.range.end, key).then_some(&node.range))
        .or_else(|| find(&node.right, key, is_skipped))
}

fn ends_after(end: &End, key: &[u8]) -> bool {
    !matches!(end, End::Before(end) if end[..] <= *key)
}

/// Splits a treap in two: the ranges for which `is_left` holds, and the remaining ranges.
fn split<V>(subtree: Subtree<V>, is_left: &impl Fn(&KeyRange) -> bool) -> (Subtree<V>, Subtree<V>) {
    let Some(mut node) = subtree else { return (None, None) };
    if is_left(&node.range) {
        let right;
        (node.right, right) = split(node.right.take(), is_left);
        (recompute_end_max(node), right)
    } else {
        let left;
        (left, node.left) = split(node.left.take(), is_left);
        (left, recompute_end_max(node))
    }
}

/// Merges two treaps. Every range in `left` must sort before every range in `right`.
fn join<V>(left: Subtree<V>, right: Subtree<V>) -> Subtree<V> {
    match (left, right) {
        (Some(mut left), Some(right)) if left.priority >= right.priority => {
            left.right = join(left.right.take(), Some(right));
            recompute_end_max(left)
        }
        (left @ Some(_), Some(mut right)) => {
            right.left = join(left, right.left.take());
            recompute_end_max(right)
        }
        (left, right) => left.or(right),
    }
}

fn recompute_end_max<V>(mut node: Box<Node<V>>) -> Subtree<V> {
    let mut end_max = &node.range.end;
    for child in [&node.left, &node.right].into_iter().flatten() {
        if matches!(end_max, End::Before(end) if ends_after(&child.end_max, end)) {
            end_max = &child.end_max;
        }
    }
    node.end_max = end_max.clone();
    Some(node)
}
