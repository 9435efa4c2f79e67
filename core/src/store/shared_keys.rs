//! Decides which cold records share their key's allocation with other revisions.
//!
//! A key's first revision stores it inline: most keys have only one revision, and a search then saves a pointer
//! dereference.
use super::{Keyspace, Record, header::SharedKey, order::KeyRevision};
use crate::{crc32c, meter};
use alloc::{borrow::Cow, collections::BTreeMap, vec, vec::Vec};

// Not in `Limits`: simulated inputs fall on both sides.
/// The minimum length of a shared key. A shorter key takes hardly more memory than a pointer to it.
pub(super) const SHARED_KEY_LEN_MIN: usize = 20;

/// The keys interned for one file, by checksum. On a checksum collision, the second key stays inline.
#[derive(Default)]
pub(super) struct SharedKeys(BTreeMap<u32, SharedKey>);

impl SharedKeys {
    /// Interns a key that has an earlier revision. Returns `None` if its checksum collides.
    pub fn intern(&mut self, key: &[u8], checksum: u32) -> Option<SharedKey> {
        let shared = self.0.entry(checksum).or_insert_with(|| SharedKey::from_header_and_slice((), key));
        (shared.slice == *key).then(|| shared.clone())
    }

    /// Returns the shared key for a hot record of `keyspace`, or `None` if the key should stay inline.
    pub fn intern_for_record(&mut self, record: &Record, keyspace: &Keyspace) -> Option<SharedKey> {
        let key = record.key();
        // Version 1 has a predecessor only if the key was deleted before, so skip the lookup in a bulk load.
        if key.len() < SHARED_KEY_LEN_MIN
            || record.version() == 1 && keyspace.record_count() < 2 * keyspace.len()
        {
            return None;
        }
        let checksum = crc32c::checksum(key);
        if let Some(interned) = self.0.get(&checksum) {
            return (interned.slice == *key).then(|| interned.clone());
        }
        let (main, sub) = record.revision();
        let earlier = meter::unmetered(|| keyspace.entry_at(KeyRevision { key, revision: (main, sub - 1) }))?;
        // Only the change log has the cold record of a folded version, or of a small value that stayed on the heap.
        let cold = match earlier.record().filter(|record| record.is_cold()) {
            Some(cold) => Some(Cow::Borrowed(cold)),
            // Not simulated: a run without an earlier revision; `entry_at` found a run that begins earlier.
            None => meter::unmetered(|| keyspace.change_log.get(earlier.revision_upto((main, sub - 1))?)),
        };
        match cold.as_deref().and_then(Record::shared_key).or(earlier.shared_key()) {
            Some(shared) => Some(self.0.entry(checksum).or_insert(shared.clone()).clone()),
            None if record.is_tombstone() => None,
            None => self.intern(key, checksum),
        }
    }
}

/// A Bloom filter of the keys read from a file so far, with two bits in one word per hash. A false positive only wastes
/// an allocation.
#[derive(Debug, Default)]
pub(super) struct SeenKeys(Vec<u64>);

impl SeenKeys {
    /// Sizes the filter for a file of `len` bytes: at least eight bits per row, up to 8 MiB.
    pub fn for_file(len: u64) -> SeenKeys {
        SeenKeys(vec![0; (len / 512).clamp(1, 1 << 20) as usize])
    }

    /// Returns how often a key with this checksum was probably inserted before, up to 2.
    pub fn insert(&mut self, checksum: u32) -> usize {
        [checksum, !checksum].into_iter().take_while(|checksum| self.test_and_set(*checksum)).count()
    }

    fn test_and_set(&mut self, checksum: u32) -> bool {
        // Mix the bits, because a CRC is linear and keys are often consecutive.
        let hash = u64::from(checksum).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let word_index = ((hash >> 32) * self.0.len() as u64) >> 32;
        // Not simulated: the empty default filter; `for_file` allocates at least one word.
        let Some(word) = self.0.get_mut(word_index as usize) else { return false };
        let bits = 1 << (hash >> 20 & 63) | 1 << (hash >> 26 & 63);
        core::mem::replace(word, *word | bits) & bits == bits
    }
}
