//! Cold records: their headers are packed into blocks on the heap, and their values stay in the rows of an mmapped
//! file.
//!
//! A block holds records in revision order, like the file. The next file gets new blocks, which share the headers of
//! the old blocks. So records move between files without an allocation each, and are never in memory twice.
use super::{
    Keyspace, Record,
    head::{HEADS, Heads, HeadsBuilder, Meta, RowFacts, SharedKey},
    record::LARGE,
    shared_keys::SharedKeys,
};
use crate::{SeededBug, SeededBugs, crc32c};
use alloc::{boxed::Box, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::{fmt, mem};

/// Rows of at least this length span enough pages to benefit from kernel readahead.
const LONG_ROW: usize = 16 << 10;
/// The row offset of a record that is not in the file.
const ABSENT: u32 = u32::MAX;

/// An mmapped file, whose pages the kernel may evict and read again.
#[derive(Clone, Debug, Default)]
pub struct MappedFile {
    /// The mapping for reading single rows, without readahead.
    pub at_random: Bytes,
    /// A mapping of the same file for sequential scans, with kernel readahead.
    pub in_order: Bytes,
}

impl From<Bytes> for MappedFile {
    fn from(bytes: Bytes) -> MappedFile {
        MappedFile { at_random: bytes.clone(), in_order: bytes }
    }
}

pub(super) struct Block {
    pub heads: Heads,
    file: Arc<MappedFile>,
    /// The file offset that `row_offsets` are relative to.
    base: usize,
    /// The offset of each record's row, or [`ABSENT_ROW`].
    places: Box<[u32]>,
    /// The revision of the block's first record that has a row in the file.
    first: (i64, i64),
    /// Seeded bugs only: skip verifying row checksums.
    pub is_trusted: bool,
}

impl Block {
    #[inline]
    pub fn row(&self, nth: u8, len: usize, in_order: bool) -> &[u8] {
        let file = if in_order || len >= LONG_ROW { &self.file.in_order } else { &self.file.at_random };
        &file[self.base + self.place(nth) as usize..][..len]
    }

    #[inline]
    pub fn place(&self, nth: u8) -> u32 {
        self.places[usize::from(nth)]
    }

    pub fn share(&self, value: &[u8]) -> Bytes {
        let is_random = self.file.at_random.as_ptr_range().contains(&value.as_ptr());
        if is_random { &self.file.at_random } else { &self.file.in_order }.slice_ref(value)
    }

    fn revision_at(&self, start: u16) -> (i64, i64) {
        self.heads.at(start).revision()
    }

    fn record(self: &Arc<Block>, nth: usize) -> Option<Record> {
        (self.places[nth] != ABSENT).then(|| Record::cold(self.clone(), self.heads.starts()[nth], nth as u8))
    }

    fn find(self: &Arc<Block>, revision: (i64, i64)) -> Option<Record> {
        if let (true, (main, 0)) = (self.heads.is_dense, revision) {
            return self.record(
                usize::try_from(main - self.heads.base).ok().filter(|nth| *nth < self.places.len())?,
            );
        }
        self.record(
            self.heads.starts().binary_search_by_key(&revision, |start| self.revision_at(*start)).ok()?,
        )
    }
}

/// Builds the blocks of cold records for a file while it is written or read. Records must be added in revision order.
#[derive(Default)]
pub struct Packer {
    /// Whether records with small values become cold too.
    takes_all: bool,
    bugs: SeededBugs,
    /// Completed blocks. `finish` attaches the mmapped file to them.
    blocks: Vec<Block>,
    no_file: Arc<MappedFile>,
    /// The headers of the block being built. `pending_offsets` has their row offsets.
    heads: HeadsBuilder,
    open: Vec<u64>,
    pub(super) keys: SharedKeys,
    /// The keyspace in which to look up earlier revisions of a key, to share the key's allocation.
    keyspace: Option<Keyspace>,
    /// The old block of the current run of consecutive cold records. `run` has each record's index in that block and
    /// its new file offset.
    old: Option<Arc<Block>>,
    run: Vec<(u8, u64)>,
    records: usize,
}

impl fmt::Debug for Packer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Packer({} records)", self.records)
    }
}

impl Packer {
    /// Unless `packs_small_values` is set, records with small values stay on the heap.
    pub fn new(takes_all: bool) -> Packer {
        Packer { takes_all, ..Packer::default() }
    }

    /// Lets the records share their keys with earlier revisions in this keyspace.
    pub fn sharing_keys_with(self, keyspace: Keyspace) -> Packer {
        Packer { keyspace: Some(keyspace), ..self }
    }

    pub fn with_bugs(self, bugs: SeededBugs) -> Packer {
        Packer { bugs, ..self }
    }

    pub(super) fn takes(&self, value_len: usize) -> bool {
        self.takes_all || value_len >= LARGE
    }

    /// Adds a record whose encoded `row` is at `offset` in the file.
    pub fn add(&mut self, record: &Record, row: &[u8], offset: u64) {
        if let Some((block, _, nth)) = record.in_block() {
            if self.old.as_ref().is_none_or(|old| !old.heads.is_clone_of(&block.heads)) {
                self.end_run();
                self.old = Some(block.clone());
            }
            self.run.push((nth, offset));
            self.records += 1;
            return;
        }
        let (key, meta, value_len) = record.parts();
        if self.takes(value_len) {
            self.end_run();
            let shared = self.keyspace.as_ref().and_then(|keyspace| self.keys.of_record(record, keyspace));
            self.add_parts(meta, (key, shared), value_len, row, offset);
        }
    }

    pub(super) fn add_parts(
        &mut self,
        meta: Meta,
        (key, shared): (&[u8], Option<SharedKey>),
        value_len: usize,
        row: &[u8],
        offset: u64,
    ) {
        self.begin_head(offset);
        self.heads.push(meta, key, shared, RowFacts { sum: crc32c::of(row), len: row.len(), value_len });
        self.records += 1;
    }

    fn begin_head(&mut self, offset: u64) {
        // Row offsets must fit in 32 bits, and in a file written by etcd consecutive rows can be far apart.
        let is_near = self.open.first().is_none_or(|first| offset.abs_diff(*first) < u64::from(ABSENT / 2));
        if self.heads.is_full() || !is_near {
            self.close();
        }
        self.open.push(offset);
    }

    fn close(&mut self) {
        let Some(base) = self.open.iter().copied().min() else { return };
        let places = self.open.drain(..).map(|offset| (offset - base) as u32).collect();
        let heads = self.heads.take();
        self.push(heads, base, places);
    }

    /// Flushes the run of records from one old block. Shares that block's headers if most are still needed, and
    /// otherwise copies the needed headers.
    fn end_run(&mut self) {
        let Some(old) = self.old.take() else { return };
        let mut run = mem::take(&mut self.run);
        let (first, base) = run[0];
        let is_near = run.last().is_some_and(|(_, last)| last - base < u64::from(ABSENT));
        let starts = old.heads.starts();
        let end = |nth: usize| starts.get(nth + 1).map_or(old.heads.bytes.len(), |end| usize::from(*end));
        let needed: usize =
            run.iter().map(|(nth, _)| usize::from(*nth)).map(|nth| end(nth) - usize::from(starts[nth])).sum();
        let is_large = run.len() >= HEADS / 8 || needed >= LONG_ROW;
        if is_near && is_large && needed * 8 >= old.heads.bytes.len() * 7 {
            self.close();
            let mut places = alloc::vec![ABSENT; starts.len()];
            for (nth, offset) in run.drain(..) {
                places[usize::from(nth)] = (offset - base) as u32;
                if self.bugs.has(SeededBug::ColdPlacesKept) {
                    let kept = old.places[usize::from(nth)].saturating_sub(old.places[usize::from(first)]);
                    places[usize::from(nth)] = kept.min(places[usize::from(nth)]);
                }
            }
            self.push(old.heads.clone(), base, places.into());
        }
        for (nth, offset) in run.drain(..) {
            self.begin_head(offset);
            let start = starts[usize::from(nth)];
            let head = old.heads.at(start);
            let (meta, row) = head.decode();
            self.heads.push(meta, head.key, old.heads.shared_key(start).cloned(), row);
        }
        self.run = run;
    }

    fn push(&mut self, heads: Heads, base: u64, places: Box<[u32]>) {
        let first = places.iter().position(|place| *place != ABSENT).expect("a block has a record");
        let first = heads.at(heads.starts()[first]).revision();
        // Saturating is safe: a file whose offsets overflow `usize` cannot be mmapped.
        let base = usize::try_from(base).unwrap_or(usize::MAX);
        let file = self.no_file.clone();
        self.blocks.push(Block { heads, file, base, places, first, is_trusted: false });
    }

    /// Attaches the mmapped `file` that holds the values, and returns the cold records.
    pub fn finish(mut self, file: MappedFile) -> ColdRecords {
        self.end_run();
        self.close();
        let file = Arc::new(file);
        ColdRecords {
            firsts: self.blocks.iter().map(|block| block.first).collect(),
            blocks: self
                .blocks
                .into_iter()
                .map(|block| Arc::new(Block { file: file.clone(), ..block }))
                .collect(),
            len: self.records,
        }
    }
}

/// The records whose values are in one mmapped file.
#[derive(Clone, Default)]
pub struct ColdRecords {
    blocks: Vec<Arc<Block>>,
    /// The first revision of each block, ascending.
    firsts: Vec<(i64, i64)>,
    len: usize,
}

impl fmt::Debug for ColdRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ColdRecords({})", self.len)
    }
}

impl ColdRecords {
    /// A placeholder for `len` records in a replay, which keeps all values on the heap.
    pub(crate) fn absent(len: usize) -> ColdRecords {
        ColdRecords { len, ..ColdRecords::default() }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The first and last revision in the blocks. The last may belong to a record that is absent from the file.
    pub(super) fn span(&self) -> Option<[(i64, i64); 2]> {
        let last = self.blocks.last()?;
        Some([*self.firsts.first()?, last.revision_at(*last.heads.starts().last()?)])
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Record> {
        self.blocks.iter().flat_map(|block| (0..block.places.len()).filter_map(|nth| block.record(nth)))
    }

    /// Returns the copy of `record` whose value is in this file, if there is one.
    pub(super) fn equal_to(&self, record: &Record) -> Option<Record> {
        // Fast path for shared headers: avoid reading the record's header, which would likely miss the CPU cache.
        if let Some((old, at, nth)) = record.in_block()
            && let Some(new) = self.block_of(old.first).filter(|new| new.heads.is_clone_of(&old.heads))
            && new.places[usize::from(nth)] != ABSENT
        {
            return Some(Record::cold(new.clone(), at, nth));
        }
        let revision = record.revision();
        self.block_of(revision)?.find(revision)
    }

    fn block_of(&self, revision: (i64, i64)) -> Option<&Arc<Block>> {
        self.blocks.get(self.firsts.partition_point(|first| *first <= revision).checked_sub(1)?)
    }

    /// Seeded bugs only: disables row checksums. The rows of records that fail `is_retained` are wrongly assigned to
    /// the following records.
    pub(super) fn trust(&mut self, is_left: impl Fn((i64, i64)) -> bool) {
        for block in self.blocks.iter_mut().filter_map(Arc::get_mut) {
            block.is_trusted = true;
            let stored = (0..block.places.len()).filter(|nth| block.places[*nth] != ABSENT);
            let left = stored.clone().filter(|nth| is_left(block.revision_at(block.heads.starts()[*nth])));
            let moves: Vec<(usize, u32)> = left.zip(stored.map(|nth| block.places[nth])).collect();
            for (nth, place) in moves {
                block.places[nth] = place;
            }
        }
    }
}
