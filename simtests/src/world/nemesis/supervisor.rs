//! Restarts members that halted, as an init system would.
use super::flips;
use detcd_runtime_sim::{Concern, Rng, Slot, World, observer};

/// A substring of the log line that reports a successful start.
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
        // Read errors are transient, and a running member that finds damage can recover at its next start.
        if names_damage(world, member, why)
            && !why.ends_with("input/output error")
            && !why.starts_with("values in memory")
        {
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
