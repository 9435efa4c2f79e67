//! Decides between turns when the backend gets the state, and puts the committed values in place.
//!
//! Requests wait only for the WAL, and no turn's outcome depends on a commit. So recordings have neither.

use crate::{
    Runtime,
    budget::Budgets,
    observe::meters::Meters,
    storage::{
        backend::{FollowUp, Relocation, Upkeep},
        backend_writer::{BackendCommand, BackendWriter, Commit, Committed},
    },
    sync::mailbox::Mailbox,
};
use detcd_core::{
    Config, Effect, Effects, Input, Moment, Replica, View,
    budget::{BackendLoad, COPIED_BYTES},
    checkpoint::LogPosition,
    seeded,
};
use std::{
    collections::VecDeque,
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

pub struct Committer {
    pub commands: Mailbox<BackendCommand>,
    pub results: Mailbox<Option<Committed>>,
    config: Arc<Config>,
    budgets: Arc<Budgets>,
    meters: Arc<Meters>,
    /// The size of the records that were written since the last commit began, or whose commit has failed.
    new_bytes: u64,
    /// The same for each running commit. `None` if a leader's snapshot has replaced its state.
    running: VecDeque<Option<u64>>,
    /// The applied index, record count and compaction progress at the last commit.
    committed: Option<(u64, usize, i64)>,
    next_commit_at: Moment,
    may_pause: Arc<AtomicBool>,
    follow_up: FollowUp,
    failures: u64,
    lacks_room: bool,
    /// Forced commits in a row that have found no upkeep to do, since the last compaction.
    fruitless_commits: u8,
    pinned_bytes: u64,
    can_map: bool,
    relocations: VecDeque<Relocation>,
    is_relocation_partial: bool,
    /// The number of records that were waiting after the last commit, the bytes of writes that pay for them all, and how
    /// many are paid for.
    relocation_len: u64,
    relocation_price: u64,
    relocation_credit: u64,
    /// While clients write, a slice of the relocation waits until then.
    next_slice_at: Moment,
    busy_until: Moment,
    is_staged: bool,
    /// Seeded bugs only.
    previous: Option<Box<(View, LogPosition)>>,
}

impl Committer {
    pub fn new(config: &Arc<Config>, budgets: &Arc<Budgets>, meters: &Arc<Meters>) -> Committer {
        Committer {
            commands: Mailbox::bounded(1),
            results: Mailbox::bounded(1),
            config: config.clone(),
            budgets: budgets.clone(),
            meters: meters.clone(),
            new_bytes: 0,
            running: VecDeque::new(),
            committed: None,
            next_commit_at: Moment(0),
            may_pause: Arc::default(),
            follow_up: FollowUp::None,
            failures: 0,
            lacks_room: false,
            fruitless_commits: 0,
            pinned_bytes: 0,
            can_map: true,
            relocations: VecDeque::new(),
            is_relocation_partial: false,
            relocation_len: 0,
            relocation_price: 1,
            relocation_credit: 0,
            next_slice_at: Moment(0),
            busy_until: Moment(0),
            is_staged: false,
            previous: None,
        }
    }

    /// Applies the WAL at startup, with commits that bound the heap. Entries after `commit_index` may not be durable.
    pub async fn replay<R: Runtime>(
        &mut self,
        now: Moment,
        replica: &mut Replica,
        effects: &mut Effects,
        writer: &mut BackendWriter<R>,
        commit_index: u64,
    ) {
        replica.take_removed(&replica.view().keyspace);
        while replica.replay(now, effects) {
            self.new_bytes += replica.backlog().last_turn_writes.bytes;
            if self.new_bytes >= 2 * self.config.commit_bytes()
                && self.failures == 0
                && replica.applied().0 <= commit_index
                && !replica.is_entry_partly_applied()
            {
                let commit = self.begin(now, replica, false);
                self.finish(writer.commit(commit).await.0);
                while !self.relocations.is_empty() {
                    self.relocate(replica, usize::MAX);
                    if self.is_relocation_partial {
                        self.running.push_back(Some(0));
                        self.finish(writer.relocate(&replica.view().keyspace, self.follow_up).await);
                    }
                }
            }
        }
    }

    pub fn load(&self) -> BackendLoad {
        BackendLoad {
            uncommitted_bytes: self.new_bytes + self.running.iter().flatten().sum::<u64>(),
            pinned_bytes: self.pinned_bytes,
            is_busy: !self.running.is_empty() || !self.relocations.is_empty(),
            // Replaced pages are free after two commits, and both meta pages have to give them up.
            can_shrink: self.fruitless_commits < 4,
            has_failed: self.failures > 0,
            holds_values: self.failures > 0 || !self.can_map,
        }
    }

    /// Returns the number of records that it has relocated, and whether the turn must publish a view, because the last one
    /// pins their predecessors.
    pub fn before_turn(&mut self, now: Moment, replica: &mut Replica, inputs: &[Input]) -> (usize, bool) {
        self.is_staged |= inputs.iter().any(|input| {
            matches!(
                input,
                Input::CheckpointStaged { restored: Some(_), .. } | Input::CheckpointTooLarge { .. }
            )
        });
        while !self.running.is_empty()
            && let Some(result) = self.results.pop_if(|_| true)
        {
            self.finish(result);
        }
        if self.relocations.is_empty() {
            return (0, false);
        }
        let limits = &self.config.limits;
        let mut count = self
            .relocation_credit
            .min(limits.store.upkeep.saturating_mul(limits.store.apply_slice_records) as u64);
        self.relocation_credit -= count;
        if self.next_slice_at <= now {
            count = count.max(self.config.relocation_batch as u64);
            self.next_slice_at = if now < self.busy_until { now + self.config.upkeep_pause } else { now };
        }
        let count = self.relocations[0].records.len().min(count as usize);
        (count, self.relocate(replica, count))
    }

    /// Returns whether a relocation has ended.
    fn relocate(&mut self, replica: &mut Replica, count: usize) -> bool {
        let Relocation { records, keeps_live_on_heap, .. } = &mut self.relocations[0];
        replica.relocate(records, count, *keeps_live_on_heap);
        records.len() == 0 && self.relocations.pop_front().is_some()
    }

    /// Call this before the turn's effects are executed. Returns when the next turn is needed.
    pub fn after_turn(
        &mut self,
        now: Moment,
        replica: &mut Replica,
        effects: &Effects,
        are_writes_held: bool,
    ) -> Option<Moment> {
        if self.is_staged && replica.can_commit() {
            self.end_staging(
                effects
                    .iter()
                    .any(|effect| matches!(effect, Effect::Publish(update) if update.is_from_snapshot)),
            );
        }
        let written = replica.backlog().last_turn_writes.bytes;
        if written > 0 {
            (self.new_bytes, self.busy_until) = (self.new_bytes + written, now + self.config.busy_time());
            self.relocation_credit += self.relocation_len * written / self.relocation_price;
        }
        // Held writes may be waiting for the relocation, so a pause would not spare them.
        if are_writes_held {
            (self.busy_until, self.next_slice_at) = (now, now);
        }
        // During a backoff, the WAL would take the room that has come back.
        let lacks_room = self.budgets.disk_free.load(Relaxed) < COPIED_BYTES;
        if mem::replace(&mut self.lacks_room, lacks_room) && !lacks_room && self.failures > 0 {
            self.next_commit_at = now;
        }
        let is_short = self.budgets.is_disk_low.load(Relaxed) || self.budgets.is_memory_tight.load(Relaxed);
        self.may_pause.store(!is_short && self.new_bytes < self.config.commit_bytes() / 2, Relaxed);
        if !self.relocations.is_empty() {
            return Some(if self.relocation_credit > 0 { now } else { self.next_slice_at.max(now) });
        }
        self.relocation_len = 0;
        if self.is_relocation_partial && self.running.is_empty() && replica.can_commit() {
            self.running.push_back(Some(0));
            self.commands
                .push_completion(BackendCommand::Relocate(Box::new(replica.view().keyspace), self.follow_up));
        }
        let due =
            self.commit_due(now, replica).filter(|_| self.running.is_empty() && replica.can_commit())?;
        if now < due {
            return Some(due);
        }
        if !effects.iter().any(|effect| matches!(effect, Effect::WriteCheckpoint { .. })) {
            self.start(now, replica, false);
        }
        None
    }

    fn commit_due(&self, now: Moment, replica: &Replica) -> Option<Moment> {
        if self.failures > 0 || self.committed.is_none() {
            return Some(self.next_commit_at);
        }
        seeded!((), self.config.bugs, StaleBackendStays = return None);
        let is_changed = self.committed != Some(progress(replica));
        let divisor = if self.budgets.is_memory_tight.load(Relaxed) { 4 } else { 1 };
        // The view of a partly applied entry has none of its records.
        let has_rows =
            self.new_bytes > 0 && self.committed.is_some_and(|(applied, ..)| applied < replica.applied().0);
        let is_starved = self.budgets.is_disk_starved.load(Relaxed);
        // Until a commit takes them, compacted records stay in a list.
        let removed_records =
            self.committed.map_or(0, |(_, records, _)| records.saturating_sub(progress(replica).1));
        let is_urgent = has_rows && (self.new_bytes >= self.config.commit_bytes() / divisor || is_starved)
            || is_starved && self.load().can_shrink
            || removed_records as u64 > self.config.commit_bytes() / 64;
        let is_forced = self.budgets.is_disk_low.load(Relaxed) && self.load().can_shrink
            || self.budgets.defragments.load(Relaxed);
        if is_urgent || self.follow_up == FollowUp::Now {
            Some(now)
        } else {
            (is_changed || is_forced || self.follow_up == FollowUp::Later).then_some(self.next_commit_at)
        }
    }

    pub fn start(&mut self, now: Moment, replica: &mut Replica, is_checkpoint: bool) {
        let commit = self.begin(now, replica, is_checkpoint);
        self.commands.push_completion(BackendCommand::Commit(Box::new(commit)));
    }

    fn begin(&mut self, now: Moment, replica: &mut Replica, is_checkpoint: bool) -> Commit {
        let (mut view, mut position) = (replica.view(), replica.log_position());
        // Not simulated: this closure; only seeded bugs call it.
        let mut swap = |view: &View, position: &LogPosition| {
            self.previous.replace(Box::new((view.clone(), position.clone())))
        };
        seeded!(
            (),
            self.config.bugs,
            ConsistentIndexOutsideTxn = if let Some(previous) = swap(&view, &position) {
                view = previous.0;
            },
            ReadonlyEntryKeepsIndex = if let Some(previous) =
                swap(&view, &position).filter(|it| it.0.keyspace.revision() == view.keyspace.revision())
            {
                (position.index, position.term) = (previous.1.index, previous.1.term);
            }
        );
        let removed = replica.take_removed(&view.keyspace);
        let is_forced = self.budgets.defragments.swap(false, Relaxed)
            || self.budgets.is_disk_starved.load(Relaxed)
            || self.budgets.is_disk_low.load(Relaxed);
        self.fruitless_commits =
            if is_forced && removed.is_empty() { self.fruitless_commits.saturating_add(1) } else { 0 };
        // A sweep keeps up with the writes if it may rewrite a multiple of them. But the pages of three commits are in
        // use at a time, each for a sweep and for shrinking.
        let room = self.budgets.disk_free.load(Relaxed).saturating_sub(self.new_bytes) / 8;
        // Under moderate writes, smaller steps leave time for pauses.
        let is_moderate = !is_forced && self.new_bytes < self.config.commit_bytes() / 2;
        let multiple = if is_moderate { 2 * u64::from(self.follow_up == FollowUp::Now) } else { 4 };
        let bytes_max = if self.failures > 0 {
            0
        } else {
            (multiple * self.new_bytes).max(4 * self.config.commit_chunk_bytes() as u64).min(room).max(1)
        };
        let bytes = if replica.is_entry_partly_applied() { self.new_bytes / 2 } else { self.new_bytes };
        self.new_bytes -= bytes;
        self.running.push_back(Some(bytes));
        self.committed = Some(progress(replica));
        self.next_commit_at = now
            + self
                .config
                .commit_interval()
                .times(self.failures.clamp(1, self.config.limits.backend.backoff_intervals as u64));
        let is_short_of_memory = self
            .config
            .memory
            .is_some_and(|budget| view.keyspace.heap_usage().index_bytes > budget.state / 4);
        Commit {
            view,
            position,
            removed,
            bytes,
            upkeep: Upkeep { bytes_max, is_forced, is_short_of_memory },
            is_checkpoint,
            may_pause: self.may_pause.clone(),
        }
    }

    fn finish(&mut self, result: Option<Committed>) {
        let Some(bytes) = self.running.pop_front().flatten() else { return };
        self.is_relocation_partial = result.as_ref().is_some_and(|it| it.relocation.is_partial);
        let Some(Committed { relocation, follow_up, pinned_bytes, can_map }) = result else {
            (self.new_bytes, self.failures) = (self.new_bytes + bytes, self.failures + 1);
            return;
        };
        if follow_up == FollowUp::Now || 2 * pinned_bytes < self.pinned_bytes {
            self.fruitless_commits = 0;
        }
        (self.follow_up, self.pinned_bytes, self.can_map, self.failures) =
            (follow_up, pinned_bytes, can_map, 0);
        if relocation.records.len() > 0 {
            self.meters.spilled_bytes.add(bytes);
            self.relocations.push_back(relocation);
            self.relocation_len = self.relocations.iter().map(|it| it.records.len() as u64).sum();
            // A relocation ends well before the writes make the next commit due.
            let bytes_until_due = self.config.commit_bytes().saturating_sub(self.new_bytes);
            self.relocation_price = (bytes_until_due / 2).max(1);
            self.relocation_credit = if bytes_until_due == 0 { self.relocation_len } else { 0 };
        }
    }

    fn end_staging(&mut self, is_installed: bool) {
        self.is_staged = false;
        self.commands.push_completion(BackendCommand::EndStaging { is_installed });
        if is_installed {
            let running = mem::take(&mut self.running).into_iter().map(|_| None).collect();
            *self = Committer {
                commands: self.commands.clone(),
                results: self.results.clone(),
                running,
                ..Committer::new(&self.config, &self.budgets, &self.meters)
            };
        }
    }

    /// Commits the final state, after which the writer exits.
    pub fn stop(mut self, now: Moment, replica: &mut Replica) {
        self.may_pause.store(false, Relaxed);
        if replica.can_commit() {
            let commit = Commit { upkeep: Upkeep::default(), ..self.begin(now, replica, false) };
            self.commands.push_completion(BackendCommand::Commit(Box::new(commit)));
        }
        self.commands.close();
    }
}

fn progress(replica: &Replica) -> (u64, usize, i64) {
    let keyspace = replica.backlog().keyspace;
    (replica.applied().0, keyspace.record_count(), keyspace.physical_compact_revision())
}
