//! An ordered set of rows, at eight bytes each. That is less than a compaction frees in the index when it reports a row.
use crate::RowId;
use std::collections::{BTreeMap, BTreeSet};

/// The rows of a group differ only in this many bits of their revisions.
const GROUP_BITS: u32 = 12;

#[derive(Debug, Default)]
pub struct RowSet {
    groups: BTreeMap<i64, Vec<u64>>,
    unsorted: BTreeSet<i64>,
}

fn pack(RowId { revision, sub_revision, is_tombstone }: RowId) -> (i64, u64) {
    let low_bits = revision as u64 % (1 << GROUP_BITS);
    (revision >> GROUP_BITS, low_bits << 33 | u64::from(sub_revision) << 1 | u64::from(is_tombstone))
}

fn unpack(group: i64, row: u64) -> RowId {
    RowId {
        revision: group << GROUP_BITS | (row >> 33) as i64,
        sub_revision: (row >> 1) as u32,
        is_tombstone: row & 1 == 1,
    }
}

impl RowSet {
    /// Call [`RowSet::sort`] before any other method.
    pub fn push(&mut self, row: RowId) {
        let (group, row) = pack(row);
        self.groups.entry(group).or_default().push(row);
        self.unsorted.insert(group);
    }

    pub fn sort(&mut self) {
        while let Some(rows) = self.unsorted.pop_first().and_then(|group| self.groups.get_mut(&group)) {
            rows.sort_unstable();
            rows.dedup();
            rows.shrink_to_fit();
        }
    }

    pub fn len(&self) -> usize {
        self.groups.values().map(Vec::len).sum()
    }

    pub fn iter_from(&self, first: RowId) -> impl Iterator<Item = RowId> {
        self.groups.range(pack(first).0..).flat_map(move |(&group, rows)| {
            rows[rows.partition_point(|row| unpack(group, *row) < first)..]
                .iter()
                .map(move |row| unpack(group, *row))
        })
    }

    /// Removes `first`, `last` and the rows between them.
    pub fn remove(&mut self, first: RowId, last: RowId) {
        self.groups.retain(|&group, rows| {
            let start = rows.partition_point(|row| unpack(group, *row) < first);
            rows.drain(start..rows.partition_point(|row| unpack(group, *row) <= last));
            !rows.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
