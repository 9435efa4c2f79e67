//! The simulated cluster: machines, an event queue, and links that lose, repeat and reorder messages. `faults`
//! crashes members and cuts links, `snapshots` moves checkpoints.
mod faults;
mod links;
mod snapshots;

use super::invariants::{DiskLog, Invariants};
use super::stats::Stats;
use crate::raft_machine::{Machine, Settings, tear_write, voters};
use detcd_core::raft::Raft;
use detcd_core::{MemberId, Moment, Note, Rng, SeededBugs, Span};
use detcd_proto::Message as _;
use detcd_proto::raftpb::{ConfChangeV2, ConfState, EntryType, Message, MessageType, SnapshotMetadata};
use snapshots::{CheckpointRates, is_snapshot};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipProfile {
    /// The members never change.
    Fixed,
    /// Members are added, removed, and made learners or voters, one by one and several at a time.
    Changing,
}

enum Event {
    Deliver {
        from: u64,
        to: u64,
        message: Box<Message>,
    },
    WriteDurable {
        member: u64,
        boot_count: u64,
        number: u64,
    },
    Wake {
        member: u64,
        boot_count: u64,
    },
    Start {
        member: u64,
    },
    /// A checkpoint of the member's state is durable.
    CheckpointDurable {
        member: u64,
        boot_count: u64,
        snapshot: SnapshotMetadata,
    },
    /// The sender of a snapshot learns whether the transfer succeeded.
    SnapshotReported {
        from: u64,
        to: u64,
        index: u64,
        is_complete: bool,
    },
    /// The receiver of a snapshot has it on its disk.
    SnapshotStored {
        member: u64,
        boot_count: u64,
        snapshot: SnapshotMetadata,
    },
    Propose,
    Read,
    Fault,
    Reconnect {
        cut_links: Vec<(u64, u64)>,
    },
    /// Stops fault injection, so that the cluster can recover.
    Heal,
    /// A liveness check: long after the last fault, the leader must accept a proposal.
    FinalProposal,
    /// The final check: all members must have converged, or have made progress since the previous check.
    CheckConvergence {
        progress: u64,
    },
}

struct Node {
    machine: Machine,
    /// The number of times that the member has started. Events from an earlier boot are ignored.
    boot_count: u64,
    applied: u64,
    applied_term: u64,
    /// A checkpoint is being written, or a received snapshot stored.
    is_writing_snapshot: bool,
    /// The time of the member's next wake-up. `Wake` events for any other time are stale.
    wake_at: Moment,
    /// The member applies no entries before this time.
    apply_paused_until: Moment,
}

struct FaultRates {
    loss_permille: u64,
    duplicate_permille: u64,
    delay_max: Span,
    fsync_latency_max: Span,
    fault_interval_mean: Span,
    propose_interval_mean: Span,
    critical_crash_permille: u64,
    apply_pause_permille: u64,
    misdeliver_permille: u64,
}

pub struct World {
    rng: Rng,
    profile: MembershipProfile,
    settings: Settings,
    initial_conf_state: ConfState,
    now: Moment,
    queue: BTreeMap<(Moment, u64), Event>,
    events_scheduled: u64,
    nodes: BTreeMap<u64, Node>,
    cut_links: BTreeSet<(u64, u64)>,
    rates: FaultRates,
    checkpoint_rates: CheckpointRates,
    is_healed: bool,
    /// Members that stay down, or receive no messages, after all other faults have healed.
    failed_members: BTreeSet<u64>,
    /// Set at the final proposal, long after the last fault. From then on, the leader must not lose its quorum.
    expects_stable_leader: bool,
    last_payload_id: u64,
    last_read_context: u64,
    invariants: Invariants,
    stats: Stats,
}

const FAULTS_END: Moment = Moment(Span::secs(12).as_nanos());

impl World {
    pub fn new(seed: u64, profile: MembershipProfile, bugs: SeededBugs) -> World {
        let mut rng = Rng::from_seed(seed);
        let count = [1, 3, 3, 3, 5, 5][rng.below(6) as usize];
        let members = if profile == MembershipProfile::Changing { 5.max(count) } else { count };
        let election_timeout = Span::millis(100 + rng.below(500));
        let pre_vote = rng.below(4) > 0;
        // Keep the order of these random draws: recorded seeds depend on it.
        let mut rates = FaultRates {
            loss_permille: [0, 10, 50, 200][rng.below(4) as usize],
            duplicate_permille: [0, 10, 100][rng.below(3) as usize],
            delay_max: Span::millis([2, 10, 50, 200][rng.below(4) as usize]),
            fsync_latency_max: Span::millis([1, 10, 50, 300][rng.below(4) as usize]),
            fault_interval_mean: Span::millis(100 + rng.below(1500)),
            propose_interval_mean: Span::millis(1 + rng.below(60)),
            critical_crash_permille: [0, 20, 200, 500][rng.below(4) as usize],
            apply_pause_permille: [0, 0, 5, 50][rng.below(4) as usize],
            misdeliver_permille: 0,
        };
        let settings = Settings {
            election_timeout,
            pre_vote,
            message_bytes_max: [1, 100, 1000, 100_000][rng.below(4) as usize],
            inflight_messages_max: 1 + rng.below(8) as usize,
            uncommitted_bytes_max: [2_000, 20_000, 100_000][rng.below(3) as usize],
            bugs,
        };
        rates.misdeliver_permille = [0, 0, 5, 50][rng.below(4) as usize];
        let node = |_| Node {
            machine: Machine::default(),
            boot_count: 0,
            applied: 0,
            applied_term: 0,
            is_writing_snapshot: false,
            wake_at: Moment(0),
            apply_paused_until: Moment(0),
        };
        World {
            rng,
            profile,
            settings,
            initial_conf_state: voters(1..=count),
            now: Moment(1),
            queue: BTreeMap::new(),
            events_scheduled: 0,
            nodes: (1..=members).map(|member| (member, node(member))).collect(),
            cut_links: BTreeSet::new(),
            rates,
            checkpoint_rates: CheckpointRates::draw(seed),
            is_healed: false,
            failed_members: BTreeSet::new(),
            expects_stable_leader: false,
            last_payload_id: 0,
            last_read_context: 0,
            invariants: Invariants::default(),
            stats: Stats::default(),
        }
    }

    pub fn run(mut self) -> Result<Stats, String> {
        for member in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.schedule_after(Span::ZERO, Event::Start { member });
        }
        self.schedule_after(Span::millis(1), Event::Propose);
        self.schedule_after(Span::millis(1), Event::Read);
        self.schedule_after(self.rates.fault_interval_mean, Event::Fault);
        self.queue.insert((FAULTS_END, u64::MAX), Event::Heal);
        while let Some(((at, _), event)) = self.queue.pop_first() {
            self.now = self.now.max(at);
            if let Event::CheckConvergence { progress: before } = event {
                let result = self.check_convergence();
                let progress = |node: &Node| {
                    node.applied + node.machine.disk.base.0 + node.machine.disk.entries.len() as u64
                };
                let now = self.nodes.values().map(progress).sum();
                if result.is_err() && now > before {
                    // Catching up is slow with a small in-flight window, so keep waiting while members make progress.
                    self.schedule_after(
                        self.settings.election_timeout,
                        Event::CheckConvergence { progress: now },
                    );
                    continue;
                }
                result?;
                self.stats.committed = self.invariants.max_commit();
                self.stats.reads = self.invariants.reads_served;
                return Ok(self.stats);
            }
            self.handle(event)?;
            if self.stats.turns > 2_000_000 {
                return Err("too many turns: a storm".to_string());
            }
        }
        Err("nothing more to handle".to_string())
    }

    fn handle(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Deliver { from, to, message } => {
                let arrives = !self.cut_links.contains(&(from, to)) && self.nodes[&to].machine.raft.is_some();
                if is_snapshot(&message) {
                    self.report_snapshot(from, to, &message, arrives);
                }
                if arrives {
                    self.record_delivery(&message);
                    self.turn(to, |raft, now| raft.step(now, MemberId(from), message))?;
                }
            }
            Event::WriteDurable { member, boot_count, number } => {
                if self.is_alive(member, boot_count) {
                    self.node(member).machine.complete_write().expect("a write was under way");
                    self.turn(member, |raft, now| raft.on_persisted(now, number))?;
                }
            }
            Event::Wake { member, boot_count } => {
                if self.is_alive(member, boot_count) && self.nodes[&member].wake_at == self.now {
                    self.turn(member, |_, _| {})?;
                }
            }
            Event::Start { member } => self.start(member)?,
            Event::CheckpointDurable { member, boot_count, snapshot } => {
                self.on_checkpoint_durable(member, boot_count, snapshot)?
            }
            Event::SnapshotReported { from, to, index, is_complete } => {
                self.on_snapshot_reported(from, to, index, is_complete)?
            }
            Event::SnapshotStored { member, boot_count, snapshot } => {
                self.on_snapshot_stored(member, boot_count, &snapshot)?
            }
            Event::Propose => {
                self.propose()?;
                if !self.is_healed {
                    let gap = self.random_span(self.rates.propose_interval_mean.times(2));
                    self.schedule_after(gap, Event::Propose);
                }
            }
            Event::Read => {
                if let Some(member) = self.pick_running_member() {
                    self.last_read_context += 1;
                    let ctx = self.last_read_context;
                    self.invariants.record_read_request(ctx);
                    self.turn(member, |raft, _| {
                        // The request fails if there is no leader, which is fine here.
                        let _ = raft.read_index(ctx);
                    })?;
                }
                if !self.is_healed {
                    let gap = self.random_span(Span::millis(60));
                    self.schedule_after(gap, Event::Read);
                }
            }
            Event::Fault => {
                if !self.is_healed {
                    self.inject_random_fault()?;
                    let gap = self.random_span(self.rates.fault_interval_mean.times(2));
                    self.schedule_after(gap, Event::Fault);
                }
            }
            // Links that are cut after `Heal` are meant to stay cut.
            Event::Reconnect { .. } if self.is_healed => {}
            Event::Reconnect { cut_links } => self.cut_links.retain(|cut| !cut_links.contains(cut)),
            Event::Heal => self.heal(),
            Event::FinalProposal => {
                if self.leader().is_none() {
                    let all =
                        self.nodes.values().filter_map(|node| node.machine.raft.as_ref()).map(Raft::status);
                    let all: Vec<_> = all.map(|status| format!("\n  {status:?}")).collect();
                    return Err(format!("liveness: no leader long after the last fault:{}", all.concat()));
                }
                self.expects_stable_leader = true;
                if !self.propose()? {
                    return Err(
                        "liveness: the leader takes no proposal long after the last fault".to_string()
                    );
                }
                self.schedule_after(
                    self.settings.election_timeout.times(4),
                    Event::CheckConvergence { progress: 0 },
                );
            }
            Event::CheckConvergence { .. } => {}
        }
        Ok(())
    }

    fn heal(&mut self) {
        self.is_healed = true;
        self.cut_links.clear();
        self.rates.loss_permille = 0;
        self.rates.duplicate_permille = 0;
        self.rates.misdeliver_permille = 0;
        self.rates.critical_crash_permille = 0;
        self.rates.apply_pause_permille = 0;
        self.rates.delay_max = Span::millis(2);
        self.rates.fsync_latency_max = Span::millis(2);
        self.fail_a_minority();
        for member in self.nodes.keys().copied().collect::<Vec<_>>() {
            if self.nodes[&member].machine.raft.is_none() {
                self.schedule_after(Span::ZERO, Event::Start { member });
            }
        }
        // Without PreVote, candidates that cannot win disrupt the candidate that can, so an election may take many more
        // timeouts.
        let election_timeouts_max = if self.settings.pre_vote { 10 } else { 50 };
        // Add 3 s for the slowest write or message that may still be in flight.
        self.schedule_after(
            Span::secs(3) + self.settings.election_timeout.times(election_timeouts_max),
            Event::FinalProposal,
        );
    }

    /// Permanently crashes up to a minority, or cuts all links into one member. The majority must make progress
    /// regardless.
    fn fail_a_minority(&mut self) {
        let members = self.nodes.len() as u64;
        let tolerated_failures = (members - 1) / 2;
        if self.profile == MembershipProfile::Changing || tolerated_failures == 0 {
            return;
        }
        let victim = 1 + self.rng.below(members);
        match self.rng.below(4) {
            0 => {}
            1 => {
                self.failed_members.insert(victim);
                self.cut_links.extend((1..=members).map(|other| (other, victim)));
            }
            // Crash a minority that starts at the leader or at a random member.
            _ => {
                let first = if self.rng.below(2) == 0 { self.leader().unwrap_or(victim) } else { victim };
                for member in
                    (first..first + 1 + self.rng.below(tolerated_failures)).map(|at| 1 + (at - 1) % members)
                {
                    self.crash(member);
                    self.failed_members.insert(member);
                }
            }
        }
    }

    fn leader(&self) -> Option<u64> {
        self.nodes.keys().copied().find(|member| self.is_voting_leader(*member))
    }

    /// Checks that every live member has applied the leader's whole log, including the final proposal.
    fn check_convergence(&self) -> Result<(), String> {
        let Some(leader) = self.leader() else { return Err("liveness: no leader at the end".to_string()) };
        let status = self.nodes[&leader].machine.raft.as_ref().expect("it leads").status();
        if status.commit != status.last_index {
            return Err(format!("liveness: the leader waits for a quorum: {status:?}"));
        }
        let state = &status.conf_state;
        for member in state.voters.iter().chain(&state.learners).chain(&state.voters_outgoing) {
            let node = &self.nodes[member];
            if self.failed_members.contains(member) {
                continue;
            }
            if node.applied != status.commit {
                let member_status = node.machine.raft.as_ref().map(Raft::status);
                return Err(format!(
                    "liveness: {member} lags at {}: {member_status:?} {status:?}",
                    node.applied
                ));
            }
        }
        if state.auto_leave {
            return Err("liveness: the joint configuration was never left".to_string());
        }
        Ok(())
    }

    fn is_voting_leader(&self, member: u64) -> bool {
        self.nodes[&member].machine.raft.as_ref().is_some_and(|raft| {
            raft.is_leader() && {
                let status = raft.status();
                status.conf_state.voters.contains(&member)
                    || status.conf_state.voters_outgoing.contains(&member)
            }
        })
    }

    // Member lifecycle: start, crash and turns.

    fn node(&mut self, member: u64) -> &mut Node {
        self.nodes.get_mut(&member).expect("a member of this cluster")
    }

    fn start(&mut self, member: u64) -> Result<(), String> {
        let is_dead = self.is_healed && self.failed_members.contains(&member);
        if self.nodes[&member].machine.raft.is_some() || is_dead {
            return Ok(());
        }
        let (seed, now) = (self.rng.u64(), self.now);
        let node = self.nodes.get_mut(&member).expect("a member of this cluster");
        let disk = &node.machine.disk;
        node.boot_count += 1;
        (node.applied, node.applied_term) =
            disk.snapshot.as_ref().map_or((0, 0), |snapshot| (snapshot.index, snapshot.term));
        node.is_writing_snapshot = false;
        node.wake_at = Moment(0);
        node.machine.raft = Some(disk.start(member, &self.initial_conf_state, self.settings, seed, now));
        self.turn(member, |_, _| {})
    }

    /// Simulates a power loss. The in-flight write is lost, kept, or torn after some of its entries.
    fn crash(&mut self, member: u64) {
        let (kept, part) = (self.rng.below(3), self.rng.u64());
        let machine = &mut self.nodes.get_mut(&member).expect("a member of this cluster").machine;
        if machine.raft.is_none() {
            return;
        }
        machine.crash(|write| match kept {
            0 => None,
            1 => Some(write),
            _ => {
                self.stats.torn_writes += 1;
                let entries = (part % (write.entries.len() as u64 + 1)) as usize;
                Some(tear_write(write, entries))
            }
        });
        self.stats.crashes += 1;
    }

    /// One turn of a member, as a replica would do it. Checks the invariants.
    fn turn(&mut self, member: u64, input: impl FnOnce(&mut Raft, Moment)) -> Result<(), String> {
        self.stats.turns += 1;
        let now = self.now;
        let mut raft = self.node(member).machine.raft.take().expect("alive");
        let result = self.drive_raft(member, &mut raft, now, input);
        let (boot_count, wake_at) = (self.nodes[&member].boot_count, raft.deadline());
        self.node(member).machine.raft = Some(raft);
        let is_critical = result?;
        // If applying is paused, the member must wake up when the pause is over.
        let apply_paused_until = self.nodes[&member].apply_paused_until;
        let wake_at = if apply_paused_until > now { wake_at.min(apply_paused_until) } else { wake_at }
            .max(Moment(now.0 + 1));
        if wake_at < Moment(u64::MAX) && wake_at != self.nodes[&member].wake_at {
            self.node(member).wake_at = wake_at;
            self.schedule(wake_at, Event::Wake { member, boot_count });
        }
        if is_critical && !self.is_healed && self.rng.below(1000) < self.rates.critical_crash_permille {
            self.crash(member);
            let pause = if self.rng.below(2) == 0 { Span::millis(2) } else { Span::millis(2000) };
            let pause = self.random_span(pause);
            self.schedule_after(pause, Event::Start { member });
        }
        Ok(())
    }

    /// Runs the body of a turn. Returns true if the member just became leader or granted a vote, which is a critical
    /// moment for a crash.
    fn drive_raft(
        &mut self,
        member: u64,
        raft: &mut Raft,
        now: Moment,
        input: impl FnOnce(&mut Raft, Moment),
    ) -> Result<bool, String> {
        let mut is_critical = false;
        input(raft, now);
        raft.tick(now);
        for _ in 0..100 {
            raft.flush(now);
            let disks: BTreeMap<u64, DiskLog<'_>> = self
                .nodes
                .iter()
                .map(|(member, node)| (*member, (node.machine.disk.base.0, &node.machine.disk.entries[..])))
                .collect();
            self.invariants.committed(raft, &disks)?;
            for note in raft.take_notes() {
                match note {
                    Note::BecameLeader { .. } => {
                        self.stats.elections += 1;
                        let boot_count = self.nodes[&member].boot_count;
                        self.invariants.check_new_leader(raft, boot_count)?;
                        is_critical = true;
                    }
                    Note::QuorumLost { .. } if self.expects_stable_leader => {
                        return Err("liveness: a leader steps down though all members hear it".to_string());
                    }
                    Note::LogTailLost { .. } => return Err("a healthy disk lost its tail".to_string()),
                    _ => {}
                }
            }
            for message in raft.take_messages() {
                let to = message.to;
                is_critical |= message.r#type == MessageType::MsgVoteResp as i32 && !message.reject;
                let mut before = message.log_term;
                for entry in &message.entries {
                    if message.r#type == MessageType::MsgApp as i32 {
                        self.invariants.check_log_matching(entry, before)?;
                        before = entry.term;
                    }
                }
                if is_snapshot(&message) {
                    self.send_snapshot(member, to, *message);
                } else {
                    self.send(member, to, *message);
                }
            }
            if let Some(snapshot) = raft.take_received_snapshot() {
                self.store_snapshot(member, snapshot);
            }
            if let Some(write) = raft.take_write() {
                if write.snapshot.is_some() && !write.entries.is_empty() {
                    return Err("entries beside a snapshot: torn, they would have a gap before them".into());
                }
                if let Some(first) = write.entries.first() {
                    let mut before =
                        raft.entry_term(first.index - 1).ok_or("a write with a gap before it")?;
                    for entry in &write.entries {
                        self.invariants.check_log_matching(entry, before)?;
                        before = entry.term;
                    }
                }
                let boot_count = self.nodes[&member].boot_count;
                let number = write.sequence;
                self.node(member).machine.write_in_flight = Some(write);
                let time = self.random_latency_with_outliers(self.rates.fsync_latency_max);
                self.schedule_after(time, Event::WriteDurable { member, boot_count, number });
            }
            if self.rng.below(1000) < self.rates.apply_pause_permille {
                self.node(member).apply_paused_until = now + self.random_span(Span::millis(1000));
            }
            if let Some(index) = raft.take_restored_index() {
                self.replace_state(member, index)?;
            }
            while self.nodes[&member].apply_paused_until <= now {
                let batch = raft.take_committed(200);
                if batch.is_empty() {
                    break;
                }
                for entry in batch {
                    self.invariants.applied(member, &entry)?;
                    let node = self.node(member);
                    (node.applied, node.applied_term) = (entry.index, entry.term);
                    if entry.r#type == EntryType::EntryConfChangeV2 as i32 {
                        let change = ConfChangeV2::decode(entry.data.clone().unwrap_or_default());
                        raft.apply_conf_change(now, &change.map_err(|error| error.to_string())?);
                        self.stats.conf_changes += 1;
                    }
                    self.invariants.check_membership(member, entry.index, raft.conf_state())?;
                }
                self.maybe_start_checkpoint(member, raft);
            }
            if raft.peer_needs_snapshot() {
                self.maybe_start_checkpoint(member, raft);
            }
            for (ctx, index) in raft.take_read_states() {
                self.invariants.check_read_index(member, ctx, index)?;
            }
            if raft.deadline() > now {
                return Ok(is_critical);
            }
            raft.tick(now);
        }
        Err(format!("{member} never settles: {:?}", raft.status()))
    }
}
