//! HashKV: a hash of the keyspace up to a revision, identical to the hash that etcd computes.
use super::{Keyspace, KeyspaceHash, Record, compactions::Sum, order::ByRevision};
use crate::{ClientError, KeyRange, SeededBug};
use alloc::vec::Vec;

/// Hashes an immutable keyspace incrementally, scanning its change log in batches.
#[derive(Debug)]
pub struct Hashing {
    keyspace: Keyspace,
    /// Selects the records to hash. `None` if a finished compaction has already computed the hash.
    rule: Option<Rule>,
    /// The scan's cursor: every change before this revision has been visited.
    next: (i64, i64),
    /// The result so far; `result.hash` is the running checksum.
    result: KeyspaceHash,
    scratch: Vec<u8>,
}

/// Selects the changes that the hash covers.
#[derive(Debug)]
enum Rule {
    /// The changes that one compaction covers, including the changes that it removes.
    Compaction { previous: i64, bound: i64 },
    /// All changes above the compaction revision `bound`, plus the older records that are live at revision `at`.
    Pairs { bound: i64, at: i64 },
    /// Used if no key is live. etcd then hashes whatever its compaction has not removed yet; this variant selects the
    /// records that remain once the compaction finishes.
    Survivors { bound: i64 },
}

impl Hashing {
    /// Prepares to hash everything up to `revision`; 0 means the current revision. Fails with
    /// [`ClientError::Compacted`] or [`ClientError::FutureRev`] if the revision is not readable.
    ///
    /// At the revision of a recent compaction, the hash covers the changes that the compaction covered, whether or not
    /// they have been removed yet.
    pub fn new(keyspace: Keyspace, revision: i64) -> Result<Hashing, ClientError> {
        let start = (i64::MIN, i64::MIN);
        let compactions = keyspace.compactions.clone();
        let pending = compactions.pending.iter().rev().take(compactions.hashes_max);
        let finished = compactions.hashes.iter().rev().take(compactions.hashes_max - pending.len());
        if let Some(job) = pending.into_iter().find(|job| job.bound == revision && job.is_whole) {
            let rule = Rule::Compaction { previous: job.previous, bound: job.bound };
            return Ok(Hashing::with(keyspace, Some(rule), job.next, job.hash()));
        }
        if let Some(hash) = finished.into_iter().find(|hash| hash.hash_revision == revision) {
            return Ok(Hashing::with(keyspace, None, start, *hash));
        }
        if revision > 0 && revision < keyspace.compacted {
            return Err(ClientError::Compacted);
        }
        if revision > keyspace.revision {
            return Err(ClientError::FutureRev);
        }
        let at = if revision == 0 { keyspace.revision } else { revision };
        let bound = keyspace.compacted;
        let rule =
            if keyspace.is_bare_at(at) { Rule::Survivors { bound } } else { Rule::Pairs { bound, at } };
        let result = KeyspaceHash { hash: Sum::of_bucket().0, compact_revision: bound, hash_revision: at };
        Ok(Hashing::with(keyspace, Some(rule), start, result))
    }

    fn with(keyspace: Keyspace, rule: Option<Rule>, next: (i64, i64), result: KeyspaceHash) -> Hashing {
        Hashing { keyspace, rule, next, result, scratch: Vec::new() }
    }

    /// Hashes at most `budget` more changes. Returns the hash once the scan is complete.
    pub fn step(&mut self, budget: usize) -> Option<KeyspaceHash> {
        let Hashing { keyspace, rule, next, result, scratch } = self;
        let Some(rule) = rule else { return Some(*result) };
        let rest = keyspace.log.range(
            |change: &ByRevision| change.0.revision() < *next,
            |change: &ByRevision| change.0.mod_revision() <= result.hash_revision,
        );
        let is_last = rest.len() <= budget;
        let mut sum = Sum(result.hash);
        for (ByRevision(record), ()) in rest.take(budget) {
            if rule.covers(keyspace, record)
                && !(keyspace.bugs.has(SeededBug::HashWithoutTombstones) && record.is_tombstone())
            {
                sum.feed(record, scratch);
            }
            let (main, sub) = record.revision();
            *next = (main, sub + 1);
        }
        result.hash = sum.0;
        is_last.then_some(*result)
    }
}

impl Rule {
    fn covers(&self, keyspace: &Keyspace, record: &Record) -> bool {
        match *self {
            Rule::Compaction { previous, bound } => keyspace.is_hashed_by_compaction(record, previous, bound),
            Rule::Pairs { bound, at } => record.mod_revision() > bound || keyspace.is_pair_at(record, at),
            Rule::Survivors { bound } => {
                record.mod_revision() > bound || keyspace.survives(record, bound) && !record.is_tombstone()
            }
        }
    }
}

impl Keyspace {
    /// Whether no key is live at this readable revision. As in etcd, the hash at such a revision depends on whether its
    /// compaction has been applied, so consistent members may temporarily report different hashes.
    pub fn is_bare_at(&self, revision: i64) -> bool {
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
        let hash = Hashing::new(self.clone(), revision)?.step(usize::MAX);
        Ok(hash.expect("the budget covers every change"))
    }

    /// Whether the hash of a compaction at revision `bound` covers this record, which must not be newer than `bound`.
    pub(super) fn is_hashed_by_compaction(&self, record: &Record, previous: i64, bound: i64) -> bool {
        record.mod_revision() > previous || self.is_pair_at(record, bound)
    }

    /// Whether the record is the live version of its key at revision `at`.
    fn is_pair_at(&self, record: &Record, at: i64) -> bool {
        !record.is_tombstone()
            && self.version_at(record.key(), at).is_some_and(|newest| newest.revision() == record.revision())
    }
}
