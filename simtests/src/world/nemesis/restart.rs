//! An operator restarts members one after the other. A member that does not shut down in time is killed.
use super::{FaultKind, Injector, Names};
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restart {
    members: Vec<Slot>,
    /// The time between two restarts.
    pause_ns: u64,
    /// The time that a member may take to shut down.
    patience_ns: u64,
}

impl fmt::Display for Restart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, one every {} ms", Names(&self.members), self.pause_ns / 1_000_000)
    }
}

pub fn one(rng: &mut Rng, members: usize) -> FaultKind {
    let members = vec![rng.index(members)];
    FaultKind::Restart(Restart { members, pause_ns: 0, patience_ns: rng.between(1, 500) * 1_000_000 })
}

pub fn rolling(rng: &mut Rng, members: usize) -> FaultKind {
    let first = rng.index(members);
    let members = (0..members).map(|i| (first + i) % members).collect();
    let (pause, patience) = (rng.between(1, 600), rng.between(1, 500));
    FaultKind::Restart(Restart { members, pause_ns: pause * 1_000_000, patience_ns: patience * 1_000_000 })
}

impl Injector for Restart {
    fn name(&self) -> &'static str {
        if self.members.len() == 1 { "restart" } else { "rolling restart" }
    }
    fn members(&self) -> Vec<Slot> {
        self.members.clone()
    }
    fn begin(&self, world: &mut World, _: u64) {
        for (i, &member) in self.members.iter().enumerate() {
            let patience = self.patience_ns;
            world.after(self.pause_ns * i as u64, move |world| {
                if world.is_calm {
                    return;
                }
                world.stop(member);
                let (life, was_asked) = (world.life_of(member), world.is_stopping(member));
                world.after(patience, move |world| {
                    // After the storm, a member that was still booting and could not be asked is left alone. One that
                    // was asked may be shutting down, and must be started again.
                    if (was_asked || !world.is_calm) && world.life_of(member) == life {
                        world.crash(member);
                        world.start(member);
                    }
                });
            });
        }
    }
    fn end(&self, _: &mut World) {}
}
