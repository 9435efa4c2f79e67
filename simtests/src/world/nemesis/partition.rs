//! Partitions: in two halves, in halves with a bridge, or in one direction only.
use super::{FaultKind, Injector, some_of};
use detcd_runtime_sim::{Rng, Slot, World};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    shape: Shape,
    /// Pairs of sender and receiver.
    cuts: Vec<(Slot, Slot)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Shape {
    Halves,
    Bridge,
    OneWay,
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut between = "from ";
        for (from, to) in &self.cuts {
            write!(f, "{between}m{} to m{}", from + 1, to + 1)?;
            between = ", ";
        }
        Ok(())
    }
}

pub fn halves(rng: &mut Rng, members: usize) -> FaultKind {
    camp(&some_of(rng, members), members)
}

/// Isolates one member.
pub fn alone(member: Slot, members: usize) -> FaultKind {
    camp(&[member], members)
}

/// Separates these members from all others.
pub fn camp(camp: &[Slot], members: usize) -> FaultKind {
    let cuts = pairs(members).filter(|(a, b)| camp.contains(a) != camp.contains(b)).collect();
    FaultKind::Partition(Partition { shape: Shape::Halves, cuts })
}

/// Two halves, and one member that is connected to both.
pub fn bridge(rng: &mut Rng, members: usize) -> FaultKind {
    let bridge = rng.index(members);
    let camp = some_of(rng, members);
    let cuts = pairs(members)
        .filter(|&(a, b)| a != bridge && b != bridge && camp.contains(&a) != camp.contains(&b))
        .collect();
    FaultKind::Partition(Partition { shape: Shape::Bridge, cuts })
}

/// Cuts one direction between a member and some or all of the others.
pub fn one_way(rng: &mut Rng, members: usize) -> FaultKind {
    let member = rng.index(members);
    let deaf = rng.coin();
    let others: Vec<Slot> = (0..members).filter(|&other| other != member).collect();
    let k = rng.between(1, others.len() as u64) as usize;
    let cuts = rng
        .subset(others.len(), k)
        .into_iter()
        .map(|i| if deaf { (others[i], member) } else { (member, others[i]) })
        .collect();
    FaultKind::Partition(Partition { shape: Shape::OneWay, cuts })
}

fn pairs(members: usize) -> impl Iterator<Item = (Slot, Slot)> {
    (0..members).flat_map(move |a| (0..members).map(move |b| (a, b))).filter(|(a, b)| a != b)
}

impl Injector for Partition {
    fn name(&self) -> &'static str {
        match self.shape {
            Shape::Halves => "partition",
            Shape::Bridge => "partition with a bridge",
            Shape::OneWay => "one-way cut",
        }
    }
    fn members(&self) -> Vec<Slot> {
        self.cuts.iter().flat_map(|&(from, to)| [from, to]).collect()
    }
    fn begin(&self, world: &mut World, _: u64) {
        for &(from, to) in &self.cuts {
            world.cut(from, to);
        }
    }
    fn end(&self, world: &mut World) {
        for &(from, to) in &self.cuts {
            world.mend(from, to);
        }
    }
}
