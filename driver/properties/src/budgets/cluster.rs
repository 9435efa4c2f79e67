//! The world of the story, and the invariant that neither limit is exceeded.
use super::{CHECKER, Draw};
use detcd_core::{checkpoint::snap, replica::RESTART_FOR_SNAPSHOT};
use detcd_runtime_sim::{Nodes, Observer, Slot, World, WorldEvent};
use detcd_testkit::property::Stage;

/// A member that has refused a snapshot tells the leader, and may ask for one more. Then it pauses for long.
const REFUSALS_NS: u64 = 450_000_000;
const PAUSE_NS: u64 = 15_000_000_000;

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
    /// For each member, the last applied index at which an incoming snapshot found no room, and when it first did.
    refused_snapshot_at: Vec<Option<(u64, u64)>>,
}

impl WithinLimits {
    /// As in etcd, a snapshot needs room beside the state that it replaces.
    fn enlarge_for_snapshot(&mut self, member: Slot, world: &mut World) {
        if self.draw.small_members > 1 {
            world.count("operator: disk enlarged");
            world.disk_mut(member).space.size = Some(2 * self.draw.disk);
            self.refused_snapshot_at[member] = None;
        }
    }
}

impl Observer for WithinLimits {
    fn happened(&mut self, what: &WorldEvent<'_>, world: &mut World) {
        let is_full = |world: &World, member| world.disk(member).free_bytes() < Some(4096);
        let member = match *what {
            WorldEvent::Booting { member } => {
                // An excused overflow of the previous life is noticed only at the next write.
                self.is_overdrawn[member] |= is_full(world, member);
                self.refused_snapshot_at[member] = None;
                return;
            }
            WorldEvent::Halted { member, why } if why == RESTART_FOR_SNAPSHOT => {
                world.count("budgets: a restart for a snapshot");
                return world.after(1_000_000, move |world| world.start(member));
            }
            WorldEvent::Halted { member, why } => {
                return world.report_violation(CHECKER, format!("member {member} halts: {why}"));
            }
            WorldEvent::Noted { member, line } if line.contains("lags until it has the disk") => {
                // An overflow is noticed at the next write, which a member that lags may not make.
                let overflowed = &mut world.disk_mut(member).space.overflowed;
                let is_refused = overflowed.take_if(|name| name.contains("tmp.received.")).is_some();
                if is_refused || self.refused_snapshot_at[member].is_some() {
                    self.enlarge_for_snapshot(member, world);
                }
                return;
            }
            WorldEvent::Appending { member, .. } | WorldEvent::Synced { member, .. } => member,
            _ => return,
        };
        let is_excused = self.is_overdrawn[member];
        self.is_overdrawn[member] = is_excused && is_full(world, member);
        let space = &mut world.disk_mut(member).space;
        if let Some(name) = space.overflowed.take().filter(|_| space.foreign == 0 && !is_excused) {
            let applied =
                self.nodes.running(world, member).map_or(0, |node| node.latest().raft_status.applied);
            let snap_file = name.strip_prefix("member/snap/tmp.").and_then(snap::parse_name);
            let is_receiving = name.contains("tmp.received.")
                || snap_file.is_some_and(|(_, index)| index > applied)
                || name.ends_with("/db")
                    && world
                        .disk(member)
                        .cached("member/snap")
                        .any(|(name, _)| name.contains("tmp.received."));
            let refused = &mut self.refused_snapshot_at[member];
            refused.take_if(|(index, at)| *index < applied || world.now() > *at + PAUSE_NS);
            if is_receiving && world.now() < refused.get_or_insert((applied, world.now())).1 + REFUSALS_NS {
                world.count("budgets: a snapshot that must be sent again");
            } else {
                let text = format!("member {member} has filled its disk, and cannot write {name}");
                world.report_violation(CHECKER, text);
            }
        }
        let Some(node) = self.nodes.running(world, member) else { return };
        let counted = node.meters().memory_accounted.get() + node.unread_budget().used_bytes();
        if node.config().memory.is_some_and(|budget| counted > budget.limit) {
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
                refused_snapshot_at: vec![None; draw.members],
            });
            (0..draw.small_members).for_each(|slot| world.disk_mut(slot).space.size = Some(draw.disk));
        });
        stage.start(move |slot| draw.config(slot));
        Cluster { stage: stage.clone(), draw }
    }
}
