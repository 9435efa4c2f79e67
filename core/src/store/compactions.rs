//! The compactions that a keyspace knows of: those that still have records to remove, and the hashes of finished
//! ones.
use super::Record;
use crate::{Limits, crc32c};
use alloc::{collections::VecDeque, vec::Vec};

#[derive(Clone, Debug)]
pub(super) struct Compactions {
    /// The compactions that still have records to remove, oldest first.
    pub pending: VecDeque<Job>,
    /// The hashes of finished compactions, sorted by their revision.
    pub hashes: Vec<KeyspaceHash>,
    /// Maximum number of remembered hashes.
    pub hashes_max: usize,
}

impl Default for Compactions {
    fn default() -> Compactions {
        let hashes_max = Limits::default().compaction_hashes;
        Compactions { pending: VecDeque::new(), hashes: Vec::new(), hashes_max }
    }
}

/// A compaction with records still to remove.
#[derive(Clone, Debug)]
pub(super) struct Job {
    pub bound: i64,
    /// The bound of the compaction before, -1 for none.
    pub previous: i64,
    /// Every change before this revision was visited.
    pub next: (i64, i64),
    /// The hash so far.
    pub sum: Sum,
    /// No record was removed before `sum` saw it, so the hash is worth keeping.
    pub is_whole: bool,
}

impl Job {
    pub fn new(bound: i64, previous: i64) -> Job {
        Job { bound, previous, next: (i64::MIN, i64::MIN), sum: Sum::of_bucket(), is_whole: true }
    }

    /// A compaction that a restart interrupted, after an unknown part of its work.
    pub fn resumed(bound: i64, previous: i64) -> Job {
        Job { is_whole: false, ..Job::new(bound, previous) }
    }

    pub fn hash(&self) -> KeyspaceHash {
        KeyspaceHash { hash: self.sum.0, compact_revision: self.previous, hash_revision: self.bound }
    }
}

/// The answer of HashKV.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyspaceHash {
    pub hash: u32,
    /// The compaction bound at the time, -1 before the first compaction.
    pub compact_revision: i64,
    pub hash_revision: i64,
}

/// A running CRC-32C over rows of etcd's `key` bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sum(pub u32);

impl Sum {
    /// The bucket's name comes before its rows.
    pub fn of_bucket() -> Sum {
        Sum(crc32c::of(b"key"))
    }

    /// Reads no cold value: the checksum of its row is enough, and the disk would hold up the caller.
    pub fn feed(&mut self, record: &Record, scratch: &mut Vec<u8>) {
        scratch.clear();
        record.stored_key(scratch);
        if let Some(row) = record.row_facts() {
            self.0 = crc32c::joined(crc32c::chain(self.0, scratch), row.sum, row.len as u32);
            return;
        }
        record.stored_value(scratch);
        self.0 = crc32c::chain(self.0, scratch);
    }
}
