//! The heap memory of a keyspace, estimated from counters that every change keeps up to date.
//!
//! It depends on where this member has its values, so nothing replicated or replayed may depend on it.
//! `core/tests/footprint.rs` compares the constants with the allocator's count.
use super::{Keyspace, Record, head::Meta, run::Run};

/// An entry of the log with its share of the nodes, which are full.
const LOG_ENTRY: u64 = 21;
/// The same in the history, whose nodes are at least half full.
pub(super) const HISTORY_ENTRY: u64 = 36;
/// A cold head beside its key, with its place and its share of the block.
const HEAD: u64 = 26;
const TOMBSTONE_HEAD: u64 = 14;
/// The size of a hot record beyond its value and a cold head.
const HOT: u64 = 40;
/// The header of a shared key, and the pointer to it.
const SHARED_KEY: u64 = 24;
const POINTER: u64 = 8;
/// The header of a run, and the gaps that its fold leaves in the nodes of the history.
const RUN: u64 = 64;
/// A key in the set of its lease, beside its bytes.
const ATTACHMENT: u64 = 80;
/// A [`Change`](super::Change) in a state update.
const CHANGE: u64 = 32;
/// A tombstone in an image, beside its key.
const TOMBSTONE_ROW: u64 = 38;

/// All sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Footprint {
    /// The records of the log as if they were cold, and the part of it that tombstones take.
    heads: u64,
    tombstones: u64,
    /// The size of hot records beyond that.
    values: u64,
    pub runs: u64,
    /// The keys of the newest state: all, those that are shared, and those in leases.
    live_keys: u64,
    shared_keys: u64,
    attachments: u64,
    /// The heads of all cold records that were ever removed. Their blocks stay until the next checkpoint.
    pub removed: u64,
    /// The estimate by which recordings of layouts 3 to 5 raise NOSPACE.
    pub old_index: u64,
}

/// The facts about a record that decide its memory.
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

    /// A shared key is charged to the last version: the live pair, or its tombstone.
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
    /// Counts a record of the log.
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

    /// Counts a live version of the history.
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

    /// For a loader, which does not know yet which version is the last.
    pub fn add_shared_key(&mut self, len: usize) {
        self.shared_keys += SHARED_KEY + len as u64;
    }

    /// For a keyspace with these numbers of records, history entries and live keys.
    pub fn heap(&self, records: usize, entries: usize, keys: usize) -> Heap {
        let (log, history) = (records as u64 * LOG_ENTRY, entries as u64 * HISTORY_ENTRY);
        Heap {
            index: log + history + self.heads + self.runs + self.shared_keys + self.attachments,
            values: self.values,
            trees: log + history,
            tombstones: self.tombstones,
            // Views keep the old history until the delete ends.
            deletion: self.live_keys
                + keys as u64 * (TOMBSTONE_HEAD + LOG_ENTRY + HISTORY_ENTRY + CHANGE)
                + history,
        }
    }
}

/// The heap memory of a state, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heap {
    /// Keys, revisions and leases: what stays when all values are in files.
    pub index: u64,
    /// The values that no file has.
    pub values: u64,
    /// The part of `index` that writes and relocations copy while a view holds it.
    pub trees: u64,
    /// The part of `index` that tombstones take.
    pub tombstones: u64,
    /// The additional memory for deleting every key in one revision.
    pub deletion: u64,
}

impl Heap {
    /// Adds leases, with the deadlines that a leader has for them.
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

    /// Grows by the heads that compactions remove, in bytes. Only a checkpoint is certain to free them.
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

    /// Whether the counters equal a count from scratch.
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
