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

struct WithinLimits(Nodes, Draw);

impl Observer for WithinLimits {
    fn happened(&mut self, what: &WorldEvent<'_>, world: &mut World) {
        let member = match *what {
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
        let space = &mut world.disk_mut(member).space;
        if let Some(name) = space.overflowed.take().filter(|_| space.foreign == 0) {
            world.report_violation(
                CHECKER,
                format!("member {member} has filled its disk, and cannot write {name}"),
            );
        }
        let counted = self
            .0
            .running(world, member)
            .map_or(0, |node| node.meters().memory_accounted.get() + node.unread_budget().used_bytes());
        if self.1.memory.is_some_and(|limit| counted > limit) {
            world.report_violation(CHECKER, format!("member {member} takes {counted} bytes of memory"));
        }
    }
}

impl Cluster {
    pub fn start(stage: &Stage, draw: Draw) -> Cluster {
        stage.handle.enter(|world| {
            world.add_observer(WithinLimits(stage.nodes.clone(), draw));
            (0..draw.members).for_each(|slot| world.disk_mut(slot).space.size = Some(draw.disk));
        });
        stage.start(move |slot| draw.config(slot));
        Cluster { stage: stage.clone(), draw }
    }
}
