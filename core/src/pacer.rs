//! Decides when background work happens and how much: compaction, relocation of values, checkpoints and spill files.
//!
//! The pacer stands beside the [`Replica`]. Its decisions are inputs ([`Pace`]), so recordings contain them, and tuning it
//! changes no replay. No result that a client sees depends on it.
//!
//! A turn can apply a thousand writes, so slices of a fixed size would let a backlog grow with the number of writers. Each
//! write therefore earns more work than it causes ([`Limits::upkeep`](crate::Limits)). That work is done in the next turn,
//! after the responses have left. Further slices pause while clients write.
use crate::{
    Config, Moment, Pace, Replica, SeededBug,
    replica::{Backlog, CheckpointBacklog},
    store::Written,
};

/// A large checkpoint is due when the WAL has grown by its size divided by this, so checkpoints cost in proportion to
/// client writes. Small checkpoints cost little, and tools wait for them: they follow `snapshot_count` alone.
const LOG_SHARE: u64 = 4;
/// The same during a burst of writes, with which a checkpoint would compete for the disk and the cores.
const BURST_LOG_SHARE: u64 = 2;
/// During a burst, a WAL of up to this many segments may also reach the checkpoint's whole size. etcd keeps five segments
/// in any case, so a disk that was sized for etcd has that room.
const BURST_SEGMENTS: u64 = 4;
/// With this many spill files a checkpoint is due, which replaces them: each takes an mmap.
const SPILLS: u32 = 64;
/// An idle member spills its hot values once they are 1/`SPILL_SHARE` of `Config::cold_from_bytes`.
const SPILL_SHARE: u64 = 8;
/// The time between two samples of a burst, in election timeouts.
const SAMPLE_TIMEOUTS: u64 = 5;
/// A burst is over when an amount grows by at most 1/`SLOW` between two samples.
const SLOW: u64 = 16;

/// Call [`Pacer::before_turn`] and [`Pacer::after_turn`] around every turn of one replica.
#[derive(Clone, Debug, Default)]
pub struct Pacer {
    /// The decisions for the next turn, without its slice.
    next: Pace,
    next_slice: Moment,
    /// Until then, clients count as writing.
    busy_until: Moment,
    /// When the next batch of a compaction may begin, and the visits that are left before that.
    batch_due: Moment,
    batch_left: usize,
    /// Earned visits of a relocation that did not fit into a turn.
    relocation_owed: usize,
    /// Visits of compactions since the pacer last asked for a new view.
    unpublished_visits: usize,
    /// The size of all records that were written, in bytes.
    written_bytes: u64,
    log_burst: Burst,
    hot_burst: Burst,
    /// The disk has no room for a spill file that is not necessary.
    pub lacks_spill_room: bool,
    /// The state nearly fills its part of the memory, and its deletion would need that of the hot values.
    pub spills_early: bool,
}

impl Pacer {
    /// The input for the turn that begins `now`, if there is background work for it.
    pub fn before_turn(&mut self, now: Moment, replica: &Replica) -> Option<Pace> {
        let mut pace = core::mem::take(&mut self.next);
        let (config, backlog) = (replica.config(), replica.backlog());
        if self.next_slice <= now && (backlog.is_compacting || backlog.relocating.is_some()) {
            if now < self.busy_until {
                self.next_slice = now + config.upkeep_pause;
            }
            if backlog.is_compacting {
                pace.compaction_visits += self.compaction_slice(now, config, pace.compaction_visits);
            }
            if backlog.relocating.is_some() {
                pace.relocation_visits = pace.relocation_visits.saturating_add(config.relocation_batch);
            }
        }
        // Writes publish anyway, and each view makes the next write copy its paths and wakes the watch hubs.
        // Under a memory limit, the last view must not keep what a compaction removes.
        self.unpublished_visits += if config.memory.is_some() { pace.compaction_visits } else { 0 };
        let frees = pace.relocation_visits > 0 || self.unpublished_visits > config.limits.apply_slice_records;
        if frees {
            self.unpublished_visits = 0;
        }
        pace.publishes_relocation = frees && now >= self.busy_until;
        (pace != Pace::default()).then_some(pace)
    }

    /// Looks at the result of the turn that began `now`, and returns when the pacer needs the next turn.
    pub fn after_turn(&mut self, now: Moment, replica: &Replica) -> Option<Moment> {
        let (config, backlog) = (replica.config(), replica.backlog());
        if backlog.written.records > 0 {
            self.busy_until = now + config.upkeep_pause.times(2);
            self.written_bytes += backlog.written.bytes;
        }
        if !backlog.is_compacting {
            self.batch_left = 0;
        }
        self.next = Pace {
            compaction_visits: if backlog.is_compacting {
                compaction_earned(config, backlog.written)
            } else {
                0
            },
            relocation_visits: self.relocation_visits(config, &backlog),
            publishes_relocation: false,
            checkpoint: self.is_checkpoint_due(now, config, backlog.checkpoint),
            spill: self.is_spill_due(now, config, &backlog),
        };
        // Views hold the trees from before a large entry. Values that moved now would be in memory twice.
        if config.memory.is_some() && replica.is_mid_entry() {
            (self.next.checkpoint, self.next.spill) = (false, false);
        }
        if self.next != Pace::default() {
            return Some(now);
        }
        let slice = now.max(self.next_slice);
        let batch = if self.batch_left > 0 { slice } else { slice.max(self.batch_due) };
        let upkeep = backlog.relocating.map(|_| slice).or(backlog.is_compacting.then_some(batch));
        [upkeep, self.log_burst.due(), self.hot_burst.due()].into_iter().flatten().min()
    }

    /// The visits that fill a slice which has `earned` already. `--compaction-batch-limit` and
    /// `--compaction-sleep-interval` limit only these, or writers could outrun a compaction.
    fn compaction_slice(&mut self, now: Moment, config: &Config, earned: usize) -> usize {
        if self.batch_left == 0 && self.batch_due <= now {
            (self.batch_left, self.batch_due) = (config.compaction_batch, now + config.compaction_pause);
        }
        let visits = self.batch_left.min(config.limits.compaction_slice.saturating_sub(earned));
        self.batch_left -= visits;
        visits
    }

    /// A large value among small records earns a long walk, which is spread over turns.
    fn relocation_visits(&mut self, config: &Config, backlog: &Backlog<'_>) -> usize {
        let owed = backlog
            .relocating
            .map_or(0, |_| self.relocation_owed.saturating_add(relocation_earned(config, backlog)));
        let visits = owed.min(config.limits.upkeep.saturating_mul(config.limits.apply_slice_records));
        self.relocation_owed = owed - visits;
        visits
    }

    fn is_checkpoint_due(
        &mut self,
        now: Moment,
        config: &Config,
        backlog: Option<CheckpointBacklog>,
    ) -> bool {
        let is_overdue = backlog.is_some_and(|backlog| {
            backlog.spills >= SPILLS
                || config.memory.is_some_and(|budget| backlog.entries > budget.checkpoint_entries)
        });
        let count = if is_overdue { 0 } else { config.snapshot_count };
        // With checkpoints in a row, values that still move to the last checkpoint would stay in old files.
        let backlog = backlog.filter(|backlog| backlog.entries > count && !backlog.is_relocating);
        let Some(CheckpointBacklog { bytes, log_bytes, .. }) = backlog else {
            self.log_burst.forget();
            return false;
        };
        let log_max =
            bytes.min(config.segment_bytes.saturating_mul(BURST_SEGMENTS)).max(bytes / BURST_LOG_SHARE);
        let is_urgent =
            bytes < config.limits.checkpoint_small_bytes as u64 || log_bytes >= log_max || is_overdue;
        if is_urgent || log_bytes < bytes / LOG_SHARE {
            self.log_burst.forget();
            return is_urgent;
        }
        self.log_burst.is_over(now, config, log_bytes, log_bytes)
    }

    /// Hot values move to a spill file if they exceed their budget, or after a burst that has left many.
    fn is_spill_due(&mut self, now: Moment, config: &Config, backlog: &Backlog<'_>) -> bool {
        let Some(hot) = backlog.hot_bytes else {
            self.hot_burst.forget();
            return false;
        };
        let is_worth = config.has_small_values_cold(backlog.keyspace.bytes_total().min(SPILL_SHARE * hot));
        let is_early = self.spills_early && config.memory.is_some_and(|budget| hot > budget.hot / 4);
        if backlog.is_over_hot_budget || is_early || !is_worth || self.lacks_spill_room {
            self.hot_burst.forget();
            return backlog.is_over_hot_budget || is_early;
        }
        self.hot_burst.is_over(now, config, self.written_bytes, hot)
    }
}

fn compaction_earned(config: &Config, written: Written) -> usize {
    let per_write =
        if config.bugs.has(SeededBug::WritersOutrunCompaction) { 0 } else { config.limits.upkeep };
    written.visits.saturating_mul(per_write)
}

/// Enough for the relocation to end before the writes make the next file due.
fn relocation_earned(config: &Config, Backlog { keyspace, written, .. }: &Backlog<'_>) -> usize {
    let next_checkpoint = keyspace.bytes_total() / LOG_SHARE;
    let period = config.memory.map_or(next_checkpoint, |budget| next_checkpoint.min(budget.hot));
    let earned = (keyspace.relocation_visits() as u64).saturating_mul(written.bytes) / period.max(1);
    usize::try_from(earned).unwrap_or(usize::MAX)
}

/// Notices the end of a burst of writes. Holds the time of the next sample, and a counter's value at the last sample.
#[derive(Clone, Copy, Debug, Default)]
struct Burst(Option<(Moment, u64)>);

impl Burst {
    fn due(self) -> Option<Moment> {
        self.0.map(|(at, _)| at)
    }

    /// True at a sample that finds `counter` grown by little, compared with `amount`.
    fn is_over(&mut self, now: Moment, config: &Config, counter: u64, amount: u64) -> bool {
        if self.due().is_some_and(|at| now < at) {
            return false;
        }
        let last = self.0.replace((now + config.election_timeout.times(SAMPLE_TIMEOUTS), counter));
        last.is_some_and(|(_, before)| counter.saturating_sub(before) <= amount / SLOW)
    }

    fn forget(&mut self) {
        self.0 = None;
    }
}
