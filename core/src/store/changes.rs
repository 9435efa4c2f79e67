//! Reads past changes from either tree, for watchers that catch up.
use super::{
    Keyspace, Record,
    order::{At, ByKey, ByRevision},
};
use crate::{KeyRange, key::End};

impl Keyspace {
    /// The stored changes from this main and sub-revision on, in order. Callers skip those that are not
    /// [`Keyspace::is_visible`].
    pub fn log_from(&self, from: (i64, i64)) -> impl ExactSizeIterator<Item = &Record> {
        let changes = self.log.range(|change: &ByRevision| change.0.revision() < from, |_: &ByRevision| true);
        changes.map(|(change, ())| &change.0)
    }

    /// The stored changes of `range` by key, then by revision. Those of the first key begin at revision `from`.
    pub fn versions_from(&self, range: &KeyRange, from: i64) -> impl ExactSizeIterator<Item = &Record> {
        let within = |version: &ByKey| match &range.end {
            End::Single => version.0.key() <= &range.start[..],
            End::Open => true,
            End::Before(end) => version.0.key() < &end[..],
        };
        let versions = self.history.range(At { key: &range.start, revision: (from, i64::MIN) }, within);
        versions.map(|(version, _)| &version.0)
    }

    /// Whether [`Keyspace::changes`] includes this stored change: a compaction may not have removed it yet.
    pub fn is_visible(&self, change: &Record) -> bool {
        let revision = change.mod_revision();
        revision > self.compacted || revision == self.compacted && self.survives(change, self.compacted)
    }
}
