//! Reads past changes, by revision or by key, for watchers that are catching up.
use super::{
    Keyspace, Record, RecordRef,
    order::{ByKey, KeyRevision},
    tree::Key as _,
};
use crate::{KeyRange, key::End};
use alloc::borrow::Cow;

impl Keyspace {
    /// Iterates over the stored changes in revision order, starting at `(main, sub)` revision `from`. Callers must
    /// filter with [`Keyspace::is_visible`].
    pub fn stored_changes_from(&self, from: (i64, i64)) -> impl ExactSizeIterator<Item = RecordRef<'_>> {
        self.change_log.since(from)
    }

    /// Returns the number of history entries to visit, and the stored changes in `range` since revision `from`, ordered
    /// by key, then revision.
    pub fn versions_from<'a>(
        &'a self,
        range: &KeyRange,
        from: i64,
    ) -> (usize, impl Iterator<Item = RecordRef<'a>> + use<'a>) {
        let is_before_end = |version: &ByKey| match &range.end {
            End::Single => version.bytes() <= &range.start[..],
            End::Open => true,
            End::Before(end) => version.bytes() < &end[..],
        };
        let start = KeyRevision { key: &range.start, revision: (from, i64::MIN) };
        let entries = self.history.range(start, is_before_end);
        // A run of folded versions that starts before `from` can contain later revisions too.
        let straddling_entry = self.entry_at(start).filter(|entry| is_before_end(entry));
        let records = move |entry: &'a ByKey| {
            let wanted = entry.revisions().filter(move |(main, _)| *main >= from);
            // `record_upto` would scan a run again for each of its revisions.
            wanted.filter_map(|revision| {
                entry.record().map(Cow::Borrowed).or_else(|| self.change_log.get(revision))
            })
        };
        (entries.len(), straddling_entry.into_iter().chain(entries.map(|(entry, _)| entry)).flat_map(records))
    }

    /// Whether [`Keyspace::changes`] includes this record. Compacted records stay stored until they are physically
    /// removed.
    pub fn is_visible(&self, change: &Record) -> bool {
        let revision = change.mod_revision();
        revision > self.compact_revision
            || revision == self.compact_revision && self.survives_compaction(change, self.compact_revision)
    }
}
