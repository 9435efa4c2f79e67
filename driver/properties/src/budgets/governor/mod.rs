//! The governor alone, with generated demands and disk samples. The rules are those of `docs/operating/memory.md`.
mod alarms;
mod disk;
mod memory;

use super::{Lines, queues, unread};
use detcd_core::{
    ClientError, Config, DiskBudget, Effects, Input, MemoryBudget, Moment, Pressure, Span,
    budget::BackendLoad, replica::ResourceDemand,
};
use detcd_driver::{Budgets, DiskSample, Governor, observe::meters::Meters};
use detcd_proto::raftpb::{Message, MessageType, Room, Shortage};
use detcd_runtime_sim::{Sim, Slot, founder};
use detcd_testkit::property::{Context, Stage};
use std::sync::Arc;

const MB: u64 = 1_000_000;

pub fn play(context: &mut Context) -> Result<(), String> {
    queues::check_throttle(&mut context.rng)?;
    queues::check_semaphore(&mut context.rng)?;
    unread::check(&mut context.rng)?;
    context.in_world(1, false, async |stage, rng| {
        let host =
            Host { lines: Lines::of(stage, 0), sim: stage.bare_runtime().await, config: Stage::config(0, 1) };
        memory::check(&host, rng)?;
        for _ in 0..3 {
            memory::check_advice(&host, rng)?;
            alarms::check(&host, rng)?;
            disk::check_pinned_files(&host, rng)?;
        }
        (0..20).try_for_each(|_| disk::check_sample(&host, rng))?;
        disk::check_refused_snapshot(&host, rng)?;
        disk::check_lost_tail(&host, rng)?;
        disk::check_room_ends_backoff(&host, rng)
    })
}

struct Host {
    sim: Sim,
    lines: Lines,
    config: Config,
}

/// A governor, and its decisions in the last turn.
struct Rig {
    governor: Governor<Sim>,
    budgets: Arc<Budgets>,
    meters: Arc<Meters>,
    now: Moment,
    demand: ResourceDemand,
    backend: BackendLoad,
    /// The founders of the first slots vote. Their reports are inputs of each turn.
    voters: usize,
    reports: Vec<(Slot, Shortage)>,
    pressure: Pressure,
    has_admitted: bool,
    refusal: Option<ClientError>,
}

impl Rig {
    fn new(host: &Host, memory: Option<MemoryBudget>, has_disk_budget: bool) -> Rig {
        let disk = has_disk_budget.then(DiskBudget::default);
        let config = Arc::new(Config { memory, disk, quota_backend_bytes: -1, ..host.config.clone() });
        let (budgets, meters) = (Arc::new(Budgets::new(&config)), Arc::default());
        let governor = Governor::new(&host.sim, &config, &budgets, &meters);
        let (demand, backend, pressure) = Default::default();
        Rig {
            governor,
            budgets,
            meters,
            now: Moment(0),
            demand,
            backend,
            voters: 1,
            reports: Vec::new(),
            pressure,
            has_admitted: false,
            refusal: None,
        }
    }

    fn turn(&mut self, after: Span, sample: Option<DiskSample>, input: Option<Input>) {
        let (now, mut batch, mut effects) = (self.now + after, Vec::from_iter(input), Effects::default());
        *self.budgets.disk_sample.lock().expect("no holder panics") = sample;
        batch.extend(self.reports.iter().map(|(slot, shortage)| {
            let room = Some(Box::new(Room { shortage: (*shortage).into(), ..Room::default() }));
            let message =
                Message { r#type: MessageType::MsgHeartbeatResp.into(), room, ..Message::default() };
            Input::Receive { from: founder(*slot).id, message: Box::new(message) }
        }));
        let voters = (0..self.voters).map(|slot| founder(slot).id);
        self.governor.before_turn(now, self.demand, self.backend, voters, &mut batch, &mut effects);
        let Pressure { lacks_room, log_bytes, .. } = self.pressure;
        self.pressure = match batch.first() {
            Some(Input::Pressure(pressure)) => *pressure,
            _ => Pressure { lacks_room, log_bytes, ..Pressure::default() },
        };
        self.has_admitted = batch.iter().any(|input| !matches!(input, Input::Pressure(_)));
        (self.now, self.refusal) = (now, queues::refusals(effects).pop().map(|(_, error)| error));
    }
}
