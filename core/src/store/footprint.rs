//! Estimates a keyspace's heap usage from counters that every change keeps up to date.
//!
//! The estimate depends on which values this member keeps on the heap, so nothing replicated or replayed may depend on
//! it. `core/tests/footprint.rs` checks the constants against the allocator's count.
use super::{Keyspace, Record, header::RecordMeta, version_run::VersionRun};
use crate::checkpoint::page::PAGE_BYTES;
use alloc::vec::Vec;
use detcd_proto::{
    Message as _,
    etcdserverpb::{InternalRaftRequest, request_op::Request},
    raftpb::Entry,
};
use prost::encoding::encoded_len_varint;

// Not in `Limits` (13 constants): an estimate, which is compared with a limit.
/// Heap bytes per slice of the change log, including its share of the tree's nodes.
const SLICE_BYTES: u64 = 28;
/// Heap bytes per history entry, including its share of the tree's nodes, which are at least half full.
pub(super) const HISTORY_ENTRY_BYTES: u64 = 36;
/// Heap bytes per cold record beside its key and its numbers: tag, main revision, the offsets of header and row, and its
/// share of the block.
const HEADER_BYTES: u64 = 9;
/// The same for one of many tombstones in a revision, with its numbers.
const TOMBSTONE_HEADER_BYTES: u64 = HEADER_BYTES + 4;
const CHECKSUM_BYTES: u64 = 4;
/// The extra heap bytes of a hot record over a cold record, excluding the value.
const HOT_OVERHEAD_BYTES: u64 = 46;
/// The allocation overhead of a shared key, or of other shared bytes.
const THIN_ARC_BYTES: u64 = 24;
/// The overhead of a run of folded versions: its allocation header, and the gaps that folding leaves in tree nodes.
const RUN_OVERHEAD_BYTES: u64 = 64;
/// Heap bytes for attaching a key to a lease, excluding the key itself.
const LEASE_ATTACHMENT_BYTES: u64 = 54;
/// An attached key's share of the copy that a delete makes of its lease's tree.
const LEASE_DETACHMENT_BYTES: u64 = 26;
/// The size of a [`Change`](super::Change) in a state update.
const CHANGE_BYTES: u64 = 32;
/// The plan of an [`Image`](crate::checkpoint::Image) takes up to this much for each leaf, with its list's spare capacity.
const PLANNED_LEAF_BYTES: u64 = 64;
/// The size of a tombstone in a bbolt file, excluding its key.
const TOMBSTONE_ROW_BYTES: u64 = 38;

/// Running counters of a keyspace's heap usage, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Footprint {
    /// The size of all records, counted as if they were cold. `tombstone_bytes` is the tombstones' share.
    header_bytes: u64,
    tombstone_bytes: u64,
    /// The values and extra overhead of hot records, on top of `header_bytes`.
    value_bytes: u64,
    pub run_bytes: u64,
    /// The size of the rows, each up to a page: a larger row needs only one leaf.
    leaf_bytes: u64,
    /// The total length of all live keys. The next three fields count the live keys that are shared or attached to a
    /// lease.
    live_key_bytes: u64,
    shared_key_bytes: u64,
    lease_attachment_bytes: u64,
    lease_detachment_bytes: u64,

    /// The index size estimate that decides NOSPACE when replaying recordings of layouts 3 to 5.
    pub legacy_index_bytes: u64,
}

/// The properties of a record that determine its memory usage.
#[derive(Clone, Copy)]
pub(super) struct RecordShape {
    pub key_len: usize,
    pub meta: RecordMeta,
    pub value_len: usize,
    pub is_cold: bool,
    /// `None` if the key is inline.
    pub key_reference_bytes: Option<u8>,
}

impl Record {
    #[inline]
    pub(super) fn shape(&self) -> RecordShape {
        let (key, meta, value_len) = self.decode_header();
        RecordShape {
            key_len: key.len(),
            meta,
            value_len,
            is_cold: self.is_cold(),
            key_reference_bytes: self.key_reference_bytes(),
        }
    }
}

impl RecordShape {
    pub fn stored_len(&self) -> u64 {
        super::record::stored_len(self.key_len, self.meta, self.value_len)
    }

    /// The heap size of the record's header. A shared key is charged to its last version: the live record or the
    /// tombstone.
    pub fn header_bytes(&self) -> u64 {
        let (key, RecordMeta { sub, version, create_revision, lease, .. }) = (self.key_len as u64, self.meta);
        let len = |number: i64| encoded_len_varint(number as u64) as u64;
        let key_bytes = match (version, self.key_reference_bytes.map(u64::from)) {
            (_, None) => key,
            (0, Some(reference)) => reference + THIN_ARC_BYTES + key,
            (_, Some(reference)) => reference,
        };
        let lease_bytes = if lease == 0 { 0 } else { len(lease) };
        let put_bytes = match version {
            0 => 0,
            _ => CHECKSUM_BYTES + len(2 * self.value_len as i64) + len(create_revision) + lease_bytes,
        };
        HEADER_BYTES + key_bytes + len(sub) + len(version) + put_bytes
    }
}

impl VersionRun {
    /// The memory of full runs for versions that are about `gap` main revisions apart. Their overhead adds a half.
    pub fn estimate_bytes(versions: usize, gap: u64) -> u64 {
        versions as u64 * (encoded_len_varint(gap) as u64 + 1) * 3 / 2
    }

    pub fn heap_bytes(&self) -> u64 {
        RUN_OVERHEAD_BYTES
            + size_of::<VersionRun>() as u64
            + self.earlier.as_ref().map_or(0, |bytes| THIN_ARC_BYTES + bytes.slice.len() as u64)
            + if self.owns_key { THIN_ARC_BYTES + self.key.slice.len() as u64 } else { 0 }
    }
}

/// Adds to a counter, or subtracts from it.
pub(super) type CounterOp = fn(&mut u64, u64);
pub(super) const ADD: CounterOp = |counter, bytes| *counter += bytes;
pub(super) const SUBTRACT: CounterOp = |counter, bytes| *counter -= bytes;

impl Footprint {
    /// Adds or subtracts the memory of one change log record. Returns its [`RecordShape::stored_len`].
    #[inline]
    pub fn count_record(&mut self, update: CounterOp, shape: &RecordShape) -> u64 {
        let (key, stored_len) = (shape.key_len as u64, shape.stored_len());
        update(&mut self.header_bytes, shape.header_bytes());
        update(&mut self.leaf_bytes, stored_len.min(PAGE_BYTES as u64));
        if shape.meta.version == 0 {
            update(&mut self.tombstone_bytes, shape.header_bytes());
        }
        if !shape.is_cold {
            update(&mut self.value_bytes, shape.value_len as u64 + HOT_OVERHEAD_BYTES);
        }
        update(&mut self.legacy_index_bytes, 88 + key + if shape.meta.lease == 0 { 0 } else { 64 + key });
        stored_len
    }

    /// Adds or subtracts the extra memory that is charged to a key's live version.
    #[inline]
    pub fn count_live(&mut self, update: CounterOp, shape: &RecordShape) {
        let key = shape.key_len as u64;
        update(&mut self.live_key_bytes, key);
        if shape.key_reference_bytes.is_some() {
            update(&mut self.shared_key_bytes, THIN_ARC_BYTES + key);
        }
        if shape.meta.lease != 0 {
            update(&mut self.lease_attachment_bytes, LEASE_ATTACHMENT_BYTES + key);
            update(&mut self.lease_detachment_bytes, LEASE_DETACHMENT_BYTES);
        }
    }

    /// Charges a shared key during loading, when the key's last version is not known yet.
    pub fn add_shared_key(&mut self, len: usize) {
        self.shared_key_bytes += THIN_ARC_BYTES + len as u64;
    }

    /// Estimates the heap usage of a keyspace with the given numbers of slices, history entries and live keys.
    pub fn heap_usage(&self, slices: usize, entries: usize, keys: usize) -> HeapUsage {
        let (log, history) = (slices as u64 * SLICE_BYTES, entries as u64 * HISTORY_ENTRY_BYTES);
        HeapUsage {
            index_bytes: log
                + history
                + self.header_bytes
                + self.run_bytes
                + self.shared_key_bytes
                + self.lease_attachment_bytes,
            value_bytes: self.value_bytes,
            tombstone_bytes: self.tombstone_bytes,
            snapshot_bytes: self.leaf_bytes / PAGE_BYTES as u64 * PLANNED_LEAF_BYTES,
            // Count the history tree again: views keep its old copy alive until the delete finishes.
            delete_all_bytes: self.live_key_bytes
                + keys as u64 * (TOMBSTONE_HEADER_BYTES + HISTORY_ENTRY_BYTES + CHANGE_BYTES)
                + self.lease_detachment_bytes
                + history,
        }
    }
}

/// The estimated heap usage of the replicated state, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeapUsage {
    /// Memory for keys, revisions and leases, which stays on the heap even when all values are in files.
    pub index_bytes: u64,
    /// Memory for values that have not moved to a file.
    pub value_bytes: u64,
    /// The tombstones' share of `index_bytes`.
    pub tombstone_bytes: u64,
    /// The additional memory for deleting every key in one revision.
    pub delete_all_bytes: u64,
    /// The additional memory for sending a snapshot.
    pub snapshot_bytes: u64,
}

impl HeapUsage {
    /// Adds an estimate for the keys and leases that `entries` create. Without the state, the outcome of a request is
    /// unknown, so every put in either branch of a transaction counts as a new key.
    pub fn with_entries<'a>(self, entries: impl Iterator<Item = &'a Entry>) -> HeapUsage {
        let (mut footprint, mut puts, mut leases) = (Footprint::default(), 0, 0);
        // Not simulated: WAL entries after a state that exceeds the memory budget at startup.
        for request in
            entries.flat_map(|entry| InternalRaftRequest::decode(entry.data.clone().unwrap_or_default()))
        {
            leases += usize::from(request.lease_grant.is_some());
            let mut ops =
                Vec::from_iter(request.put.map(Request::RequestPut).or(request.txn.map(Request::RequestTxn)));
            while let Some(op) = ops.pop() {
                if let Request::RequestTxn(txn) = op {
                    ops.extend(txn.success.into_iter().chain(txn.failure).filter_map(|op| op.request));
                } else if let Request::RequestPut(put) = op {
                    let meta = RecordMeta { version: 1, lease: put.lease, ..RecordMeta::default() };
                    let shape = RecordShape {
                        key_len: put.key.len(),
                        meta,
                        value_len: 0,
                        is_cold: true,
                        key_reference_bytes: None,
                    };
                    footprint.count_record(ADD, &shape);
                    footprint.count_live(ADD, &shape);
                    puts += 1;
                }
            }
        }
        let added = footprint.heap_usage(0, puts, puts).with_leases(leases);
        HeapUsage {
            index_bytes: self.index_bytes + added.index_bytes,
            delete_all_bytes: self.delete_all_bytes + added.delete_all_bytes,
            ..self
        }
    }

    /// Adds the memory of `leases` leases, including the expiry deadlines that a leader tracks.
    pub fn with_leases(self, leases: usize) -> HeapUsage {
        // Not in `Limits` (2 constants): an estimate, which is compared with a limit.
        const LEASE_BYTES: u64 = 350;
        const REVOCATION_BYTES: u64 = 310;
        let leases = leases as u64;
        HeapUsage {
            index_bytes: self.index_bytes + leases * LEASE_BYTES,
            delete_all_bytes: self.delete_all_bytes + leases * REVOCATION_BYTES,
            ..self
        }
    }
}

impl Keyspace {
    pub fn heap_usage(&self) -> HeapUsage {
        self.footprint.heap_usage(self.change_log.slice_count(), self.history.len(), self.len())
    }

    /// The bytes that deleting every key adds to [`Keyspace::bytes_total`].
    pub fn deletion_bytes(&self) -> u64 {
        self.footprint.live_key_bytes + self.len() as u64 * TOMBSTONE_ROW_BYTES
    }

    pub(crate) fn legacy_index_bytes(&self) -> u64 {
        self.footprint.legacy_index_bytes
    }

    /// Whether the incremental memory counters match a full recount.
    #[cfg(any(test, feature = "meter"))]
    pub fn has_exact_footprint(&self) -> bool {
        let mut recount = Footprint::default();
        for record in self.change_log.iter() {
            recount.count_record(ADD, &record.shape());
        }
        for (entry, version) in self.history.iter() {
            recount.run_bytes += entry.as_run().map_or(0, VersionRun::heap_bytes);
            if let Some(record) = entry.record().filter(|_| *version == super::keyspace::VersionState::Live) {
                recount.count_live(ADD, &record.shape());
            }
        }
        recount == self.footprint
    }
}
