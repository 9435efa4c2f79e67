//! Moves values off the heap: once a file holds them, cold records that point into the file replace the records in both
//! trees.
//!
//! The file is a checkpoint, or a spill file with the values that are in no checkpoint yet. Like compaction, the
//! replacement runs in batches between requests. Records are matched by revision, so writes and compactions since the
//! file was started do not matter. After a checkpoint, only views that readers still hold, and revisions that a
//! compaction is about to remove, reference older files.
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

/// A keyspace up to this size fits in one page, and stays on the heap after a checkpoint.
const TINY_BYTES: u64 = 4096;

/// The history tree is repacked once the ratio of records to history entries exceeds this.
const REPACKED_ONE_IN: usize = 8;

/// The kind of file that values are relocated to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// A checkpoint holds every record up to its revision.
    Checkpoint,
    /// A spill file holds only the records whose values were on the heap.
    Spill,
}

#[derive(Clone, Copy, Debug)]
pub struct Relocating {
    /// The total number of record visits after which the relocation finishes.
    pub visits: usize,
    /// Keep small live values on the heap, where reads of the current revision are faster.
    pub keeps_live: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Relocation {
    cold: ColdRecords,
    keeps_live: bool,
    walk: Walk,
    /// Record visits until the relocation finishes. This alone determines the number of turns, so a replay without the
    /// file takes the same number.
    left: usize,
}

/// The phase of a relocation, with its cursor in that phase.
#[derive(Clone, Debug)]
enum Walk {
    Log((i64, i64)),
    History(Option<ByKey>),
    /// Reallocates the history tree from this rank on. After folding, the remaining entries are scattered among freed
    /// hot records and keep their pages resident. The original tree is held until the end, or the copies would reuse
    /// its memory.
    Repack(usize, Tree<ByKey, Version>),
    Done,
}

impl Store {
    /// Starts replacing records with their `cold` copies, one batch per [`Store::relocate_step`]. Cancels an earlier
    /// relocation to the same kind of file: the newer file holds every value that still has to move.
    pub fn relocate(&mut self, holder: Holder, mut cold: ColdRecords, how: Relocating) {
        if self.bugs.has(SeededBug::MovedValuesUnverified) {
            cold.trust(|_| true);
        } else if self.bugs.has(SeededBug::ValuesMovedInOrder) {
            cold.trust(|revision| self.keyspace.change_at(revision).is_some());
        }
        if holder == Holder::Checkpoint && cold.is_empty() && self.keyspace.bytes <= TINY_BYTES {
            // Unmetered, because it copies at most a page: the simulator inflates the cost of each key, and would
            // report a stall.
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

    /// Relocates a batch of `visits` records, plus `added`, the number written since the last step. Returns true once
    /// the relocation is finished.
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
        // A spill must not replace cold records: they may point into a checkpoint that finished in the meantime.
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
                // Unmetered, because `replace_in_history` has already charged for these entries.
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
        // Repacking uses only leftover budget. It is skipped in the last step, whose budget is unlimited.
        while let Walk::Repack(rank, _original) = walk
            && (1..usize::MAX / 2).contains(&visits)
        {
            if *rank >= keyspace.history.len() {
                *walk = Walk::Done;
                return;
            }
            let visited = keyspace.history.replace_keys(*rank, visits, |entry, _| {
                // Do not copy a record that is newer than the file: the change log still shares its allocation.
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
    /// The number of record visits that a relocation needs to scan both trees.
    pub fn relocation_visits(&self) -> usize {
        2 * self.records()
    }

    /// Copies all values to the heap, so that a few cold records do not pin a whole old file on disk.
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

    /// Calls [`Tree::replace_keys`] on the change log, and updates the memory counters.
    fn replace_in_log(
        &mut self,
        rank: usize,
        most: usize,
        equal: impl Fn(&Record) -> Option<Record>,
    ) -> usize {
        self.log.replace_keys(rank, most, |ByRevision(old), ()| {
            let new = equal(old)?;
            // Most records only move between files, which changes no counter, so avoid reading their headers.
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

/// Only the remaining visits are saved: a replayed member keeps its values on the heap, but must take the same number
/// of turns.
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
