//! Every stored record in the order of revisions, with one tree entry for each [`BlockSlice`].
use super::{
    Record, RecordRef, Revision, after,
    block_slice::BlockSlice,
    order::ByRevision,
    tree::{Counted, Iter, Tree},
};
use crate::meter;
use core::ops::Range;

#[derive(Clone, Default)]
pub(super) struct ChangeLog(Tree<ByRevision, SliceLen>);

#[derive(Clone, Copy)]
struct SliceLen(u8);

impl Counted for SliceLen {
    fn weight(&self) -> usize {
        self.0.into()
    }
}

fn before(revision: Revision) -> impl Fn(&ByRevision) -> bool {
    move |entry| entry.0.revision() < revision
}

impl ChangeLog {
    pub fn from_sorted(records: impl Iterator<Item = Record>) -> ChangeLog {
        let slices = BlockSlice::group(None, records);
        ChangeLog(Tree::from_sorted(slices.map(|slice| (ByRevision(slice.first), SliceLen(slice.len)))))
    }

    pub fn len(&self) -> usize {
        self.0.counted_len()
    }

    pub fn slice_count(&self) -> usize {
        self.0.len()
    }

    /// The first record of each slice. These include all hot records.
    pub fn slice_starts(&self) -> impl Iterator<Item = &Record> {
        self.0.iter().map(|(entry, _)| &entry.0)
    }

    pub fn get(&self, revision: Revision) -> Option<RecordRef<'_>> {
        let (ByRevision(first), SliceLen(len)) = self.0.floor(before(after(revision)))?;
        let distance = first.count_before(*len, revision);
        (distance < *len).then(|| first.successor(distance)).filter(|record| record.revision() == revision)
    }

    /// The number of records before `revision`.
    pub fn position(&self, revision: Revision) -> usize {
        self.locate(revision).position
    }

    fn locate(&self, revision: Revision) -> Boundary<'_> {
        let (rank, weight, last) = self.0.rank_and_floor(before(revision));
        let last =
            last.map(|(ByRevision(first), SliceLen(len))| (first, first.count_before(*len, revision)..*len));
        Boundary { rank, position: weight - last.as_ref().map_or(0, |(_, rest)| rest.len()), last }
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
        Changes {
            slices: self.0.range_by_rank(rank..self.0.len()),
            slice: None,
            skipped,
            len: positions.len(),
        }
    }

    /// Appends records that are newer than all others.
    pub fn append(&mut self, records: impl IntoIterator<Item = Record>) {
        self.insert(None, records);
    }

    /// Puts `records`, which must be sorted and within `revisions`, in the place of all records there. Returns how many
    /// those were.
    pub fn replace(
        &mut self,
        revisions: Range<Revision>,
        records: impl IntoIterator<Item = Record>,
    ) -> usize {
        let (start, end) = (self.locate(revisions.start), self.locate(revisions.end));
        let head = start.last.filter(|(first, _)| first.is_cold());
        let head = head.and_then(|(first, rest)| BlockSlice::part(first, 0..rest.start));
        let tail = end.last.and_then(|(first, rest)| BlockSlice::part(first, rest));
        let (slices, removed) = (end.rank - start.rank, end.position - start.position);
        self.0.remove_before(before(revisions.end), slices);
        self.insert(head, records);
        self.insert(tail, []);
        removed
    }

    fn insert(&mut self, open: Option<BlockSlice>, records: impl IntoIterator<Item = Record>) {
        for slice in BlockSlice::group(open, records) {
            self.0.insert(ByRevision(slice.first), SliceLen(slice.len));
        }
    }
}

/// The place of a revision in the log.
struct Boundary<'a> {
    /// The number of slices that begin before the revision, and of records before it.
    rank: usize,
    position: usize,
    /// The first record of the last of those slices, and the part of it that does not precede the revision.
    last: Option<(&'a Record, Range<u8>)>,
}

/// Iterates over a part of the change log.
#[derive(Clone)]
pub(super) struct Changes<'a> {
    slices: Iter<'a, ByRevision, SliceLen>,
    /// The first record and the length of the current slice.
    slice: Option<(&'a Record, usize)>,
    /// The position of the next record, from the start of the current slice.
    skipped: usize,
    len: usize,
}

impl<'a> Iterator for Changes<'a> {
    type Item = RecordRef<'a>;

    #[inline]
    fn next(&mut self) -> Option<RecordRef<'a>> {
        self.len = self.len.checked_sub(1)?;
        if self.slice.is_some_and(|(_, len)| self.skipped < len) {
            meter::records(1);
        }
        loop {
            match self.slice {
                Some((first, len)) if self.skipped < len => {
                    self.skipped += 1;
                    return Some(first.successor(self.skipped as u8 - 1));
                }
                passed => self.skipped -= passed.map_or(0, |(_, len)| len),
            }
            // Not simulated: running out of slices; `self.len` counts only records that the slices hold.
            let (ByRevision(first), len) = self.slices.next()?;
            self.slice = Some((first, len.weight()));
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
            prop_assert_eq!(log.slice_count(), 5);
            for (start, len, step) in edits {
                // A step of 0 only removes.
                let new = (start..start + len).step_by(step.max(1)).filter(|_| step > 0);
                let removed = model.extract_if(.., |main| (start..start + len).contains(main)).count();
                prop_assert_eq!(log.replace((start, 0)..(start + len, 0), packed(new.clone())), removed);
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
