//! Values leave the heap: once a file holds them, cold records of that file replace the records in both trees.
//!
//! The file is a checkpoint, or a spill file with the values that no checkpoint has yet. The replacement happens in
//! slices between requests, like a compaction. Records are found by their revision, so it does not matter what was
//! written or compacted since the file was begun. After a checkpoint no value is left in an older file, except in views
//! that readers still hold, and in revisions that a compaction is about to remove.
use super::{
    ColdRecords, Keyspace, Record, Store,
    footprint::{MINUS, PLUS, Shape},
    keyspace::Version,
    order::{ByKey, ByRevision},
    tree::Tree,
};
use crate::{
    SeededBug, meter,
    saved::{Damaged, Reader, Saved, Writer},
};
use alloc::vec::Vec;

/// A checkpoint makes no cold records of a keyspace that fits into a part of a page.
const TINY_BYTES: u64 = 4096;

/// A history is repacked if it has fewer entries than one in this many records.
const REPACKED_ONE_IN: usize = 8;

/// The kind of a file with values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// It has all records up to its revision.
    Checkpoint,
    /// It has the records that were hot.
    Spill,
}

#[derive(Clone, Copy, Debug)]
pub struct Relocating {
    /// The relocation ends with this many visits.
    pub visits: usize,
    /// Reads of the newest state still find small values on the heap, which is faster.
    pub keeps_live: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Relocation {
    cold: ColdRecords,
    keeps_live: bool,
    walk: Walk,
    /// The visits until the end. Only they decide how many turns it takes, so a replay without the file takes as many.
    left: usize,
}

/// The last record that was visited.
#[derive(Clone, Debug)]
enum Walk {
    Log((i64, i64)),
    History(Option<ByKey>),
    /// After a fold, the rest of the history lies scattered among the freed hot records, and keeps their pages resident. So
    /// it is copied from this rank on. The original stays until the end, or the copies would take its places.
    Repack(usize, Tree<ByKey, Version>),
    Done,
}

impl Store {
    /// Replaces records by these from now on, a few with each [`Store::relocate_step`]. Ends an
    /// earlier relocation to a file of this kind: the newer one has every value that still needs it.
    pub fn relocate(&mut self, holder: Holder, mut cold: ColdRecords, how: Relocating) {
        if self.bugs.has(SeededBug::MovedValuesUnverified) {
            cold.trust(|_| true);
        } else if self.bugs.has(SeededBug::ValuesMovedInOrder) {
            cold.trust(|revision| self.keyspace.change_at(revision).is_some());
        }
        if holder == Holder::Checkpoint && cold.is_empty() && self.keyspace.bytes <= TINY_BYTES {
            // At most a page. The simulator weighs a few keys like many, and would see a stall.
            meter::exempt(|| self.keyspace.warm());
        }
        let walk = cold.span().map_or(Walk::Done, |[(main, sub), _]| Walk::Log((main, sub - 1)));
        *self.relocation_mut(holder) = (!cold.is_empty()).then_some(Relocation {
            cold,
            keeps_live: how.keeps_live,
            walk,
            left: how.visits,
        });
    }

    pub fn is_relocating(&self, holder: Holder) -> bool {
        match holder {
            Holder::Checkpoint => self.to_checkpoint.is_some(),
            Holder::Spill => self.to_spill.is_some(),
        }
    }

    fn relocation_mut(&mut self, holder: Holder) -> &mut Option<Relocation> {
        match holder {
            Holder::Checkpoint => &mut self.to_checkpoint,
            Holder::Spill => &mut self.to_spill,
        }
    }

    /// Makes so many visits; true once none is left. `added`: the records that were written since the last step.
    pub fn relocate_step(&mut self, holder: Holder, visits: usize, added: usize) -> bool {
        let Some(mut relocation) = self.relocation_mut(holder).take() else { return true };
        relocation.left = relocation.left.saturating_sub(visits);
        let is_last = relocation.left == 0;
        let visits = if is_last { usize::MAX } else { visits.saturating_add(added) };
        relocation.step(&mut self.keyspace, holder, visits);
        *self.relocation_mut(holder) = (!is_last).then_some(relocation);
        is_last
    }
}

impl Relocation {
    fn step(&mut self, keyspace: &mut Keyspace, holder: Holder, mut visits: usize) {
        let Relocation { cold, walk, keeps_live, .. } = self;
        let Some([_, newest]) = cold.span() else { return };
        // A checkpoint that was done meanwhile must keep its records.
        let equal = |record: &Record| {
            (holder == Holder::Checkpoint || !record.is_cold()).then(|| cold.equal_to(record)).flatten()
        };
        if let Walk::Log(last) = *walk {
            let upto = |revision| move |change: &ByRevision| change.0.revision() <= revision;
            let (mut rank, end) = (keyspace.log.rank(upto(last)), keyspace.log.rank(upto(newest)));
            while rank < end && visits > 0 {
                let visited = keyspace.replace_in_log(rank, visits, equal);
                (rank, visits) = (rank + visited, visits - visited);
            }
            let last = rank.checked_sub(1).and_then(|rank| keyspace.log.nth(rank)).filter(|_| rank < end);
            *walk = last.map_or(Walk::History(None), |(change, ())| Walk::Log(change.0.revision()));
        }
        if let Walk::History(last) = walk
            && visits > 0
        {
            let mut rank = last.as_ref().map_or(0, |last| keyspace.history.rank(last.place()));
            while rank < keyspace.history.len() && visits > 0 {
                let visited = keyspace.replace_in_history(rank, visits, |record, version| {
                    let stays = *keeps_live && version == Version::Live && record.is_whole();
                    if stays { None } else { equal(record) }
                });
                // These entries are counted already.
                let saved = meter::exempt(|| keyspace.fold(rank..rank + visited));
                (rank, visits) = (rank + visited - saved, visits - visited);
            }
            let history = &keyspace.history;
            let last =
                rank.checked_sub(1).and_then(|rank| history.nth(rank)).filter(|_| rank < history.len());
            *walk = match last {
                Some((version, _)) => Walk::History(Some(version.clone())),
                None if history.len() < keyspace.records() / REPACKED_ONE_IN => {
                    Walk::Repack(0, history.clone())
                }
                None => Walk::Done,
            };
        }
        // It uses only the visits that are left over: the last step has no limit.
        while let Walk::Repack(rank, _original) = walk
            && (1..usize::MAX / 2).contains(&visits)
        {
            if *rank >= keyspace.history.len() {
                *walk = Walk::Done;
                return;
            }
            let visited = keyspace.history.replace_keys(*rank, visits, |entry, _| {
                // The log shares a record that is newer than the file.
                let kept = entry
                    .record()
                    .filter(|record| record.is_whole() && record.revision() <= newest && *keeps_live);
                Some(kept.map_or_else(|| entry.clone(), |record| ByKey::One(record.duplicate())))
            });
            (*rank, visits) = (*rank + visited, visits - visited);
        }
    }
}

impl Keyspace {
    /// The length of a relocation, which walks both trees.
    pub fn relocation_visits(&self) -> usize {
        2 * self.records()
    }

    /// Copies all values to the heap: a few cold ones would keep a whole old file on the disk.
    fn warm(&mut self) {
        let hot = |record: &Record| {
            let (key, meta, _) = record.parts();
            record.is_cold().then(|| Record::copied(meta, key, record.value(), &mut Vec::new()))
        };
        for rank in 0..self.records() {
            self.replace_in_log(rank, 1, hot);
        }
        for rank in 0..self.history.len() {
            self.replace_in_history(rank, 1, |record, _| hot(record));
        }
    }

    /// [`Tree::replace_keys`], with the footprint kept up to date.
    fn replace_in_log(
        &mut self,
        rank: usize,
        most: usize,
        equal: impl Fn(&Record) -> Option<Record>,
    ) -> usize {
        self.log.replace_keys(rank, most, |ByRevision(old), ()| {
            let new = equal(old)?;
            // Most records move from file to file, and their heads are not read.
            let (is_cold, has_shared_key) = (new.is_cold(), new.has_shared_key());
            if (old.is_cold(), old.has_shared_key()) != (is_cold, has_shared_key) {
                let shape = old.shape();
                self.footprint.count(MINUS, &shape);
                self.footprint.count(PLUS, &Shape { is_cold, has_shared_key, ..shape });
            }
            Some(ByRevision(new))
        })
    }

    fn replace_in_history(
        &mut self,
        rank: usize,
        most: usize,
        equal: impl Fn(&Record, Version) -> Option<Record>,
    ) -> usize {
        self.history.replace_keys(rank, most, |entry, version| {
            let old = entry.record()?;
            let new = equal(old, *version)?;
            if *version == Version::Live && old.has_shared_key() != new.has_shared_key() {
                self.footprint.count_live(MINUS, &old.shape());
                self.footprint.count_live(PLUS, &new.shape());
            }
            Some(ByKey::One(new))
        })
    }

    /// The records whose values are on the heap, in the order of their revisions.
    pub fn hot_records(&self) -> impl Iterator<Item = &Record> {
        self.log.iter().map(|(change, ())| &change.0).filter(|record| !record.is_cold())
    }
}

/// A loaded member keeps its values on the heap, and takes the same turns.
impl Saved for Relocation {
    fn save(&self, to: &mut Writer<'_>) {
        self.left.save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, Damaged> {
        Ok(Relocation {
            cold: ColdRecords::default(),
            keeps_live: false,
            walk: Walk::Done,
            left: Saved::load(from)?,
        })
    }
}
