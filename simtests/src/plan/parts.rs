//! The parts of a plan that a run can do without, and the search for those that a failure needs.
use super::{
    Plan, UNBOUNDED_BYTES, archive::StoreFaults, auto_compaction::AutoCompaction, burst::Burst,
    faults::FinalFault, memory::Memory, settings::COMPACTION_BATCH,
};
use detcd_core::Span;
use detcd_runtime_sim::{Slot, clock::Clock, disk::Knobs, links::Weather};

/// A part that can be left out of a plan. Parts are ordered as in a plan's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlanPart {
    /// A client of the workload.
    Client(u32),
    LockClient(usize),
    StatusPoller,
    Users,
    Watcher(usize),
    /// An index in [`SETTINGS`].
    Setting(usize),
    Fault(usize),
    TriggeredFault(usize),
    MembershipChange(usize),
    Operation(usize),
    /// A member that fails permanently at the end of the storm.
    Leaving(Slot),
    FinalFault,
}

impl PlanPart {
    pub fn is_fault(self) -> bool {
        matches!(
            self,
            PlanPart::Fault(_)
                | PlanPart::TriggeredFault(_)
                | PlanPart::MembershipChange(_)
                | PlanPart::Leaving(_)
                | PlanPart::FinalFault
        )
    }
}

/// A setting that makes a run harsher than it need be.
pub struct Setting {
    pub name: &'static str,
    /// Changes the setting to its mildest value.
    pub relax: fn(&mut Plan),
}

const fn setting(name: &'static str, relax: fn(&mut Plan)) -> Setting {
    Setting { name, relax }
}

pub const SETTINGS: &[Setting] = &[
    setting("slow or lossy links", |plan| plan.weather = Weather::FINE),
    setting("slow disks", |plan| plan.disk = Knobs::default()),
    setting("clocks that differ", |plan| plan.clocks.fill(Clock::TRUE)),
    setting("lost requests", |plan| plan.client_settings.loss_permille = 0),
    setting("large values", |plan| plan.large_permille = 0),
    setting("small log segments", |plan| plan.settings.segment_bytes = 64_000_000),
    setting("frequent checkpoints", |plan| {
        plan.settings.snapshot_count = 10_000;
        plan.settings.snapshot_catchup_entries = 10_000;
    }),
    setting("small messages", |plan| plan.settings.max_message_bytes = 512 * 1024),
    setting("few messages in flight", |plan| plan.settings.max_inflight_messages = 512),
    setting("pre-vote off", |plan| plan.settings.pre_vote = true),
    setting("fast failover", |plan| plan.settings.fast_failover = false),
    setting("an early first election", |plan| plan.settings.advance_first_election = false),
    setting("small batches to apply", |plan| plan.settings.max_apply_bytes = 16 << 20),
    setting("a limit for uncommitted entries", |plan| {
        plan.settings.max_uncommitted_bytes = UNBOUNDED_BYTES;
    }),
    setting("a small quota", |plan| plan.settings.quota_bytes = 0),
    setting("automatic compaction", |plan| plan.settings.auto_compaction = AutoCompaction::None),
    setting("small internal limits", |plan| {
        plan.settings.limits = Default::default();
        (plan.settings.compaction_batch, plan.settings.compaction_pause) = (COMPACTION_BATCH, Span::ZERO);
    }),
    setting("a burst of requests at the end", |plan| plan.burst = Burst::default()),
    setting("leases that are renewed late", |plan| plan.lease_keepers = 0),
    setting("a comparison with the reference model", |plan| plan.has_model = false),
    setting("a comparison with Raft's specification", |plan| plan.checks_raft_spec = false),
    setting("a client that tries requests without the right", |plan| plan.has_intruder = false),
    setting("a check for leaks", |plan| plan.checks_leaks = false),
    setting("accounting and fair queues", |plan| plan.accounts_calls = false),
    setting("a crowd of writers", |plan| plan.crowd = None),
    setting("an archive", |plan| plan.archive = None),
    setting("a store that is slow or fails", |plan| {
        plan.archive.iter_mut().for_each(|archive| archive.store = StoreFaults::NONE);
    }),
    setting("small values that leave the heap", |plan| plan.settings.memory = Memory::default()),
    setting("a memory limit", |plan| plan.settings.memory.budget = None),
    setting("learners that serve reads", |plan| plan.settings.learner_reads = false),
    setting("work that costs time", |plan| plan.record_ns.fill(0)),
    setting("heavy clients", |plan| plan.heavy = None),
    setting("the epilogue", |plan| plan.epilogue = None),
    setting("clients that cancel requests", |plan| plan.client_settings.cancels = false),
    setting("small queues and short timeouts of links", |plan| plan.links = None),
    setting("small disks", |plan| plan.settings.sizes.iter_mut().for_each(|size| size.disk_bytes = None)),
    setting("little memory", |plan| plan.settings.sizes.iter_mut().for_each(|size| size.memory_bytes = None)),
    setting("automatic promotion", |plan| plan.settings.promotes_learners = false),
    setting("client limits", |plan| plan.settings.client_limit = None),
    setting("a lasting fault", |plan| plan.lasting_fault = None),
    setting("lease IDs and lock keys that are used again", |plan| plan.has_stale_handles = false),
    setting("a storm that lasts until enough is judged", |plan| plan.answers_min = 0),
];

/// Everything that can be left out of a plan.
pub fn parts(plan: &Plan) -> Vec<PlanPart> {
    let mut parts: Vec<PlanPart> = (0..plan.clients)
        .filter(|client| !plan.idle_clients.contains(client))
        .map(PlanPart::Client)
        .collect();
    parts.extend((0..plan.lock_clients.len()).map(PlanPart::LockClient));
    parts.extend(plan.polls_status.then_some(PlanPart::StatusPoller));
    parts.extend((plan.users > 0).then_some(PlanPart::Users));
    parts.extend((0..plan.watchers.len()).map(PlanPart::Watcher));
    parts.extend((0..SETTINGS.len()).map(PlanPart::Setting).filter(|&part| without(plan, &[part]) != *plan));
    parts.extend((0..plan.faults.len()).map(PlanPart::Fault));
    parts.extend((0..plan.triggered_faults.len()).map(PlanPart::TriggeredFault));
    parts.extend((0..plan.membership_changes.len()).map(PlanPart::MembershipChange));
    parts.extend((0..plan.operations.len()).map(PlanPart::Operation));
    parts.extend(plan.permanent.leaving.iter().copied().map(PlanPart::Leaving));
    parts.extend((plan.permanent.final_fault != FinalFault::None).then_some(PlanPart::FinalFault));
    parts
}

/// The plan without some of its parts.
pub fn without(plan: &Plan, left_out: &[PlanPart]) -> Plan {
    let mut reduced = plan.clone();
    let is_kept = |part: PlanPart| !left_out.contains(&part);
    for &part in left_out {
        match part {
            PlanPart::Client(client) => reduced.idle_clients.push(client),
            PlanPart::StatusPoller => reduced.polls_status = false,
            PlanPart::Users => reduced.users = 0,
            PlanPart::Setting(i) => (SETTINGS[i].relax)(&mut reduced),
            PlanPart::Leaving(slot) => reduced.permanent.leaving.retain(|&other| other != slot),
            PlanPart::FinalFault => reduced.permanent.final_fault = FinalFault::None,
            PlanPart::LockClient(_)
            | PlanPart::Watcher(_)
            | PlanPart::Fault(_)
            | PlanPart::TriggeredFault(_)
            | PlanPart::MembershipChange(_)
            | PlanPart::Operation(_) => {}
        }
    }
    reduced.idle_clients.sort_unstable();
    retain(&mut reduced.lock_clients, |i| is_kept(PlanPart::LockClient(i)));
    retain(&mut reduced.watchers, |i| is_kept(PlanPart::Watcher(i)));
    retain(&mut reduced.operations, |i| is_kept(PlanPart::Operation(i)));
    retain(&mut reduced.faults, |i| is_kept(PlanPart::Fault(i)));
    retain(&mut reduced.triggered_faults, |i| is_kept(PlanPart::TriggeredFault(i)));
    retain(&mut reduced.membership_changes, |i| is_kept(PlanPart::MembershipChange(i)));
    reduced
}

fn retain<T>(list: &mut Vec<T>, is_kept: impl Fn(usize) -> bool) {
    let mut i = 0..;
    list.retain(|_| i.next().is_some_and(&is_kept));
}

/// Removes as many items as possible while `fails` holds for the rest, as in delta debugging: first all items, then
/// halves, quarters, and finally single items until none can be removed. Later items are tried first, because removing
/// them changes less of a run.
pub fn reduce<T: Clone>(mut items: Vec<T>, mut fails: impl FnMut(&[T]) -> bool) -> Vec<T> {
    let mut size = items.len();
    while size > 0 {
        let before = items.len();
        let mut end = before;
        while end > 0 {
            let from = end.saturating_sub(size);
            let rest: Vec<T> = items[..from].iter().chain(&items[end..]).cloned().collect();
            if fails(&rest) {
                items = rest;
            }
            end = from;
        }
        size = match size {
            1 if items.len() == before => 0,
            1 => 1,
            _ => size.div_ceil(2).min(items.len()),
        };
    }
    items
}

#[cfg(test)]
mod tests;
