//! Recorded replicas without a driver: each effect completes after a random delay, with a random result.
//!
//! A few hundred turns thereby reach inputs for which a simulated world needs rare faults.
use super::{tape::Tape, workload};
use detcd_core::{
    AdminRequest, Config, Effect, Effects, Input, Limits, MemberChange, MemberId, MemoryBudget, Moment,
    Pacer, Replica, Retention, SnapshotSendResult, Span, Ticket, checkpoint::LogPosition,
    view::RestoredState,
};
use detcd_proto::raftpb::SnapshotMetadata;
use detcd_runtime_sim::{Rng, Slot};
use detcd_testkit::property::Stage;
use std::collections::BTreeMap;

const STEPS: u64 = 170;

struct Machine {
    id: MemberId,
    replica: Replica,
    pacer: Pacer,
    /// Holds the effects of the boot until the first turn, as in the event loop.
    effects: Effects,
    inbox: Vec<Input>,
    wake: Option<Moment>,
    has_exited: bool,
    tape: Tape,
}

#[derive(Default)]
struct Cluster {
    machines: Vec<Machine>,
    now: Moment,
    isolated: Option<Slot>,
    /// The checkpoints of all members by their log index, which also names a received snapshot.
    checkpoints: BTreeMap<u64, RestoredState>,
}

/// Runs a cluster in which one member is isolated for a while, and one is removed at the end.
pub fn run(rng: &mut Rng) -> Vec<Tape> {
    let members = *rng.pick(&[1, 3, 3]);
    let machines = (0..members).map(|slot| Machine::boot(config(rng, slot, members), rng)).collect();
    let mut cluster = Cluster { machines, ..Cluster::default() };
    let (isolated, isolation) = (rng.index(members), rng.between(20, 60)..rng.between(70, 110));
    for step in 0..STEPS {
        cluster.now = cluster.now + Span::millis(rng.between(1, 20));
        cluster.isolated = isolation.contains(&step).then_some(isolated);
        let (ticket, member) = (Ticket(step), cluster.machines[rng.index(members)].id);
        let machine = &mut cluster.machines[rng.index(members)];
        machine.inbox.push(if step == STEPS - 20 {
            Input::Admin { ticket, order: AdminRequest::ChangeMembers(MemberChange::Remove(member)) }
        } else {
            workload::input(rng, ticket, &machine.replica)
        });
        for slot in 0..members {
            for effect in cluster.machines[slot].turn(cluster.now, rng) {
                let result = cluster.execute(slot, effect, rng);
                cluster.machines[slot].inbox.extend(result);
            }
        }
    }
    cluster.machines.into_iter().map(|machine| machine.tape).collect()
}

fn config(rng: &mut Rng, slot: Slot, members: usize) -> Config {
    let every = Span::millis(500);
    Config {
        heartbeat_interval: Span::millis(40),
        election_timeout: Span::millis(150),
        strict_reconfig_check: false,
        auto_compaction: *rng.pick(&[
            None,
            Some(Retention::Period(every)),
            Some(Retention::Revisions { kept: 3, every }),
        ]),
        snapshot_count: rng.between(5, 30),
        snapshot_catchup_entries: 2,
        segment_bytes: *rng.pick(&[1000, 1 << 20]),
        max_write_bytes: *rng.pick(&[100, 1 << 20]),
        compaction_batch: 2,
        relocation_batch: 4,
        cold_from_bytes: Some(100),
        memory: rng.coin().then(|| MemoryBudget { hot: 500, ..MemoryBudget::from_limit(1 << 30) }),
        limits: Limits::default().with(|it| it.store.apply_slice_records = *rng.pick(&[2, 1024])),
        ..Stage::config(slot, members)
    }
}

impl Machine {
    fn boot(config: Config, rng: &mut Rng) -> Machine {
        let mut effects = Effects::default();
        Machine {
            id: config.me.id,
            replica: Replica::boot(config, None, rng.u64(), Moment(0), &mut effects),
            pacer: Pacer::default(),
            effects,
            inbox: Vec::new(),
            wake: Some(Moment(0)),
            has_exited: false,
            tape: Tape::new(rng),
        }
    }

    fn turn(&mut self, now: Moment, rng: &mut Rng) -> Vec<Effect> {
        let is_idle = self.inbox.is_empty() && self.wake.is_none_or(|wake| now < wake);
        if self.has_exited || is_idle {
            return Vec::new();
        }
        let arrived = if rng.permille(200) { rng.index(self.inbox.len() + 1) } else { self.inbox.len() };
        let pace = self.pacer.before_turn(now, &self.replica).map(Input::Pace);
        let inputs = self.inbox.drain(..arrived).chain(pace).collect();
        let wake = self.tape.turn(&mut self.replica, now, inputs, &mut self.effects, rng);
        self.wake = wake.into_iter().chain(self.pacer.after_turn(now, &self.replica)).min();
        self.effects.drain().collect()
    }
}

impl Cluster {
    /// Returns the input that reports the effect's result.
    fn execute(&mut self, slot: Slot, effect: Effect, rng: &mut Rng) -> Option<Input> {
        let (from, fails) = (self.machines[slot].id, rng.permille(150));
        let cold = |rng: &mut Rng| rng.permille(800).then_some(rng.index(9));
        match effect {
            Effect::Persist { upto, .. } => {
                self.machines[slot].inbox.extend(fails.then_some(Input::DiskFull));
                Some(Input::Persisted { upto })
            }
            Effect::WriteCheckpoint { log_position, .. } if fails => {
                Some(Input::CheckpointFailed { index: log_position.index })
            }
            Effect::WriteCheckpoint { view, log_position } => {
                let (index, bytes) = (log_position.index, view.keyspace.bytes_total());
                self.checkpoints
                    .insert(index, RestoredState { view: *view, log_position: *log_position, bytes });
                Some(Input::CheckpointDone { index, bytes, cold: cold(rng) })
            }
            Effect::ReadWal(_) => Some(Input::WalRead { entries: Vec::new() }),
            Effect::Spill { .. } => Some(Input::Spilled { cold: cold(rng) }),
            Effect::Send { to, message } => {
                let peer = self.reachable(slot, to)?;
                if peer.replica.last_update().view.removed.contains(&from) {
                    return Some(Input::Expelled { by: to });
                }
                peer.inbox.push(Input::Receive { from, message });
                None
            }
            Effect::SendCheckpoint { to, message, view } => {
                let SnapshotMetadata { conf_state, index, term } =
                    message.snapshot.clone().unwrap_or_default().metadata;
                let log_position = LogPosition { index, term, conf_state };
                self.checkpoints.extend(
                    view.map(|view| (index, RestoredState { view: *view, log_position, bytes: 1000 })),
                );
                let mut shipment = *rng.pick(&[SnapshotSendResult::Failed, SnapshotSendResult::Unreadable]);
                if let Some(peer) = self.reachable(slot, to).filter(|_| !fails) {
                    let copy = |_| Input::CheckpointArrived { from, message: message.clone(), draft: index };
                    peer.inbox.extend((0..rng.between(1, 2)).map(copy));
                    shipment = SnapshotSendResult::Complete;
                }
                Some(Input::CheckpointSent { to, index, shipment })
            }
            Effect::StageCheckpoint { draft, .. } => {
                let restored = &self.checkpoints[&draft];
                Some(if rng.permille(200) {
                    Input::CheckpointTooLarge { draft, revision: restored.view.keyspace.revision() }
                } else {
                    Input::CheckpointStaged { draft, restored: (!fails).then(|| Box::new(restored.clone())) }
                })
            }
            Effect::Halt { .. } | Effect::Released => {
                self.machines[slot].has_exited = true;
                None
            }
            _ => None,
        }
    }

    fn reachable(&mut self, from: Slot, to: MemberId) -> Option<&mut Machine> {
        let to = self.machines.iter().position(|machine| machine.id == to)?;
        self.isolated.is_none_or(|slot| slot != from && slot != to).then(|| &mut self.machines[to])
    }
}
