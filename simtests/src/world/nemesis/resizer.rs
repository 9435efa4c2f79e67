//! An operator who adds disk or memory when a member cannot recover from a shortage by itself. Each use weakens the
//! liveness check, so the summary counts it.
use crate::world::cluster::Cluster;
use detcd_core::budget::FillLevel;
use detcd_runtime_sim::{Slot, World, observer};

/// Whether an error says that a member's data exceeds its memory limit.
pub fn lacks_memory(why: &str) -> bool {
    why.contains("the data needs a memory limit of about")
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

/// Enlarges machines that stay short of space for a whole interval. Deleting keys does not help if a fault let the WAL
/// take the space for the next commit, or if the member lacks the memory for its larger peers' tombstones. A member
/// that is too small for the data lags until it has room.
pub async fn enlarge_stuck_machines(cluster: Cluster, interval_ns: u64) {
    let is_short = |slot: &Slot| {
        let has_alarm = (0..cluster.len()).any(|slot| cluster.has_raised_nospace(slot));
        cluster.booted(*slot).is_some_and(|(node, _)| has_alarm || node.is_disk_full() || node.is_outgrown())
    };
    loop {
        let short = Vec::from_iter((0..cluster.len()).filter(is_short));
        cluster.handle().sleep(interval_ns).await;
        for slot in short.into_iter().filter(is_short) {
            let Some((node, _)) = cluster.booted(slot) else { continue };
            let views =
                Vec::from_iter((0..cluster.len()).filter_map(|slot| Some(cluster.booted(slot)?.0.latest())));
            let lacks_memory = node.config().memory.is_some_and(|budget| {
                let fill = FillLevel::from_usage(node.meters().memory_needed.get(), budget.state);
                // Simulated budgets are so small that one entry can take even equally sized members far beyond them.
                let is_overshot = views.iter().any(|it| it.view.heap_usage().index_bytes > budget.state);
                cluster.has_larger_peer(slot) && (node.is_outgrown() || fill > FillLevel::HasRoom)
                    || node.is_outgrown() && is_overshot
            });
            // A lagging member whose disk has the recommended size gets no help, unless its WAL cannot grow: the member
            // may have used up its reserve to keep a quorum.
            let data = views.iter().map(|it| it.view.keyspace.bytes_total()).max().unwrap_or(0);
            let disk = node.config().disk.filter(|_| node.is_outgrown());
            let advised = disk.map_or(0, |budget| {
                if node.is_disk_full() { u64::MAX } else { budget.recommended_capacity(data) }
            });
            drop(views);
            cluster.handle().enter(|world| {
                let space = &world.disk(slot).space;
                if space.was_crowded || space.size.is_some_and(|size| size < advised) {
                    enlarge_disk(slot, world);
                }
                if lacks_memory {
                    raise_memory_limit(&cluster, slot, world);
                }
            });
        }
    }
}

/// Raises the limit of a member that cannot load its own state, or its leader's.
pub struct Resizer(pub Cluster);

observer! {
    impl Observer for Resizer (&mut self, world) {
        Halted { member, why } if lacks_memory(why) => { raise_memory_limit(&self.0, member, world) }
        Noted { member, line } if world.is_calm && line.contains("failed to apply snapshot") && lacks_memory(line) => {
            raise_memory_limit(&self.0, member, world)
        }
    }
}
