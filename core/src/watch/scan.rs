//! Reads one catch-up batch for lagging watchers: as many whole revisions as fit into a turn, or one large revision
//! over several turns.
use super::{budget::Budget, events, watcher::Options};
use crate::{
    KeyRange, Limits,
    store::{Change, Keyspace, Record},
};
use alloc::vec::Vec;

/// Selects the changes that a lagging watcher needs next.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Query {
    pub from: i64,
    pub options: Options,
    pub range: KeyRange,
}

#[derive(Debug)]
pub struct Scan {
    pub query: Query,
    /// The scan keeps its own immutable keyspace, so that a compaction between two turns cannot change the result.
    keyspace: Keyspace,
    /// The main and sub-revision at which an interrupted scan continues.
    resume_at: Option<(i64, i64)>,
    pub found: Found,
}

#[derive(Debug, Default)]
pub struct Found {
    pub changes: Vec<Change>,
    revisions: usize,
    bytes: usize,
}

impl Scan {
    pub fn new(query: Query, keyspace: Keyspace) -> Scan {
        Scan { query, keyspace, resume_at: None, found: Found::default() }
    }

    /// Visits up to `changes_max` changes. Once the batch is complete, returns the first revision after it.
    pub fn advance(&mut self, changes_max: usize, limits: &Limits, budget: &mut Budget) -> Option<i64> {
        let Scan { query, keyspace, resume_at, found } = self;
        let log = keyspace.log_from(resume_at.unwrap_or((query.from, i64::MIN)));
        let (entries, versions) = keyspace.versions_from(&query.range, query.from);
        let (query, keyspace) = (&*query, &*keyspace);
        let mut reader = Reader { query, keyspace, resume_at, found, changes_max, limits, budget };
        if reader.resume_at.is_some() || entries >= log.len() {
            reader.read(log)
        } else if query.range.is_single() {
            reader.read(versions)
        } else if entries <= changes_max {
            let mut changes: Vec<&Record> = versions.take(changes_max + 1).collect();
            reader.budget.spend(entries.max(changes.len()));
            if changes.len() > changes_max {
                return reader.read(log);
            }
            changes.sort_unstable_by_key(|change| change.revision());
            reader.read(changes.into_iter())
        } else {
            reader.read(log)
        }
    }
}

/// The state borrowed for one call of [`HistoryScan::advance`].
struct Reader<'a> {
    query: &'a Query,
    keyspace: &'a Keyspace,
    resume_at: &'a mut Option<(i64, i64)>,
    found: &'a mut Found,
    changes_max: usize,
    limits: &'a Limits,
    budget: &'a mut Budget,
}

impl<'a> Reader<'a> {
    /// Adds matching changes to the batch. `changes` must be sorted by revision, and include every change in the
    /// queried key range.
    fn read(&mut self, changes: impl Iterator<Item = &'a Record>) -> Option<i64> {
        let Found { changes: found, revisions, bytes } = &mut *self.found;
        let Query { from, options, range } = self.query;
        let mut last = self.resume_at.map(|(main, _)| main);
        for (visited, record) in changes.enumerate() {
            let (revision, is_spent) = (record.mod_revision(), visited == self.changes_max);
            let is_full =
                *revisions == self.limits.watch_slice_revisions || *bytes >= self.limits.watch_slice_bytes;
            if last.is_some_and(|last| last != revision) && (is_full || is_spent || self.resume_at.is_some())
            {
                return Some(revision);
            }
            if is_spent && revision == *from {
                *self.resume_at = Some(record.revision());
                return None;
            }
            if is_spent {
                // End the batch before this unfinished revision. A large revision then forms a separate batch, which
                // watchers can share whatever their start revision.
                found.truncate(found.partition_point(|change| change.record.mod_revision() < revision));
                return Some(revision);
            }
            last = Some(revision);
            self.budget.spend_metered(1);
            if range.contains(record.key())
                && options.wants(record.is_tombstone())
                && self.keyspace.is_visible(record)
            {
                let prev = options.prev_kv.then(|| self.keyspace.prev(record)).flatten();
                *revisions +=
                    usize::from(found.last().is_none_or(|told| told.record.mod_revision() != revision));
                *bytes += events::encoded_len(record, prev);
                found.push(Change { record: record.clone(), prev: prev.cloned() });
            }
        }
        Some((self.keyspace.revision() + 1).max(*from))
    }
}
