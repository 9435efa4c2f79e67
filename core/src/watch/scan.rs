//! Reads one catch-up batch for lagging watchers: as many whole revisions as fit into a turn, or one large revision
//! over several turns.
use super::{budget::TurnBudget, events, watcher::EventOptions};
use crate::{
    KeyRange, Limits,
    store::{Change, Keyspace, RecordRef},
};
use alloc::vec::Vec;

/// Selects the changes that a lagging watcher needs next.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CatchUpQuery {
    pub from_revision: i64,
    pub options: EventOptions,
    pub range: KeyRange,
}

#[derive(Debug)]
pub struct HistoryScan {
    pub query: CatchUpQuery,
    /// The scan keeps its own immutable keyspace, so that a compaction between two turns cannot change the result.
    keyspace: Keyspace,
    /// The main and sub-revision at which an interrupted scan continues.
    resume_at: Option<(i64, i64)>,
    pub batch: CatchUpBatch,
}

#[derive(Debug, Default)]
pub struct CatchUpBatch {
    pub changes: Vec<Change>,
    revision_count: usize,
    bytes: usize,
}

impl HistoryScan {
    pub fn new(query: CatchUpQuery, keyspace: Keyspace) -> HistoryScan {
        HistoryScan { query, keyspace, resume_at: None, batch: CatchUpBatch::default() }
    }

    /// Visits up to `changes_max` changes. Once the batch is complete, returns the first revision after it.
    pub fn advance(&mut self, changes_max: usize, limits: &Limits, budget: &mut TurnBudget) -> Option<i64> {
        let HistoryScan { query, keyspace, resume_at, batch } = self;
        let revision_log = keyspace.stored_changes_from(resume_at.unwrap_or((query.from_revision, i64::MIN)));
        let (entries, versions) = keyspace.versions_from(&query.range, query.from_revision);
        let (query, keyspace) = (&*query, &*keyspace);
        let mut reader = ScanStep { query, keyspace, resume_at, batch, changes_max, limits, budget };
        if reader.resume_at.is_some() || entries >= revision_log.len() {
            reader.read(revision_log)
        } else if query.range.is_single() {
            reader.read(versions)
        } else if entries <= changes_max {
            let mut changes: Vec<_> = versions.take(changes_max + 1).collect();
            reader.budget.spend(entries.max(changes.len()));
            if changes.len() > changes_max {
                return reader.read(revision_log);
            }
            changes.sort_unstable_by_key(|change| change.revision());
            reader.read(changes.into_iter())
        } else {
            reader.read(revision_log)
        }
    }
}

/// The state borrowed for one call of [`HistoryScan::advance`].
struct ScanStep<'a> {
    query: &'a CatchUpQuery,
    keyspace: &'a Keyspace,
    resume_at: &'a mut Option<(i64, i64)>,
    batch: &'a mut CatchUpBatch,
    changes_max: usize,
    limits: &'a Limits,
    budget: &'a mut TurnBudget,
}

impl<'a> ScanStep<'a> {
    /// Adds matching changes to the batch. `changes` must be sorted by revision, and include every change in the
    /// queried key range.
    fn read(&mut self, changes: impl Iterator<Item = RecordRef<'a>>) -> Option<i64> {
        let CatchUpBatch { changes: batch, revision_count, bytes } = &mut *self.batch;
        let CatchUpQuery { from_revision, options, range } = self.query;
        let mut last = self.resume_at.map(|(main, _)| main);
        for (visited, record) in changes.enumerate() {
            let (revision, is_spent) = (record.mod_revision(), visited == self.changes_max);
            let is_full = *revision_count == self.limits.watch.slice_revisions
                || *bytes >= self.limits.watch.slice_bytes;
            if last.is_some_and(|last| last != revision) && (is_full || is_spent || self.resume_at.is_some())
            {
                return Some(revision);
            }
            if is_spent && revision == *from_revision {
                *self.resume_at = Some(record.revision());
                return None;
            }
            if is_spent {
                // End the batch before this unfinished revision. A large revision then forms a separate batch, which
                // watchers can share whatever their start revision.
                batch.truncate(batch.partition_point(|change| change.record.mod_revision() < revision));
                return Some(revision);
            }
            last = Some(revision);
            self.budget.spend_already_metered(1);
            if range.contains(record.key())
                && options.passes_filters(record.is_tombstone())
                && self.keyspace.is_visible(&record)
            {
                let prev = options.prev_kv.then(|| self.keyspace.prev(&record)).flatten();
                *revision_count += usize::from(
                    batch.last().is_none_or(|previous| previous.record.mod_revision() != revision),
                );
                *bytes += events::encoded_len(&record, prev.as_deref());
                batch.push(Change { record: record.into_owned(), prev: prev.map(RecordRef::into_owned) });
            }
        }
        Some((self.keyspace.revision() + 1).max(*from_revision))
    }
}
