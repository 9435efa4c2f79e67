//! The nemesis injects the faults of a plan, and heals the world at the end of the storm.
mod actions;
mod damage;
mod faults;
mod fields;
mod flips;
mod resizer;
mod supervisor;
mod triggers;

pub use flips::names_flip;
pub use resizer::{Resizer, enlarge_stuck_machines, lacks_memory};
pub use supervisor::{BOOTED, Supervisor, names_damage};
pub use triggers::Triggers;

use super::cluster::Cluster;
use crate::plan::faults::{Fault, FaultKind};
use detcd_runtime_sim::{Event, Slot, World};

/// Begins each fault at its time, and ends it.
pub async fn inject(cluster: Cluster, faults: Vec<Fault>) {
    for Fault { at_ns, lasting_ns, kind } in faults {
        cluster.handle().sleep_until(at_ns).await;
        cluster.handle().enter(|world| {
            begin(world, &kind, lasting_ns);
            world.after(lasting_ns, move |world| end(world, &kind));
        });
    }
}

pub fn begin(world: &mut World, kind: &FaultKind, lasting_ns: u64) {
    note(world, &format!("{} for {} ms", kind.name(), lasting_ns / 1_000_000), kind);
    world.count(kind.name());
    faults::begin(world, kind, lasting_ns);
}

pub fn end(world: &mut World, kind: &FaultKind) {
    note(world, &format!("end of {}", kind.name()), kind);
    faults::end(world, kind);
}

fn note(world: &mut World, title: &str, kind: &FaultKind) {
    let (hashed, shown) = (format!("{title}: {kind:#}"), format!("{title}: {kind}"));
    world.record_as(&Event::Harness { line: &hashed }, &Event::Harness { line: &shown });
}

/// Ends the storm: heals every link, disk, clock and CPU, and starts every member but those that fail permanently. The
/// `deaf` member runs, but hears nothing any more.
pub fn heal(world: &mut World, failing: &[Slot], deaf: Option<Slot>) {
    world.record(&Event::Harness { line: "everything heals" });
    world.is_calm = true;
    world.heal_links();
    for member in 0..world.len() {
        faults::heal_disk(world, member);
        world.set_clock(member, |clock, now| clock.thaw(now, false));
        world.waive_work_cost(member);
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
            world.set_severed(other, deaf, true);
        }
    }
}
