//! Schedules and sizes background work: compactions and checkpoints.
//!
//! The pacer is outside the [`Replica`]. Its decisions are inputs ([`Pace`]), so recordings contain them, and tuning
//! the pacer does not affect replays. No client-visible result depends on it.
//!
//! A turn can apply a thousand writes, so fixed-size slices of work would let the backlog grow with the number of
//! writers. Each write therefore earns credit for more work than it causes ([`upkeep`](crate::limits::StoreLimits::upkeep)). The
//! credit is spent in the next turn, after the responses are sent. Additional slices are throttled while clients write.
use crate::{Config, Moment, Pace, Replica, replica::CheckpointBacklog, seeded, store::WriteStats};

// Not in `Limits` (2 constants): relative to a setting or a measurement.
/// A checkpoint of a large state also waits until the WAL has grown by 1/`WAL_GROWTH_DIVISOR` of the state or of a
/// segment, because only whole segments can be purged. Tools wait for small checkpoints, so these follow
/// `snapshot_count` alone.
const WAL_GROWTH_DIVISOR: u64 = 4;
/// A compaction pauses for writers after this many slices and written records together. If it paused after each slice, a
/// trickle of writes would make it slower than etcd's.
const WORK_PER_PAUSE: usize = 16;

/// Call [`Pacer::before_turn`] and [`Pacer::after_turn`] around every turn of one replica.
#[derive(Clone, Debug, Default)]
pub struct Pacer {
    /// The background work planned for the next turn. `before_turn` adds the timer-driven work.
    next_pace: Pace,
    next_slice_at: Moment,
    work_since_pause: usize,
    /// Clients are considered to be actively writing until this time.
    busy_until: Moment,
    /// The earliest start of the next compaction batch.
    next_batch_at: Moment,
    batch_records_left: usize,

    /// The number of records that compaction has scanned since the pacer last requested a new view.
    compacted_since_publish: usize,
}

impl Pacer {
    /// Returns the background work for the turn that starts at `now`, if any.
    pub fn before_turn(&mut self, now: Moment, replica: &Replica) -> Option<Pace> {
        let mut pace = core::mem::take(&mut self.next_pace);
        let (config, backlog) = (replica.config(), replica.backlog());
        if self.next_slice_at <= now && backlog.is_compacting {
            self.work_since_pause += 1;
            if now < self.busy_until && self.work_since_pause >= WORK_PER_PAUSE {
                (self.next_slice_at, self.work_since_pause) = (now + config.upkeep_pause, 0);
            }
            pace.compaction_visits += self.compaction_slice(now, config, pace.compaction_visits);
        }
        // Publish only when idle: writes publish anyway, and each view wakes the watch hubs and makes the next write
        // copy its tree paths. Under a memory limit, publish after compaction too, so that the last view does not pin
        // removed records.
        self.compacted_since_publish += if config.memory.is_some() { pace.compaction_visits } else { 0 };
        let frees_memory = self.compacted_since_publish > config.limits.store.apply_slice_records;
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
            self.work_since_pause += backlog.last_turn_writes.records;
            self.busy_until = now + config.busy_time();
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
            checkpoint: backlog.checkpoint.is_some_and(|backlog| is_checkpoint_due(config, backlog)),
            ..Pace::default()
        };
        if self.next_pace != Pace::default() {
            return Some(now);
        }
        let slice = now.max(self.next_slice_at);
        let batch = if self.batch_records_left > 0 { slice } else { slice.max(self.next_batch_at) };
        backlog.is_compacting.then_some(batch)
    }

    /// The number of records to compact in this turn in addition to the `credit` that writes earned.
    /// `--compaction-batch-limit` and `--compaction-sleep-interval` throttle only this extra work; otherwise writers
    /// could outrun compaction.
    fn compaction_slice(&mut self, now: Moment, config: &Config, credit: usize) -> usize {
        if self.batch_records_left == 0 && self.next_batch_at <= now {
            (self.batch_records_left, self.next_batch_at) =
                (config.compaction_batch, now + config.compaction_pause);
        }
        let visits = self.batch_records_left.min(config.limits.store.compaction_slice.saturating_sub(credit));
        self.batch_records_left -= visits;
        visits
    }
}

fn is_checkpoint_due(
    config: &Config,
    CheckpointBacklog { bytes, entries, log_bytes }: CheckpointBacklog,
) -> bool {
    let is_worthwhile = bytes < config.limits.backend.small_bytes as u64
        || log_bytes >= bytes.min(config.segment_bytes) / WAL_GROWTH_DIVISOR;
    entries > config.snapshot_count && is_worthwhile
        || config.memory.is_some_and(|budget| entries > budget.checkpoint_entries)
}

fn compaction_credit(config: &Config, written: WriteStats) -> usize {
    let per_write = seeded!(config.limits.store.upkeep, config.bugs, WritersOutrunCompaction = 0);
    written.visit_cost.saturating_mul(per_write)
}
