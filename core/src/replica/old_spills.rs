//! The bookkeeping of spill files, for recordings of layouts 1 to 8. Any change would break their replay.
//!
//! A replay keeps all values on the heap, and only has to take the same turns. A running member uses just the limits in
//! [`MemoryState`].

use super::Replica;
use crate::{
    Effect, Effects, Moment,
    store::{Keyspace, WriteStats},
};

// Not in `Limits`: an estimate, which is compared with a limit.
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
        // Not simulated: a leader's snapshot that replaces the state during a spill.
        if let SpillPhase::Writing { is_outdated, .. } = &mut self.spill {
            *is_outdated = true;
        }
        (self.hot_bytes, self.bytes_since_checkpoint, self.spill_file_count) = (0, 0, 0);
        (self.spilled_bytes, self.spilled_before_checkpoint) = (0, 0);
    }

    pub fn retry_deadline(&self) -> Option<Moment> {
        match self.spill {
            SpillPhase::Idle | SpillPhase::Writing { .. } => None,
            // Not simulated: the backoff after a failed spill.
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

    /// Starts relocating values to the newest checkpoint's mmap, which holds `cold` records.
    pub(super) fn on_checkpoint_mapped(&mut self, bytes: u64, cold: usize) {
        if self.config.keeps_small_values_on_disk(bytes) {
            self.memory.hot_bytes = self.memory.hot_bytes.min(self.memory.bytes_since_checkpoint);
        }
        self.memory.spilled_bytes -= core::mem::take(&mut self.memory.spilled_before_checkpoint);
        self.state.store.checkpoint_relocation = self.relocation_visits(cold);
    }

    fn relocation_visits(&self, cold: usize) -> Option<usize> {
        (cold > 0).then(|| self.legacy_relocation_visits(cold).unwrap_or(2 * self.keyspace().record_count()))
    }

    /// Whether a replay is moving values to a checkpoint, and to a spill file.
    pub fn legacy_file_work(&self) -> [bool; 2] {
        let is_writing = matches!(self.memory.spill, SpillPhase::Writing { .. });
        [
            self.state.store.checkpoint_relocation.is_some(),
            is_writing || self.state.store.spill_relocation.is_some(),
        ]
    }

    pub(super) fn is_relocating(&self) -> bool {
        self.state.store.spill_relocation.or(self.state.store.checkpoint_relocation).is_some()
    }

    pub(super) fn continue_relocation(&mut self, visits: usize, written: WriteStats, publishes: bool) {
        if !self.is_relocating() || visits == 0 && written.records == 0 {
            return;
        }
        let store = &mut self.state.store;
        let left = if store.spill_relocation.is_some() {
            // Not simulated: a checkpoint's relocation that has no visits left while a spill's relocation runs.
            store.checkpoint_relocation.take_if(|left| *left == 0 && written.records > 0);
            &mut store.spill_relocation
        } else {
            &mut store.checkpoint_relocation
        };
        *left = left.map(|left| left.saturating_sub(visits)).filter(|left| *left > 0);
        self.is_dirty |= left.is_none() || publishes;
    }

    /// Whether the values on the heap exceed their budget, which shrinks to an eighth under memory pressure.
    pub(super) fn is_over_hot_budget(&self) -> bool {
        let divisor = if self.memory.is_near_limit { 8 } else { 1 };
        self.config.memory.is_some_and(|budget| self.memory.hot_bytes > budget.hot / divisor)
    }

    pub(super) fn spill_if_due(&mut self, now: Moment, effects: &mut Effects) {
        match self.memory.spill {
            SpillPhase::Idle => {}
            // Not simulated: the backoff after a failed spill.
            SpillPhase::Backoff { until } if until <= now => self.memory.spill = SpillPhase::Idle,
            SpillPhase::Backoff { .. } | SpillPhase::Writing { .. } => return,
        }
        if (self.pace.spill || self.is_legacy_spill_due(now)) && self.state.store.spill_relocation.is_none() {
            self.memory.spill = SpillPhase::Writing {
                bytes: core::mem::take(&mut self.memory.hot_bytes),
                is_outdated: false,
            };
            effects.push(Effect::Spill { revision: self.keyspace().revision() });
        }
    }

    pub(super) fn on_spill_finished(&mut self, now: Moment, cold: Option<usize>) {
        let SpillPhase::Writing { bytes, is_outdated } = core::mem::take(&mut self.memory.spill) else {
            panic!("only a spill that was asked for can end")
        };
        self.memory.has_spill_failed = cold.is_none() && self.memory.is_governed;
        // Not simulated: a failed, outdated or unrequested spill, and any spill under the governor (layouts 6 to 8).
        match cold {
            _ if is_outdated => {}
            Some(cold) => {
                self.memory.spill_file_count += 1;
                self.memory.spilled_bytes += if self.memory.is_governed { bytes } else { 0 };
                self.state.store.spill_relocation = self.relocation_visits(cold);
            }
            None => {
                self.memory.hot_bytes += bytes;
                let until = now
                    + self.config.election_timeout.times(self.config.limits.backend.backoff_intervals as u64);
                self.memory.spill = SpillPhase::Backoff { until };
            }
        }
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
