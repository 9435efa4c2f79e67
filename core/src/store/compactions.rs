//! A keyspace's pending compactions, and the hashes of its finished compactions.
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
    /// The revision of the previous compaction, or -1 if there is none.
    pub previous: i64,
    /// The scan's cursor: every change before this revision has been visited.
    pub next: (i64, i64),
    /// The running hash of the records visited so far.
    pub sum: Sum,
    /// Whether every removed record was hashed first. Otherwise the hash is discarded.
    pub is_whole: bool,
}

impl Job {
    pub fn new(bound: i64, previous: i64) -> Job {
        Job { bound, previous, next: (i64::MIN, i64::MIN), sum: Sum::of_bucket(), is_whole: true }
    }

    /// Resumes a compaction that a restart interrupted. Its progress is unknown, so it yields no hash.
    pub fn resumed(bound: i64, previous: i64) -> Job {
        Job { is_whole: false, ..Job::new(bound, previous) }
    }

    pub fn hash(&self) -> KeyspaceHash {
        KeyspaceHash { hash: self.sum.0, compact_revision: self.previous, hash_revision: self.bound }
    }
}

/// The result of a HashKV request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyspaceHash {
    pub hash: u32,
    /// The compaction revision when the hash was computed, or -1 before the first compaction.
    pub compact_revision: i64,
    pub hash_revision: i64,
}

/// A running CRC-32C over rows of etcd's `key` bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sum(pub u32);

impl Sum {
    /// The initial checksum: etcd hashes the bucket's name before its rows.
    pub fn of_bucket() -> Sum {
        Sum(crc32c::of(b"key"))
    }

    /// Adds a record to the checksum. For a cold record it combines the stored row checksum, because reading the value
    /// could block on the disk.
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
