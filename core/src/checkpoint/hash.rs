//! The hash of the whole backend, as returned by etcd's Hash RPC.
use super::{
    LogPosition, View,
    contents::{BackendContents, Bucket},
};
use crate::crc32c;
use alloc::vec::Vec;

/// Hashes a view incrementally.
#[derive(Debug)]
pub struct BackendHasher {
    contents: BackendContents,
    /// The index of the current bucket; `position` is its next row. A bucket's name is hashed before its rows.
    bucket: usize,
    position: usize,
    is_name_hashed: bool,
    checksum: u32,
    scratch: Vec<u8>,
}

impl BackendHasher {
    pub fn new(view: View, log_position: &LogPosition) -> BackendHasher {
        let contents = BackendContents::new(view, log_position);
        BackendHasher {
            contents,
            bucket: 0,
            position: 0,
            is_name_hashed: false,
            checksum: 0,
            scratch: Vec::new(),
        }
    }

    /// Hashes up to about `budget` rows. Returns the hash once all rows are done.
    pub fn step(&mut self, mut budget: usize) -> Option<u32> {
        while let Some(bucket) = Bucket::ALL.get(self.bucket).copied() {
            if !self.is_name_hashed {
                self.checksum = crc32c::chain(self.checksum, bucket.name().as_bytes());
                self.is_name_hashed = true;
            }
            let mut is_finished = true;
            for (position, row) in self.contents.rows(bucket, self.position) {
                if budget == 0 {
                    (self.position, is_finished) = (position, false);
                    break;
                }
                budget -= 1;
                self.scratch.clear();
                row.write_key(&mut self.scratch);
                if bucket == Bucket::Meta && is_excluded_from_hash(&self.scratch) {
                    continue;
                }
                row.write_value(&mut self.scratch);
                self.checksum = crc32c::chain(self.checksum, &self.scratch);
            }
            if !is_finished {
                return None;
            }
            (self.bucket, self.position, self.is_name_hashed) = (self.bucket + 1, 0, false);
        }
        Some(self.checksum)
    }
}

/// Whether a meta row is excluded from the hash, because it can differ between members with equal state.
fn is_excluded_from_hash(meta_key: &[u8]) -> bool {
    matches!(meta_key, b"term" | b"consistent_index" | b"storageVersion")
}
