//! The world of the story, and the invariant that neither limit is exceeded.
use super::{CHECKER, Draw};
use crate::check::scenarios::Stage;
use detcd_core::replica::RESTART_FOR_SNAPSHOT;
use detcd_runtime_sim::{Nodes, Observer, World, WorldEvent};

#[derive(Clone)]
pub struct Cluster {
    stage: Stage,
    pub draw: Draw,
}

impl std::ops::Deref for Cluster {
    type Target = Stage;

    fn deref(&self) -> &Stage {
        &self.stage
    }
}

struct WithinLimits {
    nodes: Nodes,
    draw: Draw,
    /// For each member, whether it booted on a full disk and has not purged it yet. Unlike a real file system, the
    /// simulated disk brings removed files back after a power loss even if their space was reused.
    is_overdrawn: Vec<bool>,
}

impl Observer for WithinLimits {
    fn happened(&mut self, what: &WorldEvent<'_>, world: &mut World) {
        let is_full = |world: &World, member| world.disk(member).free_bytes() < Some(4096);
        let member = match *what {
            WorldEvent::Booting { member } => {
                // An excused overflow of the previous life is noticed only at the next write.
                self.is_overdrawn[member] |= is_full(world, member);
                return;
            }
            WorldEvent::Halted { member, why } if why == RESTART_FOR_SNAPSHOT => {
                world.count("budgets: a restart for a snapshot");
                return world.after(1_000_000, move |world| world.start(member));
            }
            WorldEvent::Halted { member, why } => {
                return world.report_violation(CHECKER, format!("member {member} halts: {why}"));
            }
            WorldEvent::Appending { member, .. } | WorldEvent::Synced { member, .. } => member,
            _ => return,
        };
        let is_excused = self.is_overdrawn[member];
        self.is_overdrawn[member] = is_excused && is_full(world, member);
        let space = &mut world.disk_mut(member).space;
        // An incoming snapshot does not announce its size, and can arrive before a purge. The leader sends it again.
        let overflowed = space.overflowed.take().filter(|name| !name.contains("tmp.received."));
        if let Some(name) = overflowed.filter(|_| space.foreign == 0 && !is_excused) {
            world.report_violation(
                CHECKER,
                format!("member {member} has filled its disk, and cannot write {name}"),
            );
        }
        let counted = self
            .nodes
            .running(world, member)
            .map_or(0, |node| node.meters().memory_accounted.get() + node.unread_budget().used_bytes());
        if self.draw.memory.is_some_and(|limit| counted > limit) {
            world.report_violation(CHECKER, format!("member {member} takes {counted} bytes of memory"));
        }
    }
}

impl Cluster {
    pub fn start(stage: &Stage, draw: Draw) -> Cluster {
        stage.handle.enter(|world| {
            world.add_observer(WithinLimits {
                nodes: stage.nodes.clone(),
                draw,
                is_overdrawn: vec![false; draw.members],
            });
            (0..draw.members).for_each(|slot| world.disk_mut(slot).space.size = Some(draw.disk));
        });
        stage.start(move |slot| draw.config(slot));
        Cluster { stage: stage.clone(), draw }
    }
}
