//! Enforces the memory and disk budgets before each turn.
//!
//! A passing shortage is handled locally: the member frees space, holds back new entries meanwhile, and transfers
//! leadership if that takes long. [`Room`] decides what follows if the replicated state does not fit. The decisions reach
//! the core as inputs ([`Pressure`]), so a recording replays without the measurements.
use super::{
    room::{OwnRoom, Room},
    throttle::{AppendAllowance, InputThrottle},
};
use crate::{
    Level, Runtime,
    budget::{Budgets, DiskSample},
    observe::meters::Meters,
    sync::lock,
};
use detcd_core::{
    ClientError, Config, DiskBudget, Effects, Input, Line, MemberId, MemoryBudget, Moment, Pressure, Span,
    budget::{BackendLoad, DiskPlan, FillLevel},
    quota,
    replica::ResourceDemand,
    seeded,
};
use detcd_proto::raftpb::{MessageType, Shortage};
use std::sync::{Arc, atomic::Ordering::Relaxed};

// Not in `Limits`: relative to a setting or a measurement.
/// Worst-case space amplification of a log byte: it can be in the WAL, the backend and a tombstone, with their framing.
const DISK_PER_LOG_BYTE: u64 = 4;
// Not in `Limits`: a simulated run outlasts it.
/// The interval between turns while inputs are held back.
const HELD_INPUT_RETRY_INTERVAL: Span = Span::millis(5);
// Not in `Limits`: relative to a setting or a measurement.
/// Election timeouts after which pages and files that are still pinned count as lost. Stalled streams, which
/// may pin them, are cancelled after one.
const PINNED_FILE_ELECTION_TIMEOUTS: u64 = 4;

pub struct Governor<R> {
    rt: R,
    config: Arc<Config>,
    budgets: Arc<Budgets>,
    meters: Arc<Meters>,
    intake: InputThrottle,
    pub room: Room<R>,
    /// The last `Pressure` sent to the core, without its one-shot requests.
    last_pressure: Pressure,
    disk: Option<DiskState>,
    /// The peak disk capacity in the current and the previous window, and the end of the current window. Peaks are used
    /// because file systems report the space of a removed file late.
    peak_capacities: (u64, u64, Moment),
    last_wal_bytes: u64,
    last_put_count: u64,
    last_lease_count: usize,
    /// The state has grown since the last sample of the disk.
    has_grown: bool,
    /// When writes began to wait for space that readers pin.
    files_pinned_since: Option<Moment>,
    /// A commit has failed since the last checkpoint began. Its end also ends the backoff.
    has_commit_failed: bool,
    next_alarm_at: Moment,
    last_transfer_at: Option<Moment>,
    was_full: bool,
    was_leader: bool,
}

/// The disk plan and measurements from the latest disk sample.
#[derive(Clone, Copy)]
struct DiskState {
    plan: DiskPlan,
    capacity: u64,
    wal_bytes_written: u64,
    snapshot_room: u64,
}

/// Even compacted records stay on the heap until a commit has them.
fn heap_value_bytes(state_bytes: u64, backend: &BackendLoad) -> u64 {
    state_bytes.max(if backend.has_failed { backend.uncommitted_bytes } else { 0 })
}

impl<R: Runtime> Governor<R> {
    pub fn new(rt: &R, config: &Arc<Config>, budgets: &Arc<Budgets>, meters: &Arc<Meters>) -> Governor<R> {
        Governor {
            rt: rt.clone(),
            config: config.clone(),
            budgets: budgets.clone(),
            meters: meters.clone(),
            intake: InputThrottle::new(config),
            room: Room::new(rt, config, budgets),
            last_pressure: Pressure::default(),
            disk: None,
            peak_capacities: (0, 0, Moment(0)),
            last_wal_bytes: 0,
            last_put_count: 0,
            last_lease_count: usize::MAX,
            has_grown: false,
            files_pinned_since: None,
            has_commit_failed: false,
            next_alarm_at: Moment(0),
            last_transfer_at: None,
            was_full: false,
            was_leader: false,
        }
    }

    /// The deadline for retrying held inputs, if there are any. `now` is the start of the last turn.
    pub fn retry_deadline(&self, now: Moment) -> Option<Moment> {
        self.intake.oldest_arrival().map(|_| now + HELD_INPUT_RETRY_INTERVAL)
    }

    /// Holds back the inputs in `batch` that exceed a budget, and prepends an `Input::Pressure` if the pressure has
    /// changed.
    pub fn before_turn(
        &mut self,
        now: Moment,
        mut demand: ResourceDemand,
        backend: BackendLoad,
        voters: impl Iterator<Item = MemberId>,
        batch: &mut Vec<Input>,
        effects: &mut Effects,
    ) {
        let mut pressure = Pressure::default();
        self.has_commit_failed =
            backend.has_failed || self.has_commit_failed && !demand.disk.is_checkpointing;
        demand.disk.may_checkpoint |= demand.is_backing_off && self.has_commit_failed && !backend.has_failed;
        let grows = demand.puts > self.last_put_count || demand.leases > self.last_lease_count;
        (self.last_put_count, self.last_lease_count, self.has_grown) =
            (demand.puts, demand.leases, self.has_grown || grows);
        if std::mem::replace(&mut self.last_wal_bytes, demand.wal_bytes) != demand.wal_bytes
            || self.intake.oldest_arrival().is_some()
        {
            self.budgets.disk_activity.note();
            self.budgets.memory_activity.note();
        }
        let memory_needed = self.memory_needed(&demand, &backend);
        let sample = lock(&self.budgets.disk_sample).take();
        if let (Some(budget), Some(sample)) = (self.config.disk, &sample) {
            let plan = self.plan_disk(now, budget, sample, &demand, &backend, memory_needed);
            (pressure.drops_older, pressure.cuts_segment) = (plan.drops_older_checkpoints, plan.cuts_segment);
            pressure.spares_wal_for_peers = pressure.drops_older && plan.spares_wal_for_peers;
            pressure.checkpoint = plan.wants_checkpoint;
        }
        let for_memory = self.plan_memory(&demand, &backend, memory_needed, &mut pressure);
        let own = self.own_room(&demand, memory_needed);
        let quorum = self.room.update(now, &own, &demand, voters, batch);
        self.handle_shortage(now, &demand, own.fill, quorum, &mut pressure);
        self.has_grown &= sample.is_none() && self.disk.is_some();

        let for_disk = self.disk_allowance(&demand);
        let allowance: AppendAllowance = match self.room.shortage_error() {
            Some(error) => {
                let is_append = |input: &Input| matches!(input, Input::Receive { message, .. } if message.r#type() == MessageType::MsgApp);
                batch.retain(|input| demand.is_leader || !is_append(input));
                (0, error)
            }
            None if for_disk < for_memory => (for_disk, ClientError::DiskBusy),
            None => (for_memory, ClientError::MemoryBusy),
        };
        self.intake.throttle(now, allowance, self.config.limits.requests.inputs_per_turn, batch, effects);
        // Release held proposals that cannot grow this log: a former leader forwards them, and a leader with a full WAL
        // disk rejects its clients' proposals.
        let (is_leader, is_wal_full) = (demand.is_leader, self.meters.wal_full.get() > 0);
        if std::mem::replace(&mut self.was_leader, is_leader) && !is_leader || is_leader && is_wal_full {
            self.intake.release_proposals(!is_leader, batch);
        }
        let waited = self.intake.oldest_arrival().map(|since| now - since);
        if sample.is_some() {
            let is_starved = for_disk == 0 && waited.is_some()
                || is_wal_full
                || self.room.shortage_error() == Some(ClientError::DiskBusy);
            self.budgets.is_disk_starved.store(is_starved, Relaxed);
            self.budgets.needs_pinned_space.store(is_starved && self.files_pinned_since.is_some(), Relaxed);
        }
        if is_wal_full || waited.is_some_and(|waited| waited > self.config.election_timeout.times(2)) {
            self.try_transfer_leadership(now, &demand, &mut pressure);
        }
        if pressure != self.last_pressure {
            self.last_pressure = Pressure {
                lacks_room: pressure.lacks_room,
                log_bytes: pressure.log_bytes,
                ..Pressure::default()
            };
            // Insert at the front, so that an alarm precedes this turn's writes in the log.
            batch.insert(0, Input::Pressure(pressure));
        }
    }

    /// The worst-case memory demand of the state, in bytes.
    fn memory_needed(&self, ResourceDemand { heap, .. }: &ResourceDemand, backend: &BackendLoad) -> u64 {
        seeded!((), self.config.bugs, DeletionNotAdmitted = return heap.index_bytes);
        let hot = self.config.memory.map_or(0, |budget| budget.hot);
        let held_bytes = if backend.holds_values {
            heap_value_bytes(heap.value_bytes, backend).saturating_sub(hot)
        } else {
            0
        };
        MemoryBudget::peak_state_bytes(*heap) + held_bytes
    }

    /// Returns how many bytes of entries may be appended.
    fn plan_memory(
        &mut self,
        demand: &ResourceDemand,
        backend: &BackendLoad,
        memory_needed: u64,
        pressure: &mut Pressure,
    ) -> u64 {
        self.meters.memory_needed.set(memory_needed);
        // Writers must not outrun the commits, or the heap would grow without a bound.
        let is_draining = backend.is_busy && !backend.holds_values;
        let is_far_ahead =
            is_draining && backend.uncommitted_bytes > 128 * self.config.limits.backend.read_bytes as u64;
        let Some(budget) = self.config.memory else {
            // Not simulated: writers far ahead of the commits on a member without a memory budget.
            return if is_far_ahead { 0 } else { u64::MAX };
        };
        let heap = demand.heap;
        self.meters.memory_accounted.set(
            heap.index_bytes
                + heap_value_bytes(heap.value_bytes, backend)
                + demand.log_bytes
                + self.intake.message_bytes(),
        );

        let spare = budget.state.saturating_sub(memory_needed + self.budgets.tmpfs_bytes.load(Relaxed));

        // Round the log's memory limit down to a coarse step, so that few turns need a new `Input::Pressure`.
        let log_bytes = budget.log + spare / 4 - spare / 4 % budget.log.max(budget.hot / 4).max(1);
        pressure.log_bytes = seeded!(Some(log_bytes), self.config.bugs, LogWaitsForSlowFollower = None);
        let must_wait = is_far_ahead
            || is_draining
                && heap.value_bytes > budget.hot + (spare / 4).clamp(budget.hot / 2, 3 * budget.hot);
        if must_wait { 0 } else { budget.writes.saturating_sub(demand.pending_bytes) }
    }

    fn plan_disk(
        &mut self,
        now: Moment,
        budget: DiskBudget,
        sample: &DiskSample,
        demand: &ResourceDemand,
        backend: &BackendLoad,
        memory_needed: u64,
    ) -> DiskPlan {
        let mut usage = sample.usage(demand.checkpoint_index, demand.applied);
        let (this, last, end) = self.peak_capacities;
        self.peak_capacities = match now < end {
            true => (this.max(usage.capacity), last, end),
            false => (usage.capacity, this, now + self.config.election_timeout),
        };
        let used_bytes = usage.capacity - usage.free;
        usage.capacity = self.peak_capacities.0.max(self.peak_capacities.1);
        let noise = budget.reserve.min(used_bytes / 16);
        let is_pinned = usage.unlinked_bytes + backend.pinned_bytes > noise;
        let is_starved = self.budgets.is_disk_starved.load(Relaxed);
        self.files_pinned_since = self.files_pinned_since.or(is_starved.then_some(now)).filter(|_| is_pinned);
        let patience = self.config.election_timeout.times(PINNED_FILE_ELECTION_TIMEOUTS);
        let is_freeing = is_pinned && self.files_pinned_since.is_none_or(|since| now - since <= patience)
            || usage.capacity > used_bytes + usage.free + noise;
        // Files on a tmpfs use memory, so its capacity is the memory that the state does not need.
        if let Some(memory) = self.config.memory {
            // Unlike the headroom for deletes, tmpfs files occupy memory permanently, so leave room for large requests
            // as well.
            let for_files = (memory.state / 3 * 2)
                .saturating_sub(memory_needed + 4 * self.config.max_request_bytes as u64);
            let free = for_files.saturating_sub(sample.tmpfs_bytes());
            usage.wal_free =
                usage.wal_free.map(|real| if sample.wal.is_in_memory { real.min(free) } else { real });
            if sample.snap.is_in_memory && for_files < usage.capacity {
                (usage.free, usage.capacity) = (usage.free.min(free), for_files);
            }
        }
        let plan = budget.plan(&usage, &demand.disk, backend, is_freeing);
        if self.disk.is_none() {
            self.warn_of_small_disk(budget, usage.capacity);
        }
        self.disk = Some(DiskState {
            plan,
            capacity: usage.capacity,
            wal_bytes_written: sample.wal_bytes_written,
            snapshot_room: usage.free + sample.temporary_bytes(),
        });
        // A running commit takes its share before the next one begins.
        self.budgets.disk_free.store(usage.free.saturating_sub(backend.uncommitted_bytes / 4 * 5), Relaxed);
        self.budgets.is_disk_low.store(plan.is_urgent, Relaxed);
        let is_busy = self.has_grown || self.intake.oldest_arrival().is_some();
        self.budgets.is_disk_tight.store(is_busy && plan.growth_allowance < budget.floor, Relaxed);
        self.meters.disk_capacity.set(usage.capacity);
        self.meters.disk_needed.set(plan.required_capacity);
        self.meters.disk_used.set(used_bytes);
        plan
    }

    fn warn_of_small_disk(&self, budget: DiskBudget, capacity: u64) {
        let quota = u64::try_from(quota::effective_bytes(self.config.quota_backend_bytes)).unwrap_or(0);
        if quota > 0 && capacity < budget.recommended_capacity(quota) {
            let line = Line::new("the quota does not fit the disk; NOSPACE may come earlier")
                .with("quota-size-bytes", quota);
            self.rt.log(
                Level::Warn,
                line.with("disk-capacity-bytes", capacity)
                    .with("advised-disk-bytes", budget.recommended_capacity(quota)),
            );
        }
    }

    /// The bytes of entries that the disk budget still admits. If no space is about to be freed, a minimum is granted:
    /// waiting would only keep deletes out of the log.
    fn disk_allowance(&self, demand: &ResourceDemand) -> u64 {
        let Some(DiskState { plan, wal_bytes_written, capacity, .. }) = self.disk else { return u64::MAX };
        seeded!((), self.config.bugs, WalTakesCheckpointRoom = return u64::MAX);
        let allowance_min =
            if plan.expects_free_space && !demand.has_lost_tail { 0 } else { capacity / 256 + 1 };
        (plan.growth_allowance / DISK_PER_LOG_BYTE)
            .max(allowance_min)
            .saturating_sub(demand.wal_bytes.saturating_sub(wal_bytes_written))
    }

    fn own_room(&mut self, demand: &ResourceDemand, memory_needed: u64) -> OwnRoom {
        // Do not count tombstones that can be compacted only after another write: NOSPACE would block that write.
        let uncompactable_bytes = if demand.is_fully_compacted { demand.heap.tombstone_bytes } else { 0 };
        let memory_needed = memory_needed.saturating_sub(uncompactable_bytes);
        let memory = self
            .config
            .memory
            .map_or(FillLevel::HasRoom, |budget| FillLevel::from_usage(memory_needed, budget.state));
        let fill = self.disk.map_or(memory, |disk| disk.plan.fill.max(memory));
        let is_full = fill == FillLevel::Full;
        if is_full != self.budgets.is_full.load(Relaxed) {
            self.budgets.is_full.store(is_full, Relaxed);
        }
        if is_full && !self.was_full {
            self.warn_of_full_budget(memory);
        }
        self.was_full = is_full || self.was_full && fill != FillLevel::HasRoom;
        OwnRoom {
            fill,
            memory_needed,
            disk_capacity: self.disk.map_or(u64::MAX, |disk| disk.capacity),
            snapshot_room: self.disk.map_or(u64::MAX, |disk| disk.snapshot_room),
            is_disk_stuck: self.disk.is_some_and(|disk| disk.plan.is_stuck),
        }
    }

    /// A leader raises NOSPACE for a state that has grown beyond the room of every quorum. If it is short by itself, it
    /// gives way.
    fn handle_shortage(
        &mut self,
        now: Moment,
        demand: &ResourceDemand,
        own: FillLevel,
        quorum: Shortage,
        pressure: &mut Pressure,
    ) {
        pressure.lacks_room = seeded!(
            quorum != Shortage::HasRoom,
            self.config.bugs,
            MemoryAlarmStays = quorum != Shortage::HasRoom || self.config.memory.is_some()
        );
        if !demand.is_leader {
            return;
        }
        if quorum == Shortage::Full && self.has_grown && !demand.has_own_alarm && now >= self.next_alarm_at {
            self.room.explain_alarm();
            (pressure.raises_alarm, self.next_alarm_at) = (true, now + self.config.heartbeat_interval);
        } else if own == FillLevel::Full && quorum == Shortage::HasRoom
            || self.room.shortage_error().is_some()
        {
            self.try_transfer_leadership(now, demand, pressure);
        }
    }

    fn warn_of_full_budget(&self, memory: FillLevel) {
        let line = match self.config.memory.filter(|_| memory == FillLevel::Full) {
            Some(budget) => Line::new("keys and revisions fill their part of the memory limit; compact, delete keys, or raise the limit")
                .with("index-bytes", self.meters.memory_needed.get())
                .with("memory-limit-bytes", budget.limit),
            None => Line::new("the disk has no room for more data; compact, delete keys, or enlarge the disk")
                .with("disk-needed-bytes", self.meters.disk_needed.get())
                .with("disk-capacity-bytes", self.meters.disk_capacity.get())
                .with("tmpfs-bytes", self.budgets.tmpfs_bytes.load(Relaxed)),
        };
        self.rt.log(Level::Warn, line);
    }

    /// Transfers leadership to another voter, unless that was tried recently.
    fn try_transfer_leadership(&mut self, now: Moment, demand: &ResourceDemand, pressure: &mut Pressure) {
        // An outgrown leader stops all writes, so it cannot afford the usual pause.
        let timeouts = match self.room.shortage_error() {
            Some(_) => 2,
            None => self.config.limits.cluster.pressure_transfer_timeouts as u64,
        };
        let pause = self.config.election_timeout.times(timeouts);
        if demand.has_successor && self.last_transfer_at.is_none_or(|last| now - last >= pause) {
            let line = Line::new("transferring the leadership: this member is short of memory or disk space");
            self.rt.log(Level::Warn, line);
            (self.last_transfer_at, pressure.transfers_leadership) = (Some(now), true);
        }
    }
}
