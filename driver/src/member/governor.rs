//! Enforces the memory and disk budgets before each turn.
//!
//! NOSPACE stops writes on the whole cluster, so it is raised only when the replicated state does not fit. Any other
//! shortage is handled locally: the member frees space, holds back new entries meanwhile, and transfers leadership if
//! that takes long. The decisions reach the core as inputs ([`Pressure`]), so a recording replays without the
//! measurements.
use super::intake::{Allowance, Intake};
use crate::{
    Level, Runtime,
    budget::{Budgets, Sample, lock},
    observe::meters::Meters,
};
use detcd_core::{
    ClientError, Config, DiskBudget, Effects, Input, Line, MemoryBudget, Moment, Pacer, Pressure, Replica,
    SeededBug, Span,
    budget::{DiskDemand, DiskPlan, Fill},
    quota,
    replica::Demand,
};
use std::sync::{Arc, atomic::Ordering::Relaxed};

/// Worst-case space amplification of a log byte: it can be in the WAL, a spill file, the next checkpoint, and a
/// tombstone.
const DISK_PER_LOG_BYTE: u64 = 4;
/// The interval between turns while inputs are held back.
const RETRY: Span = Span::millis(5);
/// Minimum time between leadership transfers, in election timeouts. If this member is re-elected sooner, its peers are
/// short of space too.
const HANDOVER_TIMEOUTS: u64 = 30;
/// Election timeouts after which unlinked files that are still pinned count as lost capacity. Stalled streams, which
/// may pin them, are cancelled after one.
const PINNED_TIMEOUTS: u64 = 4;

pub struct Governor<R> {
    rt: R,
    config: Arc<Config>,
    budgets: Arc<Budgets>,
    meters: Arc<Meters>,
    intake: Intake,
    /// The last `Pressure` sent to the core, without its one-shot requests.
    told: Pressure,
    disk: Option<DiskState>,
    /// The peak disk capacity in the current and the previous window, and the end of the current window. Peaks are used
    /// because file systems report the space of a removed file late.
    capacities: (u64, u64, Moment),
    puts: u64,
    leases: usize,
    /// The state has grown since the last sample of the disk.
    has_grown: bool,
    /// [`Demand::removed_heads`] at the start of the running checkpoint, and at the start of the last completed
    /// checkpoint.
    removed_heads: (Option<u64>, u64),
    /// When writes began to wait for the space of unlinked files that are still open or mmapped.
    pinned_since: Option<Moment>,
    next_alarm: Moment,
    handed_over: Option<Moment>,
    was_full: bool,
    led: bool,
}

/// The disk plan and measurements from the latest disk sample.
#[derive(Clone, Copy)]
struct DiskState {
    plan: DiskPlan,
    capacity: u64,
    wal_written: u64,
    /// Other programs' files take much of the disk, so the peers' disks may have room.
    is_shared: bool,
}

impl<R: Runtime> Governor<R> {
    /// Returns `None` if the member has neither a memory nor a disk budget.
    pub fn new(
        rt: &R,
        config: &Arc<Config>,
        budgets: &Arc<Budgets>,
        meters: &Arc<Meters>,
    ) -> Option<Governor<R>> {
        (config.memory.is_some() || config.disk.is_some()).then(|| Governor {
            rt: rt.clone(),
            config: config.clone(),
            budgets: budgets.clone(),
            meters: meters.clone(),
            intake: Intake::new(config),
            told: Pressure::default(),
            disk: None,
            capacities: (0, 0, Moment(0)),
            puts: 0,
            leases: usize::MAX,
            has_grown: false,
            removed_heads: (None, 0),
            pinned_since: None,
            next_alarm: Moment(0),
            handed_over: None,
            was_full: false,
            led: false,
        })
    }

    /// The deadline for retrying held inputs, if there are any. `now` is the start of the last turn.
    pub fn wake(&self, now: Moment) -> Option<Moment> {
        self.intake.waits_since().map(|_| now + RETRY)
    }

    /// Holds back the inputs in `batch` that exceed a budget, and prepends an `Input::Pressure` if the pressure has
    /// changed.
    pub fn before_turn(
        &mut self,
        now: Moment,
        replica: &Replica,
        pacer: &mut Pacer,
        batch: &mut Vec<Input>,
        effects: &mut Effects,
    ) {
        let (demand, mut pressure) = (replica.demand(), Pressure::default());
        let grows = demand.puts > self.puts || demand.leases > self.leases;
        (self.puts, self.leases, self.has_grown) = (demand.puts, demand.leases, self.has_grown || grows);
        let need = self.need(&demand);
        let sample = lock(&self.budgets.sample).take();
        if let (Some(budget), Some(sample)) = (self.config.disk, &sample) {
            let plan = self.plan_disk(now, budget, sample, (&demand, need), replica.applied().0);
            (pressure.drops_older, pressure.cuts_segment) = (plan.drops_older, plan.cuts_segment);
            pressure.checkpoint = plan.wants_checkpoint;
            // Do not spill during a checkpoint: the spill file would duplicate its values on disk until the next
            // checkpoint.
            pacer.lacks_spill_room =
                demand.disk.is_checkpointing || plan.is_urgent || plan.allowance < 2 * demand.heap.values;
        }
        if let Some(DiskState { plan, .. }) = &mut self.disk {
            // The disk sample does not include the running checkpoint, so it does not prove that another one fits.
            plan.checkpoint_fits &= !demand.disk.is_checkpointing || plan.allowance > plan.needed;
            pressure.lacks_checkpoint_room = !plan.checkpoint_fits;
        }
        let (memory, for_memory) = self.plan_memory(replica, &demand, need, &mut pressure);
        pacer.spills_early = memory != Fill::Roomy;
        pressure.checkpoint &= demand.disk.may_checkpoint && !pressure.lacks_checkpoint_room;
        self.judge_state(now, replica, &demand, memory, &mut pressure);
        self.has_grown &= sample.is_none() && self.disk.is_some();

        let for_disk = self.disk_allowance(&demand);
        let allowance: Allowance = if for_disk < for_memory {
            (for_disk, ClientError::DiskBusy)
        } else {
            (for_memory, ClientError::MemoryBusy)
        };
        self.intake.filter(now, allowance, self.config.limits.inputs_per_turn, batch, effects);
        // Release held proposals that cannot grow this log: a former leader forwards them, and a leader with a full WAL
        // disk rejects its clients' proposals.
        let (leads, is_wal_full) = (replica.raft().is_leader(), self.meters.wal_full.get() > 0);
        if std::mem::replace(&mut self.led, leads) && !leads || leads && is_wal_full {
            self.intake.release_proposals(!leads, batch);
        }
        let waited = self.intake.waits_since().map(|since| now - since);
        if sample.is_some() {
            let is_starved = for_disk == 0 && waited.is_some();
            self.budgets.releases_below.store(if is_starved { demand.checkpoint } else { 0 }, Relaxed);
        }
        if is_wal_full || waited.is_some_and(|waited| waited > self.config.election_timeout.times(2)) {
            self.hand_over(now, replica, &mut pressure);
        }
        if pressure != self.told {
            self.told = Pressure {
                lacks_room: pressure.lacks_room,
                lacks_checkpoint_room: pressure.lacks_checkpoint_room,
                log_bytes: pressure.log_bytes,
                ..Pressure::default()
            };
            // Insert at the front, so that an alarm precedes this turn's writes in the log.
            batch.insert(0, Input::Pressure(pressure));
        }
    }

    /// The worst-case memory demand of the state, in bytes.
    fn need(&self, Demand { heap, has_peers, cannot_spill, .. }: &Demand) -> u64 {
        if self.config.bugs.has(SeededBug::DeletionNotAdmitted) {
            return heap.index;
        }
        let hot = self.config.memory.map_or(0, |budget| budget.hot);
        let stuck = if *cannot_spill { heap.values.saturating_sub(hot) } else { 0 };
        MemoryBudget::need(*heap, *has_peers) + stuck * (1 + u64::from(*has_peers))
    }

    /// Returns how full the state's memory budget is, and how many bytes of entries may be appended.
    fn plan_memory(
        &mut self,
        replica: &Replica,
        demand: &Demand,
        need: u64,
        pressure: &mut Pressure,
    ) -> (Fill, u64) {
        self.meters.memory_needed.set(need);
        let Some(budget) = self.config.memory else { return (Fill::Roomy, u64::MAX) };
        let (heap, raft) = (demand.heap, replica.raft());
        self.meters
            .memory_counted
            .set(heap.index + heap.values + raft.log_bytes() + self.intake.message_bytes());

        // The metadata of compacted records stays allocated until a checkpoint repacks the live records of their
        // blocks.
        let is_packing = demand.disk.is_checkpointing || demand.is_relocating;
        let (begun, freed) = &mut self.removed_heads;
        if is_packing {
            begun.get_or_insert(demand.removed_heads);
        } else {
            *freed = begun.take().unwrap_or(*freed).min(demand.removed_heads);
        }
        let stranded = demand.removed_heads.saturating_sub(*freed);
        let spare = budget.state.saturating_sub(need + self.budgets.files_in_memory.load(Relaxed));
        pressure.checkpoint |= stranded > budget.hot.max(spare / 4);

        // Round the log's memory limit down to a coarse step, so that few turns need a new `Input::Pressure`.
        let log_bytes = budget.log + spare / 4 - spare / 4 % budget.log.max(budget.hot / 4).max(1);
        pressure.log_bytes = (!self.config.bugs.has(SeededBug::LogWaitsForSlowFollower)).then_some(log_bytes);
        let must_wait = demand.is_spilling
            && heap.values > budget.hot + (spare / 4).clamp(budget.hot / 2, 3 * budget.hot)
            || is_packing && stranded > budget.hot + spare / 2;
        let allowance = if must_wait { 0 } else { budget.writes.saturating_sub(raft.pending_bytes()) };
        // Do not count tombstones that can be compacted only after another write: NOSPACE would block that write.
        let lasting = if demand.is_fully_compacted { heap.tombstones } else { 0 };
        (Fill::of(need.saturating_sub(lasting), budget.state), allowance)
    }

    fn plan_disk(
        &mut self,
        now: Moment,
        budget: DiskBudget,
        sample: &Sample,
        (demand, need): (&Demand, u64),
        applied: u64,
    ) -> DiskPlan {
        let mut usage = sample.usage(demand.checkpoint, applied);
        let (this, last, end) = self.capacities;
        self.capacities = match now < end {
            true => (this.max(usage.capacity), last, end),
            false => (usage.capacity, this, now + self.config.election_timeout),
        };
        let own = usage.capacity - usage.free;
        usage.capacity = self.capacities.0.max(self.capacities.1);
        // Unlinked files that stay pinned even after stalled streams were cancelled count as lost capacity, like
        // another program's files.
        let pinned = usage.unlinked.saturating_sub(demand.disk.spilled);
        let is_settled = !demand.disk.is_checkpointing && !demand.is_relocating && !demand.is_spilling;
        let is_starved = self.budgets.releases_below.load(Relaxed) > 0;
        self.pinned_since = self
            .pinned_since
            .or((is_starved && is_settled).then_some(now))
            .filter(|_| pinned > budget.reserve.min(own / 16) / 2);
        let is_lagging = usage.capacity > own + usage.free + budget.reserve.min(own / 16);
        if self
            .pinned_since
            .is_some_and(|since| now - since > self.config.election_timeout.times(PINNED_TIMEOUTS))
            && is_settled
        {
            (usage.unlinked, usage.capacity) = (usage.unlinked - pinned, usage.capacity - pinned);
        }
        let mut is_shared = usage.capacity < sample.snap.total / 4 * 3;
        // Files on a tmpfs use memory, so its capacity is the memory that the state does not need.
        if let Some(memory) = self.config.memory {
            // Unlike the headroom for deletes, tmpfs files occupy memory permanently, so leave room for large requests
            // as well.
            let for_files =
                (memory.state / 3 * 2).saturating_sub(need + 4 * self.config.max_request_bytes as u64);
            let free = for_files.saturating_sub(sample.bytes_in_memory());
            usage.wal_free =
                usage.wal_free.map(|real| if sample.wal.is_in_memory { real.min(free) } else { real });
            if sample.snap.is_in_memory && for_files < usage.capacity {
                (usage.free, usage.capacity, is_shared) = (usage.free.min(free), for_files, false);
            }
        }
        // The core counts spilled values by their heap size, so cap that by the measured file size.
        let spilled = demand.disk.spilled.min(usage.unlinked);
        let plan =
            budget.plan(&usage, &DiskDemand { spilled, ..demand.disk }, demand.is_relocating || is_lagging);
        if self.disk.is_none() {
            self.warn_of_small_disk(budget, usage.capacity);
        }
        self.disk =
            Some(DiskState { plan, capacity: usage.capacity, wal_written: sample.wal_written, is_shared });
        self.budgets.is_checkpoint_urgent.store(plan.is_urgent, Relaxed);
        let is_busy = self.has_grown || self.intake.waits_since().is_some();
        self.budgets.is_disk_tight.store(is_busy && plan.allowance < budget.floor, Relaxed);
        self.meters.disk_capacity.set(usage.capacity);
        self.meters.disk_needed.set(plan.needed);
        self.meters.disk_used.set(own);
        plan
    }

    fn warn_of_small_disk(&self, budget: DiskBudget, capacity: u64) {
        let quota = u64::try_from(quota::effective(self.config.quota_backend_bytes)).unwrap_or(0);
        if quota > 0 && capacity < budget.advised(quota) {
            let line = Line::new("the quota does not fit the disk; NOSPACE may come earlier")
                .with("quota-size-bytes", quota);
            self.rt.log(
                Level::Warn,
                line.with("disk-capacity-bytes", capacity).with("advised-disk-bytes", budget.advised(quota)),
            );
        }
    }

    /// The bytes of entries that the disk budget still admits. If no space is about to be freed, a minimum is granted:
    /// waiting would only keep deletes out of the log.
    fn disk_allowance(&self, demand: &Demand) -> u64 {
        let Some(DiskState { plan, wal_written, capacity, .. }) = self.disk else { return u64::MAX };
        if self.config.bugs.has(SeededBug::WalTakesCheckpointRoom) {
            return u64::MAX;
        }
        let least = if plan.expects_relief { 0 } else { capacity / 256 + 1 };
        (plan.allowance / DISK_PER_LOG_BYTE)
            .max(least)
            .saturating_sub(demand.wal_bytes.saturating_sub(wal_written))
    }

    /// Raises NOSPACE for a state that has grown beyond a budget.
    fn judge_state(
        &mut self,
        now: Moment,
        replica: &Replica,
        demand: &Demand,
        memory: Fill,
        pressure: &mut Pressure,
    ) {
        // Ignore a learner's disk: if it fills up, the learner merely lags.
        let disk = self.disk.filter(|_| !demand.is_learner);
        let fill = disk.map_or(memory, |disk| disk.plan.fill.max(memory));
        let is_full = fill == Fill::Full;
        pressure.lacks_room = fill != Fill::Roomy
            || self.config.memory.is_some() && self.config.bugs.has(SeededBug::MemoryAlarmStays);
        if is_full != self.budgets.is_full.load(Relaxed) {
            self.budgets.is_full.store(is_full, Relaxed);
        }
        if is_full && !self.was_full {
            self.explain(memory);
        }
        self.was_full = is_full || self.was_full && fill != Fill::Roomy;
        if !is_full || !self.has_grown || demand.has_alarm || now < self.next_alarm {
            return;
        }
        let is_local = memory != Fill::Full && disk.is_some_and(|disk| disk.is_shared);
        if is_local && (!replica.raft().is_leader() || self.hand_over(now, replica, pressure)) {
            return;
        }
        (pressure.raises_alarm, self.next_alarm) = (true, now + self.config.heartbeat_interval);
    }

    fn explain(&self, memory: Fill) {
        let line = match self.config.memory.filter(|_| memory == Fill::Full) {
            Some(budget) => Line::new("keys and revisions fill their part of the memory limit; compact, delete keys, or raise the limit")
                .with("index-bytes", self.meters.memory_needed.get())
                .with("memory-limit-bytes", budget.limit),
            None => Line::new("the disk has no room for more data and its next checkpoint; compact, delete keys, or enlarge the disk")
                .with("disk-needed-bytes", self.meters.disk_needed.get())
                .with("disk-capacity-bytes", self.meters.disk_capacity.get())
                .with("tmpfs-bytes", self.budgets.files_in_memory.load(Relaxed)),
        };
        self.rt.log(Level::Warn, line);
    }

    /// Transfers leadership to another voter, unless that was tried recently. Returns whether a transfer is in
    /// progress.
    fn hand_over(&mut self, now: Moment, replica: &Replica, pressure: &mut Pressure) -> bool {
        let timeout = self.config.election_timeout;
        if replica.raft().transfer_target(|_| true).is_none() {
            return false;
        }
        if let Some(last) = self.handed_over.filter(|last| now - *last < timeout.times(HANDOVER_TIMEOUTS)) {
            return now - last < self.config.heartbeat_interval;
        }
        self.rt.log(
            Level::Warn,
            Line::new("transferring the leadership: this member is short of memory or disk space"),
        );
        (self.handed_over, pressure.transfers_leadership) = (Some(now), true);
        true
    }
}
