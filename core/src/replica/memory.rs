//! Keeping within the memory: moving values to files, and raising NOSPACE before the system ends the process.
//!
//! Values become cold with the checkpoint that holds them. Those written since then can be a third of the data, so they
//! move to a spill file if they exceed their budget, or when writes have slowed down.
use super::{Replica, checkpoints::LOG_SHARE, growth::Growth};
use crate::{
    Effect, Effects, Moment, Note, SeededBug,
    store::{ColdRecords, Holder, Keyspace, Relocating},
};
use alloc::boxed::Box;

/// The memory of a hot record beyond its size in a file, in bytes.
const HOT_OVERHEAD: u64 = 32;
/// The pause after a failure, in election timeouts.
const RETRY_TIMEOUTS: u64 = 5;
/// An idle member spills its hot values if they are one in so many of the bytes from which small values become cold.
const SPILL_SHARE: u64 = 8;
/// With this many spill files a checkpoint is due, which replaces them: each takes a mapping.
const SPILLS: u32 = 64;

#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// The size of the records that no file has, nor is about to get, in bytes.
    hot: u64,
    /// The size of the records since the last checkpoint was taken.
    since_checkpoint: u64,
    spill: Spill,
    /// Spill files since the last checkpoint was taken.
    spills: u32,
    /// The growth of `hot`.
    look: Growth,
    /// The process is close to its limit, whatever it uses the memory for.
    is_tight: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum Spill {
    #[default]
    Idle,
    /// The driver writes records of so many bytes. `is_outdated`: a leader's snapshot has replaced them.
    Writing { bytes: u64, is_outdated: bool },
    /// The last attempt failed.
    Resting { until: Moment },
}

impl Memory {
    pub fn checkpoint_taken(&mut self) {
        (self.since_checkpoint, self.spills) = (0, 0);
    }

    /// A leader's snapshot has replaced the state.
    pub fn restored(&mut self) {
        if let Spill::Writing { is_outdated, .. } = &mut self.spill {
            *is_outdated = true;
        }
        *self = Memory { spill: self.spill, is_tight: self.is_tight, ..Memory::default() };
    }

    pub fn due(&self) -> Option<Moment> {
        match self.spill {
            Spill::Idle => self.look.due(),
            Spill::Writing { .. } => None,
            Spill::Resting { until } => Some(until),
        }
    }
}

impl Replica {
    fn keyspace(&self) -> &Keyspace {
        self.state.store.keyspace()
    }

    /// Counts the changes of this turn, and returns their size.
    pub(super) fn count_hot(&mut self) -> u64 {
        let written = self.changes.iter().map(|change| change.record.stored_len() + HOT_OVERHEAD).sum();
        self.memory.hot += written;
        self.memory.since_checkpoint += written;
        written
    }

    /// The newest checkpoint has these records.
    pub(super) fn checkpoint_mapped(&mut self, bytes: u64, cold: ColdRecords) {
        if self.config.has_small_values_cold(bytes) {
            let taken = self.memory.hot.saturating_sub(self.memory.since_checkpoint);
            self.memory.hot -= taken;
            self.memory.look.taken(taken);
        }
        self.relocate(Holder::Checkpoint, cold);
    }

    fn relocate(&mut self, holder: Holder, cold: ColdRecords) {
        let visits = if self.is_old_recording() { cold.len() } else { self.visits() };
        let keeps_live = !self.config.has_small_values_cold(self.keyspace().live_bytes());
        self.state.store.relocate(holder, cold, Relocating { visits, keeps_live });
    }

    /// A relocation walks both trees.
    fn visits(&self) -> usize {
        2 * self.keyspace().records()
    }

    /// Versions that kept small values on the heap paced the others in another way, and their recordings show it.
    fn is_old_recording(&self) -> bool {
        self.config.cold_from_bytes.is_none()
    }

    /// Makes a slice of the records cold that a file has. Writes earn enough to end before the next file is due.
    pub(super) fn continue_relocation(&mut self, has_slice: bool) {
        let written = self.count_hot();
        let holders = [Holder::Spill, Holder::Checkpoint];
        let Some(holder) = holders.into_iter().find(|holder| self.state.store.is_relocating(*holder)) else {
            return;
        };
        let batch = if has_slice { self.config.relocation_batch } else { 0 };
        if self.is_old_recording() {
            let visits = if written > 0 && self.config.limits.upkeep > 0 { usize::MAX } else { batch };
            self.is_dirty |= self.state.store.relocate_step(holder, visits, self.changes.len());
            return;
        }
        let next_checkpoint = self.keyspace().bytes_total() / LOG_SHARE;
        // A spill waits for the walks before it.
        let period = self.config.memory.map_or(next_checkpoint, |budget| next_checkpoint.min(budget.hot));
        let earned = (self.visits() as u64).saturating_mul(written) / period.max(1);
        let visits = batch.saturating_add(usize::try_from(earned).unwrap_or(usize::MAX));
        if has_slice || written > 0 {
            self.state.store.relocate_step(holder, visits, self.changes.len());
            // The last published view would keep the old trees beside the new ones.
            self.is_dirty = true;
        }
    }

    /// Whether a checkpoint may wait no longer, although the log is still small beside the last one.
    pub(super) fn needs_checkpoint(&self, entries: u64) -> bool {
        self.memory.spills >= SPILLS
            || self.config.memory.is_some_and(|budget| entries > budget.checkpoint_entries)
    }

    /// Whether values still move to the last checkpoint. With checkpoints in a row, some would stay in old files.
    pub(super) fn is_leaving_old_checkpoint(&self) -> bool {
        self.state.store.is_relocating(Holder::Checkpoint) && !self.is_old_recording()
    }

    /// Whether the hot values exceed their budget. Tight memory lowers it.
    pub(super) fn is_over_hot_budget(&self) -> bool {
        let share = if self.memory.is_tight { 8 } else { 1 };
        self.config.memory.is_some_and(|budget| self.memory.hot > budget.hot / share)
    }

    pub(super) fn spill_if_due(&mut self, now: Moment, effects: &mut Effects) {
        match self.memory.spill {
            Spill::Idle => {}
            Spill::Resting { until } if until <= now => self.memory.spill = Spill::Idle,
            Spill::Resting { .. } | Spill::Writing { .. } => return,
        }
        let has_slowed = self.has_slowed(now);
        if (has_slowed || self.is_over_hot_budget()) && !self.state.store.is_relocating(Holder::Spill) {
            effects.push(Effect::Spill { keyspace: Box::new(self.begin_spill()) });
        }
    }

    /// Looks at the pace of writes now and then, while the hot values are worth a file.
    fn has_slowed(&mut self, now: Moment) -> bool {
        let hot = self.memory.hot;
        let is_worth =
            self.config.has_small_values_cold(self.keyspace().bytes_total().min(SPILL_SHARE * hot));
        self.memory.look.has_slowed(now, is_worth.then_some(hot), &self.config)
    }

    pub(super) fn begin_spill(&mut self) -> Keyspace {
        let bytes = core::mem::take(&mut self.memory.hot);
        (self.memory.spill, self.memory.look) =
            (Spill::Writing { bytes, is_outdated: false }, Growth::default());
        self.keyspace().clone()
    }

    pub(super) fn spilled(&mut self, now: Moment, cold: Option<ColdRecords>) {
        let Spill::Writing { bytes, is_outdated } = core::mem::take(&mut self.memory.spill) else {
            panic!("only a spill that was asked for can end")
        };
        match cold {
            _ if is_outdated => {}
            Some(cold) => {
                self.memory.spills += 1;
                self.relocate(Holder::Spill, cold);
            }
            None => {
                self.memory.hot += bytes;
                let until = now + self.config.election_timeout.times(RETRY_TIMEOUTS);
                self.memory.spill = Spill::Resting { until };
            }
        }
    }

    pub(super) fn is_spill_idle(&self) -> bool {
        matches!(self.memory.spill, Spill::Idle)
    }

    pub(super) fn memory_tight(&mut self, now: Moment, is_tight: bool) {
        self.memory.is_tight = is_tight;
        if is_tight {
            self.raise_no_space(now);
        }
    }

    /// Raises NOSPACE if a write of this turn has found the memory full.
    pub(super) fn check_memory(&mut self, now: Moment) {
        let Some(budget) = self.config.memory else { return };
        if self.changes.iter().all(|change| change.is_delete()) {
            return;
        }
        let is_index_full = budget.is_index_full(self.keyspace());
        let is_raised = (is_index_full || self.memory.is_tight) && self.raise_no_space(now);
        if is_raised && is_index_full {
            self.notes.push(Note::IndexFull { used: self.keyspace().index_bytes(), limit: budget.limit });
        }
    }

    /// Whether the memory allows to clear an alarm.
    pub(super) fn memory_has_room(&self) -> bool {
        let stays = self.config.bugs.has(SeededBug::MemoryAlarmStays);
        !self.memory.is_tight
            && self.config.memory.is_none_or(|budget| !stays && budget.index_has_room(self.keyspace()))
    }
}

crate::saved::saved!(struct Memory { hot, since_checkpoint, spill, spills, look, is_tight });
crate::saved::saved!(enum Spill {
    0 Idle {}
    1 Writing { bytes: bytes, is_outdated: is_outdated }
    2 Resting { until: until }
});
