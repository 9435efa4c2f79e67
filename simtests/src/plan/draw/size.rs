//! Makes most runs of the default profile small. Bugs show in the moments after a fault, so a short run with the same
//! faults finds them for less CPU time.
use crate::plan::{Plan, auto_compaction::AutoCompaction};
use detcd_core::Span;
use detcd_runtime_sim::{Concern, Latency, Rng};

/// Thousandths of the seeds that keep their full size, for bugs that need long logs or many concurrent requests.
const FULL_PERMILLE: u64 = 40;

fn is_full(plan: &Plan) -> bool {
    Rng::split(plan.seed, Concern::Plan, 222).permille(FULL_PERMILLE)
}

/// Shortens the storm. Faults are drawn afterwards, for the shorter one.
pub fn shorten(plan: &mut Plan) {
    if is_full(plan) {
        return;
    }
    let rng = &mut Rng::split(plan.seed, Concern::Plan, 220);
    // Short election timeouts make requests overlap more. But TTLs are whole seconds, so each lease then costs hundreds
    // of heartbeats.
    let election_ms = [60, 100, 250, 500][rng.weighted(&[1, 4, 5, 1])];
    let before_ms = plan.settings.election.as_millis();
    plan.settings.election = Span::millis(election_ms);
    // etcd demands at least five heartbeats for each election timeout.
    plan.settings.heartbeat = Span::millis(election_ms / 5);
    plan.client_settings.timeout_ns = plan.client_settings.timeout_ns / before_ms * election_ms;
    resize_storm(plan, (election_ms * rng.between(10, 20)).clamp(1_000, 6_000));
}

/// Shortens the storm by another 30 %, to leave CPU time for the scenarios.
pub fn shorten_further(plan: &mut Plan) {
    if !is_full(plan) {
        resize_storm(plan, plan.storm_ns / 1_000_000 * 7 / 10);
    }
}

fn resize_storm(plan: &mut Plan, storm_ms: u64) {
    for watcher in &mut plan.watchers {
        watcher.after_ns = watcher.after_ns / (plan.storm_ns / 1_000_000) * storm_ms;
    }
    plan.storm_ns = storm_ms * 1_000_000;
}

/// Gives all clients one budget of requests, once their number and the length of the storm are known.
pub fn thin_load(plan: &mut Plan) {
    if is_full(plan) {
        return;
    }
    let rng = &mut Rng::split(plan.seed, Concern::Plan, 223);
    // A request costs more with more members, and with a checkpoint after every few entries.
    let learners = if plan.settings.learner_reads { plan.settings.spares } else { 0 };
    let cost = ((plan.settings.members + learners) as u64 + 1).max(3)
        * if plan.settings.snapshot_count < 10 { 2 } else { 1 };
    // A quota must fill, whatever a request costs.
    let cost = if plan.settings.quota_bytes > 0 { 3 } else { cost };
    let requests = rng.between(120, 420) * 4 / cost;
    let pause_us = plan.storm_ns / 1_000 * u64::from(plan.clients) / requests;
    plan.client_settings.think = Latency::new(100, 2 * pause_us, 50, 50_000);
    if let AutoCompaction::Period { ns } = &mut plan.settings.auto_compaction {
        // The history of one period must be able to fill the quota.
        *ns = (*ns).max(plan.storm_ns * rng.between(60, 250) / requests).min(plan.storm_ns);
    }
}

/// Makes checkpoints and spills rarer in most runs with long logs: hundreds in one run add cost but no coverage.
pub fn thin_checkpoints(plan: &mut Plan) {
    let has_many_writers = plan.burst.requests > 0 || plan.crowd.is_some() || plan.heavy.is_some();
    let has_long_log = is_full(plan) || has_many_writers || plan.lease_keepers > 0 || plan.users > 0;
    if !has_long_log || !Rng::named(plan.seed, Concern::Plan, "fewer checkpoints").permille(850) {
        return;
    }
    plan.settings.snapshot_count = plan.settings.snapshot_count.max(40);
    if let Some(budget) = &mut plan.settings.memory.budget {
        budget.hot_bytes = 100_000;
    }
}

/// Delays the faults of most runs with users. Otherwise a short storm can end before authentication is enabled.
pub fn make_room_for_users(plan: &mut Plan) {
    if plan.users == 0 || !Rng::split(plan.seed, Concern::Plan, 224).permille(700) {
        return;
    }
    let calm_ns = 2 * plan.settings.election.as_nanos() + 200_000_000;
    plan.storm_ns += calm_ns;
    plan.faults.iter_mut().for_each(|fault| fault.at_ns += calm_ns);
    plan.triggered_faults.iter_mut().for_each(|fault| fault.armed_at_ns += calm_ns);
    plan.membership_changes.iter_mut().for_each(|change| change.at_ns += calm_ns);
}
