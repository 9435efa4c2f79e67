//! Tells a minority's shortage of memory or disk space from the cluster's (ADR 18).
//!
//! Followers report their shortage in their responses. The leader's heartbeats carry the shortage of the best quorum,
//! and the size of its state. A member that the state has outgrown accepts no entries, unless a quorum needs it to commit
//! NOSPACE and the deletes after it.
use crate::{Level, Runtime, budget::Budgets};
use detcd_core::{
    ClientError, Config, DiskBudget, Input, Line, MemberId, MemoryBudget, Moment, Span,
    budget::{COPIED_BYTES, FillLevel},
    replica::ResourceDemand,
};
use detcd_proto::raftpb::{self, Message, MessageType, Shortage};
use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, atomic::Ordering::Relaxed},
};

// Not in `Limits` (2 constants): relative to a setting or a measurement.
/// Election timeouts between an outgrown member's requests for a snapshot that fits.
const SNAPSHOT_REQUEST_TIMEOUTS: u64 = 5;
/// The same for a snapshot that may not fit, and between its warnings.
const LONG_PAUSE_TIMEOUTS: u64 = 60;

/// How this member's own state fits. Sizes are in bytes, and `u64::MAX` without a disk budget.
pub struct OwnRoom {
    pub fill: FillLevel,
    pub memory_needed: u64,
    pub disk_capacity: u64,
    pub snapshot_room: u64,
    pub is_disk_stuck: bool,
}

pub struct Room<R> {
    rt: R,
    config: Arc<Config>,
    budgets: Arc<Budgets>,
    /// While this member leads: since when, and each peer's last report.
    leading_since: Option<Moment>,
    peers: BTreeMap<MemberId, (Moment, Shortage)>,
    /// The report in the last heartbeat that was sent or received. etcd sends none, which reads as ample room.
    cluster: raftpb::Room,
    has_leader_report: bool,
    own: Shortage,
    outgrown: Option<Outgrown>,
    wants_snapshot: bool,
    /// The applied index at which a snapshot found no room, while this member stays there.
    refused_at: Option<u64>,
}

#[derive(Clone, Copy)]
enum Lack {
    Memory,
    Disk,
}

struct Outgrown {
    lack: Lack,
    next_warning_at: Moment,
    requested_at: Option<Moment>,
}

impl<R: Runtime> Room<R> {
    pub fn new(rt: &R, config: &Arc<Config>, budgets: &Arc<Budgets>) -> Room<R> {
        Room {
            rt: rt.clone(),
            config: config.clone(),
            budgets: budgets.clone(),
            leading_since: None,
            peers: BTreeMap::new(),
            cluster: raftpb::Room::default(),
            has_leader_report: false,
            own: Shortage::HasRoom,
            outgrown: None,
            wants_snapshot: false,
            refused_at: None,
        }
    }

    /// Reads the reports in `batch`, and returns the shortage of the best quorum.
    pub fn update(
        &mut self,
        now: Moment,
        own: &OwnRoom,
        demand: &ResourceDemand,
        voters: impl Iterator<Item = MemberId>,
        batch: &[Input],
    ) -> Shortage {
        self.leading_since = demand.is_leader.then(|| self.leading_since.unwrap_or(now));
        self.read_reports(now, batch);
        self.own = match own.fill {
            FillLevel::HasRoom => Shortage::HasRoom,
            FillLevel::NearlyFull => Shortage::NearlyFull,
            FillLevel::Full => Shortage::Full,
        };
        if let Some(since) = self.leading_since {
            self.cluster = raftpb::Room {
                shortage: self.quorum_shortage(now, since, voters).into(),
                wants_snapshot: false,
                index_bytes: demand.heap.index_bytes,
                peak_bytes: MemoryBudget::peak_state_bytes(demand.heap),
                row_bytes: demand.disk.data,
                deletion_bytes: demand.disk.deletion_bytes,
            };
        }
        self.note_refused_snapshot(demand);
        self.decide_whether_to_follow(now, own, demand);
        self.cluster.shortage()
    }

    fn read_reports(&mut self, now: Moment, batch: &[Input]) {
        for input in batch {
            let Input::Receive { from, message } = input else { continue };
            let report = || message.room.as_deref().copied().unwrap_or_default();
            match (message.r#type(), self.leading_since) {
                (MessageType::MsgHeartbeat, None) => {
                    (self.cluster, self.has_leader_report) = (report(), message.room.is_some());
                }
                (MessageType::MsgAppResp | MessageType::MsgHeartbeatResp, Some(_)) => {
                    self.peers.insert(*from, (now, report().shortage()));
                }
                _ => {}
            }
        }
        let timeout = self.leading_since.map_or(Span::ZERO, |_| self.config.election_timeout);
        self.peers.retain(|_, (heard_at, _)| now - *heard_at < timeout);
    }

    /// A silent voter has no room, except that a new leader waits for its report.
    fn quorum_shortage(
        &self,
        now: Moment,
        since: Moment,
        voters: impl Iterator<Item = MemberId>,
    ) -> Shortage {
        if self.own == Shortage::HasRoom && self.peers.values().all(|(_, peer)| *peer == Shortage::HasRoom) {
            return Shortage::HasRoom;
        }
        let silent =
            if now - since < self.config.election_timeout { Shortage::HasRoom } else { Shortage::Outgrown };
        let mut shortages = Vec::from_iter(voters.map(|voter| match self.peers.get(&voter) {
            _ if voter == self.config.me.id => self.own,
            report => report.map_or(silent, |(_, shortage)| *shortage),
        }));
        shortages.sort_unstable();
        shortages.get(shortages.len() / 2).copied().unwrap_or(self.own)
    }

    /// Whether the leader's state may fit, although this member's state or an earlier snapshot does not. The log between
    /// the two states may not fit either.
    fn would_snapshot_help(&self, own: &OwnRoom, demand: &ResourceDemand) -> bool {
        let memory = self.config.memory;
        let is_over = memory.is_some_and(|it| it.is_outgrown(own.memory_needed, demand.heap.index_bytes));
        let is_stuck = own.is_disk_stuck && self.cluster.row_bytes < demand.disk.data / 10 * 9;
        let raftpb::Room { peak_bytes, index_bytes, .. } = self.cluster;
        (is_over || is_stuck || self.refused_at.is_some())
            && self.has_leader_report
            && !demand.is_leader
            && memory.is_none_or(|it| {
                if is_over { peak_bytes < it.state } else { !it.is_outgrown(peak_bytes, index_bytes) }
            })
            && self.cluster.row_bytes < own.snapshot_room
    }

    /// A refused snapshot counts until this member has moved on without it, or has no leader's report to wait with.
    fn note_refused_snapshot(&mut self, demand: &ResourceDemand) {
        let is_refused = self.budgets.is_snapshot_refused.load(Relaxed);
        let may_wait = self.has_leader_report && !demand.is_leader && self.config.disk.is_some();
        let index = self.refused_at.unwrap_or(demand.applied);
        self.refused_at = (is_refused && may_wait && index == demand.applied).then_some(index);
        if is_refused && self.refused_at.is_none() {
            self.budgets.is_snapshot_refused.store(false, Relaxed);
        }
    }

    fn find_lack(&self, own: &OwnRoom, demand: &ResourceDemand) -> Option<Lack> {
        let leader = if demand.is_leader { raftpb::Room::default() } else { self.cluster };
        // With an alarm, the state cannot grow.
        let is_needed = demand.has_alarm || !demand.is_learner && self.cluster.shortage() >= Shortage::Full;
        let awaits_snapshot = self.outgrown.is_some() && self.would_snapshot_help(own, demand);
        let (lacks_memory, lacks_disk) = if is_needed && !awaits_snapshot {
            self.cannot_hold(leader, own, demand.heap.index_bytes)
        } else {
            let peak_bytes = own.memory_needed.max(leader.peak_bytes);
            let index_bytes = demand.heap.index_bytes.max(leader.index_bytes);
            (
                self.config.memory.is_some_and(|budget| budget.is_outgrown(peak_bytes, index_bytes)),
                own.is_disk_stuck || leader.row_bytes > own.disk_capacity,
            )
        };
        lacks_memory
            .then_some(Lack::Memory)
            .or((lacks_disk || self.refused_at.is_some()).then_some(Lack::Disk))
    }

    /// Whether the leader's state exceeds even the margins of memory and disk, which a member uses when a quorum needs it.
    fn cannot_hold(&self, leader: raftpb::Room, own: &OwnRoom, own_index_bytes: u64) -> (bool, bool) {
        // A member that has lagged for long returns only to a state that it can also delete.
        let has_lagged = self.budgets.is_outgrown.load(Relaxed);
        let disk_bytes =
            if has_lagged { leader.row_bytes + leader.deletion_bytes } else { leader.row_bytes / 5 * 4 };
        // The same records take a few percent more or less on each member, and lagging would not free them.
        let held_bytes = own_index_bytes + own_index_bytes / 16;
        let is_too_large = |budget: MemoryBudget| {
            leader.index_bytes >= budget.resting_bytes_max().max(held_bytes)
                || has_lagged && leader.peak_bytes >= budget.limit.max(budget.state)
        };
        (self.config.memory.is_some_and(is_too_large), disk_bytes > own.disk_capacity)
    }

    fn decide_whether_to_follow(&mut self, now: Moment, own: &OwnRoom, demand: &ResourceDemand) {
        let Some(lack) = self.find_lack(own, demand) else {
            self.wants_snapshot = false;
            if self.outgrown.take().is_some() && self.budgets.set_outgrown(false) {
                self.rt.log(Level::Info, Line::new("this member has room for the cluster's data again"));
            }
            return;
        };
        let (timeout, would_snapshot_help) =
            (self.config.election_timeout, self.would_snapshot_help(own, demand));
        // The next heartbeats may say that a quorum needs this member, so its clients and its operator hear nothing yet.
        let fresh = Outgrown { lack, next_warning_at: now + Span(timeout.0 / 2), requested_at: None };
        let outgrown = self.outgrown.get_or_insert(fresh);
        (outgrown.lack, self.own) = (lack, Shortage::Outgrown);
        let is_sure = DiskBudget::image_bytes(self.cluster.row_bytes) + COPIED_BYTES < own.snapshot_room;
        let pause = timeout.times(if is_sure { SNAPSHOT_REQUEST_TIMEOUTS } else { LONG_PAUSE_TIMEOUTS });
        let is_due =
            outgrown.requested_at.map_or(self.budgets.is_outgrown.load(Relaxed), |at| now - at >= pause);
        if would_snapshot_help && is_due {
            (self.wants_snapshot, outgrown.requested_at) = (true, Some(now));
        }
        if !demand.is_leader && now >= outgrown.next_warning_at {
            outgrown.next_warning_at = now + timeout.times(LONG_PAUSE_TIMEOUTS);
            self.budgets.set_outgrown(true);
            self.warn(lack, own, demand);
        }
    }

    fn warn(&self, lack: Lack, own: &OwnRoom, demand: &ResourceDemand) {
        let line = match (lack, self.config.memory) {
            (Lack::Memory, Some(budget)) => {
                Line::new("this member lags until it has the memory for the cluster's data")
                    .with("memory-limit-bytes", budget.limit)
                    .with(
                        "needed-bytes",
                        MemoryBudget::required_limit(own.memory_needed.max(self.cluster.peak_bytes)),
                    )
            }
            _ => Line::new("this member lags until it has the disk space for the cluster's data")
                .with("disk-capacity-bytes", own.disk_capacity)
                .with(
                    "needed-bytes",
                    DiskBudget::default().recommended_capacity(self.cluster.row_bytes.max(demand.disk.data)),
                ),
        };
        self.rt.log(Level::Warn, line);
    }

    /// While this member accepts no entries: the error for the writes that it holds.
    pub fn shortage_error(&self) -> Option<ClientError> {
        Some(match self.outgrown.as_ref()?.lack {
            Lack::Memory => ClientError::MemoryBusy,
            Lack::Disk => ClientError::DiskBusy,
        })
    }

    /// The alarm names the leader, which may have room itself.
    pub fn explain_alarm(&self) {
        let peers = self.peers.iter().map(|(peer, (_, shortage))| (*peer, *shortage));
        let full = peers.chain([(self.config.me.id, self.own)]).filter(|(_, it)| *it >= Shortage::Full);
        let names = Vec::from_iter(full.map(|(member, _)| member.to_string()));
        let line =
            Line::new("raising NOSPACE: the members with memory and disk space for more data are no quorum");
        self.rt.log(Level::Warn, line.with_text("full-members", names.join(",")));
    }

    /// Adds this member's report to an outgoing message.
    pub fn stamp(&mut self, message: &mut Message) {
        let own = raftpb::Room { shortage: self.own.into(), ..raftpb::Room::default() };
        message.room = Some(Box::new(match message.r#type() {
            MessageType::MsgHeartbeat if self.leading_since.is_some() => self.cluster,
            _ if self.own == Shortage::HasRoom => return,
            MessageType::MsgHeartbeatResp => {
                raftpb::Room { wants_snapshot: mem::take(&mut self.wants_snapshot), ..own }
            }
            MessageType::MsgAppResp => own,
            _ => return,
        }));
    }
}
