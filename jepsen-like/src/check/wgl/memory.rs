//! The situations that a search has visited, by their fingerprints, up to a limit.

use std::{
    collections::HashSet,
    hash::{BuildHasherDefault, Hasher},
};

/// Bytes per fingerprint, with the free slots of the hash table.
const BYTES_PER_ENTRY: usize = 40;

pub(super) struct Visited {
    seen: HashSet<u128, BuildHasherDefault<IdentityHasher>>,
    most: usize,
}

impl Visited {
    pub fn new(bytes_max: usize) -> Self {
        Self { seen: HashSet::default(), most: (bytes_max / BYTES_PER_ENTRY).max(1) }
    }

    /// Returns whether the situation is new. A full set is cleared: the search may then repeat work, but its verdict
    /// stays the same.
    pub fn insert(&mut self, situation: u128) -> bool {
        if self.seen.len() >= self.most {
            self.seen.clear();
        }
        self.seen.insert(situation)
    }
}

/// Uses a fingerprint as its own hash.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn write(&mut self, _bytes: &[u8]) {
        unreachable!("only fingerprints are hashed here");
    }

    fn write_u128(&mut self, fingerprint: u128) {
        self.0 = fingerprint as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
