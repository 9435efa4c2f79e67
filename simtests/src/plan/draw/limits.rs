//! Draws the members' internal limits. Small limits exercise batch boundaries that a short run never reaches with the
//! defaults.
use crate::plan::{Plan, limits::PlannedLimits};
use detcd_core::Span;
use detcd_runtime_sim::{Concern, Rng};

/// The name of a limit, and the least and greatest value that is drawn for it. The values are copies, so that a change of
/// `Limits` changes no plan.
type Drawn = (&'static str, usize, usize);

/// These limits share one generator, so reordering them changes plans.
const OF_VERSION_7: &[Drawn] = &[
    ("inbox", 4, 80),
    ("inputs_per_turn", 1, 20),
    ("requests_waiting", 4, 80),
    ("apply_gap", 1, 20),
    ("member_changes_waiting", 1, 20),
    ("lease_revocations", 1, 20),
    ("lease_checkpoints", 1, 20),
    ("leases_spread", 1, 20),
    ("compaction_hashes", 1, 10),
    ("compaction_slice", 1, 20),
    ("compactions_joined", 1, 20),
    ("upkeep", 2, 3),
    ("checkpoint_small_bytes", 1, 20),
    ("watch_hubs", 1, 2),
    ("watch_inbox", 4, 80),
    ("watch_inputs_per_turn", 1, 20),
    ("watch_slices", 1, 20),
    ("watch_slice_revisions", 1, 20),
    ("watch_slice_bytes", 1, 20),
    ("watch_unread_bytes", 1, 20),
    ("watch_unread_answers", 1, 16),
    ("range_first_pairs", 1, 10),
    ("range_slice_pairs", 1, 20),
    ("range_slice_bytes", 1, 20),
    ("hash_step", 1, 16),
    ("layout_step", 1, 20),
    ("steps", 1, 20),
    ("checkpoint_piece_bytes", 4096, 81920),
    ("checkpoint_pieces_synced", 1, 2),
    ("checkpoint_read_bytes", 4096, 81920),
    ("snapshots_sent", 1, 2),
    ("snapshot_piece_bytes", 1024, 20480),
    ("snapshot_pieces_ahead", 1, 2),
    ("snapshot_synced_bytes", 1, 20),
];

/// The limits of [`OF_VERSION_7`] that [`draw_basic`] leaves at their defaults.
const PACING: &[&str] = &["compaction_slice", "compactions_joined", "upkeep", "checkpoint_small_bytes"];

pub const OF_VERSION_10: &[Drawn] = &[
    ("apply_slice_records", 2, 40),
    ("read_inline_records", 2, 40),
    ("read_inline_bytes", 1, 20),
    ("pool_jobs", 1, 16),
    ("pool_jobs_waiting", 64, 1280),
    ("watch_fan_out_changes", 2, 40),
    ("lease_renewals_in_flight", 8, 160),
    ("lease_renewals_forwarded", 8, 160),
    ("lease_renewal_batches", 1, 4),
    ("lease_renewal_calls", 4, 80),
    ("watch_updates_waiting", 8, 160),
    ("watch_slices_cached", 1, 20),
    ("read_residency_checks", 1, 4),
    ("read_cost_samples", 1, 20),
    ("reads_after_cache_miss", 1, 20),
];

pub const OF_VERSION_13: &[Drawn] = &[
    ("spill_files", 2, 10),
    ("burst_wal_segments", 1, 2),
    ("burst_sample_timeouts", 1, 2),
    ("checkpoint_backoff_doublings", 1, 2),
    ("spill_backoff_timeouts", 1, 2),
    ("read_index_retry_ms", 200, 400),
    ("first_election_window_ms", 20, 400),
    ("lease_revoke_retry_ms", 50, 250),
    ("watch_cold_values", 1, 4),
    ("range_buffered_slices", 1, 4),
    ("lease_forward_retry_ms", 10, 20),
    ("version_poll_ms", 500, 1000),
    ("pressure_transfer_timeouts", 5, 10),
    ("snapshot_piece_timeout_ms", 1000, 2000),
    ("snapshot_install_timeout_ms", 2000, 4000),
    ("snapshot_resume_timeout_ms", 5, 100),
    ("snapshot_partial_ttl_ms", 20, 400),
    ("job_slice_us", 10, 200),
    ("slow_read_us", 1, 20),
    ("backup_buffered_blobs", 1, 2),
    ("full_copy_attempts", 2, 4),
    ("full_copy_backoff_intervals", 1, 5),
    ("archive_clock_tolerance_ms", 50, 1000),
    ("watch_unit_bytes", 16, 64),
];

pub const OF_VERSION_14: &[Drawn] = &[
    ("load_tick_ms", 100, 200),
    ("load_flows", 16, 32),
    ("overload_us", 200, 400),
    ("write_window_us", 50, 100),
];

pub const OF_VERSION_15: &[Drawn] = &[("revocation_gaps", 2, 2)];

pub fn draw_basic(plan: &mut Plan) {
    draw_in_order(plan, PACING, &[0, 1, 3]);
}

pub fn draw_with_pacing(plan: &mut Plan) {
    draw_in_order(plan, &[], &[0, 1, 3, 50]);
}

fn draw_in_order(plan: &mut Plan, skipped: &[&str], compaction_pauses_ms: &[u64]) {
    let rng = &mut Rng::split(plan.seed, Concern::Plan, 30);
    let permille = small_permille(rng);
    plan.settings.limits = PlannedLimits::default();
    for &drawn in OF_VERSION_7.iter().filter(|(name, ..)| !skipped.contains(name)) {
        draw(&mut plan.settings.limits, drawn, permille, rng);
    }
    if rng.permille(permille) {
        plan.settings.compaction_batch = *rng.pick(&[1, 3, 20]);
        // Without a pause, a compaction takes no simulated time, and nothing can happen in between.
        plan.settings.compaction_pause = Span::millis(*rng.pick(compaction_pauses_ms));
    }
}

/// Draws each limit from a dedicated generator, so that adding a limit does not change the other limits.
pub fn draw_by_name(plan: &mut Plan, limits: &[Drawn]) {
    let permille = small_permille(&mut Rng::named(plan.seed, Concern::Plan, "small limits"));
    for &drawn in limits {
        draw(&mut plan.settings.limits, drawn, permille, &mut Rng::named(plan.seed, Concern::Plan, drawn.0));
    }
}

/// Thousandths of the limits that are small: none in some seeds, nearly all in others.
fn small_permille(rng: &mut Rng) -> u64 {
    *rng.pick(&[0, 100, 400, 900])
}

fn draw(limits: &mut PlannedLimits, (name, least, greatest): Drawn, permille: u64, rng: &mut Rng) {
    let times = *rng.pick(&[1, 1, 2, 5, 20]);
    if rng.permille(permille) {
        limits.set(name, (least * times).min(greatest));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::profile::Profile;
    use detcd_core::Limits;

    #[test]
    fn every_limit_is_small_in_some_plans_and_usual_in_others_and_survives_saving() {
        let plans: Vec<Plan> = (0..300).map(|seed| Profile::All.plan(seed)).collect();
        // A new limit fails here until a new version draws it.
        for limit in Limits::ALL {
            let is_small =
                |plan: &&Plan| plan.settings.limits.non_default().any(|(small, _)| small.name == limit.name);
            let small = plans.iter().filter(is_small).count();
            assert!((15..270).contains(&small), "{} is small in {small} of 300 plans", limit.name);
        }
        for plan in plans {
            assert_eq!(plan.check(), Ok(()));
            let text = serde_json::to_string(&plan).expect("a plan is plain data");
            assert_eq!(serde_json::from_str::<Plan>(&text).expect("it was written here"), plan);
        }
    }

    #[test]
    fn a_plan_with_a_limit_that_is_too_small_is_rejected() {
        let mut plan = Profile::Swarm.plan(1);
        plan.settings.limits.requests.inputs_per_turn = 0;
        assert!(plan.check().is_err_and(|why| why.contains("inputs_per_turn")));
    }
}
