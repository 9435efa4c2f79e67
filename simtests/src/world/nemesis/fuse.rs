//! A member crashes at its k-th append, sync or message, counted from now or from its next boot.
use super::{FaultKind, Injector};
use detcd_runtime_sim::{Rng, Slot, World, fuse::Effect};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fuse {
    member: Slot,
    effect: Effect,
    /// Effects to let pass.
    skip: u64,
    power: bool,
    from_boot: bool,
}

impl fmt::Display for Fuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let since = if self.from_boot { " after a boot" } else { "" };
        let with = if self.power { ", with its machine" } else { "" };
        write!(f, "m{} at {:?} {}{since}{with}", self.member + 1, self.effect, self.skip + 1)
    }
}

pub fn one(rng: &mut Rng, members: usize) -> FaultKind {
    let effect = *rng.pick(&[Effect::Append, Effect::Sync, Effect::Send]);
    let far = *rng.pick(&[3, 30, 300]);
    let (member, skip) = (rng.index(members), rng.below(far));
    FaultKind::Fuse(Fuse { member, effect, skip, power: rng.coin(), from_boot: rng.coin() })
}

impl Injector for Fuse {
    fn name(&self) -> &'static str {
        match self.effect {
            Effect::Append => "crash at an append",
            Effect::Sync => "crash at a sync",
            Effect::Send => "crash at a message",
        }
    }
    fn members(&self) -> Vec<Slot> {
        vec![self.member]
    }
    fn begin(&self, world: &mut World, _: u64) {
        if self.from_boot {
            world.crash(self.member);
            world.start(self.member);
        }
        world.light_fuse(self.member, self.effect, self.skip, self.power);
    }
    fn end(&self, world: &mut World) {
        world.put_out_fuse(self.member);
        world.start(self.member);
    }
}
