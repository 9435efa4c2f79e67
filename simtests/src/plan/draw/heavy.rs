//! Draws the simulated CPU cost of work, and heavy clients.
//!
//! A plan with heavy clients either keeps its faults and gets a mix of all loads, or is replaced by a fault-free plan
//! with a single load. The cost per record is then the highest that a correct cluster tolerates under that load.
use super::swarm;
use crate::plan::{
    Plan, UNBOUNDED_BYTES,
    auto_compaction::AutoCompaction,
    heavy::{Heavy, Load, PREFIX, PREFIX_END, SLICE_MAX},
    profile::Profile,
    watch::{Start, WatchOptions},
};
use detcd_core::{Limits, Span};
use detcd_runtime_sim::{Concern, Latency, Rng, disk::Knobs, links::Weather};

/// Thousandths of the seeds whose work costs about as much as on a slow machine.
const COST_PERMILLE: u64 = 150;
/// Thousandths of the seeds with heavy clients.
const HEAVY_PERMILLE: u64 = 100;
/// Thousandths of the heavy seeds that keep their faults, where possible.
const FAULTS_PERMILLE: u64 = 400;

/// The election timeout of plans without faults. It is the longest that allows leases of one second.
const ELECTION: Span = Span::millis(500);
/// With this cost, deleting 50 keys takes most of an election timeout, as deleting 300,000 does in production.
const HIGH_RECORD_NS: u64 = 1_500_000;

pub fn add_cost_to_some(plan: &mut Plan) {
    let rng = &mut Rng::named(plan.seed, Concern::Plan, "cost of work");
    if rng.permille(COST_PERMILLE) {
        set_cost(plan, *rng.pick(&[2_000, 10_000, 40_000]), rng);
        plan.client_settings.cancels = rng.coin();
    }
}

/// Machines differ in speed, so that a follower can apply an entry before its leader does.
fn set_cost(plan: &mut Plan, record_ns: u64, rng: &mut Rng) {
    plan.record_ns = (0..plan.settings.slots()).map(|_| rng.between(record_ns * 2 / 3, record_ns)).collect();
    // Each batch of revocations takes a turn. With tiny batches, slow turns would delay a lease's expiry without bound.
    plan.settings.limits.leases.revocations = Limits::default().leases.revocations;
}

pub fn add_to_some(plan: &mut Plan, profile: Profile) {
    let rng = &mut Rng::named(plan.seed, Concern::Plan, "heavy clients");
    if !rng.permille(HEAVY_PERMILLE) && profile != Profile::Heavy {
        return;
    }
    // A small quota has no room for the keys, and a crowd needs the leader for itself.
    let settings = &plan.settings;
    let has_room =
        settings.quota_bytes == 0 && settings.auto_compaction == AutoCompaction::None && plan.crowd.is_none();
    if rng.permille(FAULTS_PERMILLE) && has_room {
        add_mixed_load(plan, rng);
    } else if matches!(profile, Profile::All | Profile::Heavy) {
        *plan = fault_free(plan, rng);
        add_single_load(plan, rng);
    }
}

pub fn add_mixed_load(plan: &mut Plan, rng: &mut Rng) {
    let (keys, leases) = (*rng.pick(&[16, 32, 48]), *rng.pick(&[1, 4, 12]));
    plan.heavy = Some(Heavy { load: Load::Mixed, keys, leases, ttl: 1 });
    plan.client_settings.cancels = rng.coin();
    let records_per_election = *rng.pick(&[1_000, 3_000, 10_000]);
    set_cost(plan, plan.settings.election.as_nanos() / records_per_election, rng);
    shrink_slices(plan, rng);
    let watchers = *rng.pick(&[0, 1, 4]);
    add_watchers(plan, watchers, rng);
}

/// A plan with a few light clients, no faults, and no slow links or disks.
pub fn fault_free(drawn: &Plan, rng: &mut Rng) -> Plan {
    let mut plan = swarm::draw(drawn.seed, Profile::All);
    (plan.has_model, plan.checks_raft_spec) = (drawn.has_model, drawn.checks_raft_spec);
    (plan.checks_leaks, plan.polls_status) = (drawn.checks_leaks, drawn.polls_status);
    let settings = &mut plan.settings;
    settings.members = if rng.permille(150) { 5 } else { 3 };
    (settings.election, settings.heartbeat) = (ELECTION, Span::millis(100));
    settings.advance_first_election = true;
    (settings.max_message_bytes, settings.max_inflight_messages) = (512 * 1024, 512);
    (settings.max_apply_bytes, settings.max_uncommitted_bytes) = (16 << 20, UNBOUNDED_BYTES);
    settings.snapshot_count = *rng.pick(&[15, 10_000]);
    settings.memory.cold_from_bytes = *rng.pick(&[0, settings.memory.cold_from_bytes]);
    plan.clocks = swarm::clocks(rng, settings.members, 100);
    (plan.weather, plan.disk) = (Weather::FINE, Knobs::default());
    (plan.watchers, plan.lock_clients) = (Vec::new(), Vec::new());
    (plan.clients, plan.large_permille) = (1, 0);
    // The workload's use of leases includes leadership transfers.
    plan.mix.lease = 0;
    plan.mix.draw_api(rng);
    let client = &mut plan.client_settings;
    (client.loss_permille, client.timeout_ns, client.cancels) = (0, 8 * ELECTION.as_nanos(), true);
    client.think = Latency::new(20_000, 300_000, 0, 0);
    shrink_slices(&mut plan, rng);
    plan
}

pub fn add_single_load(plan: &mut Plan, rng: &mut Rng) {
    // Columns: load, keys, leases, their TTL, cost per record, and storm length in milliseconds.
    let (load, keys, leases, ttl, record_ns, storm_ms) = *rng.pick(&[
        (Load::Reads, 256, 2, 1, HIGH_RECORD_NS, 6_000),
        (Load::AbandonedReads, 64, 2, 1, HIGH_RECORD_NS, 3_000),
        // A volley occupies the serving thread for seconds, and renewals wait there.
        (Load::Volleys, 16, 2, 5, HIGH_RECORD_NS, 3_000),
        // The entry takes longer to apply than the leases live.
        (Load::Deletes, 320, 2, 1, HIGH_RECORD_NS, 6_000),
        // With watchers, which share the serving thread with the renewals.
        (Load::Deletes, 128, 2, 1, HIGH_RECORD_NS / 10, 2_000),
        (Load::Revocations, 48, 2, 1, HIGH_RECORD_NS, 3_000),
        (Load::Renewals, 0, 48, 1, HIGH_RECORD_NS / 20, 3_500),
        (Load::HungLeader, 0, 2, 1, HIGH_RECORD_NS, 6_000),
    ]);
    plan.heavy = Some(Heavy { load, keys, leases, ttl });
    plan.storm_ns = storm_ms * 1_000_000;
    set_cost(plan, record_ns, rng);
    match load {
        Load::Deletes if record_ns < HIGH_RECORD_NS => add_watchers(plan, 8, rng),
        // With one round trip for each lease, a round of renewals would take longer than the leases live.
        Load::Renewals => plan.weather.latency = Latency::new(15_000, 5_000, 0, 0),
        _ => {}
    }
}

/// Makes each slice of work much smaller than the heavy client's key set, to expose requests that are not sliced.
fn shrink_slices(plan: &mut Plan, rng: &mut Rng) {
    let settings = &mut plan.settings;
    let limits = &mut *settings.limits;
    for slice in [
        &mut limits.store.apply_slice_records,
        &mut limits.store.compaction_slice,
        &mut limits.reads.inline_records,
        &mut limits.reads.cost_samples,
        &mut limits.reads.slice_pairs,
        &mut limits.reads.first_pairs,
        &mut limits.watch.fan_out_changes,
        &mut limits.pool.hash_step,
        &mut limits.pool.layout_step,
        &mut settings.watch_slice_changes,
        &mut settings.relocation_batch,
    ] {
        *slice = rng.between(2, SLICE_MAX as u64) as usize;
    }
    (limits.watch.slices, limits.pool.steps) = (1, 1);
}

/// Watchers of the heavy client's keys. Half of them begin late, from the first revision.
fn add_watchers(plan: &mut Plan, count: usize, rng: &mut Rng) {
    for _ in 0..count {
        let is_late = rng.coin();
        plan.watchers.push(WatchOptions {
            key: PREFIX.to_vec(),
            range_end: PREFIX_END.to_vec(),
            prev_kv: rng.coin(),
            start: if is_late { Start::Past(i64::MAX) } else { Start::Now },
            after_ns: if is_late { rng.below(plan.storm_ns) } else { 0 },
            fragment: rng.coin(),
            joins: rng.coin(),
            ..WatchOptions::default()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_with_a_single_load_are_fault_free_until_their_slices_grow() {
        for seed in 0..200 {
            let mut plan = Profile::Heavy.plan(seed);
            assert_eq!(plan.check(), Ok(()));
            let load = plan.heavy.expect("every plan of this profile has heavy clients").load;
            assert_eq!(plan.is_fault_free(), load != Load::Mixed, "seed {seed}");
            *plan.settings.limits = Limits::default();
            assert!(!plan.is_fault_free());
        }
    }
}
