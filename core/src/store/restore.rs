//! Rebuilds the keyspace from the rows of etcd's backend.
use super::{
    BlockPacker, HeapUsage, Keyspace, MappedFile, Record, RecordRef,
    change_log::ChangeLog,
    compactions::{CompactionJob, Compactions},
    encode::field_len,
    footprint::{ADD, Footprint, RecordShape},
    header::{HEADERS_PER_BLOCK, RecordMeta},
    key_table::{POINTER_BYTES, PoolSavings},
    rebuild::SORT_BYTES,
    shared_keys::{SHARED_KEY_LEN_MIN, SeenKeys},
    stored_pair::StoredKeyValue,
    version_run::{FOLD_ENTRIES_MIN, VersionRun},
};
use crate::{SeededBugs, crc32c, seeded};
use alloc::{collections::BTreeSet, sync::Arc, vec::Vec};
use bytes::Bytes;

// Not in `Limits`: larger values are invalid.
/// The highest revision accepted from a file. No cluster comes near it, and it leaves headroom against overflow.
pub const REVISION_MAX: i64 = 1 << 62;

// Not in `Limits` (2 constants): part of a format, or a unit.
const REVISION_PART_BYTES: usize = 8;
const REVISION_KEY_BYTES: usize = 17;

/// Builds a keyspace from backend rows. Push the rows in key order, then call `finish` with the compaction revisions.
#[derive(Debug, Default)]
pub struct KeyspaceLoader {
    keyspace: Keyspace,
    last_revision: Option<(i64, i64)>,
    scratch: Vec<u8>,
    hot_records: Vec<Record>,
    /// The mmapped backend file, and the packer for the records whose values stay in it.
    cold_storage: Option<(MappedFile, BlockPacker)>,
    /// For `SeededBug::LoneTombstoneNotRestored`: the keys whose last row is not a tombstone.
    live_keys: BTreeSet<Vec<u8>>,
    bugs: SeededBugs,
    seen_keys: SeenKeys,
    totals: LoadTotals,
    /// The memory that loading may take, in bytes.
    memory_max: Option<u64>,
    /// Whether the memory limit was exceeded. Further rows are validated and counted, but not stored.
    is_counting_only: bool,
}

/// Totals of the rows loaded so far, for the memory estimate. A key's first row approximates its live version.
#[derive(Debug, Default)]
struct LoadTotals {
    footprint: Footprint,
    pool_savings: PoolSavings,
    records: usize,
    /// The number of main revisions.
    revisions: usize,
    hot_records: usize,
    keys: usize,
    leases: usize,
}

/// Parses the key of a row: main and sub-revision, and whether the row is a tombstone.
pub fn parse_revision(key: &[u8]) -> Option<((i64, i64), bool)> {
    let (main, rest) = key.split_first_chunk::<REVISION_PART_BYTES>()?;
    let (sub, suffix) = rest.strip_prefix(b"_")?.split_first_chunk::<REVISION_PART_BYTES>()?;
    let is_tombstone = match suffix {
        b"" => false,
        b"t" => true,
        _ => return None,
    };
    Some(((i64::from_be_bytes(*main), i64::from_be_bytes(*sub)), is_tombstone))
}

/// The backend key of revision `main` with sub-revision 0.
pub fn revision_key(main: i64) -> Vec<u8> {
    let mut key = Vec::with_capacity(REVISION_KEY_BYTES);
    key.extend_from_slice(&main.to_be_bytes());
    key.push(b'_');
    key.extend_from_slice(&0i64.to_be_bytes());
    key
}

impl KeyspaceLoader {
    pub fn new(file_len: u64, bugs: SeededBugs) -> KeyspaceLoader {
        KeyspaceLoader { bugs, seen_keys: SeenKeys::for_file(file_len), ..KeyspaceLoader::default() }
    }

    /// Drops all records once loading would take more than `bytes`; see [`KeyspaceLoader::usage_over_limit`].
    pub fn limit_memory(&mut self, bytes: Option<u64>) {
        self.memory_max = bytes;
    }

    /// The estimated heap usage if it exceeded the memory limit. The loaded keyspace then has a revision but no
    /// records.
    pub fn usage_over_limit(&self) -> Option<HeapUsage> {
        self.is_counting_only.then(|| self.heap_usage())
    }

    /// Counts a lease, and returns whether the state still fits the memory limit.
    pub fn admit_lease(&mut self) -> bool {
        self.totals.leases += 1;
        self.enforce_memory_limit()
    }

    fn heap_usage(&self) -> HeapUsage {
        let LoadTotals { footprint, records, revisions, hot_records, keys, leases, .. } = self.totals;
        // A hot record also ends a slice of cold records.
        let slices = records.min(2 * hot_records + records.div_ceil(HEADERS_PER_BLOCK));
        // The history has a few entries per key, and runs for the rest.
        let entries = records.min(FOLD_ENTRIES_MIN * keys);
        let gap = (revisions as u64).saturating_mul(keys as u64) / records.max(1) as u64;
        let mut heap = footprint.heap_usage(slices, entries, keys).with_leases(leases);
        heap.index_bytes += VersionRun::estimate_bytes(records - entries, gap);
        heap.index_bytes -= self.totals.pool_savings.bytes();
        heap
    }

    fn enforce_memory_limit(&mut self) -> bool {
        if let Some(max) = self.memory_max.filter(|_| !self.is_counting_only) {
            let (heap, sort_buffer_bytes) = (self.heap_usage(), self.totals.records * SORT_BYTES);
            if heap.index_bytes + heap.value_bytes + sort_buffer_bytes as u64 > max {
                (self.is_counting_only, self.hot_records) = (true, Vec::new());
                if let Some((_, packer)) = &mut self.cold_storage {
                    *packer = BlockPacker::new(packer.should_pack(0));
                }
            }
        }
        !self.is_counting_only
    }

    /// Leaves large values in the mmapped `image` instead of copying them, and small values too if
    /// `packs_small_values`.
    pub fn use_mapped_file(&mut self, image: MappedFile, packs_small_values: bool) {
        self.cold_storage = Some((image, BlockPacker::new(packs_small_values)));
    }

    /// Adds the next row in key order. Fails with the reason if etcd could not have written the row.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        self.push_at(key, value, None)
    }

    /// Like [`KeyspaceLoader::push`]. `offset` is the file offset of `value`, if known.
    pub fn push_at(&mut self, key: &[u8], value: &[u8], offset: Option<u64>) -> Result<(), &'static str> {
        let (revision, is_tombstone) = parse_revision(key).ok_or("a key that is no revision")?;
        let (main, sub) = revision;
        if !(1..=REVISION_MAX).contains(&main) || !(0..=i64::from(u32::MAX)).contains(&sub) {
            return Err("a revision out of all bounds");
        }
        if self.last_revision.is_some_and(|last_revision| last_revision >= revision) {
            return Err("revisions out of order");
        }
        let pair = StoredKeyValue::decode(value)?;
        let has_key = !pair.key.is_empty();
        let is_valid = if is_tombstone {
            has_key
        } else {
            // A restore with a revision bump leaves an empty row.
            value.is_empty()
                || has_key && pair.version > 0 && pair.create_revision > 0 && pair.mod_revision == main
        };
        if !is_valid {
            return Err("a pair that does not fit its revision");
        }
        let meta = RecordMeta {
            main,
            sub,
            create_revision: pair.create_revision,
            version: pair.version,
            lease: pair.lease,
        };
        // A tombstone with fields other than its key would not re-encode to the same bytes.
        if is_tombstone && value.len() != field_len(pair.key.len()) {
            return Err("a pair in another encoding than etcd's");
        }
        self.totals.revisions += usize::from(self.last_revision.is_none_or(|(last, _)| last < main));
        self.last_revision = Some(revision);
        self.keyspace.revision = seeded!(
            main,
            self.bugs,
            RevisionFallsAfterCompactCrash = if is_tombstone { self.keyspace.revision } else { main }
        );
        seeded!(
            (),
            self.bugs,
            LoneTombstoneNotRestored = if !is_tombstone {
                self.live_keys.insert(pair.key.to_vec());
            } else if !self.live_keys.remove(pair.key) {
                return Ok(());
            }
        );
        let (key_len, value_len) = (pair.key.len(), pair.value.len());
        let offset = offset.filter(|offset| {
            let end = offset + value.len() as u64;
            self.cold_storage.as_ref().is_some_and(|(image, packer)| {
                packer.should_pack(value_len) && end <= image.random_access.len() as u64
            })
        });
        let may_share = offset.is_some() && key_len >= SHARED_KEY_LEN_MIN && !is_tombstone;
        let checksum = (may_share || self.memory_max.is_some()).then(|| crc32c::checksum(pair.key));
        let times_seen = checksum.map_or(0, |checksum| self.seen_keys.insert(checksum));
        let shared_checksum = checksum.filter(|_| may_share && times_seen > 0);
        if self.memory_max.is_some() {
            let key_reference_bytes = shared_checksum.map(|_| POINTER_BYTES);
            let shape =
                RecordShape { key_len, meta, value_len, is_cold: offset.is_some(), key_reference_bytes };
            if shape.is_cold {
                self.totals.pool_savings.add_cold_record(shared_checksum);
            }
            self.totals.records += 1;
            self.totals.hot_records += usize::from(offset.is_none());
            self.totals.footprint.count_record(ADD, &shape);
            if times_seen == 0 {
                self.totals.keys += 1;
                self.totals.footprint.count_live(ADD, &shape);
            } else if times_seen == 1 && may_share {
                self.totals.footprint.add_shared_key(key_len);
            }
            if !self.enforce_memory_limit() {
                return Ok(());
            }
        }
        match (&mut self.cold_storage, offset) {
            (Some((_, packer)), Some(offset)) => {
                let shared =
                    shared_checksum.and_then(|checksum| packer.shared_keys.intern(pair.key, checksum));
                packer.add_parts(meta, (pair.key, shared), value_len, value, offset);
            }
            _ => self.hot_records.push(Record::with_copied_value(
                meta,
                pair.key,
                pair.value,
                &mut self.scratch,
            )),
        }
        Ok(())
    }

    /// Builds the keyspace. `scheduled` and `finished` are the revisions of the last scheduled and the last finished
    /// compaction. An unfinished compaction is resumed.
    pub fn finish(self, scheduled: Option<i64>, finished: Option<i64>) -> Result<Keyspace, &'static str> {
        let mut keyspace = self.keyspace;
        for bound in [scheduled, finished].into_iter().flatten() {
            if !(0..=REVISION_MAX).contains(&bound) {
                return Err("a compaction out of all bounds");
            }
        }
        let mut cold = self.cold_storage.map(|(image, packer)| packer.finish(image)).unwrap_or_default();
        seeded!((), self.bugs, LoadedValuesUnverified = cold.disable_checksums(|_| true));
        let (mut hot, mut cold) = (self.hot_records.into_iter().peekable(), cold.peekable());
        keyspace.change_log = ChangeLog::from_sorted(core::iter::from_fn(move || {
            let is_next =
                |record: &Record| cold.peek().is_none_or(|cold| record.revision() < cold.revision());
            hot.next_if(is_next).or_else(|| cold.next())
        }));
        keyspace.rebuild_history();
        let finished = finished.unwrap_or(-1);
        keyspace.compact_revision = scheduled.unwrap_or(-1).max(finished);
        seeded!(
            keyspace.revision = keyspace.revision.max(keyspace.compact_revision),
            self.bugs,
            RevisionFallsAfterCompactCrash = ()
        );
        if keyspace.compact_revision > finished {
            let job = CompactionJob::resumed(keyspace.compact_revision, finished);
            keyspace.compactions =
                Arc::new(Compactions { pending: [job].into_iter().collect(), ..Compactions::default() });
        }
        Ok(keyspace)
    }
}

impl Keyspace {
    /// The records that survive the last compaction, with their change log positions, starting at position `from`. The
    /// set of records does not depend on how far physical removal has progressed.
    pub fn surviving_records(&self, from: usize) -> impl Iterator<Item = (usize, RecordRef<'_>)> {
        let is_fully_compacted = self.compactions.pending.is_empty();
        let positioned = (from..).zip(self.change_log.at_positions(from..self.change_log.len()));
        positioned.filter(move |(_, record)| {
            is_fully_compacted || self.survives_compaction(record, self.compact_revision)
        })
    }

    /// Returns a copy with the revision bumped by `by` and all earlier revisions compacted. `None` if `by` is not
    /// positive or the revision would exceed [`REVISION_MAX`].
    pub fn with_bumped_revision(&self, by: i64) -> Option<Keyspace> {
        let main = self.revision.checked_add(by).filter(|main| by > 0 && *main <= REVISION_MAX)?;
        let mut keyspace = self.clone();
        let record =
            Record::new(RecordMeta { main, ..RecordMeta::default() }, &[], &Bytes::new(), &mut Vec::new());
        keyspace.change_log.append([record.clone()]);
        keyspace.index(&record);
        keyspace.revision = main;
        let previous = core::mem::replace(&mut keyspace.compact_revision, main);
        Arc::make_mut(&mut keyspace.compactions).pending.push_back(CompactionJob::resumed(main, previous));
        Some(keyspace)
    }

    /// A copy without compaction hashes, as after a restart.
    #[cfg(test)]
    pub fn without_hashes(&self) -> Keyspace {
        let mut keyspace = self.clone();
        keyspace.compactions = Arc::default();
        keyspace
    }
}
