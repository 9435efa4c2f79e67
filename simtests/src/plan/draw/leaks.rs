//! Draws the check for leaks, and crowds of writers.
use crate::plan::{
    Plan,
    crowd::{Aim, Crowd},
};
use detcd_core::Span;
use detcd_runtime_sim::{Concern, Rng};

/// Thousandths of the seeds that end with a check for leaks.
const LEAKS_PERMILLE: u64 = 333;
/// Thousandths of the suitable seeds that get each kind of crowd.
const LONG_TAIL_PERMILLE: u64 = 50;
const COMPACTION_PERMILLE: u64 = 30;

pub fn add(plan: &mut Plan) {
    plan.checks_leaks = Rng::split(plan.seed, Concern::Plan, 360).permille(LEAKS_PERMILLE);
    // A small quota has no room for a wave.
    if plan.settings.quota_bytes == 0 {
        add_crowd(plan, &mut Rng::split(plan.seed, Concern::Plan, 361));
    }
}

fn add_crowd(plan: &mut Plan, rng: &mut Rng) {
    let settings = &mut plan.settings;
    // A member that falls behind the compacted log gets a snapshot instead of entries.
    let keeps_log = settings.snapshot_count.max(settings.snapshot_catchup_entries) >= 1_000;
    if rng.permille(LONG_TAIL_PERMILLE) && keeps_log && settings.members >= 3 {
        let at_ns = rng.between(plan.storm_ns / 5, plan.storm_ns / 3);
        plan.crowd = Some(Crowd { at_ns, writers: *rng.pick(&[30, 100, 200]), aim: Aim::LongTail });
    } else if rng.permille(COMPACTION_PERMILLE) {
        // The batches alone would need longer than the waves.
        (settings.compaction_batch, settings.compaction_pause) = (3, Span::millis(30));
        let at_ns = 2 * settings.election.as_nanos() + rng.below(plan.storm_ns / 8);
        plan.crowd = Some(Crowd { at_ns, writers: 64, aim: Aim::Compaction });
    }
}
