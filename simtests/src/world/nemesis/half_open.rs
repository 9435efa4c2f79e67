//! A half-open connection: one end notices that it is lost, the other goes on sending.
use super::{FaultKind, Injector};
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HalfOpen {
    noticing: Slot,
    other: Slot,
}

impl fmt::Display for HalfOpen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{} and m{}, which does not notice", self.noticing + 1, self.other + 1)
    }
}

pub fn pair(rng: &mut Rng, members: usize) -> FaultKind {
    let (noticing, other) = super::pair_of(rng, members);
    FaultKind::HalfOpen(HalfOpen { noticing, other })
}

impl Injector for HalfOpen {
    fn name(&self) -> &'static str {
        "half-open peers"
    }
    fn members(&self) -> Vec<Slot> {
        vec![self.noticing, self.other]
    }
    fn begin(&self, world: &mut World, _: u64) {
        world.cut_half_open(self.noticing, self.other);
    }
    fn end(&self, world: &mut World) {
        for (from, to) in [(self.noticing, self.other), (self.other, self.noticing)] {
            world.mend(from, to);
        }
    }
}
