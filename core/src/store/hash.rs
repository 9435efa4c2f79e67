//! HashKV: a hash of the keyspace up to a revision, identical to the hash that etcd computes.
use super::{Keyspace, KeyspaceHash, Record, after, compactions::BucketChecksum};
use crate::{ClientError, KeyRange, seeded};
use alloc::vec::Vec;

/// Hashes an immutable keyspace incrementally, scanning its change log in batches.
#[derive(Debug)]
pub struct KeyspaceHasher {
    keyspace: Keyspace,
    /// Selects the records to hash. `None` if a finished compaction has already computed the hash.
    filter: Option<HashFilter>,
    /// The scan's cursor: every change before this revision has been visited.
    next_revision: (i64, i64),
    /// The result so far; `result.hash` is the running checksum.
    result: KeyspaceHash,
    scratch: Vec<u8>,
}

/// Selects the changes that the hash covers.
#[derive(Debug)]
enum HashFilter {
    /// The changes that one compaction covers, including the changes that it removes.
    Compaction { previous_bound: i64, bound: i64 },
    /// All changes above the compaction revision `bound`, plus the older records that are live at revision `at`.
    LiveAt { bound: i64, at: i64 },
    /// Used if no key is live. etcd then hashes whatever its compaction has not removed yet; this variant selects the
    /// records that remain once the compaction finishes.
    CompactionSurvivors { bound: i64 },
}

impl KeyspaceHasher {
    /// Prepares to hash everything up to `revision`; 0 means the current revision. Fails with
    /// [`ClientError::Compacted`] or [`ClientError::FutureRev`] if the revision is not readable.
    ///
    /// At the revision of a recent compaction, the hash covers the changes that the compaction covered, whether or not
    /// they have been removed yet.
    pub fn new(keyspace: Keyspace, revision: i64) -> Result<KeyspaceHasher, ClientError> {
        let start = (i64::MIN, i64::MIN);
        let compactions = keyspace.compactions.clone();
        let pending = compactions.pending.iter().rev().take(compactions.hashes_max);
        let finished = compactions.hashes.iter().rev().take(compactions.hashes_max - pending.len());
        if let Some(job) = pending.into_iter().find(|job| job.bound == revision && job.has_valid_hash) {
            let filter = HashFilter::Compaction { previous_bound: job.previous_bound, bound: job.bound };
            return Ok(KeyspaceHasher::from_parts(keyspace, Some(filter), job.next_revision, job.hash()));
        }
        if let Some(hash) = finished.into_iter().find(|hash| hash.hash_revision == revision) {
            return Ok(KeyspaceHasher::from_parts(keyspace, None, start, *hash));
        }
        if revision > 0 && revision < keyspace.compact_revision {
            return Err(ClientError::Compacted);
        }
        if revision > keyspace.revision {
            return Err(ClientError::FutureRev);
        }
        let at = if revision == 0 { keyspace.revision } else { revision };
        let bound = keyspace.compact_revision;
        let filter = if keyspace.is_empty_at(at) {
            HashFilter::CompactionSurvivors { bound }
        } else {
            HashFilter::LiveAt { bound, at }
        };
        let result =
            KeyspaceHash { hash: BucketChecksum::new().0, compact_revision: bound, hash_revision: at };
        Ok(KeyspaceHasher::from_parts(keyspace, Some(filter), start, result))
    }

    fn from_parts(
        keyspace: Keyspace,
        filter: Option<HashFilter>,
        next_revision: (i64, i64),
        result: KeyspaceHash,
    ) -> KeyspaceHasher {
        KeyspaceHasher { keyspace, filter, next_revision, result, scratch: Vec::new() }
    }

    /// Hashes at most `budget` more changes. Returns the hash once the scan is complete.
    pub fn step(&mut self, budget: usize) -> Option<KeyspaceHash> {
        let KeyspaceHasher { keyspace, filter, next_revision, result, scratch } = self;
        let Some(filter) = filter else { return Some(*result) };
        let rest = keyspace.change_log.between(*next_revision..(result.hash_revision, i64::MAX));
        let is_last = rest.len() <= budget;
        let mut checksum = BucketChecksum(result.hash);
        for record in rest.take(budget) {
            let record = &*record;
            let is_hashed = filter.covers(keyspace, record);
            if seeded!(is_hashed, keyspace.bugs, HashWithoutTombstones = is_hashed && !record.is_tombstone())
            {
                checksum.add_record(record, scratch);
            }
            *next_revision = after(record.revision());
        }
        result.hash = checksum.0;
        is_last.then_some(*result)
    }
}

impl HashFilter {
    fn covers(&self, keyspace: &Keyspace, record: &Record) -> bool {
        match *self {
            HashFilter::Compaction { previous_bound, bound } => {
                keyspace.is_hashed_by_compaction(record, previous_bound, bound)
            }
            HashFilter::LiveAt { bound, at } => {
                record.mod_revision() > bound || keyspace.is_live_at(record, at)
            }
            HashFilter::CompactionSurvivors { bound } => {
                record.mod_revision() > bound
                    || keyspace.survives_compaction(record, bound) && !record.is_tombstone()
            }
        }
    }
}

impl Keyspace {
    /// Whether no key is live at this readable revision. As in etcd, the hash at such a revision depends on whether its
    /// compaction has been applied, so consistent members may temporarily report different hashes.
    pub fn is_empty_at(&self, revision: i64) -> bool {
        revision < 0 || self.count(&KeyRange::all(), revision) == 0
    }

    /// The number of compactions that still have records to remove.
    pub fn pending_compactions(&self) -> usize {
        self.compactions.pending.len()
    }

    /// The hashes of the last finished compactions, oldest first. A compaction that a restart interrupted has none.
    pub fn compaction_hashes(&self) -> &[KeyspaceHash] {
        &self.compactions.hashes
    }

    /// Runs a [`KeyspaceHasher`] to completion. It scans every record, so do not call it in the core's event loop.
    pub fn hash_kv(&self, revision: i64) -> Result<KeyspaceHash, ClientError> {
        // Not simulated: a compacted or future revision.
        let hash = KeyspaceHasher::new(self.clone(), revision)?.step(usize::MAX);
        Ok(hash.expect("the budget covers every change"))
    }

    /// Whether the hash of a compaction at revision `bound` covers this record, which must not be newer than `bound`.
    pub(super) fn is_hashed_by_compaction(&self, record: &Record, previous_bound: i64, bound: i64) -> bool {
        record.mod_revision() > previous_bound || self.is_live_at(record, bound)
    }

    /// Whether the record is the live version of its key at revision `at`.
    pub(super) fn is_live_at(&self, record: &Record, at: i64) -> bool {
        !record.is_tombstone()
            && self.version_at(record.key(), at).is_some_and(|newest| newest.revision() == record.revision())
    }
}
