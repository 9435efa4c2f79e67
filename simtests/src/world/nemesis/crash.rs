//! Processes crash and restart. Their machines keep running, so no written data is lost.
use super::{FaultKind, Injector, Names, some_of, start_all};
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crash {
    members: Vec<Slot>,
}

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Names(&self.members).fmt(f)
    }
}

pub fn one(rng: &mut Rng, members: usize) -> FaultKind {
    FaultKind::Crash(Crash { members: vec![rng.index(members)] })
}

pub fn of(member: Slot) -> FaultKind {
    FaultKind::Crash(Crash { members: vec![member] })
}

pub fn some(rng: &mut Rng, members: usize) -> FaultKind {
    FaultKind::Crash(Crash { members: some_of(rng, members) })
}

impl Injector for Crash {
    fn name(&self) -> &'static str {
        "crash"
    }
    fn members(&self) -> Vec<Slot> {
        self.members.clone()
    }
    fn begin(&self, world: &mut World, _: u64) {
        for &member in &self.members {
            world.crash(member);
        }
    }
    fn end(&self, world: &mut World) {
        start_all(world, &self.members);
    }
}
