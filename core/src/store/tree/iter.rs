//! Double-ended iteration over a range of the tree.
//!
//! An iterator holds two ranks and their leaves. When a leaf is exhausted, the iterator moves to its sibling, or finds
//! the next leaf by rank. That costs one descent per lowest-level branch and needs no stack.
use super::{
    Counted, Key, Probe,
    node::{Child, EntryCounts, LeafPosition, Node},
};
use crate::meter;

pub struct Iter<'a, K: Key, V> {
    root: &'a Node<K, V>,
    select_by_rank: fn(&'a Node<K, V>, usize) -> LeafPosition<'a, K, V>,
    /// These functions find the first and the last value in a slice that the iterator yields. A per-value predicate
    /// would cost more calls.
    find_first: fn(&[V]) -> Option<usize>,
    find_last: fn(&[V]) -> Option<usize>,
    entry_count: fn(EntryCounts) -> usize,
    /// The rank of the next entry from the front.
    next: usize,
    /// One past the rank of the next entry from the back.
    end: usize,
    /// The front leaf and the first position in it not visited yet.
    front: Option<LeafPosition<'a, K, V>>,
    /// The right siblings of the front leaf. Empty until the iterator leaves its first leaf.
    siblings: &'a [Child<K, V>],
    /// The back leaf and the number of positions in it not visited yet.
    back: Option<LeafPosition<'a, K, V>>,
}

impl<K: Key, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        // Not simulated: cloning a tree iterator.
        Iter { ..*self }
    }
}

impl<'a, K: Key, V> Iter<'a, K, V> {
    pub(super) fn over_all(root: &'a Node<K, V>, next: usize, end: usize) -> Self {
        // Not simulated: `find_last`, which only a backward iteration over all entries calls.
        Iter {
            root,
            select_by_rank: Node::select_item,
            find_first: |values| (!values.is_empty()).then_some(0),
            find_last: |values| values.len().checked_sub(1),
            entry_count: |counts| counts.total,
            next,
            end: end.max(next),
            front: None,
            siblings: &[],
            back: None,
        }
    }

    pub(super) fn over_counted(root: &'a Node<K, V>, next: usize, end: usize) -> Self
    where
        V: Counted,
    {
        Iter {
            root,
            select_by_rank: Node::select_counted,
            find_first: |values| values.iter().position(V::is_counted),
            find_last: |values| values.iter().rposition(V::is_counted),
            entry_count: |counts| counts.counted,
            next,
            end: end.max(next),
            front: None,
            siblings: &[],
            back: None,
        }
    }

    /// The leaf with the next entry, and its position there.
    fn next_leaf(&mut self) -> LeafPosition<'a, K, V> {
        if self.front.is_none() {
            return (self.select_by_rank)(self.root, self.next);
        }
        let entry_count = self.entry_count;
        let Some(at) = self.siblings.iter().position(|child| entry_count(child.counts) > 0) else {
            self.siblings = self.root.right_sibling_leaves(self.next, entry_count);
            Node::prefetch_leaves(self.siblings, self.end - self.next, entry_count, self.find_first);
            return (self.select_by_rank)(self.root, self.next);
        };
        let leaf = &self.siblings[at].node;
        self.siblings = &self.siblings[at + 1..];
        (self.select_by_rank)(leaf, 0)
    }

    /// Skips all entries before the position `before`.
    pub fn skip_to(&mut self, before: impl Probe<K>)
    where
        V: Counted,
    {
        meter::records(1);
        let rank = (self.entry_count)(self.root.rank(&before).0);
        if rank > self.next {
            self.next = rank.min(self.end);
            (self.front, self.siblings) = (None, &[]);
        }
    }
}

impl<'a, K: Key, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        if self.next == self.end {
            return None;
        }
        meter::records(1);
        let in_leaf = self.front.and_then(|(leaf, from)| {
            let at = from + (self.find_first)(&leaf.values[from..])?;
            Some((leaf, at))
        });
        let (leaf, at) = in_leaf.unwrap_or_else(|| self.next_leaf());
        self.front = Some((leaf, at + 1));
        self.next += 1;
        Some(leaf.entry(at))
    }

    fn nth(&mut self, n: usize) -> Option<Self::Item> {
        if n > 0 {
            self.next = self.next.saturating_add(n).min(self.end);
            (self.front, self.siblings) = (None, &[]);
        }
        self.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let remaining = self.end - self.next;
        (remaining, Some(remaining))
    }
}

impl<K: Key, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.next == self.end {
            return None;
        }
        meter::records(1);
        self.end -= 1;
        let in_leaf = self.back.and_then(|(leaf, upto)| {
            let at = (self.find_last)(&leaf.values[..upto])?;
            Some((leaf, at))
        });
        let (leaf, at) = in_leaf.unwrap_or_else(|| (self.select_by_rank)(self.root, self.end));
        self.back = Some((leaf, at));
        Some(leaf.entry(at))
    }
}

impl<K: Key, V> ExactSizeIterator for Iter<'_, K, V> {}
