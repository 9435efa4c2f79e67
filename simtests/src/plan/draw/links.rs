//! Draws the settings of the members' transport.
use crate::plan::{Plan, links::TightLinks};
use detcd_runtime_sim::{Concern, Rng};

const PERMILLE: u64 = 400;

/// Heavy plans keep the defaults: they allow no election, and their threads are busy for longer than these timeouts.
pub fn tighten_some(plan: &mut Plan) {
    let rng = &mut Rng::named(plan.seed, Concern::Plan, "links");
    let drawn = TightLinks {
        stream_queue: *rng.pick(&[1, 4, 32]),
        post_queue: *rng.pick(&[1, 4, 64]),
        posts: *rng.pick(&[1, 2, 4]),
        timeout_ms: *rng.pick(&[200, 400, 1_000]),
        interval_ms: *rng.pick(&[20, 100]),
    };
    let fits = plan.settings.slots() > 1 && plan.heavy.is_none();
    plan.links = (rng.permille(PERMILLE) && fits).then_some(drawn);
}
