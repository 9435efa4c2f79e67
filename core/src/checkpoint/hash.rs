//! The hash of the whole backend, as returned by etcd's Hash RPC.
use super::{
    LogPosition, View,
    contents::{Bucket, Contents},
};
use crate::crc32c;
use alloc::vec::Vec;

/// Hashes a view incrementally.
#[derive(Debug)]
pub struct Hashing {
    contents: Contents,
    /// The index of the current bucket; `position` is its next row. A bucket's name is hashed before its rows.
    bucket: usize,
    place: usize,
    named: bool,
    sum: u32,
    scratch: Vec<u8>,
}

impl Hashing {
    pub fn new(view: View, log_position: &LogPosition) -> Hashing {
        let contents = Contents::new(view, log_position);
        Hashing { contents, bucket: 0, place: 0, named: false, sum: 0, scratch: Vec::new() }
    }

    /// Hashes up to about `budget` rows. Returns the hash once all rows are done.
    pub fn step(&mut self, mut budget: usize) -> Option<u32> {
        while let Some(bucket) = Bucket::ALL.get(self.bucket).copied() {
            if !self.named {
                self.sum = crc32c::chain(self.sum, bucket.name().as_bytes());
                self.named = true;
            }
            let mut is_finished = true;
            for (place, row) in self.contents.rows(bucket, self.place) {
                if budget == 0 {
                    (self.place, is_finished) = (place, false);
                    break;
                }
                budget -= 1;
                self.scratch.clear();
                row.write_key(&mut self.scratch);
                if bucket == Bucket::Meta && is_left_out(&self.scratch) {
                    continue;
                }
                row.write_value(&mut self.scratch);
                self.sum = crc32c::chain(self.sum, &self.scratch);
            }
            if !is_finished {
                return None;
            }
            (self.bucket, self.place, self.named) = (self.bucket + 1, 0, false);
        }
        Some(self.sum)
    }
}

/// Whether a meta row is excluded from the hash, because it can differ between members with equal state.
fn is_left_out(meta_key: &[u8]) -> bool {
    matches!(meta_key, b"term" | b"consistent_index" | b"storageVersion")
}
