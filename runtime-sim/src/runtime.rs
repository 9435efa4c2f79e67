//! The driver's `Runtime` for one life of a simulated member.
use crate::{
    checker::Checker,
    disk::SimDisk,
    event::{Event, WorldEvent},
    net::SimNet,
    sleep::{Deadline, Sleep},
    slot::Slot,
    world::{Life, Serve, Stop, Thread, TransferLeadership, World, WorldHandle},
};
use bytes::Bytes;
use detcd_core::{Line, Moment};
use detcd_driver::{
    ArchiveTarget, Fault, Level, RequestStep, Runtime, TurnChecker, recorder::RecordingOptions,
};
use std::{
    future::{Future, pending},
    pin::Pin,
    sync::Arc,
};

/// The wall clock when a run begins: 2026-01-01, in nanoseconds since 1970.
const WALL_ORIGIN_NS: u64 = 1_767_225_600_000_000_000;

/// How long hashing a password takes.
const HASHING_NS: u64 = 50_000_000;

/// The wall clock of a machine, in nanoseconds since 1970.
pub fn wall_nanos(world: &World, member: Slot) -> u64 {
    WALL_ORIGIN_NS + world.clock_of(member).wall_ns(world.now())
}

/// Starts a member's process. Err halts the member.
pub type Boot = Arc<dyn Fn(Sim) -> Pin<Box<dyn Future<Output = Result<(), Fault>> + Send>> + Send + Sync>;

impl World {
    /// Sets what a member does at every start.
    pub fn set_boot(&mut self, boot: Boot) {
        self.boot = Some(Arc::new(move |handle, life| boot(Sim::new(handle, life))));
    }
}

#[derive(Clone)]
pub struct Sim {
    handle: WorldHandle,
    life: Arc<Life>,
    disk: SimDisk,
    net: SimNet,
}

impl Sim {
    pub(crate) fn observe(&self, event: &WorldEvent<'_>) {
        self.handle.enter(|world| {
            if world.is_alive(&self.life) {
                world.observe(event);
            }
        });
    }

    fn new(handle: WorldHandle, life: Arc<Life>) -> Sim {
        let disk = SimDisk { handle: handle.clone(), life: life.clone() };
        let net = SimNet { handle: handle.clone(), life: life.clone() };
        Sim { handle, life, disk, net }
    }

    pub(crate) fn life(&self) -> &Life {
        &self.life
    }

    pub fn member(&self) -> Slot {
        self.life.member
    }

    pub fn life_number(&self) -> u64 {
        self.life.number
    }

    pub fn handle(&self) -> &WorldHandle {
        &self.handle
    }

    /// Whether members take turns by [`Sim::drive`], as in [`crate::perform_queued`]. Members with metered work do not:
    /// their core and their watch hubs need different threads.
    pub fn is_queued(&self) -> bool {
        self.handle.is_queued() && !self.handle.enter(|world| world.is_metered(self.life.member))
    }

    /// Sets the handler for peer calls.
    pub fn serve_peers(&self, serve: Serve) {
        let member = self.life.member;
        let serve: Serve = match self.handle.enter(|world| world.overrides.intercept_call.clone()) {
            None => serve,
            Some(intercept) => Arc::new(move |call| intercept(member, call.clone(), serve(call))),
        };
        self.handle.enter(|world| world.set_serve(&self.life, serve));
    }

    /// Sets how the member shuts down.
    pub fn on_stop(&self, stop: Stop) {
        self.handle.enter(|world| world.set_stop(&self.life, stop));
    }

    /// Sets how the member transfers its leadership.
    pub fn on_transfer_leadership(&self, transfer: TransferLeadership) {
        self.handle.enter(|world| world.set_transfer_leadership(&self.life, transfer));
    }

    /// Exits the member's process, and increments the counter `counted`.
    pub fn exit(&self, counted: &'static str) {
        self.handle.enter(|world| world.exited(&self.life, counted));
    }
}

impl Runtime for Sim {
    type Disk = SimDisk;
    type Net = SimNet;

    fn now(&self) -> Moment {
        let now = match self.life.shown() {
            Some(now) => now,
            None => self.handle.enter(|world| {
                if let Some(span) = world.overrides.clock_read {
                    world.set_clock(self.life.member, |clock, now| clock.step(now, span.0));
                }
                world.clock_of(self.life.member).read(world.now())
            }),
        };
        let spins = self.life.spins_on_clock();
        // No time passes while a task runs, so a task that busy-waits on the clock would hang the run.
        assert!(!spins, "a task spins: it looks at the clock again and again and never waits");
        now
    }

    fn wall_nanos(&self) -> u64 {
        self.handle.enter(|world| wall_nanos(world, self.life.member))
    }

    fn entropy(&self) -> u64 {
        self.handle.enter(|world| world.draw_entropy(self.life.member))
    }

    fn random_secret(&self) -> [u8; 32] {
        self.handle.enter(|world| world.draw_secret(self.life.member))
    }

    async fn hash_password(&self, password: String, cost: u32) -> String {
        self.handle.sleep(HASHING_NS).await;
        // Skip real password hashing, which is deliberately slow.
        format!("sim${cost}${password}")
    }

    async fn check_password(&self, password: String, hash: Bytes) -> bool {
        self.handle.sleep(HASHING_NS).await;
        let of = |hash: &[u8]| hash.splitn(3, |byte| *byte == b'$').nth(2).map(<[u8]>::to_vec);
        of(&hash).is_some_and(|of| of == password.as_bytes())
    }

    async fn sleep_until(&self, at: Moment) {
        Sleep::new(self.handle.clone(), Deadline::Member(self.life.member, at)).await;
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.handle.spawn_in(&self.life, Thread::Serving, name, task);
    }

    fn spawn_consensus(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.handle.spawn_in(&self.life, Thread::Consensus, name, task);
    }

    fn spawn_worker(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.handle.spawn_in(&self.life, Thread::Worker, name, task);
    }

    fn spawn_pinned(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.handle.spawn_in(&self.life, Thread::Dedicated, name, task);
    }

    fn disk(&self) -> &SimDisk {
        &self.disk
    }

    fn net(&self) -> &SimNet {
        &self.net
    }

    fn log(&self, level: Level, line: Line) {
        let line = format!("{level:?} {line}");
        self.handle.enter(|world| {
            if world.is_alive(&self.life) {
                let member = self.life.member;
                world.record(&Event::Note { member, line: &line });
                world.observe(&WorldEvent::Noted { member, line: &line });
            }
        });
    }

    fn announce(&self, line: Line) {
        if self.handle.enter(|world| world.overrides.logs_announcements) {
            self.log(Level::Info, line);
        }
    }

    fn note_steps(&self, ended: &[(RequestStep, Moment)]) {
        self.handle
            .enter(|world| world.overrides.request_steps.iter_mut().for_each(|steps| steps.extend(ended)));
    }

    fn note_records_visited(&self, records: usize) {
        self.handle.enter(|world| world.overrides.records_visited += records);
    }

    fn memory_used(&self) -> Option<u64> {
        self.handle.enter(|world| world.overrides.memory_used)
    }

    fn checker(&self) -> Option<Box<dyn TurnChecker>> {
        let (traces_raft, is_recorded) =
            self.handle.enter(|world| (world.traces_raft, world.record_life.is_some()));
        Some(Box::new(Checker { sim: self.clone(), traces_raft, is_recorded, changes: Vec::new() }))
    }

    fn recording(&self) -> Option<RecordingOptions> {
        let record_life = self.handle.enter(|world| world.record_life.clone());
        record_life.map(|record| record(self.life.member))
    }

    fn archiving(&self) -> Option<ArchiveTarget> {
        let archive = self.handle.enter(|world| world.archive.clone());
        archive.map(|archive| archive(self.life.member))
    }

    async fn halt(&self, why: Fault) {
        self.handle.enter(|world| world.halt(&self.life, &why.0));
        pending().await
    }
}
