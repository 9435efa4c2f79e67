//! Lets a compaction skip the records that have not changed since the previous compaction.
//!
//! A compaction's hash covers the records that it keeps, too. So each scan remembers the checksums of runs of
//! consecutive live records. A write to one of their keys drops its run, and the next scan visits these records again.
use super::{Record, Revision, compactions::BucketChecksum};
use crate::crc32c;
use alloc::{collections::BTreeMap, vec::Vec};

#[derive(Clone, Debug, Default)]
pub(super) struct StableRuns {
    /// 0 turns runs off.
    records_max: usize,
    /// By the revision of the first record.
    runs: BTreeMap<Revision, StableRun>,
    /// The run that ends at the scan's cursor, unless a write has dropped it.
    growing: Option<Revision>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct StableRun {
    pub last: Revision,
    records: usize,
    /// The checksum and the length of the rows' keys and values.
    checksum: BucketChecksum,
    bytes: u32,
}

impl StableRun {
    pub fn of(record: &Record, scratch: &mut Vec<u8>) -> StableRun {
        let mut checksum = BucketChecksum(0);
        let bytes = checksum.add_record(record, scratch);
        StableRun { last: record.revision(), records: 1, checksum, bytes }
    }

    pub fn add_to(&self, checksum: &mut BucketChecksum) {
        checksum.0 = crc32c::combine(checksum.0, self.checksum.0, self.bytes);
    }
}

impl StableRuns {
    pub fn new(records_max: usize) -> StableRuns {
        StableRuns { records_max, ..StableRuns::default() }
    }

    pub fn is_enabled(&self) -> bool {
        self.records_max > 0
    }

    /// The first run that begins at `revision` or later.
    pub fn next(&self, revision: Revision) -> Option<(Revision, StableRun)> {
        self.runs.range(revision..).next().map(|(first, run)| (*first, *run))
    }

    /// Reports that a live record was overwritten or deleted.
    pub fn on_replaced(&mut self, record: &Record) {
        let revision = record.revision();
        if let Some((&first, run)) = self.runs.range(..=revision).next_back()
            && revision <= run.last
        {
            self.runs.remove(&first);
        }
    }

    /// Reports that the scan has passed live records, which may be a known run.
    pub fn extend(&mut self, first: Revision, next: StableRun) {
        if let Some(run) = self.growing.and_then(|growing| self.runs.get_mut(&growing))
            && run.records + next.records <= self.records_max
            && let Some(bytes) = run.bytes.checked_add(next.bytes)
        {
            next.add_to(&mut run.checksum);
            (run.last, run.records, run.bytes) = (next.last, run.records + next.records, bytes);
            if next.records > 1 {
                self.runs.remove(&first);
            }
        } else {
            self.end_run();
            self.runs.insert(first, next);
            self.growing = Some(first);
        }
    }

    /// Reports that the scan has ended, or has kept a record that is not live. A short run is not worth its memory.
    pub fn end_run(&mut self) {
        if let Some(first) = self.growing.take()
            && self.runs.get(&first).is_some_and(|run| run.records < (self.records_max / 4).max(2))
        {
            self.runs.remove(&first);
        }
    }
}

crate::saved::saved!(struct StableRuns { records_max, runs, growing });
crate::saved::saved!(struct StableRun { last, records, checksum, bytes });
