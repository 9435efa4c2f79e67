//! Neighbours in a block of cold records share one list entry, which takes no more memory than a single record.
use super::{Record, RecordRef, cold::ColdBlock};
use alloc::{borrow::Cow, sync::Arc, vec::Vec};
use core::ops::Range;

pub(super) type Revision = (i64, i64);

/// A record, and the `len - 1` records after it in its block.
#[derive(Clone, Debug)]
pub(super) struct Span {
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

    /// How many records of the span of `len` that begins with this record precede `revision`.
    pub(super) fn count_before(&self, len: u8, revision: Revision) -> u8 {
        match self.block_position() {
            Some((block, _, index)) => block.count_before(index..index + len, revision),
            None => u8::from(self.revision() < revision),
        }
    }
}

impl Span {
    /// The records at these distances from `first`, if any.
    pub fn part(first: &Record, distances: Range<u8>) -> Option<Span> {
        let len = distances.end.checked_sub(distances.start).filter(|len| *len > 0)?;
        Some(Span { first: first.successor(distances.start).into_owned(), len })
    }

    /// Adds `record` to the `open` span, or begins a new one and returns the old.
    pub fn push(open: &mut Option<Span>, record: Record) -> Option<Span> {
        if let Some(span) = open
            && span.is_followed_by(&record)
        {
            span.len += 1;
            return None;
        }
        open.replace(Span { first: record, len: 1 })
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
pub struct RecordList(Vec<Span>);

impl RecordList {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = RecordRef<'_>> {
        self.0.iter().flat_map(|span| (0..span.len).map(|distance| span.first.successor(distance)))
    }

    pub(super) fn push(&mut self, record: Record) {
        let mut last = self.0.pop();
        self.0.extend(Span::push(&mut last, record).into_iter().chain(last));
    }

    /// Takes the records for which `is_taken` holds, which must precede all others.
    pub(super) fn take_leading(&mut self, is_taken: impl Fn(&Record) -> bool) -> RecordList {
        let mut rest = self.0.split_off(self.0.partition_point(|span| is_taken(&span.first)));
        if let Some(Span { first, len }) = self.0.last_mut() {
            let taken = (1..*len).find(|distance| !is_taken(&first.successor(*distance))).unwrap_or(*len);
            rest.splice(..0, Span::part(first, taken..*len));
            *len = taken;
        }
        RecordList(core::mem::replace(&mut self.0, rest))
    }
}
