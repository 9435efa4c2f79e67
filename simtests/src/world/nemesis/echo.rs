//! Everything that a link has delivered for a while is delivered again, late and all at once: old appends, votes and
//! responses, possibly in another term.
use super::{FaultKind, Injector};
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Echo {
    links: Vec<(Slot, Slot)>,
}

impl fmt::Display for Echo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut between = "of ";
        for (from, to) in &self.links {
            write!(f, "{between}m{} to m{}", from + 1, to + 1)?;
            between = ", ";
        }
        Ok(())
    }
}

pub fn burst(rng: &mut Rng, members: usize) -> FaultKind {
    let (from, to) = super::pair_of(rng, members);
    let links = match rng.below(3) {
        0 => vec![(from, to)],
        1 => vec![(from, to), (to, from)],
        _ => (0..members).filter(|&other| other != to).map(|other| (other, to)).collect(),
    };
    FaultKind::Echo(Echo { links })
}

impl Injector for Echo {
    fn name(&self) -> &'static str {
        "repeated burst"
    }
    fn members(&self) -> Vec<Slot> {
        self.links.iter().flat_map(|&(from, to)| [from, to]).collect()
    }
    fn begin(&self, world: &mut World, _: u64) {
        for &(from, to) in &self.links {
            world.overhear(from, to);
        }
    }
    fn end(&self, world: &mut World) {
        for &(from, to) in &self.links {
            world.repeat_overheard(from, to);
        }
    }
}
