//! A fault of one member that lasts until it is healed, and the members that can work together despite it.
use super::cluster::Cluster;
use detcd_runtime_sim::{Rng, Slot};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Isolated,
    /// The member receives nothing.
    Deaf,
    /// No message of the member arrives.
    Mute,
    /// One link of the leader is cut, in one direction or both.
    OneLink,
    /// The member is connected to only one follower.
    Bridged,
    HungDisk,
    FullDisk,
    Paused,
    Crashed,
}

impl Kind {
    pub fn draw(rng: &mut Rng) -> Kind {
        use Kind::*;
        *rng.pick(&[Isolated, Deaf, Mute, OneLink, Bridged, HungDisk, FullDisk, Paused, Crashed])
    }
}

#[derive(Debug)]
pub struct Fault {
    pub kind: Kind,
    pub victim: Slot,
    cuts: Vec<(Slot, Slot)>,
}

impl Fault {
    pub fn begin(cluster: &Cluster, kind: Kind, victim: Slot, leader: Slot, rng: &mut Rng) -> Fault {
        let follower = cluster.voter_except(&[victim, leader], rng);
        let peers = cluster.slots().filter(|peer| *peer != victim);
        let both_ways = |peer| [(victim, peer), (peer, victim)];
        let cuts: Vec<_> = match kind {
            Kind::Isolated => peers.flat_map(both_ways).collect(),
            Kind::Deaf => peers.map(|peer| (peer, victim)).collect(),
            Kind::Mute => peers.map(|peer| (victim, peer)).collect(),
            Kind::OneLink => {
                let link = both_ways(if victim == leader { follower } else { leader });
                rng.pick(&[&link[..1], &link[1..], &link[..]]).to_vec()
            }
            Kind::Bridged => peers.filter(|peer| *peer != follower).flat_map(both_ways).collect(),
            Kind::HungDisk | Kind::FullDisk | Kind::Paused | Kind::Crashed => Vec::new(),
        };
        cluster.note(&format!("m{} is {kind:?} from now on", victim + 1));
        cluster.handle.enter(|world| match kind {
            Kind::HungDisk => world.disk_mut(victim).knobs.stuck_until_ns = u64::MAX / 2,
            Kind::FullDisk => world.disk_mut(victim).knobs.full = true,
            Kind::Paused => world.pause(victim),
            Kind::Crashed => world.crash(victim),
            _ => cuts.iter().for_each(|(from, to)| world.cut(*from, *to)),
        });
        Fault { kind, victim, cuts }
    }

    /// The members that `leader` can serve, itself included; `None` if they are no quorum.
    pub fn served_by(&self, cluster: &Cluster, leader: Slot) -> Option<Vec<Slot>> {
        let works = |slot| slot != self.victim || !self.cuts.is_empty();
        let is_cut = |slot| self.cuts.contains(&(slot, leader)) || self.cuts.contains(&(leader, slot));
        let served = Vec::from_iter(cluster.slots().filter(|slot| works(*slot) && !is_cut(*slot)));
        let voters = served.iter().filter(|slot| **slot < cluster.voters).count();
        (works(leader) && voters > cluster.voters / 2).then_some(served)
    }

    pub fn heal(&self, cluster: &Cluster) {
        cluster.note("the fault heals");
        cluster.handle.enter(|world| {
            if self.kind == Kind::HungDisk {
                // The write in flight never returns.
                world.lose_power(self.victim);
                world.disk_mut(self.victim).knobs.stuck_until_ns = 0;
            }
            if matches!(self.kind, Kind::HungDisk | Kind::Crashed) {
                world.start(self.victim);
            }
            world.disk_mut(self.victim).knobs.full = false;
            world.heal_links();
            world.resume(self.victim);
        });
    }
}
