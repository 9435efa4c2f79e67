//! Estimates a keyspace's heap usage from counters that every change keeps up to date.
//!
//! The estimate depends on which values this member keeps on the heap, so nothing replicated or replayed may depend on
//! it. `core/tests/footprint.rs` checks the constants against the allocator's count.
use super::{Keyspace, Record, head::Meta, run::Run};

/// Heap bytes per change log entry, including its share of the tree's nodes, which are full.
const LOG_ENTRY: u64 = 21;
/// Heap bytes per history entry, including its share of the tree's nodes, which are at least half full.
pub(super) const HISTORY_ENTRY: u64 = 36;
/// Heap bytes per cold record header, with its row offset and its share of the block, but without its key.
const HEAD: u64 = 26;
const TOMBSTONE_HEAD: u64 = 14;
/// The extra heap bytes of a hot record over a cold record, excluding the value.
const HOT: u64 = 40;
/// The allocation overhead of a shared key. Each reference to the key adds `POINTER_BYTES`.
const SHARED_KEY: u64 = 24;
const POINTER: u64 = 8;
/// The overhead of a run of folded versions: its allocation header, and the gaps that folding leaves in tree nodes.
const RUN: u64 = 64;
/// Heap bytes for attaching a key to a lease, excluding the key itself.
const ATTACHMENT: u64 = 80;
/// The size of a [`Change`](super::Change) in a state update.
const CHANGE: u64 = 32;
/// The size of a tombstone in a bbolt file, excluding its key.
const TOMBSTONE_ROW: u64 = 38;

/// Running counters of a keyspace's heap usage, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Footprint {
    /// The size of all records, counted as if they were cold. `tombstone_bytes` is the tombstones' share.
    heads: u64,
    tombstones: u64,
    /// The values and extra overhead of hot records, on top of `header_bytes`.
    values: u64,
    pub runs: u64,
    /// The total length of all live keys. The next two fields count the live keys that are shared or attached to a
    /// lease.
    live_keys: u64,
    shared_keys: u64,
    attachments: u64,
    /// The cumulative header size of removed cold records. Their blocks stay allocated until the next checkpoint.
    pub removed: u64,
    /// The index size estimate that decides NOSPACE when replaying recordings of layouts 3 to 5.
    pub old_index: u64,
}

/// The properties of a record that determine its memory usage.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub key_len: usize,
    pub meta: Meta,
    pub value_len: usize,
    pub is_cold: bool,
    pub has_shared_key: bool,
}

impl Record {
    #[inline]
    pub(super) fn shape(&self) -> Shape {
        let (key, meta, value_len) = self.parts();
        Shape {
            key_len: key.len(),
            meta,
            value_len,
            is_cold: self.is_cold(),
            has_shared_key: self.has_shared_key(),
        }
    }
}

impl Shape {
    pub fn stored_len(&self) -> u64 {
        super::record::stored_len(self.key_len, self.meta, self.value_len)
    }

    /// The heap size of the record's header. A shared key is charged to its last version: the live record or the
    /// tombstone.
    pub fn head_bytes(&self) -> u64 {
        let (key, lease) = (self.key_len as u64, if self.meta.lease == 0 { 0 } else { 8 });
        match (self.meta.version, self.has_shared_key) {
            (0, false) => TOMBSTONE_HEAD + key,
            (0, true) => TOMBSTONE_HEAD + POINTER + SHARED_KEY + key,
            (_, false) => HEAD + lease + key,
            (_, true) => HEAD + lease + POINTER,
        }
    }
}

impl Run {
    pub fn heap_bytes(&self) -> u64 {
        RUN + size_of::<Run>() as u64
            + if self.owns_key { SHARED_KEY + self.key.slice.len() as u64 } else { 0 }
    }
}

/// Adds to a counter, or subtracts from it.
pub(super) type Sign = fn(&mut u64, u64);
pub(super) const PLUS: Sign = |counter, bytes| *counter += bytes;
pub(super) const MINUS: Sign = |counter, bytes| *counter -= bytes;

impl Footprint {
    /// Adds or subtracts the memory of one change log record.
    #[inline]
    pub fn count(&mut self, sign: Sign, shape: &Shape) {
        let key = shape.key_len as u64;
        sign(&mut self.heads, shape.head_bytes());
        if shape.meta.version == 0 {
            sign(&mut self.tombstones, shape.head_bytes() + LOG_ENTRY);
        }
        if !shape.is_cold {
            sign(&mut self.values, shape.value_len as u64 + HOT);
        }
        sign(&mut self.old_index, 88 + key + if shape.meta.lease == 0 { 0 } else { 64 + key });
    }

    /// Adds or subtracts the extra memory that is charged to a key's live version.
    #[inline]
    pub fn count_live(&mut self, sign: Sign, shape: &Shape) {
        let key = shape.key_len as u64;
        sign(&mut self.live_keys, key);
        if shape.has_shared_key {
            sign(&mut self.shared_keys, SHARED_KEY + key);
        }
        if shape.meta.lease != 0 {
            sign(&mut self.attachments, ATTACHMENT + key);
        }
    }

    /// Charges a shared key during loading, when the key's last version is not known yet.
    pub fn add_shared_key(&mut self, len: usize) {
        self.shared_keys += SHARED_KEY + len as u64;
    }

    /// Estimates the heap usage of a keyspace with the given numbers of records, history entries and live keys.
    pub fn heap(&self, records: usize, entries: usize, keys: usize) -> Heap {
        let (log, history) = (records as u64 * LOG_ENTRY, entries as u64 * HISTORY_ENTRY);
        Heap {
            index: log + history + self.heads + self.runs + self.shared_keys + self.attachments,
            values: self.values,
            trees: log + history,
            tombstones: self.tombstones,
            // Count the history tree again: views keep its old copy alive until the delete finishes.
            deletion: self.live_keys
                + keys as u64 * (TOMBSTONE_HEAD + LOG_ENTRY + HISTORY_ENTRY + CHANGE)
                + history,
        }
    }
}

/// The estimated heap usage of the replicated state, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heap {
    /// Memory for keys, revisions and leases, which stays on the heap even when all values are in files.
    pub index: u64,
    /// Memory for values that have not moved to a file.
    pub values: u64,
    /// The tree nodes' share of `index_bytes`. Writes and relocations copy these nodes while a view holds them.
    pub trees: u64,
    /// The tombstones' share of `index_bytes`.
    pub tombstones: u64,
    /// The additional memory for deleting every key in one revision.
    pub deletion: u64,
}

impl Heap {
    /// Adds the memory of `leases` leases, including the expiry deadlines that a leader tracks.
    pub fn with_leases(self, leases: usize) -> Heap {
        const LEASE: u64 = 440;
        const LEASE_ENTRY: u64 = 64;
        let leases = leases as u64;
        let (trees, deletion) = (self.trees + leases * LEASE_ENTRY, self.deletion + leases * LEASE / 2);
        Heap { index: self.index + leases * LEASE, trees, deletion, ..self }
    }
}

impl Keyspace {
    pub fn heap(&self) -> Heap {
        self.footprint.heap(self.log.len(), self.history.len(), self.len())
    }

    /// The cumulative size of the record headers that compactions have removed. Only a checkpoint is certain to free
    /// them.
    pub fn removed_head_bytes(&self) -> u64 {
        self.footprint.removed
    }

    /// The bytes that deleting every key adds to [`Keyspace::bytes_total`].
    pub fn deletion_bytes(&self) -> u64 {
        self.footprint.live_keys + self.len() as u64 * TOMBSTONE_ROW
    }

    pub(crate) fn old_index_bytes(&self) -> u64 {
        self.footprint.old_index
    }

    /// Whether the incremental memory counters match a full recount.
    #[cfg(test)]
    pub(crate) fn has_exact_footprint(&self) -> bool {
        let mut counted = Footprint { removed: self.footprint.removed, ..Footprint::default() };
        self.log.iter().for_each(|(change, ())| counted.count(PLUS, &change.0.shape()));
        for (entry, version) in self.history.iter() {
            counted.runs += entry.run().map_or(0, Run::heap_bytes);
            if let Some(record) = entry.record().filter(|_| *version == super::keyspace::Version::Live) {
                counted.count_live(PLUS, &record.shape());
            }
        }
        counted == self.footprint
    }
}
