//! A disk is slow, or stuck for a while.
use super::{FaultKind, Injector};
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slow {
    member: Slot,
    slowness: u64,
}

impl fmt::Display for Slow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}, {} times as slow", self.member + 1, self.slowness)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stuck {
    member: Slot,
    for_ns: u64,
}

impl fmt::Display for Stuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}, for {} ms", self.member + 1, self.for_ns / 1_000_000)
    }
}

pub fn slow(rng: &mut Rng, members: usize) -> FaultKind {
    FaultKind::SlowDisk(Slow { member: rng.index(members), slowness: *rng.pick(&[5, 30, 200]) })
}

pub fn stuck(rng: &mut Rng, members: usize) -> FaultKind {
    FaultKind::StuckDisk(Stuck { member: rng.index(members), for_ns: rng.between(10, 1_500) * 1_000_000 })
}

pub fn stuck_for(member: Slot, for_ns: u64) -> FaultKind {
    FaultKind::StuckDisk(Stuck { member, for_ns })
}

pub fn mend(world: &mut World, member: Slot) {
    let knobs = &mut world.disk_mut(member).knobs;
    knobs.slowness = 1;
    knobs.stuck_until_ns = 0;
}

impl Injector for Slow {
    fn name(&self) -> &'static str {
        "slow disk"
    }
    fn members(&self) -> Vec<Slot> {
        vec![self.member]
    }
    fn begin(&self, world: &mut World, _: u64) {
        world.disk_mut(self.member).knobs.slowness = self.slowness;
    }
    fn end(&self, world: &mut World) {
        world.disk_mut(self.member).knobs.slowness = 1;
    }
}

impl Injector for Stuck {
    fn name(&self) -> &'static str {
        "stuck disk"
    }
    fn members(&self) -> Vec<Slot> {
        vec![self.member]
    }
    fn begin(&self, world: &mut World, _: u64) {
        let until = world.now() + self.for_ns;
        world.disk_mut(self.member).knobs.stuck_until_ns = until;
    }
    fn end(&self, world: &mut World) {
        world.disk_mut(self.member).knobs.stuck_until_ns = 0;
    }
}
