//! A fault that strikes one voter of a healthy cluster, and stays until the other voters have served clients.
use super::{FaultKind, Shape};
use detcd_runtime_sim::Slot;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastingFault {
    pub hits_leader: bool,
    pub ailment: Ailment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ailment {
    Isolated,
    Deaf,
    Mute,
    HungDisk,
    FullDisk,
    Paused,
    Crashed,
}

impl Ailment {
    pub fn fault(self, member: Slot, machines: usize) -> FaultKind {
        let from = (0..machines).filter(|peer| *peer != member).map(|peer| (member, peer));
        let to = from.clone().map(|(member, peer)| (peer, member));
        match self {
            Ailment::Isolated => {
                FaultKind::Partition { shape: Shape::Halves, cuts: from.chain(to).collect() }
            }
            Ailment::Deaf => FaultKind::Partition { shape: Shape::OneWay, cuts: to.collect() },
            Ailment::Mute => FaultKind::Partition { shape: Shape::OneWay, cuts: from.collect() },
            Ailment::HungDisk => FaultKind::StuckDisk { member, for_ns: 3_600_000_000_000 },
            Ailment::FullDisk => FaultKind::FailingWrites { member, full: true, permille: 0 },
            Ailment::Paused => FaultKind::Pause { members: vec![member] },
            Ailment::Crashed => FaultKind::Crash { members: vec![member] },
        }
    }
}

impl fmt::Display for LastingFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.hits_leader { "the leader " } else { "a follower " })?;
        f.write_str(match self.ailment {
            Ailment::Isolated => "is cut off",
            Ailment::Deaf => "hears nobody",
            Ailment::Mute => "is heard by nobody",
            Ailment::HungDisk => "has a hung disk",
            Ailment::FullDisk => "has a full disk",
            Ailment::Paused => "is paused",
            Ailment::Crashed => "is down",
        })
    }
}
