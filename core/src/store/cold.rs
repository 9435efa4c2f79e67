//! Cold records: their headers are packed into blocks on the heap, and their values stay in the rows of an mmapped
//! file.
//!
//! A block holds records in revision order, and never changes. Every reference to a value keeps its block alive, so
//! the blocks tell which rows of the file may still be read.

use super::{
    Keyspace, Record,
    header::{PackedHeaders, PackedHeadersBuilder, RecordMeta, RowInfo, SharedKey},
    key_table::{KeyPool, POOL_BLOCKS},
    record::LARGE_VALUE_BYTES,
    shared_keys::SharedKeys,
};
use crate::crc32c;
use alloc::{boxed::Box, collections::VecDeque, sync::Arc, vec, vec::Vec};
use bytes::Bytes;
use core::{fmt, ops::Range};

// Not in `Limits`: a scenario exceeds the real value.
/// Rows of at least this length span enough pages to benefit from kernel readahead.
const LONG_ROW_BYTES: usize = 16 << 10;
// Not in `Limits`: an estimate, which is compared with a limit.
/// The heap bytes of a cold record with all its numbers, but without its key.
const TYPICAL_HEADER_BYTES: u64 = 27;

/// The file offsets of a block's rows. Most rows are close to each other, so that their distances take few bytes.
#[derive(Clone)]
struct RowOffsets {
    lowest: u64,
    /// Little-endian numbers of `width` bytes, padded so that each can be read as 8 bytes.
    distances: Box<[u8]>,
    width: u8,
}

impl RowOffsets {
    fn new(offsets: &[u64]) -> RowOffsets {
        let lowest = offsets.iter().copied().min().unwrap_or(0);
        let bits = offsets.iter().fold(0, |bits, offset| bits | (offset - lowest));
        let width = (u64::BITS - bits.leading_zeros()).div_ceil(8) as usize;
        let mut distances = vec![0; offsets.len().saturating_sub(1) * width + 8];
        for (nth, offset) in offsets.iter().enumerate() {
            distances[nth * width..][..8].copy_from_slice(&(offset - lowest).to_le_bytes());
        }
        RowOffsets { lowest, distances: distances.into(), width: width as u8 }
    }

    #[inline]
    fn get(&self, index: u8) -> u64 {
        let bytes = self.distances[usize::from(index) * usize::from(self.width)..].first_chunk();
        let mask = u64::MAX.unbounded_shl(8 * u32::from(self.width));
        self.lowest + (u64::from_le_bytes(*bytes.expect("the distances are padded")) & !mask)
    }
}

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

#[derive(Clone)]
pub(super) struct ColdBlock {
    pub headers: PackedHeaders,
    pub file: Arc<MappedFile>,
    row_offsets: RowOffsets,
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
        &file[self.row_offset(index) as usize..][..len]
    }

    #[inline]
    pub fn row_offset(&self, index: u8) -> u64 {
        self.row_offsets.get(index)
    }

    pub fn len(&self) -> u8 {
        self.headers.header_offsets().len() as u8
    }

    fn header_offset(&self, index: u8) -> u16 {
        self.headers.header_offsets()[usize::from(index)]
    }

    #[inline]
    pub fn record(block: &Arc<ColdBlock>, index: u8) -> Record {
        Record::new_cold(block.clone(), block.header_offset(index), index)
    }

    /// How many of the records at `indices` precede `revision`.
    pub fn count_before(&self, indices: Range<u8>, revision: (i64, i64)) -> u8 {
        let offsets = &self.headers.header_offsets()[indices.start.into()..indices.end.into()];
        offsets.partition_point(|offset| self.headers.header_at(*offset).revision() < revision) as u8
    }

    pub fn revision(&self, index: u8) -> (i64, i64) {
        self.headers.header_at(self.header_offset(index)).revision()
    }
}

/// Builds the blocks of cold records for a file. Records must be added in revision order.
#[derive(Default)]
pub struct BlockPacker {
    /// Whether records with small values become cold too.
    packs_small_values: bool,
    blocks: Vec<(PackedHeaders, RowOffsets)>,
    /// The shared keys of the last blocks, which have no table yet.
    keys: KeyPool,
    /// A pool would save nothing.
    has_distinct_keys: bool,
    /// The block being built.
    headers: PackedHeadersBuilder,
    row_offsets: Vec<u64>,
    /// Roughly the heap that the new blocks take.
    pub(super) bytes: u64,
    pub(super) shared_keys: SharedKeys,
    /// The keyspace in which to look up earlier revisions of a key, to share the key's allocation.
    keyspace: Option<Keyspace>,
}

impl fmt::Debug for BlockPacker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Not simulated: debug output, which only failure messages use.
        write!(f, "Packer({} blocks)", self.blocks.len())
    }
}

impl BlockPacker {
    /// Unless `packs_small_values` is set, records with small values stay on the heap.
    pub fn new(packs_small_values: bool) -> BlockPacker {
        BlockPacker { packs_small_values, ..BlockPacker::default() }
    }

    /// For the tombstones of one revision. They have no values, so they need no file.
    pub(super) fn for_tombstones() -> BlockPacker {
        BlockPacker { has_distinct_keys: true, ..BlockPacker::new(true) }
    }

    /// Lets the records share their keys with earlier revisions in this keyspace.
    pub fn sharing_keys_with(self, keyspace: Keyspace) -> BlockPacker {
        BlockPacker { keyspace: Some(keyspace), ..self }
    }

    pub(super) fn should_pack(&self, value_len: usize) -> bool {
        self.packs_small_values || value_len >= LARGE_VALUE_BYTES
    }

    /// Adds a record whose encoded `row` is at `offset` in the file.
    pub fn add(&mut self, record: &Record, row: &[u8], offset: u64) {
        if let Some((block, _, index)) = record.block_position() {
            return self.add_cold(block, index, offset);
        }
        let (key, meta, value_len) = record.decode_header();
        if self.should_pack(value_len) {
            let shared_key = self
                .keyspace
                .as_ref()
                .and_then(|keyspace| self.shared_keys.intern_for_record(record, keyspace));
            self.add_parts(meta, (key, shared_key), value_len, row, offset);
        }
    }

    pub(super) fn add_cold(&mut self, block: &ColdBlock, index: u8, offset: u64) {
        let start = block.header_offset(index);
        let header = block.headers.header_at(start);
        self.begin_header(header.key, offset);
        let (meta, row) = header.decode();
        self.headers.push(meta, header.key, block.headers.shared_key(start).cloned(), row);
    }

    pub(super) fn add_parts(
        &mut self,
        meta: RecordMeta,
        (key, shared_key): (&[u8], Option<SharedKey>),
        value_len: usize,
        row: &[u8],
        offset: u64,
    ) {
        self.begin_header(key, offset);
        self.headers.push(meta, key, shared_key, RowInfo { checksum: crc32c::checksum(row), value_len });
    }

    fn begin_header(&mut self, key: &[u8], offset: u64) {
        self.bytes += TYPICAL_HEADER_BYTES + key.len() as u64;
        if self.headers.is_full() {
            self.finish_block();
        }
        self.row_offsets.push(offset);
    }

    pub(super) fn finish_block(&mut self) {
        if !self.row_offsets.is_empty() {
            let pool = (!self.has_distinct_keys).then_some(&mut self.keys);
            self.blocks.push((self.headers.finish(pool), RowOffsets::new(&self.row_offsets)));
            self.row_offsets.clear();
        }
        // Not simulated: a pool that fills up, which takes `POOL_BLOCKS` blocks in one packer.
        if self.keys.block_count() == POOL_BLOCKS {
            self.make_key_tables();
        }
    }

    fn make_key_tables(&mut self) {
        let first = self.blocks.len() - self.keys.block_count();
        let tables = core::mem::take(&mut self.keys).into_tables();
        self.blocks[first..].iter_mut().zip(tables).for_each(|((headers, _), keys)| headers.set_keys(keys));
    }

    /// Attaches the mmapped `file` that holds the values, and returns the cold records.
    pub fn finish(mut self, file: MappedFile) -> ColdRecords {
        self.finish_block();
        self.make_key_tables();
        let file = Arc::new(file);
        ColdRecords::of(self.blocks.into_iter().map(|(headers, row_offsets)| {
            Arc::new(ColdBlock { headers, file: file.clone(), row_offsets, skips_checksums: false })
        }))
    }
}

/// Yields records whose values are in an mmapped file, in revision order.
#[derive(Clone, Default)]
pub struct ColdRecords {
    pub(super) blocks: VecDeque<Arc<ColdBlock>>,
    /// The next record of the first block.
    index: u8,
    len: usize,
}

impl Iterator for ColdRecords {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        let block = self.blocks.front()?;
        let record = ColdBlock::record(block, self.index);
        (self.index, self.len) = (self.index + 1, self.len - 1);
        if self.index == block.len() {
            self.index = 0;
            self.blocks.pop_front();
        }
        Some(record)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

impl ExactSizeIterator for ColdRecords {}

impl ColdRecords {
    pub(super) fn of(blocks: impl Iterator<Item = Arc<ColdBlock>>) -> ColdRecords {
        let blocks = VecDeque::from_iter(blocks);
        ColdRecords { len: blocks.iter().map(|block| usize::from(block.len())).sum(), index: 0, blocks }
    }

    /// Seeded bugs only: disables row checksums. The rows of records that fail `is_retained` are wrongly assigned to
    /// the following records.
    pub(super) fn disable_checksums(&mut self, is_retained: impl Fn((i64, i64)) -> bool) {
        // Not simulated: this function; only seeded bugs call it.
        for block in self.blocks.iter_mut().map(Arc::make_mut) {
            block.skips_checksums = true;
            let mut offsets = Vec::from_iter((0..block.len()).map(|index| block.row_offset(index)));
            for (index, nth) in (0..block.len()).filter(|index| is_retained(block.revision(*index))).zip(0..)
            {
                offsets[usize::from(index)] = block.row_offset(nth);
            }
            block.row_offsets = RowOffsets::new(&offsets);
        }
    }
}
