//! Moves values off the heap: once a file holds them, cold records that point into the file replace the records in both
//! trees.
//!
//! The file is a checkpoint, or a spill file with the values that are in no checkpoint yet. Like compaction, the
//! replacement runs in batches between requests. Records are matched by revision, so writes and compactions since the
//! file was started do not matter. After a checkpoint, only views that readers still hold, and revisions that a
//! compaction is about to remove, reference older files.
use super::{
    ColdRecords, Keyspace, Record, Store,
    footprint::{ADD, RecordShape, SUBTRACT},
    keyspace::VersionState,
    order::{ByKey, ByRevision},
    tree::Tree,
};
use crate::{
    meter,
    saved::{Reader, Saved, SavedStateError, Writer},
    seeded,
};
use alloc::vec::Vec;

/// A keyspace up to this size fits in one page, and stays on the heap after a checkpoint.
const TINY_KEYSPACE_BYTES: u64 = 4096;

/// The history tree is repacked once the ratio of records to history entries exceeds this.
const REPACK_RATIO: usize = 8;

/// The kind of file that values are relocated to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelocationTarget {
    /// A checkpoint holds every record up to its revision.
    Checkpoint,
    /// A spill file holds only the records whose values were on the heap.
    Spill,
}

#[derive(Clone, Copy, Debug)]
pub struct RelocationOptions {
    /// The total number of record visits after which the relocation finishes.
    pub visits: usize,
    /// Keep small live values on the heap, where reads of the current revision are faster.
    pub keeps_live_on_heap: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Relocation {
    cold_records: ColdRecords,
    keeps_live_on_heap: bool,
    phase: RelocationPhase,
    /// Record visits until the relocation finishes. This alone determines the number of turns, so a replay without the
    /// file takes the same number.
    visits_left: usize,
}

/// The phase of a relocation, with its cursor in that phase.
#[derive(Clone, Debug)]
enum RelocationPhase {
    ChangeLog((i64, i64)),
    History(Option<ByKey>),
    /// Reallocates the history tree from this rank on. After folding, the remaining entries are scattered among freed
    /// hot records and keep their pages resident. The original tree is held until the end, or the copies would reuse
    /// its memory.
    Repack(usize, Tree<ByKey, VersionState>),
    Done,
}

impl Store {
    /// Starts replacing records with their `cold` copies, one batch per [`Store::relocate_step`]. Cancels an earlier
    /// relocation to the same kind of file: the newer file holds every value that still has to move.
    pub fn relocate(
        &mut self,
        target: RelocationTarget,
        mut cold_records: ColdRecords,
        options: RelocationOptions,
    ) {
        seeded!(
            (),
            self.bugs,
            MovedValuesUnverified = cold_records.disable_checksums(|_| true),
            ValuesMovedInOrder =
                cold_records.disable_checksums(|revision| self.keyspace.change_at(revision).is_some())
        );
        if target == RelocationTarget::Checkpoint
            && cold_records.is_empty()
            && self.keyspace.bytes <= TINY_KEYSPACE_BYTES
        {
            // Unmetered, because it copies at most a page: the simulator inflates the cost of each key, and would
            // report a stall.
            meter::unmetered(|| self.keyspace.copy_values_to_heap());
        }
        let phase = cold_records
            .revision_bounds()
            .map_or(RelocationPhase::Done, |[(main, sub), _]| RelocationPhase::ChangeLog((main, sub - 1)));
        *self.relocation_mut(target) = (!cold_records.is_empty()).then_some(Relocation {
            cold_records,
            keeps_live_on_heap: options.keeps_live_on_heap,
            phase,
            visits_left: options.visits,
        });
    }

    pub fn is_relocating(&self, target: RelocationTarget) -> bool {
        match target {
            RelocationTarget::Checkpoint => self.checkpoint_relocation.is_some(),
            RelocationTarget::Spill => self.spill_relocation.is_some(),
        }
    }

    fn relocation_mut(&mut self, target: RelocationTarget) -> &mut Option<Relocation> {
        match target {
            RelocationTarget::Checkpoint => &mut self.checkpoint_relocation,
            RelocationTarget::Spill => &mut self.spill_relocation,
        }
    }

    /// Relocates a batch of `visits` records, plus `added`, the number written since the last step. Returns true once
    /// the relocation is finished.
    pub fn relocate_step(&mut self, target: RelocationTarget, visits: usize, added: usize) -> bool {
        let Some(mut relocation) = self.relocation_mut(target).take() else { return true };
        relocation.visits_left = relocation.visits_left.saturating_sub(visits);
        let is_last = relocation.visits_left == 0;
        let visits = if is_last { usize::MAX } else { visits.saturating_add(added) };
        relocation.step(&mut self.keyspace, target, visits);
        *self.relocation_mut(target) = (!is_last).then_some(relocation);
        is_last
    }
}

impl Relocation {
    fn step(&mut self, keyspace: &mut Keyspace, target: RelocationTarget, mut visits: usize) {
        let Relocation { cold_records, phase, keeps_live_on_heap, .. } = self;
        let Some([_, newest]) = cold_records.revision_bounds() else { return };
        // A spill must not replace cold records: they may point into a checkpoint that finished in the meantime.
        let replacement = |record: &Record| {
            (target == RelocationTarget::Checkpoint || !record.is_cold())
                .then(|| cold_records.cold_copy_of(record))
                .flatten()
        };
        if let RelocationPhase::ChangeLog(last) = *phase {
            let upto = |revision| move |change: &ByRevision| change.0.revision() <= revision;
            let (mut rank, end) =
                (keyspace.change_log.rank(upto(last)), keyspace.change_log.rank(upto(newest)));
            while rank < end && visits > 0 {
                let visited = keyspace.replace_in_change_log(rank, visits, replacement);
                (rank, visits) = (rank + visited, visits - visited);
            }
            let last =
                rank.checked_sub(1).and_then(|rank| keyspace.change_log.nth(rank)).filter(|_| rank < end);
            *phase = last.map_or(RelocationPhase::History(None), |(change, ())| {
                RelocationPhase::ChangeLog(change.0.revision())
            });
        }
        if let RelocationPhase::History(last) = phase
            && visits > 0
        {
            let mut rank = last.as_ref().map_or(0, |last| keyspace.history.rank(last.key_revision()));
            while rank < keyspace.history.len() && visits > 0 {
                let visited = keyspace.replace_in_history(rank, visits, |record, version| {
                    let stays_on_heap =
                        *keeps_live_on_heap && version == VersionState::Live && record.is_inline();
                    if stays_on_heap { None } else { replacement(record) }
                });
                // Unmetered, because `replace_in_history` has already charged for these entries.
                let entries_removed = meter::unmetered(|| keyspace.fold_old_versions(rank..rank + visited));
                (rank, visits) = (rank + visited - entries_removed, visits - visited);
            }
            let history = &keyspace.history;
            let last =
                rank.checked_sub(1).and_then(|rank| history.nth(rank)).filter(|_| rank < history.len());
            *phase = match last {
                Some((version, _)) => RelocationPhase::History(Some(version.clone())),
                None if history.len() < keyspace.record_count() / REPACK_RATIO => {
                    RelocationPhase::Repack(0, history.clone())
                }
                None => RelocationPhase::Done,
            };
        }
        // Repacking uses only leftover budget. It is skipped in the last step, whose budget is unlimited.
        while let RelocationPhase::Repack(rank, _original) = phase
            && (1..usize::MAX / 2).contains(&visits)
        {
            if *rank >= keyspace.history.len() {
                *phase = RelocationPhase::Done;
                return;
            }
            let visited = keyspace.history.replace_keys(*rank, visits, |entry, _| {
                // Do not copy a record that is newer than the file: the change log still shares its allocation.
                let hot_record = entry.record().filter(|record| {
                    record.is_inline() && record.revision() <= newest && *keeps_live_on_heap
                });
                Some(hot_record.map_or_else(|| entry.clone(), |record| ByKey::Single(record.reallocate())))
            });
            (*rank, visits) = (*rank + visited, visits - visited);
        }
    }
}

impl Keyspace {
    /// The number of record visits that a relocation needs to scan both trees.
    pub fn relocation_visits(&self) -> usize {
        2 * self.record_count()
    }

    /// Copies all values to the heap, so that a few cold records do not pin a whole old file on disk.
    fn copy_values_to_heap(&mut self) {
        let hot_copy = |record: &Record| {
            let (key, meta, _) = record.decode_header();
            record.is_cold().then(|| Record::with_copied_value(meta, key, record.value(), &mut Vec::new()))
        };
        for rank in 0..self.record_count() {
            self.replace_in_change_log(rank, 1, hot_copy);
        }
        for rank in 0..self.history.len() {
            self.replace_in_history(rank, 1, |record, _| hot_copy(record));
        }
    }

    /// Calls [`Tree::replace_keys`] on the change log, and updates the memory counters.
    fn replace_in_change_log(
        &mut self,
        rank: usize,
        count_max: usize,
        replacement: impl Fn(&Record) -> Option<Record>,
    ) -> usize {
        self.change_log.replace_keys(rank, count_max, |ByRevision(old), ()| {
            let new = replacement(old)?;
            // Most records only move between files, which changes no counter, so avoid reading their headers.
            let (is_cold, has_shared_key) = (new.is_cold(), new.has_shared_key());
            if (old.is_cold(), old.has_shared_key()) != (is_cold, has_shared_key) {
                let shape = old.shape();
                self.footprint.count_record(SUBTRACT, &shape);
                self.footprint.count_record(ADD, &RecordShape { is_cold, has_shared_key, ..shape });
            }
            Some(ByRevision(new))
        })
    }

    fn replace_in_history(
        &mut self,
        rank: usize,
        count_max: usize,
        replacement: impl Fn(&Record, VersionState) -> Option<Record>,
    ) -> usize {
        self.history.replace_keys(rank, count_max, |entry, version| {
            let old = entry.record()?;
            let new = replacement(old, *version)?;
            if *version == VersionState::Live && old.has_shared_key() != new.has_shared_key() {
                self.footprint.count_live(SUBTRACT, &old.shape());
                self.footprint.count_live(ADD, &new.shape());
            }
            Some(ByKey::Single(new))
        })
    }

    /// The records whose values are on the heap, in the order of their revisions.
    pub fn hot_records(&self) -> impl Iterator<Item = &Record> {
        self.change_log.iter().map(|(change, ())| &change.0).filter(|record| !record.is_cold())
    }
}

/// Only the remaining visits are saved: a replayed member keeps its values on the heap, but must take the same number
/// of turns.
impl Saved for Relocation {
    fn save(&self, to: &mut Writer<'_>) {
        self.visits_left.save(to);
    }
    fn load(from: &mut Reader<'_>) -> Result<Self, SavedStateError> {
        Ok(Relocation {
            cold_records: ColdRecords::default(),
            keeps_live_on_heap: false,
            phase: RelocationPhase::Done,
            visits_left: Saved::load(from)?,
        })
    }
}
