//! The simulated cluster: machines, an event queue, and links that lose, repeat and reorder messages. `faults`
//! crashes members and cuts links, `snapshots` moves checkpoints.
mod faults;
mod links;
mod snapshots;

use super::invariants::{DiskLog, Invariants};
use super::stats::Stats;
use crate::raft_machine::{Machine, Settings, torn, voters};
use detcd_core::raft::Raft;
use detcd_core::{MemberId, Moment, Note, Rng, SeededBugs, Span};
use detcd_proto::Message as _;
use detcd_proto::raftpb::{ConfChangeV2, ConfState, EntryType, Message, MessageType, SnapshotMetadata};
use snapshots::{CheckpointRates, is_snapshot};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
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
    Synced {
        member: u64,
        life: u64,
        number: u64,
    },
    Wake {
        member: u64,
        life: u64,
    },
    Start {
        member: u64,
    },
    /// A checkpoint of the member's state is durable.
    Checkpointed {
        member: u64,
        life: u64,
        snapshot: SnapshotMetadata,
    },
    /// The sender of a snapshot learns whether the transfer succeeded.
    SnapshotReported {
        from: u64,
        to: u64,
        index: u64,
        complete: bool,
    },
    /// The receiver of a snapshot has it on its disk.
    SnapshotStored {
        member: u64,
        life: u64,
        snapshot: SnapshotMetadata,
    },
    Propose,
    Read,
    Fault,
    Reconnect {
        cuts: Vec<(u64, u64)>,
    },
    /// Stops fault injection, so that the cluster can recover.
    Heal,
    /// A liveness check: long after the last fault, the leader must accept a proposal.
    FinalProposal,
    /// The final check: all members must have converged, or have made progress since the previous check.
    End {
        moved: u64,
    },
}

struct Node {
    machine: Machine,
    /// The number of times that the member has started. Events from an earlier boot are ignored.
    life: u64,
    applied: u64,
    applied_term: u64,
    /// A checkpoint is being written, or a received snapshot stored.
    is_busy: bool,
    /// The time of the member's next wake-up. `Wake` events for any other time are stale.
    wake: Moment,
    /// The member applies no entries before this time.
    paused_until: Moment,
}

struct Rates {
    loss_permille: u64,
    repeat_permille: u64,
    delay_max: Span,
    sync_max: Span,
    fault_gap: Span,
    propose_gap: Span,
    critical_crash_permille: u64,
    pause_permille: u64,
    misdeliver_permille: u64,
}

pub struct World {
    rng: Rng,
    profile: Profile,
    settings: Settings,
    first: ConfState,
    now: Moment,
    queue: BTreeMap<(Moment, u64), Event>,
    scheduled: u64,
    nodes: BTreeMap<u64, Node>,
    cuts: BTreeSet<(u64, u64)>,
    rates: Rates,
    checkpoint_rates: CheckpointRates,
    healed: bool,
    /// Members that stay down, or receive no messages, after all other faults have healed.
    dead: BTreeSet<u64>,
    /// Set at the final proposal, long after the last fault. From then on, the leader must not lose its quorum.
    is_calm: bool,
    payloads: u64,
    contexts: u64,
    invariants: Invariants,
    stats: Stats,
}

const FAULTS_END: Moment = Moment(Span::secs(12).as_nanos());

impl World {
    pub fn new(seed: u64, profile: Profile, bugs: SeededBugs) -> World {
        let mut rng = Rng::from_seed(seed);
        let count = [1, 3, 3, 3, 5, 5][rng.below(6) as usize];
        let members = if profile == Profile::Changing { 5.max(count) } else { count };
        let election_timeout = Span::millis(100 + rng.below(500));
        let pre_vote = rng.below(4) > 0;
        // Keep the order of these random draws: recorded seeds depend on it.
        let mut rates = Rates {
            loss_permille: [0, 10, 50, 200][rng.below(4) as usize],
            repeat_permille: [0, 10, 100][rng.below(3) as usize],
            delay_max: Span::millis([2, 10, 50, 200][rng.below(4) as usize]),
            sync_max: Span::millis([1, 10, 50, 300][rng.below(4) as usize]),
            fault_gap: Span::millis(100 + rng.below(1500)),
            propose_gap: Span::millis(1 + rng.below(60)),
            critical_crash_permille: [0, 20, 200, 500][rng.below(4) as usize],
            pause_permille: [0, 0, 5, 50][rng.below(4) as usize],
            misdeliver_permille: 0,
        };
        let settings = Settings {
            election_timeout,
            pre_vote,
            message_bytes: [1, 100, 1000, 100_000][rng.below(4) as usize],
            inflight: 1 + rng.below(8) as usize,
            uncommitted_bytes: [2_000, 20_000, 100_000][rng.below(3) as usize],
            bugs,
        };
        rates.misdeliver_permille = [0, 0, 5, 50][rng.below(4) as usize];
        let node = |_| Node {
            machine: Machine::default(),
            life: 0,
            applied: 0,
            applied_term: 0,
            is_busy: false,
            wake: Moment(0),
            paused_until: Moment(0),
        };
        World {
            rng,
            profile,
            settings,
            first: voters(1..=count),
            now: Moment(1),
            queue: BTreeMap::new(),
            scheduled: 0,
            nodes: (1..=members).map(|member| (member, node(member))).collect(),
            cuts: BTreeSet::new(),
            rates,
            checkpoint_rates: CheckpointRates::draw(seed),
            healed: false,
            dead: BTreeSet::new(),
            is_calm: false,
            payloads: 0,
            contexts: 0,
            invariants: Invariants::default(),
            stats: Stats::default(),
        }
    }

    pub fn run(mut self) -> Result<Stats, String> {
        for member in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.after(Span::ZERO, Event::Start { member });
        }
        self.after(Span::millis(1), Event::Propose);
        self.after(Span::millis(1), Event::Read);
        self.after(self.rates.fault_gap, Event::Fault);
        self.queue.insert((FAULTS_END, u64::MAX), Event::Heal);
        while let Some(((at, _), event)) = self.queue.pop_first() {
            self.now = self.now.max(at);
            if let Event::End { moved: before } = event {
                let result = self.check_end();
                let moved = |node: &Node| {
                    node.applied + node.machine.disk.base.0 + node.machine.disk.entries.len() as u64
                };
                let now = self.nodes.values().map(moved).sum();
                if result.is_err() && now > before {
                    // Catching up is slow with a small in-flight window, so keep waiting while members make progress.
                    self.after(self.settings.election_timeout, Event::End { moved: now });
                    continue;
                }
                result?;
                self.stats.committed = self.invariants.max_commit();
                self.stats.reads = self.invariants.reads_answered;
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
                let arrives = !self.cuts.contains(&(from, to)) && self.nodes[&to].machine.raft.is_some();
                if is_snapshot(&message) {
                    self.report_snapshot(from, to, &message, arrives);
                }
                if arrives {
                    self.note_message(&message);
                    self.turn(to, |raft, now| raft.step(now, MemberId(from), message))?;
                }
            }
            Event::Synced { member, life, number } => {
                if self.is_alive(member, life) {
                    self.node(member).machine.sync().expect("a write was under way");
                    self.turn(member, |raft, now| raft.persisted(now, number))?;
                }
            }
            Event::Wake { member, life } => {
                if self.is_alive(member, life) && self.nodes[&member].wake == self.now {
                    self.turn(member, |_, _| {})?;
                }
            }
            Event::Start { member } => self.start(member)?,
            Event::Checkpointed { member, life, snapshot } => self.checkpointed(member, life, snapshot)?,
            Event::SnapshotReported { from, to, index, complete } => {
                self.snapshot_reported(from, to, index, complete)?
            }
            Event::SnapshotStored { member, life, snapshot } => {
                self.snapshot_stored(member, life, &snapshot)?
            }
            Event::Propose => {
                self.propose()?;
                if !self.healed {
                    let gap = self.span(self.rates.propose_gap.times(2));
                    self.after(gap, Event::Propose);
                }
            }
            Event::Read => {
                if let Some(member) = self.pick_running() {
                    self.contexts += 1;
                    let ctx = self.contexts;
                    self.invariants.read_asked(ctx);
                    self.turn(member, |raft, _| {
                        // The request fails if there is no leader, which is fine here.
                        let _ = raft.read_index(ctx);
                    })?;
                }
                if !self.healed {
                    let gap = self.span(Span::millis(60));
                    self.after(gap, Event::Read);
                }
            }
            Event::Fault => {
                if !self.healed {
                    self.fault()?;
                    let gap = self.span(self.rates.fault_gap.times(2));
                    self.after(gap, Event::Fault);
                }
            }
            // Links that are cut after `Heal` are meant to stay cut.
            Event::Reconnect { .. } if self.healed => {}
            Event::Reconnect { cuts } => self.cuts.retain(|cut| !cuts.contains(cut)),
            Event::Heal => self.heal(),
            Event::FinalProposal => {
                if self.leader().is_none() {
                    let all =
                        self.nodes.values().filter_map(|node| node.machine.raft.as_ref()).map(Raft::status);
                    let all: Vec<_> = all.map(|status| format!("\n  {status:?}")).collect();
                    return Err(format!("liveness: no leader long after the last fault:{}", all.concat()));
                }
                self.is_calm = true;
                if !self.propose()? {
                    return Err(
                        "liveness: the leader takes no proposal long after the last fault".to_string()
                    );
                }
                self.after(self.settings.election_timeout.times(4), Event::End { moved: 0 });
            }
            Event::End { .. } => {}
        }
        Ok(())
    }

    fn heal(&mut self) {
        self.healed = true;
        self.cuts.clear();
        self.rates.loss_permille = 0;
        self.rates.repeat_permille = 0;
        self.rates.misdeliver_permille = 0;
        self.rates.critical_crash_permille = 0;
        self.rates.pause_permille = 0;
        self.rates.delay_max = Span::millis(2);
        self.rates.sync_max = Span::millis(2);
        self.fail_a_minority();
        for member in self.nodes.keys().copied().collect::<Vec<_>>() {
            if self.nodes[&member].machine.raft.is_none() {
                self.after(Span::ZERO, Event::Start { member });
            }
        }
        // Without PreVote, candidates that cannot win disrupt the candidate that can, so an election may take many more
        // timeouts.
        let patience = if self.settings.pre_vote { 10 } else { 50 };
        // Add 3 s for the slowest write or message that may still be in flight.
        self.after(Span::secs(3) + self.settings.election_timeout.times(patience), Event::FinalProposal);
    }

    /// Permanently crashes up to a minority, or cuts all links into one member. The majority must make progress
    /// regardless.
    fn fail_a_minority(&mut self) {
        let members = self.nodes.len() as u64;
        let spare = (members - 1) / 2;
        if self.profile == Profile::Changing || spare == 0 {
            return;
        }
        let one = 1 + self.rng.below(members);
        match self.rng.below(4) {
            0 => {}
            1 => {
                self.dead.insert(one);
                self.cuts.extend((1..=members).map(|other| (other, one)));
            }
            // Crash a minority that starts at the leader or at a random member.
            _ => {
                let first = if self.rng.below(2) == 0 { self.leader().unwrap_or(one) } else { one };
                for member in (first..first + 1 + self.rng.below(spare)).map(|at| 1 + (at - 1) % members) {
                    self.crash(member);
                    self.dead.insert(member);
                }
            }
        }
    }

    fn leader(&self) -> Option<u64> {
        self.nodes.keys().copied().find(|member| self.leads(*member))
    }

    /// Checks that every live member has applied the leader's whole log, including the final proposal.
    fn check_end(&self) -> Result<(), String> {
        let Some(leader) = self.leader() else { return Err("liveness: no leader at the end".to_string()) };
        let status = self.nodes[&leader].machine.raft.as_ref().expect("it leads").status();
        if status.commit != status.last_index {
            return Err(format!("liveness: the leader waits for a quorum: {status:?}"));
        }
        let state = &status.conf_state;
        for member in state.voters.iter().chain(&state.learners).chain(&state.voters_outgoing) {
            let node = &self.nodes[member];
            if self.dead.contains(member) {
                continue;
            }
            if node.applied != status.commit {
                let theirs = node.machine.raft.as_ref().map(Raft::status);
                return Err(format!("liveness: {member} lags at {}: {theirs:?} {status:?}", node.applied));
            }
        }
        if state.auto_leave {
            return Err("liveness: the joint configuration was never left".to_string());
        }
        Ok(())
    }

    fn leads(&self, member: u64) -> bool {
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
        let is_dead = self.healed && self.dead.contains(&member);
        if self.nodes[&member].machine.raft.is_some() || is_dead {
            return Ok(());
        }
        let (seed, now) = (self.rng.u64(), self.now);
        let node = self.nodes.get_mut(&member).expect("a member of this cluster");
        let disk = &node.machine.disk;
        node.life += 1;
        (node.applied, node.applied_term) =
            disk.snapshot.as_ref().map_or((0, 0), |snapshot| (snapshot.index, snapshot.term));
        node.is_busy = false;
        node.wake = Moment(0);
        node.machine.raft = Some(disk.start(member, &self.first, self.settings, seed, now));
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
                Some(torn(write, entries))
            }
        });
        self.stats.crashes += 1;
    }

    /// One turn of a member, as a replica would do it. Checks the invariants.
    fn turn(&mut self, member: u64, input: impl FnOnce(&mut Raft, Moment)) -> Result<(), String> {
        self.stats.turns += 1;
        let now = self.now;
        let mut raft = self.node(member).machine.raft.take().expect("alive");
        let result = self.turn_of(member, &mut raft, now, input);
        let (life, wake) = (self.nodes[&member].life, raft.deadline());
        self.node(member).machine.raft = Some(raft);
        let is_critical = result?;
        // If applying is paused, the member must wake up when the pause is over.
        let paused_until = self.nodes[&member].paused_until;
        let wake = if paused_until > now { wake.min(paused_until) } else { wake }.max(Moment(now.0 + 1));
        if wake < Moment(u64::MAX) && wake != self.nodes[&member].wake {
            self.node(member).wake = wake;
            self.schedule(wake, Event::Wake { member, life });
        }
        if is_critical && !self.healed && self.rng.below(1000) < self.rates.critical_crash_permille {
            self.crash(member);
            let pause = if self.rng.below(2) == 0 { Span::millis(2) } else { Span::millis(2000) };
            let pause = self.span(pause);
            self.after(pause, Event::Start { member });
        }
        Ok(())
    }

    /// Runs the body of a turn. Returns true if the member just became leader or granted a vote, which is a critical
    /// moment for a crash.
    fn turn_of(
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
            raft.settle(now);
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
                        let life = self.nodes[&member].life;
                        self.invariants.became_leader(raft, life)?;
                        is_critical = true;
                    }
                    Note::QuorumLost { .. } if self.is_calm => {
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
                        self.invariants.entry_seen(entry, before)?;
                        before = entry.term;
                    }
                }
                if is_snapshot(&message) {
                    self.send_snapshot(member, to, *message);
                } else {
                    self.send(member, to, *message);
                }
            }
            if let Some(snapshot) = raft.take_offer() {
                self.store_snapshot(member, snapshot);
            }
            if let Some(write) = raft.take_write() {
                if write.restored.is_some() && !write.entries.is_empty() {
                    return Err("entries beside a snapshot: torn, they would have a gap before them".into());
                }
                if let Some(first) = write.entries.first() {
                    let mut before =
                        raft.entry_term(first.index - 1).ok_or("a write with a gap before it")?;
                    for entry in &write.entries {
                        self.invariants.entry_seen(entry, before)?;
                        before = entry.term;
                    }
                }
                let life = self.nodes[&member].life;
                let number = write.number;
                self.node(member).machine.writing = Some(write);
                let time = self.tail(self.rates.sync_max);
                self.after(time, Event::Synced { member, life, number });
            }
            if self.rng.below(1000) < self.rates.pause_permille {
                self.node(member).paused_until = now + self.span(Span::millis(1000));
            }
            if let Some(index) = raft.take_restored() {
                self.replace_state(member, index)?;
            }
            while self.nodes[&member].paused_until <= now {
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
                    self.invariants.membership(member, entry.index, raft.conf_state())?;
                }
                self.checkpoint(member, raft);
            }
            if raft.lacks_snapshot() {
                self.checkpoint(member, raft);
            }
            for (ctx, index) in raft.take_reads() {
                self.invariants.read_answered(member, ctx, index)?;
            }
            if raft.deadline() > now {
                return Ok(is_critical);
            }
            raft.tick(now);
        }
        Err(format!("{member} never settles: {:?}", raft.status()))
    }
}
