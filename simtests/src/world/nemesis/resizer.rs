//! The operator who enlarges a machine, for the shortages from which a member has no other way out. Each use waives a
//! part of liveness, so the summary counts it.
use crate::world::cluster::Cluster;
use detcd_runtime_sim::{Slot, World, observer};

/// A purge may still make room after the first refusals. On a lossy link, each takes seconds, so time counts too.
const REFUSED_SNAPSHOTS_MAX: usize = 5;
const REFUSED_NS_MAX: u64 = 2_000_000_000;

/// Whether an error says that a member's data exceeds its memory limit.
pub fn lacks_memory(why: &str) -> bool {
    why.contains("the data needs a memory limit of about")
}

/// Whether a log line says that a follower cannot store a snapshot.
fn lacks_snapshot_room(line: &str) -> bool {
    (line.contains("incoming database") || line.contains("failed to apply snapshot"))
        && line.contains("no space")
}

fn enlarge_disk(member: Slot, world: &mut World) {
    if let Some(size) = &mut world.disk_mut(member).space.size {
        *size *= 2;
        world.count("operator: disk enlarged");
    }
}

fn raise_memory_limit(cluster: &Cluster, member: Slot, world: &mut World) {
    world.count("operator: memory limit raised");
    cluster.double_memory(member);
    world.after(1, move |world| {
        world.crash(member);
        world.start(member);
    });
}

/// Deleting keys does not help a member whose WAL took the next checkpoint's room during a fault, or one that lacks
/// the memory for the tombstones of its larger peers. A learner needs no fault for that, because its disk raises no alarm.
pub async fn enlarge_stuck_machines(cluster: Cluster, interval_ns: u64) {
    let is_short = |slot: &Slot| {
        cluster.has_raised_nospace(*slot)
            || cluster.booted(*slot).is_some_and(|(node, _)| node.is_disk_full())
    };
    loop {
        let short = Vec::from_iter((0..cluster.len()).filter(is_short));
        cluster.handle().sleep(interval_ns).await;
        for slot in short.into_iter().filter(is_short) {
            let lacks_memory = cluster.has_larger_peer(slot) && cluster.has_raised_nospace(slot);
            let is_outgrown = cluster.booted(slot).is_some_and(|(node, _)| {
                node.is_disk_full()
                    && (node.latest().raft_status.is_learner || only_peers_fit(&cluster, slot))
            });
            cluster.handle().enter(|world| {
                if world.disk(slot).space.was_crowded || is_outgrown {
                    enlarge_disk(slot, world);
                }
                if lacks_memory {
                    raise_memory_limit(&cluster, slot, world);
                }
            });
        }
    }
}

/// Whether a quorum has committed a fill that exceeds this member's disk, with a fifth for padding. Its deletion comes later
/// in the log.
fn only_peers_fit(cluster: &Cluster, slot: Slot) -> bool {
    let needed = *cluster.filled_bytes.lock() / 5 * 6;
    let fits = |slot: &Slot| cluster.settings().sizes[*slot].disk_bytes.is_none_or(|size| needed < size);
    let voters = Vec::from_iter((0..cluster.len()).filter(|slot| cluster.votes(*slot)));
    !fits(&slot) && voters.iter().filter(|slot| fits(slot)).count() > voters.len() / 2
}

/// Enlarges a machine that cannot hold the data of its peers.
pub struct Resizer {
    cluster: Cluster,
    /// The times of each member's refusals since its last snapshot.
    refused_snapshots: Vec<Vec<u64>>,
}

impl Resizer {
    pub fn new(cluster: &Cluster) -> Resizer {
        Resizer { cluster: cluster.clone(), refused_snapshots: vec![Vec::new(); cluster.len()] }
    }

    fn noted(&mut self, member: Slot, line: &str, world: &mut World) {
        if line.contains("failed to apply snapshot") && lacks_memory(line) {
            raise_memory_limit(&self.cluster, member, world);
        } else if line.contains("applied snapshot") {
            self.refused_snapshots[member].clear();
        } else if lacks_snapshot_room(line) && !world.disk(member).knobs.full {
            let refused = &mut self.refused_snapshots[member];
            refused.push(world.now());
            if refused.len() > REFUSED_SNAPSHOTS_MAX || world.now() - refused[0] > REFUSED_NS_MAX {
                refused.clear();
                enlarge_disk(member, world);
            }
        }
    }
}

observer! {
    impl Observer for Resizer (&mut self, world) {
        Halted { member, why } if lacks_memory(why) => { raise_memory_limit(&self.cluster, member, world) }
        Noted { member, line } if world.is_calm => { self.noted(member, line, world) }
    }
}
