//! Searches within a node while dereferencing few keys.
//!
//! A key may be a pointer to its bytes, and the dereference costs more than the comparison. So a node stores an
//! *abbreviated key* for each key: the first few bytes after the node's common prefix. Abbreviated keys are contiguous
//! in memory, and most searches dereference only the key that they look for.
use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Ordering;

pub trait Key: Ord + Clone {
    /// The abbreviation that nodes store inline: `u64` for keys behind a pointer, `()` for keys that are cheap to
    /// compare.
    type Head: Head;

    /// The bytes by which keys are primarily ordered. Empty for keys that are not abbreviated.
    fn bytes(&self) -> &[u8] {
        &[]
    }

    /// Prefetches the allocation that the key points to, by reading its reference count.
    fn fetch(&self) {}

    /// Prefetches the start of the key's bytes.
    fn fetch_bytes(&self) {}

    /// Prefetches the key's slot in its node, without following any pointer.
    fn touch(&self) {}
}

/// A fixed-size abbreviation of a key, for comparing keys that share a prefix.
pub trait Head: Copy + Ord {
    const IS_USED: bool;
    /// Abbreviates the bytes after the first `prefix_len`. The result's order must never contradict the order of the
    /// bytes.
    fn of(bytes: &[u8], skip: usize) -> Self;
    /// Whether these sorted abbreviations waste at most one byte on a common prefix.
    fn are_distinct(heads: &[Self]) -> bool;
}

impl Head for () {
    const IS_USED: bool = false;
    fn of(_bytes: &[u8], _skip: usize) {}
    fn are_distinct(_heads: &[()]) -> bool {
        true
    }
}

impl Head for u64 {
    const IS_USED: bool = true;
    fn of(bytes: &[u8], skip: usize) -> u64 {
        let rest = bytes.get(skip..).unwrap_or_default();
        if let Some(eight) = rest.first_chunk() {
            return u64::from_be_bytes(*eight);
        }
        // Shifting is faster than a copy of unknown length.
        let end = match bytes.last_chunk() {
            Some(eight) => u64::from_be_bytes(*eight),
            None => rest.iter().fold(0, |end, byte| end << 8 | u64::from(*byte)),
        };
        end.checked_shl(8 * (8 - rest.len() as u32)).unwrap_or(0)
    }
    fn are_distinct(heads: &[u64]) -> bool {
        matches!(heads, [first, .., last] if (first ^ last).leading_zeros() < 16)
    }
}

impl Key for i64 {
    type Head = ();
}

impl Key for Bytes {
    type Head = u64;
    fn bytes(&self) -> &[u8] {
        self
    }
}

/// A search position between two keys of a tree: it partitions the keys into a lower and an upper part.
pub trait Probe<K> {
    fn is_behind(&self, key: &K) -> bool;

    /// The key bytes at this position: keys with smaller bytes precede it, and keys with greater bytes follow it.
    /// `None` makes a search compare full keys.
    fn bytes(&self) -> Option<&[u8]> {
        None
    }
}

impl<K, F: Fn(&K) -> bool> Probe<K> for F {
    fn is_behind(&self, key: &K) -> bool {
        self(key)
    }
}

pub(super) struct Before<'a, K>(pub &'a K);

impl<K: Key> Probe<K> for Before<'_, K> {
    fn is_behind(&self, key: &K) -> bool {
        key < self.0
    }
    fn bytes(&self) -> Option<&[u8]> {
        Some(self.0.bytes())
    }
}

pub(super) struct Behind<'a, K>(pub &'a K);

impl<K: Key> Probe<K> for Behind<'_, K> {
    fn is_behind(&self, key: &K) -> bool {
        key <= self.0
    }
    fn bytes(&self) -> Option<&[u8]> {
        Some(self.0.bytes())
    }
}

/// The number of sorted `keys` that precede the probe. `abbreviated_keys` start after the `prefix_len` bytes that all
/// keys share.
///
/// The common prefix can be read from any key. `pick_prefix_key` chooses a key that is cheap to dereference: it gets an
/// upper bound of the result and returns the key's index.
pub(super) fn cut<K: Key>(
    keys: &[K],
    heads: &[K::Head],
    skip: usize,
    probe: &impl Probe<K>,
    sample: impl Fn(usize) -> usize,
) -> usize {
    let is_behind = |key: &K| probe.is_behind(key);
    let bytes = match probe.bytes() {
        Some(bytes) if K::Head::IS_USED && !keys.is_empty() => bytes,
        _ => return prefix(keys, is_behind),
    };
    let head = K::Head::of(bytes, skip);
    let low = heads.partition_point(|other| *other < head);
    let alike = heads[low..].iter().take_while(|other| **other == head).count();
    if skip > 0 {
        let shared = &keys[sample(low + alike)].bytes()[..skip];
        match bytes[..skip.min(bytes.len())].cmp(shared) {
            Ordering::Less => return 0,
            Ordering::Greater => return keys.len(),
            Ordering::Equal => {}
        }
    }
    low + prefix(&keys[low..low + alike], is_behind)
}

/// Like `partition_point`, but tries the last key first: most changes are appended, and most reads want the newest
/// version of a key.
fn prefix<K>(keys: &[K], is_behind: impl Fn(&K) -> bool) -> usize {
    match keys.split_last() {
        Some((last, rest)) if !is_behind(last) => rest.partition_point(is_behind),
        _ => keys.len(),
    }
}

/// Whether both keys start with the same `len` bytes.
pub(super) fn share<K: Key>(a: &K, b: &K, len: usize) -> bool {
    len == 0 || a.bytes().get(..len).is_some_and(|start| b.bytes().starts_with(start))
}

/// The length of the common prefix.
pub(super) fn shared<K: Key>(a: &K, b: &K) -> usize {
    if !K::Head::IS_USED {
        return 0;
    }
    a.bytes().iter().zip(b.bytes()).take_while(|(a, b)| a == b).count()
}

/// Returns the common prefix length of the sorted `keys`, and their abbreviations.
pub(super) fn heads<K: Key>(keys: &[K]) -> (usize, Vec<K::Head>) {
    let skip = match keys {
        [first, .., last] => shared(first, last),
        _ => 0,
    };
    (skip, heads_behind(keys, skip))
}

pub(super) fn heads_behind<K: Key>(keys: &[K], skip: usize) -> Vec<K::Head> {
    keys.iter().map(|key| K::Head::of(key.bytes(), skip)).collect()
}
