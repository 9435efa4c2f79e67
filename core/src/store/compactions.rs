//! A keyspace's pending compactions, and the hashes of its finished compactions.
use super::Record;
use crate::{Limits, crc32c};
use alloc::{collections::VecDeque, vec::Vec};

#[derive(Clone, Debug)]
pub(super) struct Compactions {
    /// The compactions that still have records to remove, oldest first.
    pub pending: VecDeque<CompactionJob>,
    /// The hashes of finished compactions, sorted by their revision.
    pub hashes: Vec<KeyspaceHash>,
    /// Maximum number of remembered hashes.
    pub hashes_max: usize,
}

impl Default for Compactions {
    fn default() -> Compactions {
        let hashes_max = Limits::default().store.compaction_hashes;
        Compactions { pending: VecDeque::new(), hashes: Vec::new(), hashes_max }
    }
}

/// A compaction with records still to remove.
#[derive(Clone, Debug)]
pub(super) struct CompactionJob {
    pub bound: i64,
    /// The revision of the previous compaction, or -1 if there is none.
    pub previous_bound: i64,
    /// The scan's cursor: every change before this revision has been visited.
    pub next_revision: (i64, i64),
    /// The running hash of the records visited so far.
    pub checksum: BucketChecksum,
    /// Whether every removed record was hashed first. Otherwise the hash is discarded.
    pub has_valid_hash: bool,
}

impl CompactionJob {
    pub fn new(bound: i64, previous_bound: i64) -> CompactionJob {
        CompactionJob {
            bound,
            previous_bound,
            next_revision: (i64::MIN, i64::MIN),
            checksum: BucketChecksum::new(),
            has_valid_hash: true,
        }
    }

    /// Resumes a compaction that a restart interrupted. Its progress is unknown, so it yields no hash.
    pub fn resumed(bound: i64, previous_bound: i64) -> CompactionJob {
        CompactionJob { has_valid_hash: false, ..CompactionJob::new(bound, previous_bound) }
    }

    pub fn hash(&self) -> KeyspaceHash {
        KeyspaceHash {
            hash: self.checksum.0,
            compact_revision: self.previous_bound,
            hash_revision: self.bound,
        }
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
pub(super) struct BucketChecksum(pub u32);

impl BucketChecksum {
    /// The initial checksum: etcd hashes the bucket's name before its rows.
    pub fn new() -> BucketChecksum {
        BucketChecksum(crc32c::checksum(b"key"))
    }

    /// Adds a record to the checksum. For a cold record it combines the stored row checksum, because reading the value
    /// could block on the disk. Returns the number of bytes added.
    pub fn add_record(&mut self, record: &Record, scratch: &mut Vec<u8>) -> u32 {
        scratch.clear();
        record.write_backend_key(scratch);
        if let Some(row) = record.row_info() {
            let len = record.encoded_len(false);
            self.0 = crc32c::combine(crc32c::chain(self.0, scratch), row.checksum, len as u32);
            return (scratch.len() + len) as u32;
        }
        record.write_backend_value(scratch);
        self.0 = crc32c::chain(self.0, scratch);
        scratch.len() as u32
    }
}
