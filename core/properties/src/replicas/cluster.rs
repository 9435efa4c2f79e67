//! Executes the effects of replicas with random delays and failures, and runs their turns in the order of time.
use super::machine::Machine;
use detcd_core::{
    Effect, Input, MemberId, Moment, Note, SnapshotSendResult, Span, checkpoint::LogPosition,
    view::RestoredState,
};

use detcd_runtime_sim::{Rng, Slot};
use detcd_testkit::property::Checked;
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq)]
pub enum Condition {
    Healthy,
    SlowDisk,
    FullDisk,
    /// Messages from the member are lost, but its connections stay.
    Mute,
    Disconnected,
    Exited,
}

pub struct Host {
    pub machine: Machine,
    pub condition: Condition,
    inbox: Vec<(Moment, Input)>,
    next_turn: Moment,
}

#[derive(Default)]
pub struct Cluster {
    pub hosts: Vec<Host>,
    pub now: Moment,
    /// Since then, all members are healthy and current, and follow one leader.
    pub calm_since: Option<Moment>,
    /// The checkpoints of all members by their log index, which also names a received snapshot.
    checkpoints: BTreeMap<u64, RestoredState>,
}

impl Cluster {
    pub fn add(&mut self, machine: Machine, condition: Condition) {
        self.hosts.push(Host { machine, condition, inbox: Vec::new(), next_turn: self.now });
        self.calm_since = None;
    }

    pub fn run_for(&mut self, span: Span, rng: &mut Rng) -> Checked {
        let end = self.now + span;
        while let Some((at, slot)) =
            self.hosts.iter().map(|host| host.next_turn).zip(0..).min().filter(|(at, _)| *at <= end)
        {
            self.now = self.now.max(at);
            let inputs = self.hosts[slot]
                .inbox
                .extract_if(.., |(due, _)| *due <= at)
                .map(|(_, input)| input)
                .collect();
            self.turn(slot, inputs, rng)?;
        }
        self.now = self.now.max(end);
        self.calm_since = self.calm_since.or_else(|| self.is_calm().then_some(self.now));
        Ok(())
    }

    fn is_calm(&self) -> bool {
        let leader = self.hosts.iter().map(|host| &host.machine.state).find(|state| state.leads());
        leader.is_some_and(|leader| {
            let is_current = |Host { machine, condition, .. }: &Host| {
                let raft = machine.state.update.raft_status;
                *condition == Condition::Healthy
                    && !machine.is_writing
                    && (raft.leader, raft.applied) == (leader.raft.leader, leader.raft.last_index)
            };
            let view = &leader.update.view;
            self.hosts.iter().all(is_current)
                && leader.raft.transferee.is_none()
                && view.removed.is_empty()
                && view.members.len() == self.hosts.len()
        })
    }

    /// Reports the connections that the hosts' conditions have made or broken.
    pub fn update_links(&mut self, rng: &mut Rng) -> Checked {
        let slots = 0..self.hosts.len();
        for (slot, other) in
            slots.clone().flat_map(|a| slots.clone().map(move |b| (a, b))).filter(|(a, b)| a != b)
        {
            let peer = self.hosts[other].machine.state.raft.id;
            match (self.hosts[slot].machine.links.contains_key(&peer), self.connected(slot, peer)) {
                (false, Some(_)) => self.turn(slot, vec![Input::Linked { peer }], rng)?,
                (true, None) => self.turn(slot, vec![Input::Lost { peer }], rng)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn connected(&self, from: Slot, to: MemberId) -> Option<Slot> {
        let is_up = |host: &Host| !matches!(host.condition, Condition::Disconnected | Condition::Exited);
        self.hosts
            .iter()
            .position(|host| host.machine.state.raft.id == to && is_up(host) && is_up(&self.hosts[from]))
    }

    pub fn turn(&mut self, slot: Slot, inputs: Vec<Input>, rng: &mut Rng) -> Checked {
        let host = &mut self.hosts[slot];
        if host.condition == Condition::Exited {
            host.next_turn = Moment(u64::MAX);
            return Ok(());
        }
        self.now = self.now + Span::nanos(1);
        let effects = host.machine.turn(self.now, inputs, self.calm_since);
        host.next_turn = host.inbox.iter().map(|(due, _)| *due).fold(host.machine.wake(), Moment::min);
        for effect in effects.map_err(|why| format!("m{} at {} ns: {why}", slot + 1, self.now.0))? {
            self.execute(slot, effect, rng);
        }
        Ok(())
    }

    /// Rounds the time up, so that inputs share turns.
    fn deliver(&mut self, slot: Slot, delay_ms: u64, input: Input) {
        let (host, due) =
            (&mut self.hosts[slot], Moment(self.now.0.next_multiple_of(200_000)) + Span::millis(delay_ms));
        host.inbox.push((due, input));
        host.next_turn = host.next_turn.min(due);
    }

    fn execute(&mut self, slot: Slot, effect: Effect, rng: &mut Rng) {
        let (from, condition) = (self.hosts[slot].machine.state.raft.id, self.hosts[slot].condition);
        let delay = |rng: &mut Rng| *rng.pick(&[0, 1, 30, 700, 4000]);
        match effect {
            Effect::Persist { upto, .. } => {
                if condition == Condition::FullDisk {
                    self.deliver(slot, 0, Input::DiskFull);
                }
                let is_slow = matches!(condition, Condition::SlowDisk | Condition::FullDisk);
                self.deliver(slot, if is_slow { 2 * delay(rng) } else { 0 }, Input::Persisted { upto });
            }
            Effect::WriteCheckpoint { log_position, .. } if rng.permille(200) => {
                self.deliver(slot, 1, Input::CheckpointFailed { index: log_position.index })
            }
            Effect::WriteCheckpoint { log_position, .. } => {
                let (index, bytes) = (log_position.index, 1000 << rng.below(7));
                self.deliver(slot, delay(rng), Input::CheckpointDone { index, bytes, cold: None });
            }
            // These hosts keep no WAL.
            Effect::ReadWal(_) => self.deliver(slot, 0, Input::WalRead { entries: Vec::new() }),
            Effect::Send { to, message } if condition != Condition::Mute => match self.connected(slot, to) {
                Some(peer) if self.hosts[peer].machine.state.update.view.removed.contains(&from) => {
                    self.deliver(slot, 0, Input::Expelled { by: to })
                }
                Some(peer) => self.deliver(peer, 0, Input::Receive { from, message }),
                None => {}
            },
            Effect::SendCheckpoint { to, message, view } => {
                let log_position = LogPosition::from(message.snapshot.clone().unwrap_or_default().metadata);
                let index = log_position.index;
                self.checkpoints.extend(
                    view.map(|view| (index, RestoredState { view: *view, log_position, bytes: 1000 })),
                );
                let mut shipment = *rng.pick(&[SnapshotSendResult::Failed, SnapshotSendResult::Unreadable]);
                if let Some(peer) = self.connected(slot, to).filter(|_| rng.permille(700)) {
                    self.deliver(peer, 0, Input::CheckpointArrived { from, message, draft: index });
                    shipment = SnapshotSendResult::Complete;
                }
                self.deliver(slot, 50, Input::CheckpointSent { to, index, shipment });
            }
            Effect::StageCheckpoint { draft, .. } => {
                let restored = Some(Box::new(self.checkpoints[&draft].clone()));
                self.deliver(slot, delay(rng) / 4, Input::CheckpointStaged { draft, restored });
            }
            Effect::Released => self.hosts[slot].condition = Condition::Exited,
            Effect::Peers { .. }
            | Effect::Note(
                Note::TransferStarted { .. }
                | Note::LeaderChanged { .. }
                | Note::SnapshotNeeded { .. }
                | Note::SnapshotSending { .. },
            ) => self.calm_since = None,
            _ => {}
        }
    }
}
