//! Every stored record in the order of revisions, with one tree entry for each [`Span`].
use super::{
    Record, RecordRef,
    order::ByRevision,
    span::{Revision, Span},
    tree::{Counted, Iter, Tree},
};
use crate::meter;
use core::ops::Range;

#[derive(Clone, Default)]
pub(super) struct ChangeLog(Tree<ByRevision, SpanLen>);

#[derive(Clone, Copy)]
struct SpanLen(u8);

impl Counted for SpanLen {
    fn weight(&self) -> usize {
        self.0.into()
    }
}

/// The first possible revision after this one.
pub(super) fn after((main, sub): Revision) -> Revision {
    (main, sub + 1)
}

fn before(revision: Revision) -> impl Fn(&ByRevision) -> bool {
    move |entry| entry.0.revision() < revision
}

impl ChangeLog {
    pub fn from_sorted(mut records: impl Iterator<Item = Record>) -> ChangeLog {
        let mut open = None;
        ChangeLog(Tree::from_sorted(core::iter::from_fn(|| {
            let span = records.find_map(|record| Span::push(&mut open, record)).or_else(|| open.take())?;
            Some((ByRevision(span.first), SpanLen(span.len)))
        })))
    }

    pub fn len(&self) -> usize {
        self.0.counted_len()
    }

    pub fn span_count(&self) -> usize {
        self.0.len()
    }

    /// The first record of each span. These include all hot records.
    pub fn span_starts(&self) -> impl Iterator<Item = &Record> {
        self.0.iter().map(|(entry, _)| &entry.0)
    }

    pub fn get(&self, revision: Revision) -> Option<RecordRef<'_>> {
        let (ByRevision(first), SpanLen(len)) = self.0.floor(before(after(revision)))?;
        let distance = first.count_before(*len, revision);
        (distance < *len).then(|| first.successor(distance)).filter(|record| record.revision() == revision)
    }

    /// The number of records before `revision`.
    pub fn position(&self, revision: Revision) -> usize {
        let surplus = meter::unmetered(|| self.0.floor(before(revision)))
            .map_or(0, |(ByRevision(first), SpanLen(len))| len - first.count_before(*len, revision));
        self.0.rank_counted(before(revision)) - usize::from(surplus)
    }

    pub fn iter(&self) -> Changes<'_> {
        self.at_positions(0..self.len())
    }

    pub fn since(&self, revision: Revision) -> Changes<'_> {
        self.at_positions(self.position(revision)..self.len())
    }

    pub fn between(&self, revisions: Range<Revision>) -> Changes<'_> {
        self.at_positions(self.position(revisions.start)..self.position(revisions.end))
    }

    pub fn at_positions(&self, positions: Range<usize>) -> Changes<'_> {
        let (rank, skipped) = self.0.locate_weight(positions.start);
        Changes { spans: self.0.range_by_rank(rank..self.0.len()), span: None, skipped, len: positions.len() }
    }

    /// Appends records that are newer than all others.
    pub fn append(&mut self, records: impl IntoIterator<Item = Record>) {
        self.insert(None, records);
    }

    /// Puts `records`, which must be sorted and within `revisions`, in the place of all records there.
    pub fn replace(&mut self, revisions: Range<Revision>, records: impl IntoIterator<Item = Record>) {
        let Range { start, end } = revisions;
        // The caller has paid for finding these records.
        let (head, tail, count) = meter::unmetered(|| {
            let head = self.0.floor(before(start)).filter(|(entry, _)| entry.0.is_cold());
            let tail = self.0.floor(before(end));
            (
                head.and_then(|(ByRevision(first), len)| {
                    Span::part(first, 0..first.count_before(len.0, start))
                }),
                tail.and_then(|(ByRevision(first), len)| {
                    Span::part(first, first.count_before(len.0, end)..len.0)
                }),
                self.0.rank(before(end)) - self.0.rank(before(start)),
            )
        });
        self.0.remove_before(before(end), count);
        meter::unmetered(|| {
            self.insert(head, records);
            self.insert(tail, []);
        });
    }

    fn insert(&mut self, mut open: Option<Span>, records: impl IntoIterator<Item = Record>) {
        let mut records = records.into_iter();
        while let Some(span) =
            records.find_map(|record| Span::push(&mut open, record)).or_else(|| open.take())
        {
            self.0.insert(ByRevision(span.first), SpanLen(span.len));
        }
    }
}

/// Iterates over a part of the change log.
#[derive(Clone)]
pub(super) struct Changes<'a> {
    spans: Iter<'a, ByRevision, SpanLen>,
    /// The first record and the length of the current span.
    span: Option<(&'a Record, usize)>,
    /// The position of the next record, from the start of the current span.
    skipped: usize,
    len: usize,
}

impl<'a> Iterator for Changes<'a> {
    type Item = RecordRef<'a>;

    #[inline]
    fn next(&mut self) -> Option<RecordRef<'a>> {
        self.len = self.len.checked_sub(1)?;
        if self.span.is_some_and(|(_, len)| self.skipped < len) {
            meter::records(1);
        }
        loop {
            match self.span {
                Some((first, len)) if self.skipped < len => {
                    self.skipped += 1;
                    return Some(first.successor(self.skipped as u8 - 1));
                }
                passed => self.skipped -= passed.map_or(0, |(_, len)| len),
            }
            let (ByRevision(first), len) = self.spans.next()?;
            self.span = Some((first, len.weight()));
        }
    }

    fn nth(&mut self, n: usize) -> Option<RecordRef<'a>> {
        let n = n.min(self.len);
        (self.skipped, self.len) = (self.skipped + n, self.len - n);
        self.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

impl ExactSizeIterator for Changes<'_> {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{BlockPacker, MappedFile, RecordList, header::RecordMeta};
    use alloc::vec::Vec;
    use proptest::prelude::*;

    fn packed(revisions: impl Iterator<Item = i64>) -> impl Iterator<Item = Record> + Clone {
        let mut packer = BlockPacker::new(true);
        for main in revisions {
            packer.add_parts(RecordMeta { main, ..RecordMeta::default() }, (b"key", None), 0, &[], 0);
        }
        packer.finish(MappedFile::default())
    }

    fn mains<'a>(records: impl Iterator<Item = RecordRef<'a>>) -> Vec<i64> {
        records.map(|record| record.mod_revision()).collect()
    }

    proptest! {
        #[test]
        fn spans_behave_like_a_sorted_list(
            edits in prop::collection::vec((0..700i64, 0..200i64, 0..4usize), 0..40),
            (probe, skip) in (0..900i64, 0..300usize),
        ) {
            let (mut log, mut model) = (ChangeLog::from_sorted(packed(0..600)), Vec::from_iter(0..600));
            prop_assert_eq!(log.span_count(), 5);
            for (start, len, step) in edits {
                // A step of 0 only removes.
                let new = (start..start + len).step_by(step.max(1)).filter(|_| step > 0);
                log.replace((start, 0)..(start + len, 0), packed(new.clone()));
                model.retain(|main| !(start..start + len).contains(main));
                model.extend(new);
            }
            model.sort_unstable();
            let position = model.partition_point(|main| *main < probe);
            prop_assert_eq!(&mains(log.iter()), &model);
            prop_assert_eq!(&mains(log.since((probe, 0))), &model[position..]);
            prop_assert_eq!(log.get((probe, 0)).is_some(), model.contains(&probe));
            let nth = log.since((probe, 0)).nth(skip).map(|record| record.mod_revision());
            prop_assert_eq!(nth, model.get(position + skip).copied());

            let mut list = RecordList::default();
            log.iter().for_each(|record| list.push(record.into_owned()));
            let taken = list.take_leading(|record| record.mod_revision() < probe);
            prop_assert_eq!(&mains(taken.iter()), &model[..position]);
            prop_assert_eq!(&mains(list.iter()), &model[position..]);
        }
    }
}
