//! Draws the members' internal limits: small ones reach the ends of batches that large ones never fill.
use crate::plan::Plan;
use detcd_core::{Limits, Span};
use detcd_runtime_sim::Rng;

/// Limits that would change the plans of existing seeds. Only profiles without `Profile::keeps_meaning` draw them.
const YOUNGER: [&str; 4] = ["compaction_slice", "compactions_joined", "upkeep", "checkpoint_small_bytes"];

/// Draws small limits: none in some seeds, nearly all in others.
pub fn draw(plan: &mut Plan, keeps_meaning: bool, rng: &mut Rng) {
    let permille = *rng.pick(&[0, 100, 400, 900]);
    let mut limits = Limits::default();
    for limit in Limits::ALL.iter().filter(|limit| !keeps_meaning || !YOUNGER.contains(&limit.name)) {
        let times = *rng.pick(&[1, 1, 2, 5, 20]);
        if rng.permille(permille) {
            *(limit.of)(&mut limits) = (limit.least * times).min(limit.default);
        }
    }
    plan.settings.limits = limits;
    if rng.permille(permille) {
        plan.settings.compaction_batch = *rng.pick(&[1, 3, 20]);
        // Without a pause, a compaction takes no simulated time, and nothing can happen in between.
        let pauses: &[u64] = if keeps_meaning { &[0, 1, 3] } else { &[0, 1, 3, 50] };
        plan.settings.compaction_pause = Span::millis(*rng.pick(pauses));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::profile::Profile;
    use detcd_core::SeededBugs;

    #[test]
    fn every_limit_is_small_in_some_plans_and_usual_in_others_and_survives_saving() {
        let plans = |profile: Profile| -> Vec<Plan> {
            (0..300).map(|seed| profile.plan(seed, SeededBugs::NONE)).collect()
        };
        let (swarm, space) = (plans(Profile::Swarm), plans(Profile::Space));
        for limit in Limits::ALL {
            let plans = if YOUNGER.contains(&limit.name) { &space } else { &swarm };
            let is_small =
                |plan: &&Plan| plan.settings.limits.changed().any(|(small, _)| small.name == limit.name);
            let small = plans.iter().filter(is_small).count();
            assert!((15..270).contains(&small), "{} is small in {small} of 300 plans", limit.name);
        }
        for plan in swarm.into_iter().chain(space) {
            assert_eq!(plan.check(), Ok(()));
            let text = serde_json::to_string(&plan).expect("a plan is plain data");
            assert_eq!(serde_json::from_str::<Plan>(&text).expect("it was written here"), plan);
        }
    }

    #[test]
    fn a_plan_with_a_limit_that_is_too_small_is_rejected() {
        let mut plan = Profile::Swarm.plan(1, SeededBugs::NONE);
        plan.settings.limits.inputs_per_turn = 0;
        assert!(plan.check().is_err_and(|why| why.contains("inputs_per_turn")));
    }
}
