//! Neighbours in a block of cold records share one list entry, which takes no more memory than a single record.
use super::{Record, RecordRef, Revision, cold::ColdBlock};
use alloc::{borrow::Cow, sync::Arc, vec::Vec};
use core::ops::Range;

/// A record, and the `len - 1` records after it in its block.
#[derive(Clone, Debug)]
pub(super) struct BlockSlice {
    pub first: Record,
    pub len: u8,
}

impl Record {
    /// The record `distance` places after this one in its block.
    #[inline]
    pub(super) fn successor(&self, distance: u8) -> RecordRef<'_> {
        match self.block_position().filter(|_| distance > 0) {
            Some((block, _, index)) => Cow::Owned(ColdBlock::record(block, index + distance)),
            None => Cow::Borrowed(self),
        }
    }

    /// How many records of the slice of `len` that begins with this record precede `revision`.
    pub(super) fn count_before(&self, len: u8, revision: Revision) -> u8 {
        match self.block_position() {
            Some((block, _, index)) => block.count_before(index..index + len, revision),
            None => u8::from(self.revision() < revision),
        }
    }
}

impl BlockSlice {
    /// The records at these distances from `first`, if any.
    pub fn part(first: &Record, distances: Range<u8>) -> Option<BlockSlice> {
        let len = distances.end.checked_sub(distances.start).filter(|len| *len > 0)?;
        Some(BlockSlice { first: first.successor(distances.start).into_owned(), len })
    }

    /// Joins `open` and `records` into as few slices as possible.
    pub fn group(
        mut open: Option<BlockSlice>,
        records: impl IntoIterator<Item = Record>,
    ) -> impl Iterator<Item = BlockSlice> {
        let mut records = records.into_iter();
        core::iter::from_fn(move || {
            records.find_map(|record| BlockSlice::push(&mut open, record)).or_else(|| open.take())
        })
    }

    /// Adds `record` to the `open` slice, or begins a new one and returns the old.
    fn push(open: &mut Option<BlockSlice>, record: Record) -> Option<BlockSlice> {
        if let Some(slice) = open
            && slice.is_followed_by(&record)
        {
            slice.len += 1;
            return None;
        }
        open.replace(BlockSlice { first: record, len: 1 })
    }

    fn is_followed_by(&self, record: &Record) -> bool {
        let positions = self.first.block_position().zip(record.block_position());
        positions.is_some_and(|((ours, _, first), (theirs, _, index))| {
            Arc::ptr_eq(ours, theirs) && first + self.len == index
        })
    }
}

/// A list of records in any order, which is small if most of them follow their neighbours.
#[derive(Clone, Debug, Default)]
pub struct RecordList(Vec<BlockSlice>);

impl RecordList {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = RecordRef<'_>> {
        self.0.iter().flat_map(|slice| (0..slice.len).map(|distance| slice.first.successor(distance)))
    }

    pub(super) fn push(&mut self, record: Record) {
        let last = self.0.pop();
        self.0.extend(BlockSlice::group(last, [record]));
    }

    /// Takes the records for which `is_taken` holds, which must precede all others.
    pub(super) fn take_leading(&mut self, is_taken: impl Fn(&Record) -> bool) -> RecordList {
        let mut rest = self.0.split_off(self.0.partition_point(|slice| is_taken(&slice.first)));
        if let Some(BlockSlice { first, len }) = self.0.last_mut() {
            let taken = (1..*len).find(|distance| !is_taken(&first.successor(*distance))).unwrap_or(*len);
            rest.splice(..0, BlockSlice::part(first, taken..*len));
            *len = taken;
        }
        RecordList(core::mem::replace(&mut self.0, rest))
    }
}
