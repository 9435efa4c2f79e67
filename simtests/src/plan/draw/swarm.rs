//! The plan that every profile starts from: each seed draws its own size, settings, workload and subset of faults.
use super::{Scale, faults, permanent, triggered};
use crate::plan::{
    Plan, UNBOUNDED_BYTES,
    auto_compaction::AutoCompaction,
    branch::Branches,
    burst::Burst,
    clients::{ClientSettings, Contest},
    faults::{Action, Moment, PermanentFailures},
    memory::Memory,
    mix::Mix,
    profile::Profile,
    settings::{COMPACTION_BATCH, LOG_MEMORY_BYTES, RELOCATION_BATCH, Settings},
    watch::WatchOptions,
};
use detcd_core::{SeededBugs, Span};
use detcd_runtime_sim::{Concern, Latency, Rng, clock::Clock, disk::Knobs, links::Weather};
use detcd_testkit::origin::plan::Origin;

/// More entries than any run has.
const UNBOUNDED_ENTRIES: u64 = 1 << 32;

/// The size, settings and workload. [`complete`] adds what depends on the length of the storm.
pub fn draw(seed: u64, profile: Profile) -> Plan {
    let rng = &mut Rng::new(seed, Concern::Plan);
    let settings = settings(rng, profile);
    let election_ms = settings.election.as_millis();
    let storm_ns = storm_ms(rng, profile, election_ms) * 1_000_000;
    // Seeds depend on the order of the fields that draw from `rng`.
    Plan {
        seed,
        settings,
        storm_ns,
        clients: [1, 2, 3, 5, 12][rng.weighted(&[2, 3, 3, 3, 1])],
        keys: *rng.pick(&[1, 2, 3, 5, 8]),
        large_permille: *rng.pick(&[0, 0, 50, 300]),
        mix: Mix::draw(rng),
        client_settings: client_settings(rng, election_ms, storm_ns),
        weather: weather(rng),
        disk: disk(rng),
        watchers: watchers(rng, storm_ns),
        lock_clients: lock_clients(&mut Rng::split(seed, Concern::Plan, 1)),
        clocks: Vec::new(),
        idle_clients: Vec::new(),
        services: false,
        polls_status: false,
        users: 0,
        has_intruder: false,
        faults: Vec::new(),
        triggered_faults: Vec::new(),
        permanent: PermanentFailures::default(),
        membership_changes: Vec::new(),
        origin: Origin::New,
        has_model: false,
        lease_keepers: 0,
        burst: Burst::default(),
        checks_raft_spec: false,
        branches: Branches::NONE,
        checks_leaks: false,
        crowd: None,
        archive: None,
        record_ns: Vec::new(),
        heavy: None,
        epilogue: None,
        links: None,
        accounts_calls: false,
        answers_min: 0,
        operations: Vec::new(),
        lasting_fault: None,
        has_stale_handles: false,
        has_full_grammar: false,
        may_overfill: false,
        checks_rest: false,
    }
}

/// Adds clocks, faults, and the settings of leases, checkpoints and monitoring.
pub fn complete(plan: &mut Plan) {
    let rng = &mut Rng::new(plan.seed, Concern::Clocks);
    let drift_max = *rng.pick(&[0, 100, 50_000]);
    plan.clocks = clocks(rng, plan.settings.members, drift_max);
    add_lease_settings(plan);
    add_faults(plan);
    add_checkpoints(plan);
    add_monitoring(plan);
}

fn settings(rng: &mut Rng, profile: Profile) -> Settings {
    // A short election timeout makes a run quick: most durations are multiples of it.
    let (members_max, election_ms_max) = if profile == Profile::Quick { (3, 100) } else { (5, u64::MAX) };
    let members = [1, 3, 5][rng.weighted(&[15, 60, 25])].min(members_max);
    let election_ms = (*rng.pick(&[60, 100, 250, 1000])).min(election_ms_max);
    Settings {
        members,
        spares: 0,
        strict_reconfig: true,
        heartbeat: Span::millis((election_ms / 10).max(10)),
        election: Span::millis(election_ms),
        pre_vote: rng.coin(),
        advance_first_election: false,
        segment_bytes: *rng.pick(&[2_000, 8_000, 64_000_000]),
        snapshot_count: 10_000,
        snapshot_catchup_entries: UNBOUNDED_ENTRIES,
        max_message_bytes: *rng.pick(&[300, 4_096, 512 * 1024]),
        max_inflight_messages: *rng.pick(&[2, 16, 512]),
        max_apply_bytes: *rng.pick(&[100, 2_000, 16 << 20]),
        // Not less than the largest request, which would always be rejected.
        max_uncommitted_bytes: *rng.pick(&[20_000, 100_000, UNBOUNDED_BYTES]),
        watch_progress: *rng.pick(&[Span::millis(100), Span::millis(500), Span::secs(600)]),
        watch_slice_changes: *rng.pick(&[1, 20, 10_000]),
        watch_replies_max: *rng.pick(&[2, 16, 128]),
        watch_fragment_bytes: *rng.pick(&[150, 1_000, 2_000_000]),
        lease_checkpoint: Span::secs(300),
        quota_bytes: 0,
        auto_compaction: AutoCompaction::None,
        corrupt_check_ms: 0,
        learners_max: 2,
        learner_reads: false,
        fast_failover: false,
        promotes_learners: false,
        memory: Memory::default(),
        relocation_batch: RELOCATION_BATCH,
        log_memory_bytes: LOG_MEMORY_BYTES,
        compaction_batch: COMPACTION_BATCH,
        compaction_pause: Span::ZERO,
        limits: Default::default(),
        sizes: Vec::new(),
        client_limit: None,
        bugs: SeededBugs::NONE,
    }
}

/// Slow clusters get as many faults and requests per election timeout as fast ones.
fn storm_ms(rng: &mut Rng, profile: Profile, election_ms: u64) -> u64 {
    let drawn = (election_ms * rng.between(12, 30)).clamp(1_500, 12_000);
    if profile == Profile::Quick { (drawn / 3).max(700) } else { drawn }
}

fn client_settings(rng: &mut Rng, election_ms: u64, storm_ns: u64) -> ClientSettings {
    ClientSettings {
        link: Latency::new(50, 300, 10, 10_000),
        loss_permille: *rng.pick(&[0, 0, 10, 50]),
        // With short timeouts, abandoned writes pile up at a partitioned leader.
        timeout_ns: election_ms * *rng.pick(&[250, 1_000, 2_000, 4_000, 8_000]) * 1_000,
        think: Latency::new(100, storm_ns / 1000 / rng.between(50, 250), 50, 50_000),
        stay_permille: *rng.pick(&[0, 300, 900]),
        speed_spread_permille: *rng.pick(&[0, 0, 100, 700]),
        cancels: false,
        wave_ns: 0,
    }
}

fn weather(rng: &mut Rng) -> Weather {
    Weather {
        latency: *rng.pick(&[
            Latency::new(80, 400, 10, 5_000),
            Latency::new(500, 3_000, 20, 20_000),
            Latency::new(100, 200, 100, 10_000),
        ]),
        loss_permille: *rng.pick(&[0, 0, 5, 30]),
        repeat_permille: *rng.pick(&[0, 0, 20, 300]),
        in_order: rng.permille(700),
    }
}

fn disk(rng: &mut Rng) -> Knobs {
    Knobs {
        sync: *rng.pick(&[
            Latency::new(150, 1_500, 15, 40_000),
            Latency::new(50, 100, 5, 5_000),
            Latency::new(2_000, 6_000, 50, 60_000),
        ]),
        ..Knobs::default()
    }
}

fn watchers(rng: &mut Rng, storm_ns: u64) -> Vec<WatchOptions> {
    let count = [0, 1, 2, 4, 8][rng.weighted(&[2, 3, 3, 2, 1])];
    (0..count).map(|_| WatchOptions::draw(rng, storm_ns)).collect()
}

fn lock_clients(rng: &mut Rng) -> Vec<Contest> {
    let contest = if rng.coin() { Contest::Lock } else { Contest::Election };
    vec![contest; [0, 2, 3, 5][rng.weighted(&[14, 2, 3, 1])]]
}

/// Clocks that drift by up to `drift_max` parts per million, either way.
pub fn clocks(rng: &mut Rng, machines: usize, drift_max: u64) -> Vec<Clock> {
    let clock = |_| Clock {
        origin_ns: rng.below(1 << 40),
        drift_ppm: rng.between(0, 2 * drift_max) as i64 - drift_max as i64,
        wall_offset_ns: rng.below(3_600_000_000_000),
    };
    (0..machines).map(clock).collect()
}

/// The interval of lease checkpoints, and whether lock clients leave their leases to a service.
fn add_lease_settings(plan: &mut Plan) {
    let rng = &mut Rng::split(plan.seed, Concern::Plan, 2);
    plan.settings.lease_checkpoint =
        *rng.pick(&[Span::millis(300), Span::millis(800), Span::secs(2), Span::secs(300)]);
    plan.services = rng.coin();
}

fn add_faults(plan: &mut Plan) {
    let scale = Scale::of(plan);
    (plan.faults, plan.triggered_faults) = faults::draw(&mut Rng::new(plan.seed, Concern::Faults), scale);
    // The workload must reach the moments that triggered faults wait for.
    for triggered in &plan.triggered_faults {
        match triggered.moment {
            Moment::Expiring => plan.mix.lease = plan.mix.lease.max(15),
            Moment::Compacted => plan.mix.compact = plan.mix.compact.max(2),
            // Uncommitted entries of earlier terms must take several messages.
            Moment::Committed if triggered.action == Action::Pair => {
                plan.settings.max_message_bytes = 300;
                plan.large_permille = plan.large_permille.max(300);
                plan.clients = plan.clients.max(3);
            }
            _ => {}
        }
    }
    let rng = &mut Rng::split(plan.seed, Concern::Faults, 2);
    plan.permanent = permanent::draw(rng, scale, plan.settings.pre_vote, &mut plan.faults);
}

/// The settings of checkpoints, and faults that hit checkpoints and their transfers.
fn add_checkpoints(plan: &mut Plan) {
    let (rng, scale) = (&mut Rng::split(plan.seed, Concern::Plan, 3), Scale::of(plan));
    plan.settings.snapshot_count = *rng.pick(&[3, 10, 40, 10_000]);
    plan.settings.snapshot_catchup_entries = *rng.pick(&[0, 0, 5, UNBOUNDED_ENTRIES]);
    faults::draw_for_checkpoints(rng, scale, &mut plan.faults);
    plan.triggered_faults.extend(triggered::draw_for_installs(rng, scale));
}

/// The members' corruption checks, and a client that polls their status.
fn add_monitoring(plan: &mut Plan) {
    let rng = &mut Rng::split(plan.seed, Concern::Plan, 5);
    plan.settings.corrupt_check_ms = *rng.pick(&[0, 50, 200, 1_000]);
    plan.polls_status = rng.permille(400);
}
