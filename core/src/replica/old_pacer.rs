//! Legacy scheduling of background work, for recordings of layouts 1 to 4. Any change would break their replay.
//!
//! These recordings have no [`Pace`](crate::Pace) inputs, so the replica makes the decisions during the turn and keeps
//! the state for them. Only a replica loaded from such a recording has a [`LegacyPacer`].
use super::{
    CheckpointBacklog, Replica,
    old_spills::{MemoryState, SpillPhase},
};
use crate::{
    Config, Limits, Moment, Span,
    saved::{Reader, SavedStateError, saved},
    seeded,
    store::WriteStats,
};

#[derive(Clone, Debug, Default)]
pub struct LegacyPacer {
    /// When the next compaction batch may start. Until then, `compaction_visits_left` more records may be visited.
    pub compaction_due: Moment,
    pub compaction_visits_left: usize,
    /// When the next slice of background work is due, and until when clients count as actively writing.
    pub slice_deadlines: (Moment, Moment),
    /// Since layout 4, a large checkpoint waits for the end of a burst of writes.
    pub waits_for_write_burst_end: bool,
    pub log_growth: GrowthSampler,
    hot_bytes_growth: GrowthSampler,
    /// The value of `MemoryState::hot_bytes` at the end of the last turn.
    hot_bytes: u64,
}

/// Samples a counter to detect the end of a write burst. Holds the next sampling time and the last sampled value.
#[derive(Clone, Copy, Debug, Default)]
pub struct GrowthSampler(Option<(Moment, u64)>);

impl GrowthSampler {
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
    let limits = Limits::default().with(|it| {
        it.requests.pending = 1 << 16;
        it.requests.apply_gap = 5000;
        it.requests.member_changes_waiting = 256;
        it.leases.revocations = 500;
        it.leases.checkpoints = 1000;
        it.leases.spread = 1000;
        it.store.compaction_hashes = 10;
        it.store.compaction_slice = 32;
        it.store.compactions_joined = 1 << 16;
        it.store.upkeep = 3;
        it.backend.small_bytes = 4 << 20;
        it.backend.backoff_doublings = 6;
        it.backend.backoff_intervals = 5;
        it.requests.read_index_retry = Span::millis(500);
        it.cluster.first_election_window = Span::millis(5000);
        it.leases.revoke_retry = Span::millis(500);
        it.store.apply_slice_records = usize::MAX;
    });
    if layout >= 2 {
        return limits;
    }
    limits.with(|it| {
        it.store.compaction_slice = usize::MAX;
        it.store.compactions_joined = 1;
        it.store.upkeep = 0;
        it.backend.small_bytes = 0;
    })
}

/// Whether the recording predates layout 3, so small values stay on the heap and large values relocate at another rate.
fn is_before_layout_3(config: &Config) -> bool {
    config.cold_from_bytes.is_none()
}

impl LegacyPacer {
    /// Deserializes `MemoryState` in the format of recording layouts 3 and 4.
    pub fn load_memory(&mut self, from: &mut Reader<'_>) -> Result<MemoryState, SavedStateError> {
        let (hot_bytes, bytes_since_checkpoint) = (from.load_since_layout(3)?, from.load_since_layout(3)?);
        let (spill, spill_file_count) = (from.load_since_layout(3)?, from.load_since_layout(3)?);
        (self.hot_bytes_growth, self.hot_bytes) = (from.load_since_layout(3)?, hot_bytes);
        Ok(MemoryState {
            hot_bytes,
            bytes_since_checkpoint,
            spill,
            spill_file_count,
            is_near_limit: from.load_since_layout(3)?,
            ..MemoryState::default()
        })
    }
}

impl Replica {
    pub(super) fn run_legacy_background_work(&mut self, now: Moment, written: WriteStats) {
        // Not simulated: no legacy pacer; the caller has checked for it.
        let Some(mut pacer) = self.legacy_pacer.take() else { return };
        if self.is_state_replaced {
            pacer.hot_bytes_growth = GrowthSampler::default();
        }
        // Lower the last sample by the bytes that a checkpoint moved off the heap, so that they do not mask growth.
        if let Some((_, sample)) = &mut pacer.hot_bytes_growth.0 {
            *sample =
                sample.saturating_sub(pacer.hot_bytes.saturating_sub(self.memory.hot_bytes - written.bytes));
        }
        let (pause, (next_slice, busy_until)) = (self.config.upkeep_pause, &mut pacer.slice_deadlines);
        if written.records > 0 {
            *busy_until = now + pause.times(2);
        }
        let has_slice = *next_slice <= now;
        if has_slice && now < *busy_until {
            *next_slice = now + pause;
        }
        if self.state.store.is_compacting() {
            self.run_legacy_compaction(&mut pacer, now, has_slice, written);
        }
        self.run_legacy_relocation(has_slice, written);
        self.legacy_pacer = Some(pacer);
    }

    fn run_legacy_compaction(
        &mut self,
        pacer: &mut LegacyPacer,
        now: Moment,
        has_slice: bool,
        written: WriteStats,
    ) {
        let Config { limits, bugs, compaction_batch, compaction_pause, .. } = self.config;
        if pacer.compaction_visits_left == 0 && pacer.compaction_due <= now {
            (pacer.compaction_visits_left, pacer.compaction_due) = (compaction_batch, now + compaction_pause);
        }
        let per_write = seeded!(limits.store.upkeep, bugs, WritersOutrunCompaction = 0);
        let earned_visits = written.visit_cost.saturating_mul(per_write);
        pacer.compaction_visits_left = pacer.compaction_visits_left.saturating_add(earned_visits);
        let visits = pacer.compaction_visits_left.min(earned_visits.max(if has_slice {
            limits.store.compaction_slice
        } else {
            0
        }));
        pacer.compaction_visits_left -= visits;
        self.compact(visits, earned_visits);
        if !self.state.store.is_compacting() {
            pacer.compaction_visits_left = 0;
        }
    }

    fn run_legacy_relocation(&mut self, has_slice: bool, written: WriteStats) {
        let batch = if has_slice { self.config.relocation_batch } else { 0 };
        if is_before_layout_3(&self.config) {
            let visits =
                if written.bytes > 0 && self.config.limits.store.upkeep > 0 { usize::MAX } else { batch };
            return self.continue_relocation(visits, written, false);
        }
        let keyspace = self.state.store.keyspace();
        let period =
            (keyspace.bytes_total() / 4).min(self.config.memory.map_or(u64::MAX, |budget| budget.hot));
        let earned_visits =
            (2 * keyspace.record_count() as u64).saturating_mul(written.bytes) / period.max(1);
        self.continue_relocation(
            batch.saturating_add(usize::try_from(earned_visits).unwrap_or(usize::MAX)),
            written,
            true,
        );
    }

    /// The number of records that a relocation visits in recordings older than layout 3. Otherwise `None`.
    pub(super) fn legacy_relocation_visits(&self, cold: usize) -> Option<usize> {
        (self.legacy_pacer.is_some() && is_before_layout_3(&self.config)).then_some(cold)
    }

    pub(super) fn is_legacy_checkpoint_due(&mut self, now: Moment) -> bool {
        if self.legacy_pacer.is_none() {
            return false;
        }
        let CheckpointBacklog { bytes, entries, log_bytes } = self.growth_since_checkpoint();
        let (spill_file_count, is_relocating) =
            (self.memory.spill_file_count, self.state.store.checkpoint_relocation.is_some());
        // Not simulated: no legacy pacer; that case returns above.
        let (Some(pacer), config) = (&mut self.legacy_pacer, &self.config) else { return false };
        let can_start = entries > config.snapshot_count && (!is_relocating || is_before_layout_3(config));
        let is_urgent = bytes < config.limits.backend.small_bytes as u64
            || log_bytes >= bytes / if pacer.waits_for_write_burst_end { 2 } else { 4 }
            || spill_file_count >= 64
            || config.memory.is_some_and(|budget| entries > budget.checkpoint_entries);
        let waits = can_start && !is_urgent && log_bytes >= bytes / 4;
        pacer.log_growth.has_slowed(now, waits.then_some(log_bytes), config) || can_start && is_urgent
    }

    pub(super) fn is_legacy_spill_due(&mut self, now: Moment) -> bool {
        let Some(pacer) = &mut self.legacy_pacer else { return false };
        let hot_bytes = self.memory.hot_bytes;
        let is_worth_spilling = self
            .config
            .keeps_small_values_on_disk(self.state.store.keyspace().bytes_total().min(8 * hot_bytes));
        pacer.hot_bytes_growth.has_slowed(now, is_worth_spilling.then_some(hot_bytes), &self.config)
            || self.is_over_hot_budget()
    }

    /// Updates the legacy pacer at the end of a turn, and returns when it next needs to run.
    pub(super) fn legacy_pacer_deadline(&mut self, now: Moment) -> Option<Moment> {
        self.legacy_pacer.as_ref()?;
        let is_relocating = self.is_relocating();
        // Not simulated: no legacy pacer; that case returns above.
        let pacer = self.legacy_pacer.as_mut()?;
        pacer.hot_bytes = self.memory.hot_bytes;
        if self.checkpoints.is_writing() {
            pacer.log_growth = GrowthSampler::default();
        }
        if matches!(self.memory.spill, SpillPhase::Writing { .. }) {
            pacer.hot_bytes_growth = GrowthSampler::default();
        }
        let (is_compacting, slice) = (self.state.store.is_compacting(), now.max(pacer.slice_deadlines.0));
        let upkeep = if is_relocating || is_compacting && pacer.compaction_visits_left > 0 {
            Some(slice)
        } else {
            is_compacting.then_some(pacer.compaction_due.max(slice))
        };
        let spill = pacer.hot_bytes_growth.due().filter(|_| matches!(self.memory.spill, SpillPhase::Idle));
        let checkpoint = pacer.log_growth.due().filter(|_| self.checkpoints.is_idle());
        [upkeep, spill, checkpoint].into_iter().flatten().min()
    }
}

saved!(struct LegacyPacer { compaction_due, compaction_visits_left, slice_deadlines, waits_for_write_burst_end, log_growth, hot_bytes_growth, hot_bytes });
saved!(tuple GrowthSampler(sample));
