//! Cold records: their heads are packed side by side in blocks, and their values are in the rows of a mapped file.
//!
//! A block holds records in the order of their revisions, as the file does. The next file gets new blocks, which share
//! the heads of the old ones. So a million records move without an allocation each, and never are in memory twice.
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

/// A row of this length has so many pages that the system should read ahead.
const LONG_ROW: usize = 16 << 10;
/// The place of a record that the file does not have.
const ABSENT: u32 = u32::MAX;

/// A file in memory that the system can drop and read again.
#[derive(Clone, Debug, Default)]
pub struct MappedFile {
    /// For single rows. The system may read no more than is used.
    pub at_random: Bytes,
    /// The same bytes for reading from the beginning to the end. The system reads ahead.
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
    /// The offset in the file from which `places` count.
    base: usize,
    /// The offset of each record's row, or [`ABSENT`].
    places: Box<[u32]>,
    /// The revision of the first record that is not absent.
    first: (i64, i64),
    /// For seeded bugs: rows are not verified.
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

/// Makes the blocks of a file while it is written or read. Takes the records in the order of their revisions.
#[derive(Default)]
pub struct Packer {
    /// Small values become cold, too.
    takes_all: bool,
    bugs: SeededBugs,
    /// They have no file yet.
    blocks: Vec<Block>,
    no_file: Arc<MappedFile>,
    /// The block that is being filled: heads, and the offset of each row.
    heads: HeadsBuilder,
    open: Vec<u64>,
    pub(super) keys: SharedKeys,
    /// The keyspace of the records, in which earlier revisions of their keys are found.
    keyspace: Option<Keyspace>,
    /// Cold records that follow each other in one old block, with their numbers there and their new offsets.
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
    /// Unless it `takes_all`, hot records with small values stay as they are.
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

    /// The file has this row of the record at this offset.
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
        // The pages of a file that etcd wrote are in any order.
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

    /// Shares the heads of the old block if most of them are still needed, else copies those.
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
        // A file with such an offset cannot be mapped.
        let base = usize::try_from(base).unwrap_or(usize::MAX);
        let file = self.no_file.clone();
        self.blocks.push(Block { heads, file, base, places, first, is_trusted: false });
    }

    /// The records, with their values in this file.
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

/// The cold records of one file.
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
    /// Stands for so many records in a replay, which keeps all values on the heap.
    pub(crate) fn absent(len: usize) -> ColdRecords {
        ColdRecords { len, ..ColdRecords::default() }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The revisions of the first and the last record, or of an absent one behind it.
    pub(super) fn span(&self) -> Option<[(i64, i64); 2]> {
        let last = self.blocks.last()?;
        Some([*self.firsts.first()?, last.revision_at(*last.heads.starts().last()?)])
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Record> {
        self.blocks.iter().flat_map(|block| (0..block.places.len()).filter_map(|nth| block.record(nth)))
    }

    /// The same record with its value in this file.
    pub(super) fn equal_to(&self, record: &Record) -> Option<Record> {
        // The head of a cold record is far away in memory, and mostly not needed.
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

    /// For seeded bugs: rows are not verified. Records that `is_left` rejects pass their rows on to the next ones.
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
