//! Processes are paused and resume without noticing, as after a long garbage collection or a frozen virtual machine.
use super::{FaultKind, Injector, Names};
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    members: Vec<Slot>,
}

impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Names(&self.members).fmt(f)
    }
}

pub fn one(rng: &mut Rng, members: usize) -> FaultKind {
    FaultKind::Pause(Pause { members: vec![rng.index(members)] })
}

pub fn of(member: Slot) -> FaultKind {
    FaultKind::Pause(Pause { members: vec![member] })
}

pub fn all_but_one(rng: &mut Rng, members: usize) -> FaultKind {
    let awake = rng.index(members);
    FaultKind::Pause(Pause { members: (0..members).filter(|&member| member != awake).collect() })
}

impl Injector for Pause {
    fn name(&self) -> &'static str {
        if self.members.len() == 1 { "pause" } else { "pause of all but one" }
    }
    fn members(&self) -> Vec<Slot> {
        self.members.clone()
    }
    fn begin(&self, world: &mut World, _: u64) {
        self.members.iter().for_each(|&member| world.pause(member));
    }
    fn end(&self, world: &mut World) {
        self.members.iter().for_each(|&member| world.resume(member));
    }
}
