//! Adds an intruder and the reference model to most plans with users.
use crate::plan::Plan;
use detcd_runtime_sim::{Concern, Rng};
use detcd_testkit::origin::plan::Origin;

pub fn add(plan: &mut Plan) {
    let rng = &mut Rng::split(plan.seed, Concern::Plan, 320);
    let had_users = match plan.origin {
        Origin::New => false,
        Origin::Restored { past, .. } | Origin::Imported { past } => past.has_users,
    };
    if plan.users > 0 || had_users {
        plan.has_model = rng.permille(800);
    }
    if plan.users > 0 && rng.permille(800) {
        plan.has_intruder = true;
        // The intruder takes the place of a user, so that the run costs about the same.
        plan.users -= 1;
    }
}
