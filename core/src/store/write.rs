//! The only writer of the keyspace.
use super::{
    BlockPacker, Change, Keyspace, MappedFile, Record, RecordList, RecordRef, header::RecordMeta,
    record::LARGE_VALUE_BYTES, stable_runs::StableRuns,
};
use crate::{Config, KeyRange, SeededBugs};
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;

// Not in `Limits`: simulated inputs fall on both sides.
/// Deleting at least this many keys packs the tombstones into a block, which then takes less memory than separate
/// allocations.
const PACKED_TOMBSTONES_MIN: usize = 8;

/// The mutable owner of the keyspace.
#[derive(Clone, Debug, Default)]
pub struct Store {
    pub(super) keyspace: Keyspace,
    pub(super) scratch: Vec<u8>,
    /// Only for `old_spills`: the visits that are left of the scans for a checkpoint and for a spill file.
    pub(crate) checkpoint_relocation: Option<usize>,
    pub(crate) spill_relocation: Option<usize>,
    /// The records that compactions have removed since [`Store::take_removed`], if someone collects them.
    pub(crate) removed: Option<RecordList>,
    /// The size of the log entry being applied, whose buffer the written values share. 0 if each value has a separate
    /// buffer.
    pub(crate) entry_bytes: usize,
    pub(crate) bugs: SeededBugs,
    pub(super) write_stats: WriteStats,
    pub(super) stable_runs: StableRuns,
}

/// Counters of the records and bytes written to the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteStats {
    /// New records, tombstones included.
    pub records: usize,
    /// New records that are not tombstones.
    pub puts: usize,
    /// The sum of [`Record::stored_len`].
    pub bytes: u64,
    /// The total [`Record::visit_cost`] of the new records.
    pub visit_cost: usize,
}

impl Store {
    pub fn new(bugs: SeededBugs) -> Store {
        Store::from_keyspace(Keyspace::default(), bugs)
    }

    pub fn from_keyspace(keyspace: Keyspace, bugs: SeededBugs) -> Store {
        Store { keyspace: Keyspace { bugs, ..keyspace }, bugs, ..Store::default() }
    }

    pub fn with_limits_of(mut self, config: &Config) -> Store {
        Arc::make_mut(&mut self.keyspace.compactions).hashes_max = config.limits.store.compaction_hashes;
        if config.decides_as_layout_8 {
            // So a write adds at most two slices to the next compaction.
            self.stable_runs = StableRuns::new(config.limits.store.compaction_slice.saturating_mul(2));
        }
        self
    }

    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// Begins a write transaction. All its changes share one revision.
    pub fn begin(&mut self) -> WriteTxn<'_> {
        self.resume(Vec::new())
    }

    /// Continues the revision for which [`WriteTxn::finish`] returned `changes`. No other write may happen in between.
    pub fn resume(&mut self, changes: Vec<Change>) -> WriteTxn<'_> {
        let main_revision = self.keyspace.revision + i64::from(changes.is_empty());
        WriteTxn { store: self, main_revision, changes }
    }

    /// Returns and resets the write counters.
    pub fn take_write_stats(&mut self) -> WriteStats {
        core::mem::take(&mut self.write_stats)
    }
}

/// A write transaction that builds one revision. Each change takes effect immediately and cannot be rolled back, so
/// validate before writing.
pub struct WriteTxn<'a> {
    store: &'a mut Store,
    main_revision: i64,
    changes: Vec<Change>,
}

impl WriteTxn<'_> {
    pub fn keyspace(&self) -> &Keyspace {
        &self.store.keyspace
    }

    /// The keyspace's current revision. It advances with this transaction's first change.
    pub fn revision(&self) -> i64 {
        self.store.keyspace.revision
    }

    /// Puts a key, and returns its previous record, if any.
    pub fn put(&mut self, key: &[u8], value: &[u8], lease: i64) -> Option<Record> {
        self.put_shared(key, &Bytes::copy_from_slice(value), lease)
    }

    /// Like [`WriteTxn::put`], but shares a large value instead of copying it.
    pub fn put_shared(&mut self, key: &[u8], value: &Bytes, lease: i64) -> Option<Record> {
        let prev = self.keyspace().current(key).cloned();
        let (create_revision, version) = prev
            .as_ref()
            .map_or((self.main_revision, 1), |prev| (prev.create_revision(), prev.version() + 1));
        let meta = RecordMeta { create_revision, version, lease, ..self.next_record_meta() };
        self.write_record(meta, key, value, prev.clone());
        prev
    }

    /// Deletes a key, and returns its last record if it existed.
    pub fn delete(&mut self, key: &[u8]) -> Option<Record> {
        let prev = self.keyspace().current(key).cloned()?;
        self.write_record(self.next_record_meta(), key, &Bytes::new(), Some(prev.clone()));
        Some(prev)
    }

    /// Deletes the keys in `range` in key order, and returns their last records.
    pub fn delete_range(&mut self, range: &KeyRange) -> Vec<Record> {
        self.delete_range_limited(range, usize::MAX)
    }

    /// Like [`WriteTxn::delete_range`], but deletes at most `max` keys.
    pub fn delete_range_limited(&mut self, range: &KeyRange, max: usize) -> Vec<Record> {
        let pairs = self.store.keyspace.range(range, 0);
        if self.changes.is_empty() {
            self.changes.reserve_exact(pairs.keys_max());
        }
        let deleted: Vec<Record> = pairs.take(max).map(RecordRef::into_owned).collect();
        self.delete_pairs(&deleted);
        deleted
    }

    /// Reserves room for more changes. Growing by doubling would briefly need three times their memory.
    pub fn reserve(&mut self, changes: usize) {
        self.changes.reserve_exact(changes);
    }

    /// Deletes the keys of `pairs`, which must be distinct live records.
    pub fn delete_pairs(&mut self, pairs: &[Record]) {
        if pairs.len() < PACKED_TOMBSTONES_MIN {
            for pair in pairs {
                self.write_record(self.next_record_meta(), pair.key(), &Bytes::new(), Some(pair.clone()));
            }
            return;
        }
        let (mut packer, first) = (BlockPacker::for_tombstones(), self.next_record_meta());
        for (pair, sub) in pairs.iter().zip(first.sub..) {
            packer.add_parts(
                RecordMeta { sub, ..first },
                (pair.key(), pair.shared_key().cloned()),
                0,
                &[],
                0,
            );
        }
        let tombstones = packer.finish(MappedFile::default());
        self.store.keyspace.change_log.append(tombstones.clone());
        for (tombstone, pair) in tombstones.zip(pairs) {
            self.add(tombstone, 0, Some(pair.clone()));
        }
    }

    /// Returns the transaction's changes in order. If there are none, the revision has not advanced.
    pub fn finish(self) -> Vec<Change> {
        self.changes
    }

    fn next_record_meta(&self) -> RecordMeta {
        RecordMeta { main: self.main_revision, sub: self.changes.len() as i64, ..RecordMeta::default() }
    }

    /// Creates and stores a record. `replaced` is the key's current live record.
    fn write_record(&mut self, meta: RecordMeta, key: &[u8], value: &Bytes, replaced: Option<Record>) {
        let Store { scratch, entry_bytes, .. } = &mut *self.store;
        // Copy a value that is less than half of its log entry, so that it does not pin the whole buffer.
        let is_small_part = value.len() >= LARGE_VALUE_BYTES && value.len() < *entry_bytes / 2;
        let copy = is_small_part.then(|| Bytes::copy_from_slice(value));
        let value = copy.as_ref().unwrap_or(value);
        let record = Record::new(meta, key, value, scratch);
        self.store.keyspace.change_log.append([record.clone()]);
        self.add(record, value.len(), replaced);
    }

    fn add(&mut self, record: Record, value_len: usize, replaced: Option<Record>) {
        let Store { keyspace, write_stats, stable_runs, .. } = &mut *self.store;
        replaced.iter().for_each(|replaced| stable_runs.on_replaced(replaced));
        keyspace.revision = self.main_revision;
        let bytes_before = keyspace.bytes;
        keyspace.index(&record);
        write_stats.records += 1;
        write_stats.puts += usize::from(!record.is_tombstone());
        write_stats.bytes += keyspace.bytes - bytes_before;
        write_stats.visit_cost += Record::visit_cost_for(value_len);
        // An event's `prev_kv` is the value before this revision, never a value written earlier in the same revision.
        let prev = match replaced {
            Some(replaced) if replaced.mod_revision() < self.main_revision => Some(replaced),
            _ if self.changes.is_empty() => None,
            _ => keyspace.prev(&record).map(RecordRef::into_owned),
        };
        self.changes.push(Change { record, prev });
    }
}
