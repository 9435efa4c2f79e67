//! Compaction: the compaction revision advances immediately, and the compacted records are removed in batches.
//!
//! A batch visits a bounded number of records, hashes them, and removes the obsolete records. Reads depend only on the
//! compaction revision, so each member can remove records at its own pace. It skips unchanged records in
//! runs (`stable_runs`).
use super::{
    Keyspace, Record, RecordList, RecordRef, Store, after,
    compactions::{CompactionJob, Compactions},
    footprint::SUBTRACT,
    order::KeyRevision,
    stable_runs::StableRun,
    tree::PREFETCH_BATCH,
};
use crate::{ClientError, seeded};
use alloc::{sync::Arc, vec::Vec};
use core::ops::Range;

// Not in `Limits`: an estimate, which is compared with a limit.
/// Hashing this many bytes takes about as long as visiting a record.
const BYTES_PER_VISIT: usize = 4096;

impl Store {
    /// Makes all revisions below `revision` unreadable. Fails with [`ClientError::Compacted`] unless it is above the
    /// last compaction revision, and with [`ClientError::FutureRev`] if it is above the current revision.
    pub fn compact(&mut self, revision: i64) -> Result<(), ClientError> {
        let keyspace = &mut self.keyspace;
        if revision <= keyspace.compact_revision {
            return Err(ClientError::Compacted);
        }
        if revision > keyspace.revision {
            return Err(ClientError::FutureRev);
        }
        let job = CompactionJob::new(revision, keyspace.compact_revision);
        keyspace.compact_revision = revision;
        Arc::make_mut(&mut keyspace.compactions).pending.push_back(job);
        Ok(())
    }

    /// Whether compacted records are still waiting to be removed.
    pub fn is_compacting(&self) -> bool {
        !self.keyspace.compactions.pending.is_empty()
    }

    pub fn physical_compact_revision(&self) -> i64 {
        self.keyspace.physical_compact_revision()
    }

    /// The records that compactions have removed since the last call, each after the older records of its key. Those that
    /// `view` still has are left for later. The first call starts the collection.
    pub fn take_removed(&mut self, view: &Keyspace) -> RecordList {
        self.removed
            .get_or_insert_default()
            .take_leading(|record| view.change_log.get(record.revision()).is_none())
    }

    /// For `SeededBug::CompactionForgottenAtRestart`: drops unfinished compactions, so their records are not removed.
    pub(crate) fn forget_compactions(&mut self) {
        // Not simulated: this function; only the seeded bug calls it.
        Arc::make_mut(&mut self.keyspace.compactions).pending.clear();
    }

    /// Compacts a batch of at most `budget` records, fewer if values are large. Returns true once no compaction is
    /// pending.
    pub fn compact_step(&mut self, budget: usize) -> bool {
        self.compact_merged(budget, usize::MAX);
        !self.is_compacting()
    }

    /// Like [`Store::compact_step`], but up to `merged_max` pending compactions share one scan of the records. So
    /// however often clients compact, at most one more scan is outstanding. Returns the unused budget if the scan
    /// finishes, else 0.
    pub fn compact_merged(&mut self, budget: usize, merged_max: usize) -> usize {
        let Compactions { pending, hashes_max, .. } = &*self.keyspace.compactions;
        let Some(CompactionJob { next_revision, .. }) = pending.front() else { return budget };
        // Compactions requested after this scan began cannot join it: their cursors are still at the start.
        let merged = pending.iter().take_while(|job| job.next_revision == *next_revision).take(merged_max);
        let (mut jobs, mut next_revision): (Vec<CompactionJob>, _) =
            (merged.cloned().collect(), *next_revision);
        let bound = jobs.last().map_or(self.keyspace.compact_revision, |job| job.bound);
        // Hash only the last `hashes_max` compactions: earlier hashes would be evicted immediately.
        let unhashed = jobs.len().saturating_sub(*hashes_max);
        let mut budget_left = budget;
        let is_last = loop {
            let run = self.stable_runs.next(next_revision);
            let end = run.map_or((bound, i64::MAX), |(first, _)| first);
            let (batch, is_complete) = self.keyspace.batch(next_revision..end, &mut budget_left);
            self.compact_records(&batch, bound, &mut jobs[unhashed..]);
            next_revision = batch.last().map_or(next_revision, |last| after(last.revision()));
            let Some((first, run)) = run.filter(|_| is_complete && budget_left > 0) else {
                break is_complete && run.is_none();
            };
            // The run is older than every pending compaction and still live, so each of their hashes covers it.
            jobs[unhashed..].iter_mut().for_each(|job| run.add_to(&mut job.checksum));
            self.stable_runs.extend(first, run);
            (next_revision, budget_left) = (after(run.last), budget_left - 1);
        };
        let Compactions { pending, hashes, hashes_max } = Arc::make_mut(&mut self.keyspace.compactions);
        if is_last {
            self.stable_runs.end_run();
            pending.drain(..jobs.len());
            hashes
                .extend(jobs.iter().skip(unhashed).filter(|job| job.has_valid_hash).map(CompactionJob::hash));
            let surplus = hashes.len().saturating_sub(*hashes_max);
            hashes.drain(..surplus);
            budget_left
        } else {
            for (pending_job, job) in pending.iter_mut().zip(jobs) {
                *pending_job = CompactionJob { next_revision, ..job };
            }
            0
        }
    }

    /// Adds consecutive records to the hashes of `jobs`, and removes those that a compaction at `bound` does not keep.
    fn compact_records(&mut self, batch: &[Record], bound: i64, jobs: &mut [CompactionJob]) {
        let keyspace = &mut self.keyspace;
        let mut gap_start = None;
        for (nth, record) in batch.iter().enumerate() {
            if nth % PREFETCH_BATCH == 0 {
                keyspace.prefetch_keys(batch[nth..].iter().map(Record::key));
            }
            let survives = keyspace.survives_compaction(record, bound);
            let is_stable =
                survives && self.stable_runs.is_enabled() && keyspace.is_live_at(record, keyspace.revision);
            let run = is_stable.then(|| StableRun::of(record, &mut self.scratch));
            // Reuse `survives` for the newest compaction, because its tree lookup dominates the cost.
            let is_hashed = |job: &CompactionJob| match job.bound == bound {
                true => record.mod_revision() > job.previous_bound || survives && !record.is_tombstone(),
                false => keyspace.is_hashed_by_compaction(record, job.previous_bound, job.bound),
            };
            for job in jobs.iter_mut().filter(|job| job.has_valid_hash && record.mod_revision() <= job.bound)
            {
                if let Some(run) = run {
                    run.add_to(&mut job.checksum);
                } else if seeded!(
                    is_hashed(job),
                    self.bugs,
                    HashWithoutTombstones = is_hashed(job) && !record.is_tombstone()
                ) {
                    job.checksum.add_record(record, &mut self.scratch);
                }
            }
            if let Some(run) = run {
                self.stable_runs.extend(record.revision(), run);
            } else if seeded!(survives, self.bugs, TombstoneAtCompactRev = survives && !record.is_tombstone())
            {
                self.stable_runs.end_run();
            } else {
                keyspace.remove_from_history(record);
                self.removed.iter_mut().for_each(|removed| removed.push(record.clone()));
                gap_start.get_or_insert(nth);
                continue;
            }
            if let Some(start) = gap_start.take() {
                keyspace.remove_from_change_log(&batch[start..nth]);
            }
        }
        if let Some(start) = gap_start {
            keyspace.remove_from_change_log(&batch[start..]);
        }
    }
}

impl Record {
    /// The cost of this record against a compaction's budget, in record visits.
    pub fn visit_cost(&self) -> usize {
        Record::visit_cost_for(self.value_len())
    }

    pub(super) fn visit_cost_for(value_len: usize) -> usize {
        1 + value_len / BYTES_PER_VISIT
    }
}

impl Keyspace {
    /// The revision of the last compaction whose records are all removed, or -1 if there is none.
    pub fn physical_compact_revision(&self) -> i64 {
        self.compactions.pending.front().map_or(self.compact_revision, |job| job.previous_bound)
    }

    /// The first records in `revisions` that `budget` pays for, and whether they are all.
    fn batch(&self, revisions: Range<(i64, i64)>, budget: &mut usize) -> (Vec<Record>, bool) {
        let rest = self.change_log.between(revisions);
        let len = rest.len();
        let batch = Vec::from_iter(rest.map(RecordRef::into_owned).take_while(|record| {
            let has_budget = *budget > 0;
            *budget = budget.saturating_sub(record.visit_cost());
            has_budget
        }));
        let is_complete = batch.len() == len;
        (batch, is_complete)
    }

    fn remove_from_change_log(&mut self, neighbours: &[Record]) {
        let revisions = neighbours[0].revision()..after(neighbours[neighbours.len() - 1].revision());
        assert_eq!(self.change_log.replace(revisions, []), neighbours.len(), "the log has the records");
    }

    /// The caller removes the record from the change log, together with its neighbours.
    fn remove_from_history(&mut self, record: &Record) {
        self.bytes -= self.footprint.count_record(SUBTRACT, &record.shape());

        let at = KeyRevision { key: record.key(), revision: record.revision() };
        if self.footprint.run_bytes > 0
            && let Some(run) = self.entry_at(at).and_then(|entry| entry.as_run())
        {
            if run.has_revision_after(at.revision) {
                return;
            }
            self.footprint.run_bytes -= run.heap_bytes();
        }
        let from_history =
            self.history.remove_floor(at).and_then(|(entry, _)| entry.revision_upto(at.revision));
        assert_eq!(from_history, Some(at.revision), "a record is in both trees or in none");
    }
}
