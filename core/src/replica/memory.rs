//! Moves values from the heap ("hot") to mmapped files ("cold").
//!
//! A value becomes cold when a checkpoint contains it. Values written since the last checkpoint can be a third of the
//! data, so the pacer also has them moved to spill files.
use super::Replica;
use crate::{
    Effect, Effects, Moment,
    store::{ColdRecords, Keyspace, RelocationOptions, RelocationTarget, WriteStats},
};
use alloc::boxed::Box;

/// The bytes that a record takes on the heap in addition to its size in a file.
const HEAP_RECORD_OVERHEAD_BYTES: u64 = 32;

#[derive(Clone, Debug, Default)]
pub struct MemoryState {
    /// The size in bytes of the records that exist only on the heap and are not being written to a file.
    pub hot_bytes: u64,
    /// The size in bytes of the records written since the last checkpoint was taken.
    pub bytes_since_checkpoint: u64,
    pub spill: SpillPhase,
    /// The number of spill files written since the last checkpoint was taken.
    pub spill_file_count: u32,
    /// The size of the spill files in use. The checkpoint in progress replaces `spilled_before_checkpoint` bytes of
    /// them.
    pub spilled_bytes: u64,
    pub spilled_before_checkpoint: u64,
    /// Whether the process as a whole is close to its memory limit.
    pub is_near_limit: bool,
    /// Whether the most recent attempt to write a spill file failed.
    pub has_spill_failed: bool,
    /// Whether the driver's governor handles memory pressure. False only when replaying a recording older than layout
    /// 6.
    pub is_governed: bool,
    /// Whether the last [`Pressure`](crate::Pressure) input reported too little memory or disk space to clear NOSPACE.
    pub lacks_room: bool,
    pub log_bytes_max: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
pub enum SpillPhase {
    #[default]
    Idle,
    /// The driver is spilling `bytes` of records. `is_outdated` is set if a leader's snapshot has replaced them since.
    Writing { bytes: u64, is_outdated: bool },
    /// The last spill failed. The next may start at `until`.
    Backoff { until: Moment },
}

impl MemoryState {
    pub fn on_checkpoint_taken(&mut self) {
        (self.bytes_since_checkpoint, self.spill_file_count, self.spilled_before_checkpoint) =
            (0, 0, self.spilled_bytes);
    }

    /// Resets the memory accounting after a leader's snapshot has replaced the state.
    pub fn on_snapshot_restored(&mut self) {
        if let SpillPhase::Writing { is_outdated, .. } = &mut self.spill {
            *is_outdated = true;
        }
        (self.hot_bytes, self.bytes_since_checkpoint, self.spill_file_count) = (0, 0, 0);
        (self.spilled_bytes, self.spilled_before_checkpoint) = (0, 0);
    }

    pub fn retry_deadline(&self) -> Option<Moment> {
        match self.spill {
            SpillPhase::Idle | SpillPhase::Writing { .. } => None,
            SpillPhase::Backoff { until } => Some(until),
        }
    }
}

impl Replica {
    fn keyspace(&self) -> &Keyspace {
        self.state.store.keyspace()
    }

    /// Adds this turn's keyspace writes to the heap accounting, and returns their totals.
    pub(super) fn account_writes(&mut self) -> WriteStats {
        let mut written = self.state.store.take_write_stats();
        written.bytes += HEAP_RECORD_OVERHEAD_BYTES * written.records as u64;
        self.memory.hot_bytes += written.bytes;
        self.memory.bytes_since_checkpoint += written.bytes;
        self.last_turn_writes = written;
        written
    }

    /// Starts relocating values to the newest checkpoint's mmap, which holds the records in `cold`.
    pub(super) fn on_checkpoint_mapped(&mut self, bytes: u64, cold: ColdRecords) {
        if self.config.keeps_small_values_on_disk(bytes) {
            self.memory.hot_bytes = self.memory.hot_bytes.min(self.memory.bytes_since_checkpoint);
        }
        self.memory.spilled_bytes -= core::mem::take(&mut self.memory.spilled_before_checkpoint);
        self.relocate(RelocationTarget::Checkpoint, cold);
    }

    fn relocate(&mut self, holder: RelocationTarget, cold: ColdRecords) {
        let visits = self.legacy_relocation_visits(&cold).unwrap_or(self.keyspace().relocation_visits());
        let keeps_live_on_heap = !self.config.keeps_small_values_on_disk(self.keyspace().live_bytes());
        self.state.store.relocate(holder, cold, RelocationOptions { visits, keeps_live_on_heap });
    }

    pub(super) fn relocation_target(&self) -> Option<RelocationTarget> {
        [RelocationTarget::Spill, RelocationTarget::Checkpoint]
            .into_iter()
            .find(|holder| self.state.store.is_relocating(*holder))
    }

    /// Relocates the next batch of values to the mmapped file that holds them. The scan also advances past newly
    /// written records.
    pub(super) fn continue_relocation(&mut self, visits: usize, written: WriteStats, publishes: bool) {
        if let Some(holder) = self.relocation_target().filter(|_| visits > 0 || written.records > 0) {
            self.is_dirty |= self.state.store.relocate_step(holder, visits, written.records) || publishes;
            if holder == RelocationTarget::Spill && written.records > 0 {
                // A waiting relocation keeps up as well, or its last step would visit all these records at once.
                self.state.store.relocate_step(RelocationTarget::Checkpoint, 0, written.records);
            }
        }
    }

    /// The size in bytes of the heap-only records, or `None` while no spill can start.
    pub(super) fn spillable_bytes(&self) -> Option<u64> {
        let can_start = self.is_spill_idle()
            && !self.state.store.is_relocating(RelocationTarget::Spill)
            && !self.is_bootstrapping;
        can_start.then_some(self.memory.hot_bytes)
    }

    /// Whether the values on the heap exceed their budget, which shrinks to an eighth under memory pressure.
    pub(super) fn is_over_hot_budget(&self) -> bool {
        let divisor = if self.memory.is_near_limit { 8 } else { 1 };
        self.config.memory.is_some_and(|budget| self.memory.hot_bytes > budget.hot / divisor)
    }

    pub(super) fn spill_if_due(&mut self, now: Moment, effects: &mut Effects) {
        match self.memory.spill {
            SpillPhase::Idle => {}
            SpillPhase::Backoff { until } if until <= now => self.memory.spill = SpillPhase::Idle,
            SpillPhase::Backoff { .. } | SpillPhase::Writing { .. } => return,
        }
        if (self.pace.spill || self.is_legacy_spill_due(now)) && self.spillable_bytes().is_some() {
            effects.push(Effect::Spill { keyspace: Box::new(self.begin_spill()) });
        }
    }

    pub(super) fn begin_spill(&mut self) -> Keyspace {
        let bytes = core::mem::take(&mut self.memory.hot_bytes);
        self.memory.spill = SpillPhase::Writing { bytes, is_outdated: false };
        self.keyspace().clone()
    }

    pub(super) fn on_spill_finished(&mut self, now: Moment, cold: Option<ColdRecords>) {
        let SpillPhase::Writing { bytes, is_outdated } = core::mem::take(&mut self.memory.spill) else {
            panic!("only a spill that was asked for can end")
        };
        self.memory.has_spill_failed = cold.is_none() && self.memory.is_governed;
        match cold {
            _ if is_outdated => {}
            Some(cold) => {
                self.memory.spill_file_count += 1;
                self.memory.spilled_bytes += if self.memory.is_governed { bytes } else { 0 };
                self.relocate(RelocationTarget::Spill, cold);
            }
            None => {
                self.memory.hot_bytes += bytes;
                let until = now
                    + self.config.election_timeout.times(self.config.limits.spill_backoff_timeouts as u64);
                self.memory.spill = SpillPhase::Backoff { until };
            }
        }
    }

    pub(super) fn is_spill_idle(&self) -> bool {
        matches!(self.memory.spill, SpillPhase::Idle)
    }

    pub(super) fn on_memory_pressure(&mut self, now: Moment, is_near_limit: bool) {
        self.memory.is_near_limit = is_near_limit;
        self.legacy_on_memory_pressure(now);
    }

    /// Whether there is enough memory and disk space to clear a NOSPACE alarm.
    pub(super) fn has_room_to_grow(&self) -> bool {
        !self.memory.lacks_room && self.legacy_memory_has_room()
    }
}

crate::saved::saved!(struct MemoryState { hot_bytes, bytes_since_checkpoint, spill, spill_file_count, is_near_limit } since 6 {
    spilled_bytes, spilled_before_checkpoint, has_spill_failed, is_governed, lacks_room, log_bytes_max
});
crate::saved::saved!(enum SpillPhase {
    0 Idle {}
    1 Writing { bytes: bytes, is_outdated: is_outdated }
    2 Backoff { until: until }
});
