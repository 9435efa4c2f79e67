//! `Vec` helpers for tree nodes that keep spare capacity small.
use super::node::FANOUT_MAX;
use alloc::vec::Vec;

// Not in `Limits`: a memory layout that simulated data exceeds.
/// A node's vectors grow by this many elements instead of doubling: most of a large tree's memory is in half-full
/// nodes.
const CAPACITY_STEP: usize = 4;

/// Copies a node's vector with room to grow. A full vector gets none: nearly every change to a full node splits it or
/// replaces an element.
pub(super) fn copy_with_spare_capacity<T: Clone>(list: &[T]) -> Vec<T> {
    let capacity =
        if list.len() == FANOUT_MAX { FANOUT_MAX } else { (list.len() / CAPACITY_STEP + 1) * CAPACITY_STEP };
    let mut copy = Vec::with_capacity(capacity);
    copy.extend_from_slice(list);
    copy
}

pub(super) fn insert_at<T>(list: &mut Vec<T>, at: usize, item: T) {
    if list.len() == list.capacity() {
        list.reserve_exact(CAPACITY_STEP);
    }
    list.insert(at, item);
}

/// Appends with an exact reservation, because `Vec::extend` alone could double the capacity.
pub(super) fn append<T>(list: &mut Vec<T>, more: Vec<T>) {
    list.reserve_exact(more.len());
    list.extend(more);
}

/// Splits the list; both parts keep little spare capacity.
pub(super) fn split_and_shrink<T>(list: &mut Vec<T>, at: usize) -> Vec<T> {
    let right = list.split_off(at);
    shrink_capacity(list);
    right
}

/// Removes a range and returns its first item.
pub(super) fn remove_range<T>(list: &mut Vec<T>, range: core::ops::Range<usize>) -> Option<T> {
    let first = list.drain(range).next();
    shrink_capacity(list);
    first
}

fn shrink_capacity<T>(list: &mut Vec<T>) {
    if size_of::<T>() > 0 && list.capacity() > list.len() + 3 * CAPACITY_STEP {
        // Copy into a new allocation: mimalloc keeps the whole block when it shrinks by less than half.
        let mut smaller = Vec::with_capacity((list.len() / CAPACITY_STEP + 1) * CAPACITY_STEP);
        smaller.append(list);
        *list = smaller;
    }
}
