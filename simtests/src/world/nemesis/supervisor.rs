//! Restarts members that halted, as an init system would.
use super::flips;
use crate::world::cluster::Cluster;
use detcd_runtime_sim::{Concern, Rng, Slot, World, observer};

/// A part of a member's note that its start has succeeded.
pub const BOOTED: &str = " booted member=";

pub struct Supervisor {
    rng: Rng,
    election_ns: u64,
}

impl Supervisor {
    pub fn new(seed: u64, election_ns: u64) -> Supervisor {
        Supervisor { rng: Rng::split(seed, Concern::Faults, 1), election_ns }
    }

    fn halted(&mut self, member: Slot, why: &str, world: &mut World) {
        if flips::names_flip(world, member, why) {
            return flips::correct_and_start(world, member);
        }
        // A running member that finds damage can start from another checkpoint.
        if names_damage(world, member, why) && !why.starts_with("values in memory") {
            // After a restart, the member would halt again.
            world.count("process: gave up a damaged log");
            return world.fail_permanently(member);
        }
        let delay = self.rng.between(1_000_000, self.election_ns);
        world.after(delay, move |world| world.start(member));
    }
}

observer! {
    impl Observer for Supervisor (&mut self, world) {
        Halted { member, why } => { self.halted(member, why, world) }
        Noted { member, line } => {
            if let Some((flip, _)) = world.disk(member).flipped().filter(|_| line.contains(BOOTED)) {
                flips::accepted(world, member, flip);
            }
        }
    }
}

/// Whether `why` names a file that the member's disk damaged.
pub fn names_damage(world: &World, member: Slot, why: &str) -> bool {
    world.disk(member).damaged().any(|name| why.contains(name.rsplit('/').next().unwrap_or(name)))
}

/// Whether a member has halted because its data exceeds its memory limit.
pub fn lacks_memory(why: &str) -> bool {
    why.contains("the data needs a memory limit of about")
}

/// A purge may still make room after the first refusals.
const REFUSED_SNAPSHOTS_MAX: u32 = 5;

/// The operator who enlarges a machine that cannot hold the data of its peers.
pub struct Resizer {
    cluster: Cluster,
    refused_snapshots: Vec<u32>,
}

impl Resizer {
    pub fn new(cluster: &Cluster) -> Resizer {
        Resizer { cluster: cluster.clone(), refused_snapshots: vec![0; cluster.len()] }
    }

    fn snapshot_refused(&mut self, member: Slot, world: &mut World) {
        self.refused_snapshots[member] += u32::from(!world.disk(member).knobs.full);
        if self.refused_snapshots[member] > REFUSED_SNAPSHOTS_MAX {
            self.refused_snapshots[member] = 0;
            world.count("operator: disk enlarged");
            world.disk_mut(member).space.size.iter_mut().for_each(|size| *size *= 2);
        }
    }
}

observer! {
    impl Observer for Resizer (&mut self, world) {
        Halted { member, why } if lacks_memory(why) => {
            world.count("operator: memory limit raised");
            self.cluster.double_memory(member);
        }
        Noted { member, line } if world.is_calm && line.contains("incoming database") && line.contains("no space") => {
            self.snapshot_refused(member, world);
        }
    }
}
