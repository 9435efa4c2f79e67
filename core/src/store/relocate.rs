//! Moves values off the heap, or within their file: cold records replace the records of their revisions in both trees.
//!
//! No read can tell the difference, so this happens between turns and is not recorded.

use super::{
    ColdRecords, Keyspace, Record, Store, after,
    footprint::{ADD, RecordShape, SUBTRACT},
    header::HEADERS_PER_BLOCK,
    keyspace::VersionState,
    order::{ByKey, KeyRevision},
    tree::PREFETCH_BATCH,
};
use crate::{meter, seeded};
use alloc::vec::Vec;

impl Store {
    /// Takes up to `count` records from `cold`, and puts them in place unless they were compacted meanwhile. With
    /// `keeps_live_on_heap`, reads of the current revision go on finding small values on the heap, which is faster.
    pub fn relocate(&mut self, cold: &mut ColdRecords, count: usize, keeps_live_on_heap: bool) {
        seeded!(
            (),
            self.bugs,
            MovedValuesUnverified = cold.disable_checksums(|_| true),
            ValuesMovedInOrder =
                cold.disable_checksums(|revision| self.keyspace.change_log.get(revision).is_some())
        );
        let (keyspace, mut records) = (&mut self.keyspace, cold.take(count).peekable());
        let mut replaced = Vec::new();
        while let Some(first) = records.peek().map(Record::revision) {
            let stored = keyspace.change_log.since(first);
            // Not simulated: cold records that are newer than every record left in the change log.
            if stored.len() == 0 {
                return records.for_each(drop);
            }
            for old in stored.take(records.len().min(HEADERS_PER_BLOCK)) {
                let revision = old.revision();
                while records.next_if(|new| new.revision() < revision).is_some() {}
                let Some(new) = records.next_if(|new| new.revision() == revision) else { break };
                let key_reference_bytes = new.key_reference_bytes();
                if !old.is_cold() || old.key_reference_bytes() != key_reference_bytes {
                    let shape = old.shape();
                    keyspace.footprint.count_record(SUBTRACT, &shape);
                    keyspace
                        .footprint
                        .count_record(ADD, &RecordShape { is_cold: true, key_reference_bytes, ..shape });
                }
                let is_new = !old.is_cold() || new.is_tombstone();
                replaced.push((new, is_new));
            }
            if let Some((last, _)) = replaced.last() {
                let new = replaced.iter().map(|(record, _)| record.clone());
                let old_count = keyspace.change_log.replace(first..after(last.revision()), new);
                assert_eq!(old_count, replaced.len(), "a relocation neither adds nor removes a record");
            }
            // The change log has charged for these records.
            meter::unmetered(|| {
                for batch in replaced.chunks(PREFETCH_BATCH) {
                    keyspace.prefetch_keys(batch.iter().map(|(record, _)| record.key()));
                    for (record, is_new) in batch {
                        keyspace.relocate_in_history(record, *is_new, keeps_live_on_heap);
                    }
                }
            });
            replaced.clear();
        }
    }
}

impl Keyspace {
    fn relocate_in_history(&mut self, record: &Record, is_new: bool, keeps_live_on_heap: bool) {
        let rank = self.history.rank(KeyRevision { key: record.key(), revision: record.revision() }) - 1;
        self.history.replace_keys(rank, 1, |entry, version| {
            let (old, is_live) = (entry.record()?, *version == VersionState::Live);
            if is_live && keeps_live_on_heap && old.is_inline() {
                return None;
            }
            if is_live && old.has_shared_key() != record.has_shared_key() {
                self.footprint.count_live(SUBTRACT, &old.shape());
                self.footprint.count_live(ADD, &record.shape());
            }
            Some(ByKey::Single(record.clone()))
        });
        if !is_new || record.version() == 1 {
            return;
        }
        // The previous version may have stayed on the heap while it was live.
        if keeps_live_on_heap
            && let Some((ByKey::Single(previous), VersionState::NotLive)) =
                rank.checked_sub(1).and_then(|rank| self.history.nth(rank))
            && previous.is_inline()
            && let Some(cold) = self.change_log.get(previous.revision()).filter(|it| it.is_cold())
        {
            let cold = cold.into_owned();
            self.history.replace_keys(rank - 1, 1, |_, _| Some(ByKey::Single(cold.clone())));
        }
        self.fold_old_versions(rank..rank + 1);
    }

    /// Leaves only the reads by revision. Scattered changes would copy the whole index while this keyspace shares it.
    pub fn drop_key_index(&mut self) {
        self.history = super::tree::Tree::new();
    }

    /// The records whose values are on the heap, in the order of their revisions.
    pub fn hot_records(&self) -> impl Iterator<Item = &Record> {
        self.change_log.slice_starts().filter(|record| !record.is_cold())
    }
}
