//! The lists in nodes, which keep little spare capacity.
use super::node::MOST;
use alloc::vec::Vec;

/// Lists grow by this instead of doubling: most memory of a large tree is in half-full lists.
const STEP: usize = 4;

/// Full lists get no spare capacity: nearly all changes of a full node split it or replace something in it.
pub(super) fn copy_with_spare<T: Clone>(list: &[T]) -> Vec<T> {
    let capacity = if list.len() == MOST { MOST } else { (list.len() / STEP + 1) * STEP };
    let mut copy = Vec::with_capacity(capacity);
    copy.extend_from_slice(list);
    copy
}

pub(super) fn insert_at<T>(list: &mut Vec<T>, at: usize, item: T) {
    if list.len() == list.capacity() {
        list.reserve_exact(STEP);
    }
    list.insert(at, item);
}

/// `Vec::extend` alone could double the capacity.
pub(super) fn append<T>(list: &mut Vec<T>, more: Vec<T>) {
    list.reserve_exact(more.len());
    list.extend(more);
}

/// Splits the list; both parts keep little spare capacity.
pub(super) fn cut<T>(list: &mut Vec<T>, at: usize) -> Vec<T> {
    let right = list.split_off(at);
    list.shrink_to((at / STEP + 1) * STEP);
    right
}
