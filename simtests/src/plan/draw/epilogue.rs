//! Draws what happens after the final checks.
use crate::plan::{Plan, epilogue::Epilogue};
use detcd_runtime_sim::{Concern, Rng};

const PERMILLE: u64 = 250;

pub fn add_to_some(plan: &mut Plan) {
    let rng = &mut Rng::named(plan.seed, Concern::Plan, "epilogue");
    let drawn = [Epilogue::OneLostVolume, Epilogue::TwoLostVolumes, Epilogue::CopiedBackend][rng.index(3)];
    plan.epilogue = Some(drawn).filter(|drawn| rng.permille(PERMILLE) && drawn.fits(plan));
}
