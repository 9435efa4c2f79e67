//! The only writer of the keyspace.
use super::{Change, Keyspace, MappedFile, Packer, Record, head::Meta, record::LARGE, relocate::Relocation};
use crate::{KeyRange, SeededBugs};
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;

/// The tombstones of this many keys are packed: a block then takes less memory than their allocations.
const PACKED_FROM: usize = 8;

/// The keyspace and the right to change it.
#[derive(Clone, Debug, Default)]
pub struct Store {
    pub(super) keyspace: Keyspace,
    pub(super) scratch: Vec<u8>,
    /// Values that the newest checkpoint or spill file holds and that are still elsewhere.
    pub(super) to_checkpoint: Option<Relocation>,
    pub(super) to_spill: Option<Relocation>,
    /// The length of the log entry being applied: its values are slices of it. 0 if each has a buffer of its own.
    pub(crate) entry_bytes: usize,
    pub(crate) bugs: SeededBugs,
    pub(super) written: Written,
}

/// The amount of some writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// New records, tombstones included.
    pub records: usize,
    /// New records that are not tombstones.
    pub puts: usize,
    /// The sum of [`Record::stored_len`].
    pub bytes: u64,
    /// The sum of [`Record::visits`].
    pub visits: usize,
}

impl Store {
    pub fn new(bugs: SeededBugs) -> Store {
        Store::from_keyspace(Keyspace::default(), bugs)
    }

    pub fn from_keyspace(keyspace: Keyspace, bugs: SeededBugs) -> Store {
        Store { keyspace: Keyspace { bugs, ..keyspace }, bugs, ..Store::default() }
    }

    /// Remembers the hashes of this many compactions.
    pub fn with_hashes(mut self, max: usize) -> Store {
        Arc::make_mut(&mut self.keyspace.compactions).hashes_max = max;
        self
    }

    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// Begins the changes of one request, which share one revision.
    pub fn begin(&mut self) -> Write<'_> {
        self.resume(Vec::new())
    }

    /// Continues the revision for which [`Write::finish`] returned these changes. No other write may come between.
    pub fn resume(&mut self, changes: Vec<Change>) -> Write<'_> {
        let main = self.keyspace.revision + i64::from(changes.is_empty());
        Write { store: self, main, changes }
    }

    /// The writes since the last call.
    pub fn take_written(&mut self) -> Written {
        core::mem::take(&mut self.written)
    }
}

/// The changes of one revision in the making. Each one is in the keyspace at once and cannot be taken back: check
/// before writing.
pub struct Write<'a> {
    store: &'a mut Store,
    main: i64,
    changes: Vec<Change>,
}

impl Write<'_> {
    pub fn keyspace(&self) -> &Keyspace {
        &self.store.keyspace
    }

    /// The revision before the first change of this write; after it, the new one.
    pub fn revision(&self) -> i64 {
        self.store.keyspace.revision
    }

    /// The revision that the changes get.
    pub fn next_revision(&self) -> i64 {
        self.main
    }

    /// Returns the pair that was replaced.
    pub fn put(&mut self, key: &[u8], value: &[u8], lease: i64) -> Option<Record> {
        self.put_shared(key, &Bytes::copy_from_slice(value), lease)
    }

    /// Like [`Write::put`], but shares a large value instead of copying it.
    pub fn put_shared(&mut self, key: &[u8], value: &Bytes, lease: i64) -> Option<Record> {
        let prev = self.keyspace().get(key, 0).cloned();
        let (create_revision, version) =
            prev.as_ref().map_or((self.main, 1), |prev| (prev.create_revision(), prev.version() + 1));
        let meta = Meta { create_revision, version, lease, ..self.next_place() };
        self.record(meta, key, value, prev.clone());
        prev
    }

    /// Returns the pair that was deleted.
    pub fn delete(&mut self, key: &[u8]) -> Option<Record> {
        let prev = self.keyspace().get(key, 0).cloned()?;
        self.record(self.next_place(), key, &Bytes::new(), Some(prev.clone()));
        Some(prev)
    }

    /// Deletes in key order; returns the deleted pairs.
    pub fn delete_range(&mut self, range: &KeyRange) -> Vec<Record> {
        self.delete_first(range, usize::MAX)
    }

    /// Like [`Write::delete_range`], for at most `max` pairs.
    pub fn delete_first(&mut self, range: &KeyRange, max: usize) -> Vec<Record> {
        let pairs = self.store.keyspace.range(range, 0);
        if self.changes.is_empty() {
            self.changes.reserve_exact(pairs.keys_max());
        }
        let deleted: Vec<Record> = pairs.take(max).cloned().collect();
        self.delete_pairs(&deleted);
        deleted
    }

    /// Makes room for more changes. A list that doubles would need three times their memory for a moment.
    pub fn reserve(&mut self, changes: usize) {
        self.changes.reserve_exact(changes);
    }

    /// Deletes different pairs of the newest state.
    pub fn delete_pairs(&mut self, pairs: &[Record]) {
        if pairs.len() < PACKED_FROM {
            for pair in pairs {
                self.record(self.next_place(), pair.key(), &Bytes::new(), Some(pair.clone()));
            }
            return;
        }
        // Tombstones have no values, so they are cold without a file.
        let (mut packer, first) = (Packer::new(true), self.next_place());
        for (pair, sub) in pairs.iter().zip(first.sub..) {
            packer.add_parts(Meta { sub, ..first }, (pair.key(), pair.shared_key().cloned()), 0, &[], 0);
        }
        for (tombstone, pair) in packer.finish(MappedFile::default()).iter().zip(pairs) {
            self.add(tombstone, 0, Some(pair.clone()));
        }
    }

    /// The changes in order; none if the revision did not move.
    pub fn finish(self) -> Vec<Change> {
        self.changes
    }

    fn next_place(&self) -> Meta {
        Meta { main: self.main, sub: self.changes.len() as i64, ..Meta::default() }
    }

    /// `replaced` is the pair that is there now.
    fn record(&mut self, meta: Meta, key: &[u8], value: &Bytes, replaced: Option<Record>) {
        let Store { scratch, entry_bytes, .. } = &mut *self.store;
        // A value must not keep a buffer in memory that is mostly something else.
        let is_small_part = value.len() >= LARGE && value.len() < *entry_bytes / 2;
        let own = is_small_part.then(|| Bytes::copy_from_slice(value));
        let value = own.as_ref().unwrap_or(value);
        let record = Record::new(meta, key, value, scratch);
        self.add(record, value.len(), replaced);
    }

    fn add(&mut self, record: Record, value_len: usize, replaced: Option<Record>) {
        let Store { keyspace, written, .. } = &mut *self.store;
        keyspace.revision = self.main;
        let bytes_before = keyspace.bytes;
        keyspace.add(record.clone());
        written.records += 1;
        written.puts += usize::from(!record.is_tombstone());
        written.bytes += keyspace.bytes - bytes_before;
        written.visits += Record::visits_for(value_len);
        // Events tell of the pair before the revision, not of one that this revision made itself.
        let prev = match replaced {
            Some(replaced) if replaced.mod_revision() < self.main => Some(replaced),
            _ if self.changes.is_empty() => None,
            _ => keyspace.prev(&record).cloned(),
        };
        self.changes.push(Change { record, prev });
    }
}
