//! Decides which cold records share their key with other revisions.
//!
//! The first revision of a key has it inline: most keys have only one, and a search then follows no further pointer.
use super::{Keyspace, Record, head::SharedKey, order::At};
use crate::{crc32c, meter};
use alloc::{collections::BTreeMap, vec, vec::Vec};

/// A shorter key takes hardly more memory than the pointer to it.
pub(super) const SHARED_FROM: usize = 20;

/// The shared keys that were made for one file, by checksum. Of two keys with one checksum, the second stays inline.
#[derive(Default)]
pub(super) struct SharedKeys(BTreeMap<u32, SharedKey>);

impl SharedKeys {
    /// For a key that has an earlier revision.
    pub fn intern(&mut self, key: &[u8]) -> Option<SharedKey> {
        if key.len() < SHARED_FROM {
            return None;
        }
        let shared =
            self.0.entry(crc32c::of(key)).or_insert_with(|| SharedKey::from_header_and_slice((), key));
        (shared.slice == *key).then(|| shared.clone())
    }

    /// For a hot record of `keyspace`.
    pub fn of_record(&mut self, record: &Record, keyspace: &Keyspace) -> Option<SharedKey> {
        let key = record.key();
        // Version 1 has a predecessor only if the key was deleted before. A bulk load is spared the search.
        if key.len() < SHARED_FROM || record.version() == 1 && keyspace.records() < 2 * keyspace.len() {
            return None;
        }
        let sum = crc32c::of(key);
        if let Some(known) = self.0.get(&sum) {
            return (known.slice == *key).then(|| known.clone());
        }
        let (main, sub) = record.revision();
        let earlier = meter::exempt(|| keyspace.entry_at(At { key, revision: (main, sub - 1) }))?;
        match earlier.shared_key() {
            Some(shared) => Some(self.0.entry(sum).or_insert(shared.clone()).clone()),
            None if record.is_tombstone() => None,
            None => self.intern(key),
        }
    }
}

/// The keys of a file so far, as a Bloom filter with two bits in one word. A false positive only wastes an allocation.
#[derive(Debug, Default)]
pub(super) struct SeenKeys(Vec<u64>);

impl SeenKeys {
    /// Eight bits or more for each row, up to 8 MiB.
    pub fn for_file(len: u64) -> SeenKeys {
        SeenKeys(vec![0; (len / 512).clamp(1, 1 << 20) as usize])
    }

    /// Returns how often the key was probably inserted before, up to 2.
    pub fn insert(&mut self, key: &[u8]) -> usize {
        let sum = crc32c::of(key);
        [sum, !sum].into_iter().take_while(|sum| self.set(*sum)).count()
    }

    fn set(&mut self, sum: u32) -> bool {
        // A CRC is linear, and keys often are consecutive.
        let hash = u64::from(sum).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let place = ((hash >> 32) * self.0.len() as u64) >> 32;
        let Some(word) = self.0.get_mut(place as usize) else { return false };
        let bits = 1 << (hash >> 20 & 63) | 1 << (hash >> 26 & 63);
        core::mem::replace(word, *word | bits) & bits == bits
    }
}
