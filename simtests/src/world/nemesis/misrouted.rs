//! Messages between two members also reach a third one, as with a reused address or a confused proxy. A member must
//! ignore messages to others.
use super::{FaultKind, Injector};
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Misrouted {
    from: Slot,
    to: Slot,
    stray: Slot,
}

impl fmt::Display for Misrouted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{} to m{} reaches m{} too", self.from + 1, self.to + 1, self.stray + 1)
    }
}

pub fn link(rng: &mut Rng, members: usize) -> FaultKind {
    let (from, to) = super::pair_of(rng, members);
    let others: Vec<Slot> = (0..members).filter(|&slot| slot != from && slot != to).collect();
    FaultKind::Misrouted(Misrouted { from, to, stray: *rng.pick(&others) })
}

impl Injector for Misrouted {
    fn name(&self) -> &'static str {
        "misrouted link"
    }
    fn members(&self) -> Vec<Slot> {
        vec![self.from, self.to, self.stray]
    }
    fn begin(&self, world: &mut World, _: u64) {
        world.links.of_mut(self.from, self.to).stray = Some(self.stray);
    }
    fn end(&self, world: &mut World) {
        world.links.of_mut(self.from, self.to).stray = None;
    }
}
