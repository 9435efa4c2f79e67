//! A link goes up and down every few milliseconds, as with a bad switch port.
use super::{FaultKind, Injector};
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flapping {
    a: Slot,
    b: Slot,
    down_ns: u64,
    up_ns: u64,
}

impl fmt::Display for Flapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (down, up) = (self.down_ns / 1_000, self.up_ns / 1_000);
        write!(f, "m{} and m{}, {down} us down and {up} us up", self.a + 1, self.b + 1)
    }
}

pub fn link(rng: &mut Rng, members: usize) -> FaultKind {
    let pair = super::pair_of(rng, members);
    let longest = *rng.pick(&[2_000_000, 20_000_000, 200_000_000]);
    let (down_ns, up_ns) = (rng.between(100_000, longest), rng.between(100_000, longest));
    FaultKind::Flapping(Flapping { a: pair.0, b: pair.1, down_ns, up_ns })
}

impl Injector for Flapping {
    fn name(&self) -> &'static str {
        "flapping link"
    }
    fn members(&self) -> Vec<Slot> {
        vec![self.a, self.b]
    }
    fn begin(&self, world: &mut World, lasting_ns: u64) {
        let until = world.now() + lasting_ns;
        go_down(self.clone(), world, until);
    }
    fn end(&self, _: &mut World) {}
}

/// Ends with the link up.
fn go_down(link: Flapping, world: &mut World, until: u64) {
    if world.is_calm || world.now() >= until {
        return;
    }
    world.count("net: link flapped");
    for (from, to) in [(link.a, link.b), (link.b, link.a)] {
        world.cut(from, to);
    }
    world.after(link.down_ns, move |world| {
        // Every link was healed already.
        if world.is_calm {
            return;
        }
        for (from, to) in [(link.a, link.b), (link.b, link.a)] {
            world.mend(from, to);
        }
        world.after(link.up_ns, move |world| go_down(link, world, until));
    });
}
