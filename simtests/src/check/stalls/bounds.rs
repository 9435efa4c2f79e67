//! The work of one poll on the consensus thread or a serving thread is bounded by the limits, whatever a request
//! touches. Work on a worker thread ends with its caller.
//!
//! The bounds count visited records. They allow for the request's own size and for the number of leases and watchers,
//! but not for the number of keys. They are tight only in plans with heavy clients, whose limits are far below their
//! keys.
use crate::plan::{Plan, heavy::PUTS_PER_TXN};
use detcd_runtime_sim::{Milestone, Nodes, Slot, Task, Thread, World, observer};

/// The maximum of searches, edits and iterator steps per unit of a limit, such as one deleted key.
const RECORDS_PER_UNIT: u64 = 8;
/// A new leader visits every lease, and so does a list of leases or a round of renewals.
const RECORDS_PER_LEASE: u64 = 8;
/// After an election, a round can have many renewals of each lease.
const RECORDS_PER_RENEWAL: u64 = 2;
/// A job may finish its current slice after its caller is gone.
const ORPHAN_POLLS_MAX: u64 = 1;

/// The name of the task that runs the core.
const CORE: &str = "turns";
/// This task may outlive its parent: during shutdown, the streams that it serves outlive the hub that spawned it.
const WATCH_ENCODER: &str = "watch-encoder";

pub struct BoundedWork {
    nodes: Nodes,
    core: u64,
    serving: u64,
    /// The renewals that the running poll has served.
    renewals: u64,
    /// For each member: the last orphaned task that it polled, and the number of consecutive polls.
    orphans: Vec<(u64, u64)>,
}

impl BoundedWork {
    pub fn new(plan: &Plan, nodes: Nodes) -> BoundedWork {
        let (settings, limits) = (&plan.settings, &plan.settings.limits);
        // One poll can apply a slice and then an entry that is too small to be sliced. Both earn compaction and
        // relocation work.
        let applied = 2 * limits.store.apply_slice_records;
        let upkeep =
            limits.store.compaction_slice + settings.relocation_batch + limits.store.upkeep * applied;
        let slices = [
            limits.reads.inline_records,
            limits.reads.slice_pairs,
            limits.reads.first_pairs,
            limits.pool.steps * limits.pool.hash_step.max(limits.pool.layout_step),
            limits.watch.fan_out_changes + limits.watch.slices * settings.watch_slice_changes,
        ];
        let serving = slices.into_iter().max().unwrap_or(0) + plan.watchers.len();
        let records = |units: usize| RECORDS_PER_UNIT * (units as u64 + PUTS_PER_TXN);
        let orphans = vec![(0, 0); settings.slots()];
        BoundedWork {
            nodes,
            core: records(applied + upkeep),
            serving: records(serving),
            renewals: 0,
            orphans,
        }
    }

    fn worked(&mut self, member: Slot, task: Task, records: u64, world: &mut World) {
        let renewals = std::mem::take(&mut self.renewals);
        let bound = match task.thread {
            _ if task.name == CORE => self.core,
            Thread::Consensus | Thread::Serving => self.serving,
            Thread::Worker | Thread::Dedicated => return,
        };
        if records <= bound / 4 {
            return;
        }
        let leases = self.nodes.latest(world, member).map_or(0, |update| update.view.leases.len() as u64);
        let bound = bound + (RECORDS_PER_LEASE * leases).max(RECORDS_PER_RENEWAL * renewals);
        if records > bound {
            let (who, name) = (member + 1, task.name);
            let text = format!(
                "m{who} visits {records} records in one poll of its task {name}, and {bound} are allowed"
            );
            world.report_violation("bounded-work", text);
        } else if records > bound / 2 {
            // These counters show the margin against false alarms in the summary.
            world.count("judged: polls beyond half of their bound");
        } else if records > bound / 4 {
            world.count("judged: polls beyond a quarter of their bound");
        }
    }

    fn orphan_worked(&mut self, member: Slot, task: Task, world: &mut World) {
        let (last, polls) = &mut self.orphans[member];
        *polls = if *last == task.number { *polls + 1 } else { 1 };
        *last = task.number;
        if *polls > ORPHAN_POLLS_MAX {
            let text =
                format!("m{} goes on with its task {} after the caller has left", member + 1, task.name);
            world.report_violation("abandoned-work", text);
        }
    }
}

observer! {
    impl Observer for BoundedWork (&mut self, world) {
        Worked { member, task, is_orphan: true, .. } if task.name != WATCH_ENCODER => { self.orphan_worked(member, task, world) }
        Worked { member, task, work, .. } => { self.worked(member, task, work.records, world) }
        Reached { milestone: Milestone::RenewalServed(_), .. } => { self.renewals += 1 }
        Booting { member } => { self.orphans[member] = (0, 0) }
    }
}
