//! A member's links carry only a few messages at a time, and lose the others.
use super::{FaultKind, Injector};
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullBuffers {
    member: Slot,
    others: Vec<Slot>,
    window: u32,
    incoming: bool,
}

impl fmt::Display for FullBuffers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let way = if self.incoming { "to" } else { "from" };
        write!(f, "{way} m{}, {} messages on each link", self.member + 1, self.window)
    }
}

pub fn of_one(rng: &mut Rng, members: usize) -> FaultKind {
    let member = rng.index(members);
    let others = (0..members).filter(|&other| other != member).collect();
    let window = rng.between(1, 4) as u32;
    FaultKind::FullBuffers(FullBuffers { member, others, window, incoming: rng.coin() })
}

impl FullBuffers {
    fn set(&self, world: &mut World, window: u32) {
        for &other in &self.others {
            let (from, to) = if self.incoming { (other, self.member) } else { (self.member, other) };
            world.links.of_mut(from, to).window = window;
        }
    }
}

impl Injector for FullBuffers {
    fn name(&self) -> &'static str {
        "full buffers"
    }
    fn members(&self) -> Vec<Slot> {
        self.others.iter().copied().chain([self.member]).collect()
    }
    fn begin(&self, world: &mut World, _: u64) {
        self.set(world, self.window);
    }
    fn end(&self, world: &mut World) {
        self.set(world, u32::MAX);
    }
}
