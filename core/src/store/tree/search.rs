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
    type AbbreviatedKey: AbbreviatedKey;

    /// The bytes by which keys are primarily ordered. Empty for keys that are not abbreviated.
    fn bytes(&self) -> &[u8] {
        &[]
    }

    /// Prefetches the allocation that the key points to, by reading its reference count.
    fn prefetch_refcount(&self) {
        // Not simulated: this default; paths are prefetched only for key types that override it.
    }

    /// Prefetches the start of the key's bytes.
    fn prefetch_bytes(&self) {
        // Not simulated: this default; paths are prefetched only for key types that override it.
    }

    /// Prefetches the key's slot in its node, without following any pointer.
    fn prefetch_slot(&self) {}
}

/// A fixed-size abbreviation of a key, for comparing keys that share a prefix.
pub trait AbbreviatedKey: Copy + Ord {
    const IS_ENABLED: bool;
    /// Abbreviates the bytes after the first `prefix_len`. The result's order must never contradict the order of the
    /// bytes.
    fn abbreviate(bytes: &[u8], prefix_len: usize) -> Self;
    /// Whether these sorted abbreviations waste at most one byte on a common prefix.
    fn have_short_common_prefix(abbreviated_keys: &[Self]) -> bool;
}

impl AbbreviatedKey for () {
    const IS_ENABLED: bool = false;
    fn abbreviate(_bytes: &[u8], _prefix_len: usize) {}
    fn have_short_common_prefix(_heads: &[()]) -> bool {
        true
    }
}

impl AbbreviatedKey for u64 {
    const IS_ENABLED: bool = true;
    fn abbreviate(bytes: &[u8], prefix_len: usize) -> u64 {
        let rest = bytes.get(prefix_len..).unwrap_or_default();
        if let Some(word) = rest.first_chunk() {
            return u64::from_be_bytes(*word);
        }
        // Shifting is faster than a copy of unknown length.
        let end = match bytes.last_chunk() {
            Some(word) => u64::from_be_bytes(*word),
            None => rest.iter().fold(0, |end, byte| end << 8 | u64::from(*byte)),
        };
        end.checked_shl(8 * (8 - rest.len() as u32)).unwrap_or(0)
    }
    fn have_short_common_prefix(abbreviated_keys: &[u64]) -> bool {
        matches!(abbreviated_keys, [first, .., last] if (first ^ last).leading_zeros() < 16)
    }
}

impl Key for i64 {
    type AbbreviatedKey = ();
}

impl Key for Bytes {
    type AbbreviatedKey = u64;
    fn bytes(&self) -> &[u8] {
        self
    }
}

/// A search position between two keys of a tree: it partitions the keys into a lower and an upper part.
pub trait Probe<K> {
    fn is_after(&self, key: &K) -> bool;

    /// The key bytes at this position: keys with smaller bytes precede it, and keys with greater bytes follow it.
    /// `None` makes a search compare full keys.
    fn bytes(&self) -> Option<&[u8]> {
        None
    }
}

impl<K, F: Fn(&K) -> bool> Probe<K> for F {
    fn is_after(&self, key: &K) -> bool {
        self(key)
    }
}

pub(super) struct BeforeKey<'a, K>(pub &'a K);

impl<K: Key> Probe<K> for BeforeKey<'_, K> {
    fn is_after(&self, key: &K) -> bool {
        key < self.0
    }
    fn bytes(&self) -> Option<&[u8]> {
        Some(self.0.bytes())
    }
}

pub(super) struct AfterKey<'a, K>(pub &'a K);

impl<K: Key> Probe<K> for AfterKey<'_, K> {
    fn is_after(&self, key: &K) -> bool {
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
pub(super) fn partition_point<K: Key>(
    keys: &[K],
    abbreviated_keys: &[K::AbbreviatedKey],
    prefix_len: usize,
    probe: &impl Probe<K>,
    pick_prefix_key: impl Fn(usize) -> usize,
) -> usize {
    let is_after = |key: &K| probe.is_after(key);
    let bytes = match probe.bytes() {
        Some(bytes) if K::AbbreviatedKey::IS_ENABLED && !keys.is_empty() => bytes,
        _ => return partition_point_last_first(keys, is_after),
    };
    let abbreviated = K::AbbreviatedKey::abbreviate(bytes, prefix_len);
    let low = abbreviated_keys.partition_point(|other| *other < abbreviated);
    let ties = abbreviated_keys[low..].iter().take_while(|other| **other == abbreviated).count();
    if prefix_len > 0 {
        let common_prefix = &keys[pick_prefix_key(low + ties)].bytes()[..prefix_len];
        match bytes[..prefix_len.min(bytes.len())].cmp(common_prefix) {
            Ordering::Less => return 0,
            Ordering::Greater => return keys.len(),
            Ordering::Equal => {}
        }
    }
    low + partition_point_last_first(&keys[low..low + ties], is_after)
}

/// Like `partition_point`, but tries the last key first: most changes are appended, and most reads want the newest
/// version of a key.
fn partition_point_last_first<K>(keys: &[K], is_after: impl Fn(&K) -> bool) -> usize {
    match keys.split_last() {
        Some((last, rest)) if !is_after(last) => rest.partition_point(is_after),
        _ => keys.len(),
    }
}

/// Whether both keys start with the same `len` bytes.
pub(super) fn have_same_prefix<K: Key>(a: &K, b: &K, len: usize) -> bool {
    len == 0 || a.bytes().get(..len).is_some_and(|start| b.bytes().starts_with(start))
}

/// The length of the common prefix.
pub(super) fn common_prefix_len<K: Key>(a: &K, b: &K) -> usize {
    if !K::AbbreviatedKey::IS_ENABLED {
        return 0;
    }
    a.bytes().iter().zip(b.bytes()).take_while(|(a, b)| a == b).count()
}

/// Returns the common prefix length of the sorted `keys`, and their abbreviations.
pub(super) fn abbreviated_keys<K: Key>(keys: &[K]) -> (usize, Vec<K::AbbreviatedKey>) {
    let prefix_len = match keys {
        [first, .., last] => common_prefix_len(first, last),
        _ => 0,
    };
    (prefix_len, abbreviate_keys(keys, prefix_len))
}

pub(super) fn abbreviate_keys<K: Key>(keys: &[K], prefix_len: usize) -> Vec<K::AbbreviatedKey> {
    keys.iter().map(|key| K::AbbreviatedKey::abbreviate(key.bytes(), prefix_len)).collect()
}
