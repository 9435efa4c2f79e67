//! An operator transfers leadership to a member that may crash at that moment.
use super::{FaultKind, Injector};
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeadershipTransfer {
    to: Slot,
    dies: bool,
}

impl fmt::Display for LeadershipTransfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "to m{}{}", self.to + 1, if self.dies { ", which dies" } else { "" })
    }
}

pub fn to_one(rng: &mut Rng, members: usize) -> FaultKind {
    FaultKind::LeadershipTransfer(LeadershipTransfer { to: rng.index(members), dies: rng.coin() })
}

impl Injector for LeadershipTransfer {
    fn name(&self) -> &'static str {
        "handover"
    }
    fn members(&self) -> Vec<Slot> {
        vec![self.to]
    }
    fn begin(&self, world: &mut World, _: u64) {
        world.transfer_leadership(self.to);
        if self.dies {
            world.crash(self.to);
        }
    }
    fn end(&self, world: &mut World) {
        world.start(self.to);
    }
}
