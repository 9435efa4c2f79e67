//! Draws learners that serve reads.
use super::profiles;
use crate::plan::{
    Plan,
    membership::{MembershipChange, PlannedChange},
};
use detcd_runtime_sim::{Concern, Rng};

/// Thousandths of the seeds with membership changes whose learners serve reads.
const READS_PERMILLE: u64 = 500;

pub fn let_some_read(plan: &mut Plan) {
    let is_drawn = Rng::split(plan.seed, Concern::Plan, 410).permille(READS_PERMILLE);
    plan.settings.learner_reads |= is_drawn && plan.settings.spares > 0;
}

/// Three voters, and two learners that join immediately and serve reads. Few other changes follow.
pub fn add_two(plan: &mut Plan, rng: &mut Rng) {
    let settings = &mut plan.settings;
    (settings.members, settings.spares, settings.strict_reconfig) = (3, 2, false);
    settings.learner_reads = true;
    // The learners join in the first part of the storm.
    plan.storm_ns += plan.storm_ns / 2;
    profiles::draw_for_machines(plan, rng);
    let mut changes = vec![(0, MembershipChange::Add { learner: true }); 2];
    if rng.permille(400) {
        let later = [
            MembershipChange::Promote,
            MembershipChange::Remove { leader: rng.coin() },
            MembershipChange::Rejoin,
        ];
        changes.push((rng.between(plan.storm_ns / 2, plan.storm_ns - 1), *rng.pick(&later)));
    }
    let planned = |(at_ns, membership_change)| PlannedChange { at_ns, membership_change, choice: rng.u64() };
    plan.membership_changes = changes.into_iter().map(planned).collect();
}
