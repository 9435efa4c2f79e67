//! An ordered set of rows, at one or two bytes each. That is less than a compaction frees in the index when it reports a
//! row, and the rest of the row's memory stays until it is swept.
use crate::RowId;
use detcd_core::varint;
use std::{collections::BTreeMap, iter, mem};

const BLOCK_ROWS: usize = 1024;

#[derive(Debug, Default)]
pub struct RowSet {
    /// By their first rows. Their ranges do not overlap.
    blocks: BTreeMap<RowId, Box<[u8]>>,
    len: usize,
    unsorted: Vec<RowId>,
}

/// Each row is its distance from the previous row: a varint for the sub-revision with two flags, for a tombstone and for a
/// new revision, and in that case a varint for the revision.
fn encode(rows: &[RowId]) -> Box<[u8]> {
    let mut bytes = Vec::new();
    for (previous, row) in iter::zip(rows, &rows[1..]) {
        let is_new = row.revision > previous.revision;
        let distance = row.sub_revision - if is_new { 0 } else { previous.sub_revision };
        varint::append(
            u64::from(distance) << 2 | u64::from(row.is_tombstone) << 1 | u64::from(is_new),
            &mut bytes,
        );
        if is_new {
            varint::append(row.revision.abs_diff(previous.revision), &mut bytes);
        }
    }
    bytes[..].into()
}

fn decode(first: RowId, mut bytes: &[u8]) -> impl Iterator<Item = RowId> {
    iter::successors(Some(first), move |previous| {
        let head = varint::take(&mut bytes)?;
        let (revision, base) = match head & 1 {
            0 => (previous.revision, previous.sub_revision),
            _ => (previous.revision.wrapping_add_unsigned(varint::take(&mut bytes)?), 0),
        };
        Some(RowId { revision, sub_revision: base + (head >> 2) as u32, is_tombstone: head & 2 != 0 })
    })
}

impl RowSet {
    /// Call [`RowSet::sort`] before any other method.
    pub fn push(&mut self, row: RowId) {
        self.unsorted.push(row);
        if self.unsorted.len() == 4 * BLOCK_ROWS {
            self.sort();
        }
    }

    pub fn sort(&mut self) {
        let mut new = mem::take(&mut self.unsorted);
        new.sort_unstable();
        let mut rest = &new[..];
        while let Some(&first) = rest.first() {
            let mut rows = self.take_block(self.block_start(first));
            let next = self.blocks.range(first..).next().map(|(next, _)| *next);
            let count = rest.partition_point(|row| next.is_none_or(|next| *row < next));
            rows.extend(&rest[..count]);
            rest = &rest[count..];
            rows.sort();
            rows.dedup();
            self.insert_blocks(&rows);
        }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn iter_from(&self, first: RowId) -> impl Iterator<Item = RowId> {
        let blocks = self.blocks.range(self.block_start(first)..);
        blocks.flat_map(|(start, bytes)| decode(*start, bytes)).skip_while(move |row| *row < first)
    }

    /// Removes `first`, `last` and the rows between them.
    pub fn remove(&mut self, first: RowId, last: RowId) {
        let starts = self.blocks.range(self.block_start(first)..=last).map(|(start, _)| *start);
        for start in Vec::from_iter(starts) {
            let mut rows = self.take_block(start);
            rows.retain(|row| !(first..=last).contains(row));
            self.insert_blocks(&rows);
        }
    }

    /// The first row of the last block that begins by `row`, or else `row`.
    fn block_start(&self, row: RowId) -> RowId {
        self.blocks.range(..=row).next_back().map_or(row, |(start, _)| *start)
    }

    fn take_block(&mut self, start: RowId) -> Vec<RowId> {
        let rows = self.blocks.remove(&start).map_or(Vec::new(), |bytes| decode(start, &bytes).collect());
        self.len -= rows.len();
        rows
    }

    /// The blocks are of equal length, so that scattered rows do not each begin a tiny block.
    fn insert_blocks(&mut self, rows: &[RowId]) {
        let block_rows = rows.len().div_ceil(rows.len().div_ceil(BLOCK_ROWS).max(1)).max(1);
        self.blocks.extend(rows.chunks(block_rows).map(|rows| (rows[0], encode(rows))));
        self.len += rows.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_long_history_takes_two_bytes_per_row_at_most() {
        for (batch, stride) in [(1, 1), (1, 30), (128, 1), (100_000, 3)] {
            let row = |number: u32| RowId {
                revision: i64::from(number / batch) + 1,
                sub_revision: number % batch,
                is_tombstone: number.is_multiple_of(7),
            };
            let (mut set, rows) = (RowSet::default(), (0..100_000).map(|number| row(number * stride)));
            // The second pass fills the gaps of the first.
            rows.clone().step_by(2).chain(rows.clone().skip(1).step_by(2)).for_each(|row| set.push(row));
            set.sort();
            assert!(set.iter_from(RowId::default()).eq(rows.clone()));
            assert!(set.blocks.values().map(|bytes| bytes.len()).sum::<usize>() <= 2 * set.len());
            assert!(set.blocks.len() <= 2 * set.len() / BLOCK_ROWS);
            let [first, last] = [500, 90_000].map(|number| row(number * stride));
            set.remove(first, last);
            assert!(set.iter_from(RowId::default()).eq(rows.filter(|row| *row < first || last < *row)));
        }
    }

    #[test]
    fn it_behaves_like_an_ordered_set() {
        let (mut rng, mut set, mut model) =
            (detcd_core::Rng::from_seed(0), RowSet::default(), BTreeSet::new());
        let mut row = || RowId {
            revision: [0, 4094, 8190, 1 << 62][rng.below(4) as usize] + rng.below(4) as i64,
            sub_revision: (rng.below(3) as u32).wrapping_sub(1),
            is_tombstone: rng.below(2) == 0,
        };
        for _ in 0..200 {
            let [one, other, from, added @ ..] = [(); 12].map(|()| row());
            added.into_iter().for_each(|row| set.push(row));
            model.extend(added);
            set.sort();
            set.remove(one.min(other), one.max(other));
            model.retain(|row| !(one.min(other)..=one.max(other)).contains(row));
            assert!(set.len() == model.len() && set.iter_from(from).eq(model.range(from..).copied()));
        }
    }
}
