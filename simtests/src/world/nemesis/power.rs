//! Machines lose power: unsynced data is lost, torn or reordered.
use super::{FaultKind, Injector, Names, some_of, start_all};
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowerLoss {
    members: Vec<Slot>,
    extent: Extent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Extent {
    One,
    Some,
    All,
}

impl fmt::Display for PowerLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Names(&self.members).fmt(f)
    }
}

pub fn one(rng: &mut Rng, members: usize) -> FaultKind {
    FaultKind::PowerLoss(PowerLoss { members: vec![rng.index(members)], extent: Extent::One })
}

pub fn of(member: Slot) -> FaultKind {
    FaultKind::PowerLoss(PowerLoss { members: vec![member], extent: Extent::One })
}

pub fn some(rng: &mut Rng, members: usize) -> FaultKind {
    FaultKind::PowerLoss(PowerLoss { members: some_of(rng, members), extent: Extent::Some })
}

pub fn all(_: &mut Rng, members: usize) -> FaultKind {
    FaultKind::PowerLoss(PowerLoss { members: (0..members).collect(), extent: Extent::All })
}

impl Injector for PowerLoss {
    fn name(&self) -> &'static str {
        match self.extent {
            Extent::One => "power loss of one",
            Extent::Some => "power loss of some",
            Extent::All => "power loss of all",
        }
    }
    fn members(&self) -> Vec<Slot> {
        self.members.clone()
    }
    fn begin(&self, world: &mut World, _: u64) {
        for &member in &self.members {
            world.lose_power(member);
        }
    }
    fn end(&self, world: &mut World) {
        start_all(world, &self.members);
    }
}
