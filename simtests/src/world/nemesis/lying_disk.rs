//! A disk that reports a sync as done without doing it, as a volatile write cache does that ignores flushes. The next
//! power loss takes data that the member has acknowledged.
use super::{FaultKind, Injector};
use detcd_runtime_sim::{Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LyingDisk {
    member: Slot,
}

impl fmt::Display for LyingDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}", self.member + 1)
    }
}

pub fn of(member: Slot) -> FaultKind {
    FaultKind::LyingDisk(LyingDisk { member })
}

pub fn mend(world: &mut World, member: Slot) {
    world.disk_mut(member).knobs.sync_lies = false;
}

impl Injector for LyingDisk {
    fn name(&self) -> &'static str {
        "lying disk"
    }
    fn members(&self) -> Vec<Slot> {
        vec![self.member]
    }
    fn begin(&self, world: &mut World, _: u64) {
        world.disk_mut(self.member).knobs.sync_lies = true;
    }
    /// Cuts the power too, or the lie would have no effect.
    fn end(&self, world: &mut World) {
        if !world.is_calm {
            world.lose_power(self.member);
            world.start(self.member);
        }
        mend(world, self.member);
    }
}
