//! Schedules and sizes background work: compaction, relocation of values, checkpoints and spill files.
//!
//! The pacer is outside the [`Replica`]. Its decisions are inputs ([`Pace`]), so recordings contain them, and tuning
//! the pacer does not affect replays. No client-visible result depends on it.
//!
//! A turn can apply a thousand writes, so fixed-size slices of work would let the backlog grow with the number of
//! writers. Each write therefore earns credit for more work than it causes ([`Limits::upkeep`](crate::Limits)). The
//! credit is spent in the next turn, after the responses are sent. Additional slices are throttled while clients write.
use crate::{
    Config, Moment, Pace, Replica,
    replica::{Backlog, CheckpointBacklog},
    seeded,
    store::WriteStats,
};

/// A large checkpoint is due once the WAL has grown by 1/`WAL_GROWTH_DIVISOR` of the checkpoint's size, which keeps its
/// cost proportional to client writes. Small checkpoints are cheap and tools wait for them, so they follow
/// `snapshot_count` alone.
const WAL_GROWTH_DIVISOR: u64 = 4;
/// Replaces `WAL_GROWTH_DIVISOR` during a write burst, when a checkpoint would compete with the writes for disk and
/// CPU.
const BURST_WAL_GROWTH_DIVISOR: u64 = 2;
/// An idle member spills its heap values to disk once they reach 1/`IDLE_SPILL_DIVISOR` of `Config::cold_from_bytes`.
const IDLE_SPILL_DIVISOR: u64 = 8;
/// A write burst is over when the bytes written between two samples are at most 1/`BURST_END_DIVISOR` of the backlog.
const BURST_END_DIVISOR: u64 = 16;

/// Call [`Pacer::before_turn`] and [`Pacer::after_turn`] around every turn of one replica.
#[derive(Clone, Debug, Default)]
pub struct Pacer {
    /// The background work planned for the next turn. `before_turn` adds the timer-driven work.
    next_pace: Pace,
    next_slice_at: Moment,
    /// Clients are considered to be actively writing until this time.
    busy_until: Moment,
    /// The earliest start of the next compaction batch.
    next_batch_at: Moment,
    batch_records_left: usize,
    /// The budget for value relocation, in records, that did not fit in earlier turns.
    unspent_relocation_credit: usize,
    /// The number of records that compaction has scanned since the pacer last requested a new view.
    compacted_since_publish: usize,
    /// The size of all records that were written, in bytes.
    written_bytes: u64,
    wal_burst: BurstDetector,
    spill_burst: BurstDetector,
    /// Whether disk space is too low for optional spill files.
    pub lacks_spill_room: bool,
    /// Spill values early: the state nearly fills its memory budget, and deleting its keys would need the memory that
    /// heap values occupy.
    pub spills_early: bool,
}

impl Pacer {
    /// Returns the background work for the turn that starts at `now`, if any.
    pub fn before_turn(&mut self, now: Moment, replica: &Replica) -> Option<Pace> {
        let mut pace = core::mem::take(&mut self.next_pace);
        let (config, backlog) = (replica.config(), replica.backlog());
        if self.next_slice_at <= now && (backlog.is_compacting || backlog.relocation_target.is_some()) {
            if now < self.busy_until {
                self.next_slice_at = now + config.upkeep_pause;
            }
            if backlog.is_compacting {
                pace.compaction_visits += self.compaction_slice(now, config, pace.compaction_visits);
            }
            if backlog.relocation_target.is_some() {
                pace.relocation_visits = pace.relocation_visits.saturating_add(config.relocation_batch);
            }
        }
        // Publish only when idle: writes publish anyway, and each view wakes the watch hubs and makes the next write
        // copy its tree paths. Under a memory limit, publish after compaction too, so that the last view does not pin
        // removed records.
        self.compacted_since_publish += if config.memory.is_some() { pace.compaction_visits } else { 0 };
        let frees_memory =
            pace.relocation_visits > 0 || self.compacted_since_publish > config.limits.apply_slice_records;
        if frees_memory {
            self.compacted_since_publish = 0;
        }
        pace.publishes_relocation = frees_memory && now >= self.busy_until;
        (pace != Pace::default()).then_some(pace)
    }

    /// Plans background work after the turn that started at `now`. Returns when the pacer needs the next turn.
    pub fn after_turn(&mut self, now: Moment, replica: &Replica) -> Option<Moment> {
        let (config, backlog) = (replica.config(), replica.backlog());
        if backlog.last_turn_writes.records > 0 {
            self.busy_until = now + config.upkeep_pause.times(2);
            self.written_bytes += backlog.last_turn_writes.bytes;
        }
        if !backlog.is_compacting {
            self.batch_records_left = 0;
        }
        self.next_pace = Pace {
            compaction_visits: if backlog.is_compacting {
                compaction_credit(config, backlog.last_turn_writes)
            } else {
                0
            },
            relocation_visits: self.relocation_visits(config, &backlog),
            publishes_relocation: false,
            checkpoint: self.is_checkpoint_due(now, config, backlog.checkpoint),
            spill: self.is_spill_due(now, config, &backlog),
        };
        // While a large entry is being applied, views pin the old trees. Values moved now would be in memory twice.
        if config.memory.is_some() && replica.is_entry_partly_applied() {
            (self.next_pace.checkpoint, self.next_pace.spill) = (false, false);
        }
        if self.next_pace != Pace::default() {
            return Some(now);
        }
        let slice = now.max(self.next_slice_at);
        let batch = if self.batch_records_left > 0 { slice } else { slice.max(self.next_batch_at) };
        let upkeep = backlog.relocation_target.map(|_| slice).or(backlog.is_compacting.then_some(batch));
        [upkeep, self.wal_burst.next_sample_at(), self.spill_burst.next_sample_at()]
            .into_iter()
            .flatten()
            .min()
    }

    /// The number of records to compact in this turn in addition to the `credit` that writes earned.
    /// `--compaction-batch-limit` and `--compaction-sleep-interval` throttle only this extra work; otherwise writers
    /// could outrun compaction.
    fn compaction_slice(&mut self, now: Moment, config: &Config, credit: usize) -> usize {
        if self.batch_records_left == 0 && self.next_batch_at <= now {
            (self.batch_records_left, self.next_batch_at) =
                (config.compaction_batch, now + config.compaction_pause);
        }
        let visits = self.batch_records_left.min(config.limits.compaction_slice.saturating_sub(credit));
        self.batch_records_left -= visits;
        visits
    }

    /// The number of records to relocate in the next turn. Writing a large value among small records earns a large
    /// budget, so the budget is spread over several turns.
    fn relocation_visits(&mut self, config: &Config, backlog: &Backlog<'_>) -> usize {
        let credit = backlog
            .relocation_target
            .map_or(0, |_| self.unspent_relocation_credit.saturating_add(relocation_credit(config, backlog)));
        let visits = credit.min(config.limits.upkeep.saturating_mul(config.limits.apply_slice_records));
        self.unspent_relocation_credit = credit - visits;
        visits
    }

    fn is_checkpoint_due(
        &mut self,
        now: Moment,
        config: &Config,
        backlog: Option<CheckpointBacklog>,
    ) -> bool {
        let is_overdue = backlog.is_some_and(|backlog| {
            backlog.spill_file_count >= config.limits.spill_files as u32
                || config.memory.is_some_and(|budget| backlog.entries > budget.checkpoint_entries)
        });
        let count = if is_overdue { 0 } else { config.snapshot_count };
        // Wait until values have moved to the previous checkpoint: back-to-back checkpoints would leave them in old
        // files.
        let backlog = backlog.filter(|backlog| backlog.entries > count && !backlog.is_relocating);
        let Some(CheckpointBacklog { bytes, log_bytes, .. }) = backlog else {
            self.wal_burst.reset();
            return false;
        };
        let wal_bytes_max = bytes
            .min(config.segment_bytes.saturating_mul(config.limits.burst_wal_segments as u64))
            .max(bytes / BURST_WAL_GROWTH_DIVISOR);
        let is_urgent =
            bytes < config.limits.checkpoint_small_bytes as u64 || log_bytes >= wal_bytes_max || is_overdue;
        if is_urgent || log_bytes < bytes / WAL_GROWTH_DIVISOR {
            self.wal_burst.reset();
            return is_urgent;
        }
        self.wal_burst.is_over(now, config, log_bytes, log_bytes)
    }

    /// Heap values move to a spill file when they exceed their budget, or when a write burst ends and has left many on
    /// the heap.
    fn is_spill_due(&mut self, now: Moment, config: &Config, backlog: &Backlog<'_>) -> bool {
        let Some(hot) = backlog.hot_bytes else {
            self.spill_burst.reset();
            return false;
        };
        let is_worth_spilling =
            config.keeps_small_values_on_disk(backlog.keyspace.bytes_total().min(IDLE_SPILL_DIVISOR * hot));
        let is_early = self.spills_early && config.memory.is_some_and(|budget| hot > budget.hot / 4);
        if backlog.is_over_hot_budget || is_early || !is_worth_spilling || self.lacks_spill_room {
            self.spill_burst.reset();
            return backlog.is_over_hot_budget || is_early;
        }
        self.spill_burst.is_over(now, config, self.written_bytes, hot)
    }
}

fn compaction_credit(config: &Config, written: WriteStats) -> usize {
    let per_write = seeded!(config.limits.upkeep, config.bugs, WritersOutrunCompaction = 0);
    written.visit_cost.saturating_mul(per_write)
}

/// The relocation budget that this turn's writes earn: enough to finish before writes make the next checkpoint or spill
/// due.
fn relocation_credit(config: &Config, Backlog { keyspace, last_turn_writes, .. }: &Backlog<'_>) -> usize {
    let next_checkpoint = keyspace.bytes_total() / WAL_GROWTH_DIVISOR;
    let period = config.memory.map_or(next_checkpoint, |budget| next_checkpoint.min(budget.hot));
    let credit = (keyspace.relocation_visits() as u64).saturating_mul(last_turn_writes.bytes) / period.max(1);
    usize::try_from(credit).unwrap_or(usize::MAX)
}

/// Detects the end of a write burst. Holds the time of the next sample, and the byte counter at the last sample.
#[derive(Clone, Copy, Debug, Default)]
struct BurstDetector(Option<(Moment, u64)>);

impl BurstDetector {
    fn next_sample_at(self) -> Option<Moment> {
        self.0.map(|(at, _)| at)
    }

    /// Whether a sample is due and shows that `counter` has grown by at most `backlog_bytes / BURST_END_DIVISOR`.
    fn is_over(&mut self, now: Moment, config: &Config, counter: u64, backlog_bytes: u64) -> bool {
        if self.next_sample_at().is_some_and(|at| now < at) {
            return false;
        }
        let last = self.0.replace((
            now + config.election_timeout.times(config.limits.burst_sample_timeouts as u64),
            counter,
        ));
        last.is_some_and(|(_, before)| counter.saturating_sub(before) <= backlog_bytes / BURST_END_DIVISOR)
    }

    fn reset(&mut self) {
        self.0 = None;
    }
}
