//! The oracle for the pacer: background work keeps up with writers, yields to them, and proceeds when they are idle.
use super::machine::{Machine, Oracle, Turn};
use detcd_core::{Input, Moment, Span};
use detcd_testkit::property::{Checked, same};

/// The growth of a byte counter while an optional file is worth writing.
#[derive(Default)]
struct Growth(Vec<(Moment, u64)>);

impl Growth {
    /// Whether the file must be written now, or `None` if the pacer may choose. An optional file waits for the end of
    /// a write burst: a sampling period that adds at most a sixteenth to the `optional` bytes.
    fn is_due(
        &mut self,
        machine: &Machine,
        is_urgent: bool,
        optional: Option<u64>,
        counter: u64,
    ) -> Option<bool> {
        let (now, config) = (machine.state.at, machine.replica.config());
        let Some(backlog) = optional.filter(|_| !is_urgent) else {
            self.0.clear();
            return Some(is_urgent);
        };
        self.0.push((now, counter));
        let period = config.election_timeout.times(config.limits.burst_sample_timeouts as u64);
        let added_in =
            |span| self.0.iter().rfind(|(at, _)| *at + span <= now).map(|(_, then)| counter - then);
        match (added_in(period), added_in(period.times(3))) {
            (_, Some(0)) => Some(true),
            (Some(added), _) if added <= backlog / 16 => None,
            _ => Some(false),
        }
    }
}

#[derive(Default)]
pub struct Pacing {
    wal: Growth,
    records: Growth,
    written_bytes: u64,
    is_memory_tight: bool,
    /// The verdicts on a checkpoint and a spill in the next turn.
    files: [Option<bool>; 2],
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
    unpublished_visits: usize,
    was_relocating: bool,
    /// The relocation work that writes have earned, and that is not done yet.
    owed_visits: usize,
}

impl Oracle for Pacing {
    fn input(&mut self, _: Moment, input: &Input, _: &Machine) {
        if let Input::MemoryTight { is_tight } = input {
            self.is_memory_tight = *is_tight;
        }
    }

    fn check(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        same("a checkpoint is due", turn.pace.checkpoint, self.files[0].unwrap_or(turn.pace.checkpoint))?;
        same("a spill is due", turn.pace.spill, self.files[1].unwrap_or(turn.pace.spill))?;
        self.files = self.due_files(machine);
        ensure!(
            !self.files.contains(&Some(true)) || machine.pacer_deadline <= turn.now,
            "a due file waits for an input"
        );
        self.check_slices(turn, machine)
    }
}

impl Pacing {
    fn due_files(&mut self, machine: &Machine) -> [Option<bool>; 2] {
        let (config, backlog, pacer) = (machine.replica.config(), machine.replica.backlog(), &machine.pacer);
        let (limits, growth) =
            (&config.limits, backlog.checkpoint.filter(|growth| growth.entries > 0 && !growth.is_relocating));
        let exceeds_budget = growth.is_some_and(|growth| {
            growth.spill_file_count as usize >= limits.spill_files
                || config.memory.is_some_and(|budget| growth.entries > budget.checkpoint_entries)
        });
        let counted = growth.filter(|growth| growth.entries > config.snapshot_count);
        let (size, wal) = counted.map_or((u64::MAX, 0), |growth| (growth.bytes, growth.log_bytes));
        let is_wal_long =
            wal >= size || wal >= size / 2 && wal >= config.segment_bytes * limits.burst_wal_segments as u64;
        let is_urgent = exceeds_budget || is_wal_long || size < limits.checkpoint_small_bytes as u64;
        let checkpoint = self.wal.is_due(machine, is_urgent, (wal >= size / 4).then_some(wal), wal);

        self.written_bytes += backlog.last_turn_writes.bytes;
        let hot = backlog.hot_bytes.unwrap_or(0);
        let shares = [(1, true), (4, pacer.spills_early), (8, self.is_memory_tight)];
        let is_urgent = config
            .memory
            .is_some_and(|budget| shares.iter().any(|(share, applies)| *applies && hot * share > budget.hot));
        let is_worthwhile = !pacer.lacks_spill_room
            && config.keeps_small_values_on_disk(backlog.keyspace.bytes_total().min(8 * hot));
        let spill = self.records.is_due(machine, is_urgent, is_worthwhile.then_some(hot), self.written_bytes);
        if config.memory.is_some() && machine.replica.is_entry_partly_applied() {
            [Some(false); 2]
        } else {
            [checkpoint, spill]
        }
    }

    fn check_slices(&mut self, turn: &Turn<'_>, machine: &Machine) -> Checked {
        let (now, pace, config, backlog) =
            (turn.now, turn.pace, machine.replica.config(), machine.replica.backlog());
        let is_busy = self.wrote_at.is_some_and(|at| now - at < config.upkeep_pause.times(2));
        let extra = pace.compaction_visits.checked_sub(self.credit).ok_or("writers outrun the compaction")?;
        ensure!(extra <= config.limits.compaction_slice, "a compaction slice has {extra} records");
        if extra > 0 && is_busy {
            ensure!(
                now - self.busy_slice_at >= config.upkeep_pause,
                "a compaction does not yield to writers"
            );
            self.busy_slice_at = now;
        }
        if (self.extra + extra).div_ceil(config.compaction_batch)
            > self.extra.div_ceil(config.compaction_batch)
        {
            ensure!(now >= self.next_batch_at, "compaction batches do not pause");
            (self.batch_at, self.next_batch_at) =
                (Some(now), self.unseen_batch_at.take().unwrap_or(now) + config.compaction_pause);
        } else if self.credit >= config.limits.compaction_slice {
            (self.batch_at, self.unseen_batch_at) = (Some(now), self.unseen_batch_at.or(Some(now)));
        }
        let written = backlog.last_turn_writes;
        (self.extra, self.credit) = if backlog.is_compacting {
            (self.extra + extra, written.visit_cost * config.limits.upkeep)
        } else {
            (0, 0)
        };
        let is_relocating = backlog.relocation_target.is_some();
        if is_relocating || backlog.is_compacting {
            let batch_at = self
                .batch_at
                .filter(|_| !is_relocating && self.extra.is_multiple_of(config.compaction_batch));
            let after = |at: Option<Moment>, pause: Span| at.map_or(now, |at| now.max(at + pause));
            let due = after(batch_at, config.compaction_pause)
                .max(after(self.wrote_at, config.upkeep_pause.times(3)));
            ensure!(machine.pacer_deadline <= due, "background work pauses without a reason");
        }

        // The last view pins whatever the background work has freed since.
        let is_published = turn.out.published.is_some();
        self.unpublished_visits =
            if is_published || is_busy { 0 } else { self.unpublished_visits + pace.compaction_visits };
        let has_relocated = self.was_relocating && (!is_relocating || pace.relocation_visits > 0 && !is_busy);
        let has_compacted =
            config.memory.is_some() && self.unpublished_visits > config.limits.apply_slice_records;
        ensure!(is_published || !has_relocated && !has_compacted, "a view pins freed memory");
        let frees_memory =
            pace.relocation_visits > 0 || config.memory.is_some() && pace.compaction_visits > 0;
        ensure!(!pace.publishes_relocation || frees_memory && !is_busy, "a view is published needlessly");

        // A relocation must end before writers have added a quarter of the keyspace.
        ensure!(
            pace.relocation_visits
                >= self.owed_visits.min(config.limits.upkeep * config.limits.apply_slice_records),
            "writers outrun the relocation"
        );
        let earned = 4 * written.bytes * backlog.keyspace.relocation_visits() as u64
            / backlog.keyspace.bytes_total().max(4);
        self.owed_visits = if is_relocating {
            self.owed_visits.saturating_sub(pace.relocation_visits) + earned as usize
        } else {
            0
        };
        self.was_relocating = is_relocating;
        self.wrote_at = (written.records > 0).then_some(now).or(self.wrote_at);
        Ok(())
    }
}
