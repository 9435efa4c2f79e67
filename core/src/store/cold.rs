//! Cold records: their headers are packed into blocks on the heap, and their values stay in the rows of an mmapped
//! file.
//!
//! A block holds records in revision order, like the file. The next file gets new blocks, which share the headers of
//! the old blocks. So records move between files without an allocation each, and are never in memory twice.
use super::{
    Keyspace, Record,
    header::{HEADERS_PER_BLOCK, PackedHeaders, PackedHeadersBuilder, RecordMeta, RowInfo, SharedKey},
    record::LARGE_VALUE_BYTES,
    shared_keys::SharedKeys,
};
use crate::{SeededBugs, crc32c, seeded};
use alloc::{boxed::Box, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::{fmt, mem};

/// Rows of at least this length span enough pages to benefit from kernel readahead.
const LONG_ROW_BYTES: usize = 16 << 10;
/// The row offset of a record that is not in the file.
const ABSENT_ROW: u32 = u32::MAX;

/// An mmapped file, whose pages the kernel may evict and read again.
#[derive(Clone, Debug, Default)]
pub struct MappedFile {
    /// The mapping for reading single rows, without readahead.
    pub random_access: Bytes,
    /// A mapping of the same file for sequential scans, with kernel readahead.
    pub sequential: Bytes,
}

impl From<Bytes> for MappedFile {
    fn from(bytes: Bytes) -> MappedFile {
        MappedFile { random_access: bytes.clone(), sequential: bytes }
    }
}

pub(super) struct ColdBlock {
    pub headers: PackedHeaders,
    file: Arc<MappedFile>,
    /// The file offset that `row_offsets` are relative to.
    base_offset: usize,
    /// The offset of each record's row, or [`ABSENT_ROW`].
    row_offsets: Box<[u32]>,
    /// The revision of the block's first record that has a row in the file.
    first_revision: (i64, i64),
    /// Seeded bugs only: skip verifying row checksums.
    pub skips_checksums: bool,
}

impl ColdBlock {
    #[inline]
    pub fn row(&self, index: u8, len: usize, sequential: bool) -> &[u8] {
        let file = if sequential || len >= LONG_ROW_BYTES {
            &self.file.sequential
        } else {
            &self.file.random_access
        };
        &file[self.base_offset + self.row_offset(index) as usize..][..len]
    }

    #[inline]
    pub fn row_offset(&self, index: u8) -> u32 {
        self.row_offsets[usize::from(index)]
    }

    pub fn share_value(&self, value: &[u8]) -> Bytes {
        let is_random = self.file.random_access.as_ptr_range().contains(&value.as_ptr());
        if is_random { &self.file.random_access } else { &self.file.sequential }.slice_ref(value)
    }

    fn revision_at(&self, start: u16) -> (i64, i64) {
        self.headers.header_at(start).revision()
    }

    fn record(self: &Arc<ColdBlock>, index: usize) -> Option<Record> {
        (self.row_offsets[index] != ABSENT_ROW)
            .then(|| Record::new_cold(self.clone(), self.headers.header_offsets()[index], index as u8))
    }

    fn find(self: &Arc<ColdBlock>, revision: (i64, i64)) -> Option<Record> {
        if let (true, (main, 0)) = (self.headers.has_consecutive_revisions, revision) {
            return self.record(
                usize::try_from(main - self.headers.base_revision)
                    .ok()
                    .filter(|index| *index < self.row_offsets.len())?,
            );
        }
        self.record(
            self.headers
                .header_offsets()
                .binary_search_by_key(&revision, |start| self.revision_at(*start))
                .ok()?,
        )
    }
}

/// Builds the blocks of cold records for a file while it is written or read. Records must be added in revision order.
#[derive(Default)]
pub struct BlockPacker {
    /// Whether records with small values become cold too.
    packs_small_values: bool,
    bugs: SeededBugs,
    /// Completed blocks. `finish` attaches the mmapped file to them.
    blocks: Vec<ColdBlock>,
    placeholder_file: Arc<MappedFile>,
    /// The headers of the block being built. `pending_offsets` has their row offsets.
    headers: PackedHeadersBuilder,
    pending_offsets: Vec<u64>,
    pub(super) shared_keys: SharedKeys,
    /// The keyspace in which to look up earlier revisions of a key, to share the key's allocation.
    keyspace: Option<Keyspace>,
    /// The old block of the current run of consecutive cold records. `run` has each record's index in that block and
    /// its new file offset.
    old_block: Option<Arc<ColdBlock>>,
    run: Vec<(u8, u64)>,
    record_count: usize,
}

impl fmt::Debug for BlockPacker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Packer({} records)", self.record_count)
    }
}

impl BlockPacker {
    /// Unless `packs_small_values` is set, records with small values stay on the heap.
    pub fn new(packs_small_values: bool) -> BlockPacker {
        BlockPacker { packs_small_values, ..BlockPacker::default() }
    }

    /// Lets the records share their keys with earlier revisions in this keyspace.
    pub fn sharing_keys_with(self, keyspace: Keyspace) -> BlockPacker {
        BlockPacker { keyspace: Some(keyspace), ..self }
    }

    pub fn with_bugs(self, bugs: SeededBugs) -> BlockPacker {
        BlockPacker { bugs, ..self }
    }

    pub(super) fn should_pack(&self, value_len: usize) -> bool {
        self.packs_small_values || value_len >= LARGE_VALUE_BYTES
    }

    /// Adds a record whose encoded `row` is at `offset` in the file.
    pub fn add(&mut self, record: &Record, row: &[u8], offset: u64) {
        if let Some((block, _, index)) = record.block_position() {
            if self.old_block.as_ref().is_none_or(|old_block| !old_block.headers.is_clone_of(&block.headers))
            {
                self.flush_run();
                self.old_block = Some(block.clone());
            }
            self.run.push((index, offset));
            self.record_count += 1;
            return;
        }
        let (key, meta, value_len) = record.decode_header();
        if self.should_pack(value_len) {
            self.flush_run();
            let shared_key = self
                .keyspace
                .as_ref()
                .and_then(|keyspace| self.shared_keys.intern_for_record(record, keyspace));
            self.add_parts(meta, (key, shared_key), value_len, row, offset);
        }
    }

    pub(super) fn add_parts(
        &mut self,
        meta: RecordMeta,
        (key, shared_key): (&[u8], Option<SharedKey>),
        value_len: usize,
        row: &[u8],
        offset: u64,
    ) {
        self.begin_header(offset);
        self.headers.push(
            meta,
            key,
            shared_key,
            RowInfo { checksum: crc32c::checksum(row), len: row.len(), value_len },
        );
        self.record_count += 1;
    }

    fn begin_header(&mut self, offset: u64) {
        // Row offsets must fit in 32 bits, and in a file written by etcd consecutive rows can be far apart.
        let offset_fits = self
            .pending_offsets
            .first()
            .is_none_or(|first| offset.abs_diff(*first) < u64::from(ABSENT_ROW / 2));
        if self.headers.is_full() || !offset_fits {
            self.finish_block();
        }
        self.pending_offsets.push(offset);
    }

    fn finish_block(&mut self) {
        let Some(base_offset) = self.pending_offsets.iter().copied().min() else { return };
        let row_offsets =
            self.pending_offsets.drain(..).map(|offset| (offset - base_offset) as u32).collect();
        let headers = self.headers.finish();
        self.push_block(headers, base_offset, row_offsets);
    }

    /// Flushes the run of records from one old block. Shares that block's headers if most are still needed, and
    /// otherwise copies the needed headers.
    fn flush_run(&mut self) {
        let Some(old_block) = self.old_block.take() else { return };
        let mut run = mem::take(&mut self.run);
        let (first, base_offset) = run[0];
        let offset_fits = run.last().is_some_and(|(_, last)| last - base_offset < u64::from(ABSENT_ROW));
        let starts = old_block.headers.header_offsets();
        let end = |index: usize| {
            starts.get(index + 1).map_or(old_block.headers.bytes.len(), |end| usize::from(*end))
        };
        let needed_bytes: usize = run
            .iter()
            .map(|(index, _)| usize::from(*index))
            .map(|index| end(index) - usize::from(starts[index]))
            .sum();
        let is_large = run.len() >= HEADERS_PER_BLOCK / 8 || needed_bytes >= LONG_ROW_BYTES;
        if offset_fits && is_large && needed_bytes * 8 >= old_block.headers.bytes.len() * 7 {
            self.finish_block();
            let mut row_offsets = alloc::vec![ABSENT_ROW; starts.len()];
            for (index, offset) in run.drain(..) {
                row_offsets[usize::from(index)] = (offset - base_offset) as u32;
                seeded!(
                    (),
                    self.bugs,
                    ColdPlacesKept = {
                        let old_offset = old_block.row_offsets[usize::from(index)]
                            .saturating_sub(old_block.row_offsets[usize::from(first)]);
                        row_offsets[usize::from(index)] = old_offset.min(row_offsets[usize::from(index)]);
                    }
                );
            }
            self.push_block(old_block.headers.clone(), base_offset, row_offsets.into());
        }
        for (index, offset) in run.drain(..) {
            self.begin_header(offset);
            let start = starts[usize::from(index)];
            let header = old_block.headers.header_at(start);
            let (meta, row) = header.decode();
            self.headers.push(meta, header.key, old_block.headers.shared_key(start).cloned(), row);
        }
        self.run = run;
    }

    fn push_block(&mut self, headers: PackedHeaders, base_offset: u64, row_offsets: Box<[u32]>) {
        let first_revision = row_offsets
            .iter()
            .position(|row_offset| *row_offset != ABSENT_ROW)
            .expect("a block has a record");
        let first_revision = headers.header_at(headers.header_offsets()[first_revision]).revision();
        // Saturating is safe: a file whose offsets overflow `usize` cannot be mmapped.
        let base_offset = usize::try_from(base_offset).unwrap_or(usize::MAX);
        let file = self.placeholder_file.clone();
        self.blocks.push(ColdBlock {
            headers,
            file,
            base_offset,
            row_offsets,
            first_revision,
            skips_checksums: false,
        });
    }

    /// Attaches the mmapped `file` that holds the values, and returns the cold records.
    pub fn finish(mut self, file: MappedFile) -> ColdRecords {
        self.flush_run();
        self.finish_block();
        let file = Arc::new(file);
        ColdRecords {
            first_revisions: self.blocks.iter().map(|block| block.first_revision).collect(),
            blocks: self
                .blocks
                .into_iter()
                .map(|block| Arc::new(ColdBlock { file: file.clone(), ..block }))
                .collect(),
            len: self.record_count,
        }
    }
}

/// The records whose values are in one mmapped file.
#[derive(Clone, Default)]
pub struct ColdRecords {
    blocks: Vec<Arc<ColdBlock>>,
    /// The first revision of each block, ascending.
    first_revisions: Vec<(i64, i64)>,
    len: usize,
}

impl fmt::Debug for ColdRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ColdRecords({})", self.len)
    }
}

impl ColdRecords {
    /// A placeholder for `len` records in a replay, which keeps all values on the heap.
    pub(crate) fn placeholder(len: usize) -> ColdRecords {
        ColdRecords { len, ..ColdRecords::default() }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The first and last revision in the blocks. The last may belong to a record that is absent from the file.
    pub(super) fn revision_bounds(&self) -> Option<[(i64, i64); 2]> {
        let last = self.blocks.last()?;
        Some([*self.first_revisions.first()?, last.revision_at(*last.headers.header_offsets().last()?)])
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Record> {
        self.blocks
            .iter()
            .flat_map(|block| (0..block.row_offsets.len()).filter_map(|index| block.record(index)))
    }

    /// Returns the copy of `record` whose value is in this file, if there is one.
    pub(super) fn cold_copy_of(&self, record: &Record) -> Option<Record> {
        // Fast path for shared headers: avoid reading the record's header, which would likely miss the CPU cache.
        if let Some((old_block, header_offset, index)) = record.block_position()
            && let Some(new) = self
                .block_of(old_block.first_revision)
                .filter(|new| new.headers.is_clone_of(&old_block.headers))
            && new.row_offsets[usize::from(index)] != ABSENT_ROW
        {
            return Some(Record::new_cold(new.clone(), header_offset, index));
        }
        let revision = record.revision();
        self.block_of(revision)?.find(revision)
    }

    fn block_of(&self, revision: (i64, i64)) -> Option<&Arc<ColdBlock>> {
        self.blocks.get(self.first_revisions.partition_point(|first| *first <= revision).checked_sub(1)?)
    }

    /// Seeded bugs only: disables row checksums. The rows of records that fail `is_retained` are wrongly assigned to
    /// the following records.
    pub(super) fn disable_checksums(&mut self, is_retained: impl Fn((i64, i64)) -> bool) {
        for block in self.blocks.iter_mut().filter_map(Arc::get_mut) {
            block.skips_checksums = true;
            let stored = (0..block.row_offsets.len()).filter(|index| block.row_offsets[*index] != ABSENT_ROW);
            let retained = stored
                .clone()
                .filter(|index| is_retained(block.revision_at(block.headers.header_offsets()[*index])));
            let moves: Vec<(usize, u32)> =
                retained.zip(stored.map(|index| block.row_offsets[index])).collect();
            for (index, row_offset) in moves {
                block.row_offsets[index] = row_offset;
            }
        }
    }
}
