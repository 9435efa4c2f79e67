//! Moves values from the heap ("hot") to mmapped files ("cold").
//!
//! A value becomes cold when a checkpoint contains it. Values written since the last checkpoint can be a third of the
//! data, so the pacer also has them moved to spill files.
use super::Replica;
use crate::{
    Effect, Effects, Moment,
    store::{ColdRecords, Holder, Keyspace, Relocating, Written},
};
use alloc::boxed::Box;

/// The bytes that a record takes on the heap in addition to its size in a file.
const HOT_OVERHEAD: u64 = 32;
/// The backoff after a failure to write a spill file, in election timeouts.
const RETRY_TIMEOUTS: u64 = 5;

#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// The size in bytes of the records that exist only on the heap and are not being written to a file.
    pub hot: u64,
    /// The size in bytes of the records written since the last checkpoint was taken.
    pub since_checkpoint: u64,
    pub spill: Spill,
    /// The number of spill files written since the last checkpoint was taken.
    pub spills: u32,
    /// The size of the spill files in use. The checkpoint in progress replaces `spilled_before_checkpoint` bytes of
    /// them.
    pub spilled: u64,
    pub spilled_before: u64,
    /// Whether the process as a whole is close to its memory limit.
    pub is_tight: bool,
    /// Whether the most recent attempt to write a spill file failed.
    pub has_failed: bool,
    /// Whether the driver's governor handles memory pressure. False only when replaying a recording older than layout
    /// 6.
    pub is_governed: bool,
    /// Whether the last [`Pressure`](crate::Pressure) input reported too little memory or disk space to clear NOSPACE.
    pub lacks_room: bool,
    pub log_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
pub enum Spill {
    #[default]
    Idle,
    /// The driver is spilling `bytes` of records. `is_outdated` is set if a leader's snapshot has replaced them since.
    Writing { bytes: u64, is_outdated: bool },
    /// The last spill failed. The next may start at `until`.
    Resting { until: Moment },
}

impl Memory {
    pub fn checkpoint_taken(&mut self) {
        (self.since_checkpoint, self.spills, self.spilled_before) = (0, 0, self.spilled);
    }

    /// Resets the memory accounting after a leader's snapshot has replaced the state.
    pub fn restored(&mut self) {
        if let Spill::Writing { is_outdated, .. } = &mut self.spill {
            *is_outdated = true;
        }
        (self.hot, self.since_checkpoint, self.spills) = (0, 0, 0);
        (self.spilled, self.spilled_before) = (0, 0);
    }

    pub fn due(&self) -> Option<Moment> {
        match self.spill {
            Spill::Idle | Spill::Writing { .. } => None,
            Spill::Resting { until } => Some(until),
        }
    }
}

impl Replica {
    fn keyspace(&self) -> &Keyspace {
        self.state.store.keyspace()
    }

    /// Adds this turn's keyspace writes to the heap accounting, and returns their totals.
    pub(super) fn count_written(&mut self) -> Written {
        let mut written = self.state.store.take_written();
        written.bytes += HOT_OVERHEAD * written.records as u64;
        self.memory.hot += written.bytes;
        self.memory.since_checkpoint += written.bytes;
        self.written = written;
        written
    }

    /// Starts relocating values to the newest checkpoint's mmap, which holds the records in `cold`.
    pub(super) fn checkpoint_mapped(&mut self, bytes: u64, cold: ColdRecords) {
        if self.config.has_small_values_cold(bytes) {
            self.memory.hot = self.memory.hot.min(self.memory.since_checkpoint);
        }
        self.memory.spilled -= core::mem::take(&mut self.memory.spilled_before);
        self.relocate(Holder::Checkpoint, cold);
    }

    fn relocate(&mut self, holder: Holder, cold: ColdRecords) {
        let visits = self.old_relocation_visits(&cold).unwrap_or(self.keyspace().relocation_visits());
        let keeps_live = !self.config.has_small_values_cold(self.keyspace().live_bytes());
        self.state.store.relocate(holder, cold, Relocating { visits, keeps_live });
    }

    pub(super) fn relocating(&self) -> Option<Holder> {
        [Holder::Spill, Holder::Checkpoint].into_iter().find(|holder| self.state.store.is_relocating(*holder))
    }

    /// Relocates the next batch of values to the mmapped file that holds them. The scan also advances past newly
    /// written records.
    pub(super) fn continue_relocation(&mut self, visits: usize, written: Written, publishes: bool) {
        if let Some(holder) = self.relocating().filter(|_| visits > 0 || written.records > 0) {
            self.is_dirty |= self.state.store.relocate_step(holder, visits, written.records) || publishes;
        }
    }

    /// The size in bytes of the heap-only records, or `None` while no spill can start.
    pub(super) fn spillable_bytes(&self) -> Option<u64> {
        let may = self.is_spill_idle() && !self.state.store.is_relocating(Holder::Spill) && !self.is_founding;
        may.then_some(self.memory.hot)
    }

    /// Whether the values on the heap exceed their budget, which shrinks to an eighth under memory pressure.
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
        if (self.pace.spill || self.is_old_spill_due(now)) && self.spillable_bytes().is_some() {
            effects.push(Effect::Spill { keyspace: Box::new(self.begin_spill()) });
        }
    }

    pub(super) fn begin_spill(&mut self) -> Keyspace {
        let bytes = core::mem::take(&mut self.memory.hot);
        self.memory.spill = Spill::Writing { bytes, is_outdated: false };
        self.keyspace().clone()
    }

    pub(super) fn spilled(&mut self, now: Moment, cold: Option<ColdRecords>) {
        let Spill::Writing { bytes, is_outdated } = core::mem::take(&mut self.memory.spill) else {
            panic!("only a spill that was asked for can end")
        };
        self.memory.has_failed = cold.is_none() && self.memory.is_governed;
        match cold {
            _ if is_outdated => {}
            Some(cold) => {
                self.memory.spills += 1;
                self.memory.spilled += if self.memory.is_governed { bytes } else { 0 };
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
        self.old_memory_tight(now);
    }

    /// Whether there is enough memory and disk space to clear a NOSPACE alarm.
    pub(super) fn has_room_to_grow(&self) -> bool {
        !self.memory.lacks_room && self.old_memory_has_room()
    }
}

crate::saved::saved!(struct Memory { hot, since_checkpoint, spill, spills, is_tight } since 6 {
    spilled, spilled_before, has_failed, is_governed, lacks_room, log_bytes
});
crate::saved::saved!(enum Spill {
    0 Idle {}
    1 Writing { bytes: bytes, is_outdated: is_outdated }
    2 Resting { until: until }
});
