//! Compaction: the compaction revision advances immediately, and the compacted records are removed in batches.
//!
//! A batch visits a bounded number of records, hashes them, and removes the obsolete records. Reads depend only on the
//! compaction revision, so each member can remove records at its own pace.
use super::{
    Keyspace, Record, Store,
    compactions::{Compactions, Job},
    footprint::MINUS,
    order::{At, ByRevision},
    tree::FETCHED_TOGETHER,
};
use crate::{ClientError, SeededBug};
use alloc::{sync::Arc, vec::Vec};

/// Hashing this many bytes takes about as long as visiting a record.
const BYTES_PER_VISIT: usize = 4096;

impl Store {
    /// Makes all revisions below `revision` unreadable. Fails with [`ClientError::Compacted`] unless it is above the
    /// last compaction revision, and with [`ClientError::FutureRev`] if it is above the current revision.
    pub fn compact(&mut self, revision: i64) -> Result<(), ClientError> {
        let keyspace = &mut self.keyspace;
        if revision <= keyspace.compacted {
            return Err(ClientError::Compacted);
        }
        if revision > keyspace.revision {
            return Err(ClientError::FutureRev);
        }
        let job = Job::new(revision, keyspace.compacted);
        keyspace.compacted = revision;
        Arc::make_mut(&mut keyspace.compactions).pending.push_back(job);
        Ok(())
    }

    /// Whether compacted records are still waiting to be removed.
    pub fn is_compacting(&self) -> bool {
        !self.keyspace.compactions.pending.is_empty()
    }

    pub fn compacted_physically(&self) -> i64 {
        self.keyspace.compacted_physically()
    }

    /// For [`SeededBug::CompactionForgottenAtRestart`]: drops unfinished compactions, so their records are not removed.
    pub(crate) fn forget_compactions(&mut self) {
        Arc::make_mut(&mut self.keyspace.compactions).pending.clear();
    }

    /// Compacts a batch of at most `budget` records, fewer if values are large. Returns true once no compaction is
    /// pending.
    pub fn compact_step(&mut self, budget: usize) -> bool {
        self.compact_jointly(budget, usize::MAX);
        !self.is_compacting()
    }

    /// Like [`Store::compact_step`], but up to `merged_max` pending compactions share one scan of the records. So
    /// however often clients compact, at most one more scan is outstanding. Returns the unused budget if the scan
    /// finishes, else 0.
    pub fn compact_jointly(&mut self, budget: usize, joined_max: usize) -> usize {
        let keyspace = &mut self.keyspace;
        let Compactions { pending, hashes_max, .. } = &*keyspace.compactions;
        let Some(Job { next, .. }) = pending.front() else { return budget };
        // Compactions requested after this scan began cannot join it: their cursors are still at the start.
        let joined = pending.iter().take_while(|job| job.next == *next).take(joined_max);
        let (mut jobs, mut next): (Vec<Job>, _) = (joined.cloned().collect(), *next);
        let bound = jobs.last().map_or(keyspace.compacted, |job| job.bound);
        // Hash only the last `hashes_max` compactions: earlier hashes would be evicted immediately.
        let unhashed = jobs.len().saturating_sub(*hashes_max);
        let rest = keyspace.log.range(
            |change: &ByRevision| change.0.revision() < next,
            |change: &ByRevision| change.0.mod_revision() <= bound,
        );
        let len = rest.len();
        let mut left = budget;
        let slice: Vec<Record> = rest
            .map(|(change, ())| change.0.clone())
            .take_while(|record| {
                let is_due = left > 0;
                left = left.saturating_sub(record.visits());
                is_due
            })
            .collect();
        let is_last = slice.len() == len;
        for (nth, record) in slice.iter().enumerate() {
            if nth % FETCHED_TOGETHER == 0 {
                keyspace.fetch_keys(slice[nth..].iter().map(Record::key));
            }
            let survives = keyspace.survives(record, bound);
            // Reuse `survives` for the newest compaction, because its tree lookup dominates the cost.
            let is_hashed = |job: &Job| match job.bound == bound {
                true => record.mod_revision() > job.previous || survives && !record.is_tombstone(),
                false => keyspace.is_hashed_by_compaction(record, job.previous, job.bound),
            };
            for job in jobs.iter_mut().skip(unhashed) {
                if job.is_whole
                    && record.mod_revision() <= job.bound
                    && is_hashed(job)
                    && !(self.bugs.has(SeededBug::HashWithoutTombstones) && record.is_tombstone())
                {
                    job.sum.feed(record, &mut self.scratch);
                }
            }
            let (main, sub) = record.revision();
            next = (main, sub + 1);
            if !survives || (self.bugs.has(SeededBug::TombstoneAtCompactRev) && record.is_tombstone()) {
                keyspace.remove(record);
            }
        }
        let Compactions { pending, hashes, hashes_max } = Arc::make_mut(&mut keyspace.compactions);
        if is_last {
            pending.drain(..jobs.len());
            hashes.extend(jobs.iter().skip(unhashed).filter(|job| job.is_whole).map(Job::hash));
            let surplus = hashes.len().saturating_sub(*hashes_max);
            hashes.drain(..surplus);
            left
        } else {
            for (known, job) in pending.iter_mut().zip(jobs) {
                *known = Job { next, ..job };
            }
            0
        }
    }
}

impl Record {
    /// The cost of this record against a compaction's budget, in record visits.
    pub fn visits(&self) -> usize {
        Record::visits_for(self.value_len())
    }

    pub(super) fn visits_for(value_len: usize) -> usize {
        1 + value_len / BYTES_PER_VISIT
    }
}

impl Keyspace {
    /// The revision of the last compaction whose records are all removed, or -1 if there is none.
    pub fn compacted_physically(&self) -> i64 {
        self.compactions.pending.front().map_or(self.compacted, |job| job.previous)
    }

    fn remove(&mut self, record: &Record) {
        let shape = record.shape();
        self.bytes -= shape.stored_len();
        self.footprint.count(MINUS, &shape);
        self.footprint.removed += if shape.is_cold { shape.head_bytes() } else { 0 };
        let at = At { key: record.key(), revision: record.revision() };
        let from_log = self.log.remove_floor(|change: &ByRevision| change.0.revision() <= at.revision);
        assert!(
            from_log.is_some_and(|(change, ())| change.0.revision() == at.revision),
            "the log has the record"
        );
        if self.footprint.runs > 0
            && let Some(run) = self.entry_at(at).and_then(|entry| entry.run())
        {
            if run.revisions().any(|revision| revision > at.revision) {
                return;
            }
            self.footprint.runs -= run.heap_bytes();
        }
        let from_history =
            self.history.remove_floor(at).and_then(|(entry, _)| entry.revision_upto(at.revision));
        assert_eq!(from_history, Some(at.revision), "a record is in both trees or in none");
    }
}
