//! The nemesis: what goes wrong in a run, and when. Faults begin at a time; triggered faults wait for a moment.
//!
//! Each file is one kind of fault: what it does, how it is undone, and how it is drawn.
mod clock;
mod clog;
mod crash;
mod damage;
mod draw;
mod echo;
mod failing_disk;
mod flapping;
mod full_buffers;
mod fuse;
mod half_open;
mod leadership_transfer;
mod lying_disk;
mod misrouted;
mod partition;
mod pause;
mod permanent;
mod power;
mod restart;
mod restart_storm;
mod slow_disk;
mod slow_link;
mod supervisor;
mod triggered;
mod weather;

pub use draw::{crash_while_recovering, draw, draw_for_checkpoints, lose_checkpoints};
pub use permanent::{FinalFault, PermanentFailures, draw_permanent};
pub use supervisor::Supervisor;
pub use triggered::{
    Action, Moment, SecondStep, TriggeredFault, Triggers, add_in_flight, add_two_steps, at_random_times,
    draw_for_installs,
};

use crate::world::cluster::Cluster;
use detcd_runtime_sim::{Event, Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The interface of every kind of fault. `Display` shows the particulars, without the name.
trait Injector: fmt::Display {
    /// The name under which the fault is counted.
    fn name(&self) -> &'static str;
    /// The members it involves.
    fn members(&self) -> Vec<Slot>;
    /// Begins a fault that `end` will undo after `lasting_ns`.
    fn begin(&self, world: &mut World, lasting_ns: u64);
    /// Undoes what `begin` did, and nothing else.
    fn end(&self, world: &mut World);
}

/// One fault with its particulars drawn: plain data, so that a plan can be saved and shrunk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FaultKind {
    Crash(crash::Crash),
    PowerLoss(power::PowerLoss),
    Pause(pause::Pause),
    Restart(restart::Restart),
    RestartStorm(restart_storm::RestartStorm),
    Fuse(fuse::Fuse),
    Partition(partition::Partition),
    Weather(weather::Burst),
    Flapping(flapping::Flapping),
    Swizzle(clog::Swizzle),
    SlowLink(slow_link::SlowLink),
    FullBuffers(full_buffers::FullBuffers),
    HalfOpen(half_open::HalfOpen),
    Echo(echo::Echo),
    Misrouted(misrouted::Misrouted),
    #[serde(rename = "Handover")]
    LeadershipTransfer(leadership_transfer::LeadershipTransfer),
    StepForward(clock::StepForward),
    Freeze(clock::Freeze),
    StepWall(clock::StepWall),
    SlowDisk(slow_disk::Slow),
    StuckDisk(slow_disk::Stuck),
    FailingSyncs(failing_disk::FailingSyncs),
    FailingWrites(failing_disk::FailingWrites),
    FailingReads(failing_disk::FailingReads),
    BitRot(damage::BitRot),
    Misdirected(damage::Misdirected),
    ImageRot(damage::ImageRot),
    ImagesRot(damage::ImagesRot),
    FullFolder(failing_disk::FullFolder),
    LyingDisk(lying_disk::LyingDisk),
}

impl FaultKind {
    fn injector(&self) -> &dyn Injector {
        match self {
            FaultKind::Crash(fault) => fault,
            FaultKind::PowerLoss(fault) => fault,
            FaultKind::Pause(fault) => fault,
            FaultKind::Restart(fault) => fault,
            FaultKind::RestartStorm(fault) => fault,
            FaultKind::Fuse(fault) => fault,
            FaultKind::Partition(fault) => fault,
            FaultKind::Weather(fault) => fault,
            FaultKind::Flapping(fault) => fault,
            FaultKind::Swizzle(fault) => fault,
            FaultKind::SlowLink(fault) => fault,
            FaultKind::FullBuffers(fault) => fault,
            FaultKind::HalfOpen(fault) => fault,
            FaultKind::Echo(fault) => fault,
            FaultKind::Misrouted(fault) => fault,
            FaultKind::LeadershipTransfer(fault) => fault,
            FaultKind::StepForward(fault) => fault,
            FaultKind::Freeze(fault) => fault,
            FaultKind::StepWall(fault) => fault,
            FaultKind::SlowDisk(fault) => fault,
            FaultKind::StuckDisk(fault) => fault,
            FaultKind::FailingSyncs(fault) => fault,
            FaultKind::FailingWrites(fault) => fault,
            FaultKind::FailingReads(fault) => fault,
            FaultKind::BitRot(fault) => fault,
            FaultKind::Misdirected(fault) => fault,
            FaultKind::ImageRot(fault) => fault,
            FaultKind::ImagesRot(fault) => fault,
            FaultKind::FullFolder(fault) => fault,
            FaultKind::LyingDisk(fault) => fault,
        }
    }

    /// The name under which it is counted.
    pub fn name(&self) -> &'static str {
        self.injector().name()
    }

    /// The members it involves. A smaller cluster cannot have this fault.
    pub fn members(&self) -> Vec<Slot> {
        self.injector().members()
    }

    pub fn begin(&self, world: &mut World, lasting_ns: u64) {
        self.injector().begin(world, lasting_ns);
    }

    pub fn end(&self, world: &mut World) {
        self.injector().end(world);
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.injector().fmt(f)
    }
}

/// A fault with its time, in nanoseconds since the run began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    pub at_ns: u64,
    pub lasting_ns: u64,
    #[serde(rename = "trouble")]
    pub kind: FaultKind,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (at, lasting) = (self.at_ns / 1_000_000, self.lasting_ns / 1_000_000);
        write!(f, "at {at} ms for {lasting} ms: {}: {}", self.kind.name(), self.kind)
    }
}

/// Members by their names in transcripts.
struct Names<'a>(&'a [Slot]);

impl fmt::Display for Names<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, slot) in self.0.iter().enumerate() {
            write!(f, "{}m{}", if i == 0 { "" } else { " " }, slot + 1)?;
        }
        Ok(())
    }
}

/// Begins each fault at its time, and ends it.
pub async fn inject(cluster: Cluster, faults: Vec<Fault>) {
    for Fault { at_ns, lasting_ns, kind } in faults {
        cluster.handle().nap_until(at_ns).await;
        cluster.handle().enter(|world| {
            let line = format!("{} for {} ms: {kind}", kind.name(), lasting_ns / 1_000_000);
            world.record(&Event::Harness { line: &line });
            world.count(kind.name());
            kind.begin(world, lasting_ns);
            world.after(lasting_ns, move |world| {
                let line = format!("end of {}: {kind}", kind.name());
                world.record(&Event::Harness { line: &line });
                kind.end(world);
            });
        });
    }
}

/// Ends the storm: heals every link, disk and clock, and starts every member but those that fail permanently. The
/// `deaf` member runs, but hears nothing any more.
pub fn heal(world: &mut World, failing: &[Slot], deaf: Option<Slot>) {
    world.record(&Event::Harness { line: "everything heals" });
    world.is_calm = true;
    world.heal_links();
    for member in 0..world.len() {
        failing_disk::mend(world, member);
        slow_disk::mend(world, member);
        lying_disk::mend(world, member);
        clock::mend(world, member);
        world.put_out_fuse(member);
        world.resume(member);
        if failing.contains(&member) {
            world.fail_permanently(member);
        }
        world.start(member);
    }
    if let Some(deaf) = deaf {
        world.exclude(deaf);
        for other in (0..world.len()).filter(|&other| other != deaf) {
            world.links.of_mut(other, deaf).severed = true;
        }
    }
}

fn start_all(world: &mut World, members: &[Slot]) {
    for &member in members {
        world.start(member);
    }
}

/// Two different members.
fn pair_of(rng: &mut Rng, members: usize) -> (Slot, Slot) {
    let a = rng.index(members);
    let b = (a + 1 + rng.index(members.saturating_sub(1).max(1))) % members;
    (a, b)
}

/// Some members, but neither none nor all if there is a choice.
fn some_of(rng: &mut Rng, members: usize) -> Vec<Slot> {
    let k = rng.between(1, members.saturating_sub(1).max(1) as u64) as usize;
    rng.subset(members, k)
}
