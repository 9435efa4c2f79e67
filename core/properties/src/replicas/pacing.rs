//! The oracle for the pacer: background work keeps up with writers, yields to them, and proceeds when they are idle.
use super::machine::{Machine, Oracle, Turn};
use detcd_core::{Moment, Span};
use detcd_testkit::property::{Checked, same};

#[derive(Default)]
pub struct Pacing {
    is_checkpoint_due: bool,
    wrote_at: Option<Moment>,
    /// The compaction work that the last turn's writes earned.
    credit: usize,
    /// The unearned work of the current compaction.
    extra: usize,
    /// The latest time at which the current batch may have begun.
    batch_at: Option<Moment>,
    next_batch_at: Moment,
    /// A batch can begin unseen, in a turn whose credit fills the slice.
    unseen_batch_at: Option<Moment>,
    busy_slice_at: Moment,
    /// The slices beside writers since the last pause.
    burst: usize,
    unpublished_visits: usize,
}

impl Oracle for Pacing {
    fn check(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        same("a checkpoint is due", turn.pace.checkpoint, self.is_checkpoint_due)?;
        let config = machine.replica.config();
        self.is_checkpoint_due = machine.replica.backlog().checkpoint.is_some_and(|growth| {
            let is_wal_short =
                [growth.bytes, config.segment_bytes].iter().all(|bytes| growth.log_bytes < bytes / 4);
            let may_wait = growth.entries <= config.snapshot_count
                || is_wal_short && growth.bytes >= config.limits.backend.small_bytes as u64;
            !may_wait || config.memory.is_some_and(|budget| growth.entries > budget.checkpoint_entries)
        });
        ensure!(
            !self.is_checkpoint_due || machine.pacer_deadline <= turn.now,
            "a due checkpoint waits for an input"
        );
        self.check_slices(turn, machine)
    }
}

impl Pacing {
    fn check_slices(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        let (now, pace, config, backlog) =
            (turn.now, turn.pace, machine.replica.config(), machine.replica.backlog());
        let is_busy = self.wrote_at.is_some_and(|at| now - at < config.upkeep_pause.times(5));
        let extra = pace.compaction_visits.checked_sub(self.credit).ok_or("writers outrun the compaction")?;
        ensure!(extra <= config.limits.store.compaction_slice, "a compaction slice has {extra} records");
        if extra > 0 && is_busy {
            self.burst = if now - self.busy_slice_at < config.upkeep_pause { self.burst + 1 } else { 1 };
            ensure!(self.burst <= 16, "a compaction does not yield to writers");
            self.busy_slice_at = now;
        }
        if (self.extra + extra).div_ceil(config.compaction_batch)
            > self.extra.div_ceil(config.compaction_batch)
        {
            ensure!(now >= self.next_batch_at, "compaction batches do not pause");
            (self.batch_at, self.next_batch_at) =
                (Some(now), self.unseen_batch_at.take().unwrap_or(now) + config.compaction_pause);
        } else if self.credit >= config.limits.store.compaction_slice {
            (self.batch_at, self.unseen_batch_at) = (Some(now), self.unseen_batch_at.or(Some(now)));
        }
        let written = backlog.last_turn_writes;
        (self.extra, self.credit) = if backlog.is_compacting {
            (self.extra + extra, written.visit_cost * config.limits.store.upkeep)
        } else {
            (0, 0)
        };
        if backlog.is_compacting {
            let batch_at = self.batch_at.filter(|_| self.extra.is_multiple_of(config.compaction_batch));
            let after = |at: Option<Moment>, pause: Span| at.map_or(now, |at| now.max(at + pause));
            let due = after(batch_at, config.compaction_pause)
                .max(after(self.wrote_at, config.upkeep_pause.times(6)));
            ensure!(machine.pacer_deadline <= due, "background work pauses without a reason");
        }

        // The last view pins whatever the background work has freed since.
        let is_published = turn.out.published.is_some();
        self.unpublished_visits =
            if is_published || is_busy { 0 } else { self.unpublished_visits + pace.compaction_visits };

        let has_compacted =
            config.memory.is_some() && self.unpublished_visits > config.limits.store.apply_slice_records;
        ensure!(is_published || !has_compacted, "a view pins freed memory");
        let frees_memory = config.memory.is_some() && pace.compaction_visits > 0;
        ensure!(!pace.publishes_relocation || frees_memory && !is_busy, "a view is published needlessly");

        self.wrote_at = (written.records > 0).then_some(now).or(self.wrote_at);
        Ok(())
    }
}
