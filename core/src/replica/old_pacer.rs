//! Legacy scheduling of background work, for recordings of layouts 1 to 4. Any change would break their replay.
//!
//! These recordings have no [`Pace`](crate::Pace) inputs, so the replica makes the decisions during the turn and keeps
//! the state for them. Only a replica loaded from such a recording has a [`LegacyPacer`].
use super::{
    CheckpointBacklog, Replica,
    memory::{Memory, Spill},
};
use crate::{
    Config, Limits, Moment, SeededBug,
    saved::{Damaged, Reader, saved},
    store::{ColdRecords, Written},
};

#[derive(Clone, Debug, Default)]
pub struct OldPacer {
    /// When the next compaction batch may start. Until then, `compaction_visits_left` more records may be visited.
    pub compaction_due: Moment,
    pub compaction_left: usize,
    /// When the next slice of background work is due, and until when clients count as actively writing.
    pub slices: (Moment, Moment),
    /// Since layout 4, a large checkpoint waits for the end of a burst of writes.
    pub awaits_bursts: bool,
    pub log_growth: Growth,
    hot_growth: Growth,
    /// The value of `MemoryState::hot_bytes` at the end of the last turn.
    hot: u64,
}

/// Samples a counter to detect the end of a write burst. Holds the next sampling time and the last sampled value.
#[derive(Clone, Copy, Debug, Default)]
pub struct Growth(Option<(Moment, u64)>);

impl Growth {
    fn due(self) -> Option<Moment> {
        self.0.map(|(at, _)| at)
    }

    fn has_slowed(&mut self, now: Moment, amount: Option<u64>, config: &Config) -> bool {
        if amount.is_some() && self.due().is_some_and(|at| now < at) {
            return false;
        }
        let next = amount.map(|amount| (now + config.election_timeout.times(5), amount));
        let samples = core::mem::replace(&mut self.0, next).zip(amount);
        samples.is_some_and(|((_, before), amount)| amount.saturating_sub(before) <= amount / 16)
    }
}

/// The default limits for a recording's layout version. Layouts 1 to 4 omit limits that have their default value, and
/// never split an entry across turns.
pub fn limits_of_layout(layout: u32) -> Limits {
    let limits = Limits {
        requests_waiting: 1 << 16,
        apply_gap: 5000,
        member_changes_waiting: 256,
        lease_revocations: 500,
        lease_checkpoints: 1000,
        leases_spread: 1000,
        compaction_hashes: 10,
        compaction_slice: 32,
        compactions_joined: 1 << 16,
        upkeep: 3,
        checkpoint_small_bytes: 4 << 20,
        apply_slice_records: usize::MAX,
        ..Limits::default()
    };
    if layout >= 2 {
        return limits;
    }
    Limits {
        compaction_slice: usize::MAX,
        compactions_joined: 1,
        upkeep: 0,
        checkpoint_small_bytes: 0,
        ..limits
    }
}

/// Whether the recording predates layout 3, so small values stay on the heap and large values relocate at another rate.
fn is_before_layout_3(config: &Config) -> bool {
    config.cold_from_bytes.is_none()
}

impl OldPacer {
    /// Deserializes `MemoryState` in the format of recording layouts 3 and 4.
    pub fn load_memory(&mut self, from: &mut Reader<'_>) -> Result<Memory, Damaged> {
        let (hot, since_checkpoint) = (from.since(3)?, from.since(3)?);
        let (spill, spills) = (from.since(3)?, from.since(3)?);
        (self.hot_growth, self.hot) = (from.since(3)?, hot);
        Ok(Memory { hot, since_checkpoint, spill, spills, is_tight: from.since(3)?, ..Memory::default() })
    }
}

impl Replica {
    pub(super) fn old_upkeep(&mut self, now: Moment, written: Written) {
        let Some(mut old) = self.old_pacer.take() else { return };
        if self.has_jumped {
            old.hot_growth = Growth::default();
        }
        // Lower the last sample by the bytes that a checkpoint moved off the heap, so that they do not mask growth.
        if let Some((_, sample)) = &mut old.hot_growth.0 {
            *sample = sample.saturating_sub(old.hot.saturating_sub(self.memory.hot - written.bytes));
        }
        let (pause, (next_slice, busy_until)) = (self.config.upkeep_pause, &mut old.slices);
        if written.records > 0 {
            *busy_until = now + pause.times(2);
        }
        let has_slice = *next_slice <= now;
        if has_slice && now < *busy_until {
            *next_slice = now + pause;
        }
        if self.state.store.is_compacting() {
            self.old_compaction(&mut old, now, has_slice, written);
        }
        self.old_relocation(has_slice, written);
        self.old_pacer = Some(old);
    }

    fn old_compaction(&mut self, old: &mut OldPacer, now: Moment, has_slice: bool, written: Written) {
        let Config { limits, bugs, compaction_batch, compaction_pause, .. } = self.config;
        if old.compaction_left == 0 && old.compaction_due <= now {
            (old.compaction_left, old.compaction_due) = (compaction_batch, now + compaction_pause);
        }
        let per_write = if bugs.has(SeededBug::WritersOutrunCompaction) { 0 } else { limits.upkeep };
        let earned = written.visits.saturating_mul(per_write);
        old.compaction_left = old.compaction_left.saturating_add(earned);
        let visits = old.compaction_left.min(earned.max(if has_slice { limits.compaction_slice } else { 0 }));
        old.compaction_left -= visits;
        self.compact(visits, earned);
        if !self.state.store.is_compacting() {
            old.compaction_left = 0;
        }
    }

    fn old_relocation(&mut self, has_slice: bool, written: Written) {
        let Some(holder) = self.relocating() else { return };
        let batch = if has_slice { self.config.relocation_batch } else { 0 };
        if is_before_layout_3(&self.config) {
            let visits = if written.bytes > 0 && self.config.limits.upkeep > 0 { usize::MAX } else { batch };
            self.is_dirty |= self.state.store.relocate_step(holder, visits, written.records);
            return;
        }
        let keyspace = self.state.store.keyspace();
        let period =
            (keyspace.bytes_total() / 4).min(self.config.memory.map_or(u64::MAX, |budget| budget.hot));
        let earned = (2 * keyspace.records() as u64).saturating_mul(written.bytes) / period.max(1);
        self.continue_relocation(
            batch.saturating_add(usize::try_from(earned).unwrap_or(usize::MAX)),
            written,
            true,
        );
    }

    /// The number of records that a relocation visits in recordings older than layout 3. Otherwise `None`.
    pub(super) fn old_relocation_visits(&self, cold: &ColdRecords) -> Option<usize> {
        (self.old_pacer.is_some() && is_before_layout_3(&self.config)).then(|| cold.len())
    }

    pub(super) fn is_old_checkpoint_due(&mut self, now: Moment) -> bool {
        if self.old_pacer.is_none() {
            return false;
        }
        let CheckpointBacklog { bytes, entries, log_bytes, spills, is_relocating } = self.since_checkpoint();
        let (Some(old), config) = (&mut self.old_pacer, &self.config) else { return false };
        let may = entries > config.snapshot_count && (!is_relocating || is_before_layout_3(config));
        let is_urgent = bytes < config.limits.checkpoint_small_bytes as u64
            || log_bytes >= bytes / if old.awaits_bursts { 2 } else { 4 }
            || spills >= 64
            || config.memory.is_some_and(|budget| entries > budget.checkpoint_entries);
        let waits = may && !is_urgent && log_bytes >= bytes / 4;
        old.log_growth.has_slowed(now, waits.then_some(log_bytes), config) || may && is_urgent
    }

    pub(super) fn is_old_spill_due(&mut self, now: Moment) -> bool {
        let Some(old) = &mut self.old_pacer else { return false };
        let hot = self.memory.hot;
        let is_worth =
            self.config.has_small_values_cold(self.state.store.keyspace().bytes_total().min(8 * hot));
        old.hot_growth.has_slowed(now, is_worth.then_some(hot), &self.config) || self.is_over_hot_budget()
    }

    /// Updates the legacy pacer at the end of a turn, and returns when it next needs to run.
    pub(super) fn old_pacer_due(&mut self, now: Moment) -> Option<Moment> {
        self.old_pacer.as_ref()?;
        let is_relocating = self.relocating().is_some();
        let old = self.old_pacer.as_mut()?;
        old.hot = self.memory.hot;
        if self.checkpoints.is_writing() {
            old.log_growth = Growth::default();
        }
        if matches!(self.memory.spill, Spill::Writing { .. }) {
            old.hot_growth = Growth::default();
        }
        let (is_compacting, slice) = (self.state.store.is_compacting(), now.max(old.slices.0));
        let upkeep = if is_relocating || is_compacting && old.compaction_left > 0 {
            Some(slice)
        } else {
            is_compacting.then_some(old.compaction_due.max(slice))
        };
        let spill = old.hot_growth.due().filter(|_| matches!(self.memory.spill, Spill::Idle));
        let checkpoint = old.log_growth.due().filter(|_| self.checkpoints.is_idle());
        [upkeep, spill, checkpoint].into_iter().flatten().min()
    }
}

saved!(struct OldPacer { compaction_due, compaction_left, slices, awaits_bursts, log_growth, hot_growth, hot });
saved!(tuple Growth(sample));
