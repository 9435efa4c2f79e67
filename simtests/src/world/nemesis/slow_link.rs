//! One link, or one direction of it, is much slower than the others.
use super::{FaultKind, Injector};
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowLink {
    from: Slot,
    to: Slot,
    both_ways: bool,
    slowness_ns: u64,
}

impl fmt::Display for SlowLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let way = if self.both_ways { "and back" } else { "only" };
        write!(f, "m{} to m{} {way}, {} ms more", self.from + 1, self.to + 1, self.slowness_ns / 1_000_000)
    }
}

pub fn link(rng: &mut Rng, members: usize) -> FaultKind {
    let (from, to) = super::pair_of(rng, members);
    let slowest = *rng.pick(&[20, 150, 1_000]);
    let slowness_ns = rng.between(1, slowest) * 1_000_000;
    FaultKind::SlowLink(SlowLink { from, to, both_ways: rng.coin(), slowness_ns })
}

impl SlowLink {
    fn set(&self, world: &mut World, ns: u64) {
        world.links.of_mut(self.from, self.to).slowness_ns = ns;
        if self.both_ways {
            world.links.of_mut(self.to, self.from).slowness_ns = ns;
        }
    }
}

impl Injector for SlowLink {
    fn name(&self) -> &'static str {
        "slow link"
    }
    fn members(&self) -> Vec<Slot> {
        vec![self.from, self.to]
    }
    fn begin(&self, world: &mut World, _: u64) {
        self.set(world, self.slowness_ns);
    }
    fn end(&self, world: &mut World) {
        self.set(world, 0);
    }
}
