//! Draws membership changes that must be refused, into plans that change their members.
use crate::plan::{
    Plan,
    faults::{Fault, FaultKind, FinalFault},
    membership::{MembershipChange, PlannedChange},
};
use detcd_runtime_sim::{Concern, Rng};

/// Thousandths of the plans with membership changes.
const PERMILLE: u64 = 500;

/// The strict reconfiguration check counts only connections at least this old. Most storms are shorter.
const HEALTHY_AFTER_NS: u64 = 5_000_000_000;

pub fn add(plan: &mut Plan) {
    let rng = &mut Rng::split(plan.seed, Concern::Plan, 340);
    if plan.membership_changes.is_empty() || !rng.permille(PERMILLE) {
        return;
    }
    plan.settings.strict_reconfig = rng.permille(800);
    // A change that was not refused may still be in flight, and then a quorum needs every voter.
    plan.permanent.final_fault = FinalFault::None;
    let aged_ns = plan.storm_ns / 10;
    if plan.settings.strict_reconfig {
        for member in 0..plan.settings.members {
            let kind = FaultKind::StepForward { member, by_ns: HEALTHY_AFTER_NS };
            plan.faults.push(Fault { at_ns: aged_ns, lasting_ns: 1, kind });
        }
        plan.faults.sort_by_key(|fault| fault.at_ns);
    }
    // The operator works sequentially, and retries refused ordinary changes. Schedule the unsafe changes early, so that
    // it reaches them.
    let mut steps = Vec::new();
    for _ in 0..rng.between(2, 4) {
        let weights = if plan.settings.strict_reconfig { [4, 3, 1, 3, 2] } else { [0, 0, 0, 3, 2] };
        let membership_change = match rng.weighted(&weights) {
            0 => MembershipChange::RemoveWhileDown,
            1 => MembershipChange::AddWhileDown,
            2 => MembershipChange::AddBeforeStart,
            3 => MembershipChange::PromoteLagging,
            _ => MembershipChange::Impossible,
        };
        let at_ns = aged_ns + 1 + rng.below(plan.storm_ns / 3);
        steps.push(PlannedChange { at_ns, membership_change, choice: rng.u64() });
    }
    plan.membership_changes.extend(steps);
    plan.membership_changes.sort_by_key(|step| step.at_ns);
}
