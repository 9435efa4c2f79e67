//! The default profile: features are drawn independently, so that any two can occur in one run.
use super::{
    archive, burst, epilogue, flips, heavy, in_flight, intruder, leaks, learners, limits, links, memory,
    profiles, size, swarm, two_steps, unsafe_changes,
};
use crate::plan::{
    Plan,
    auto_compaction::AutoCompaction,
    burst::Burst,
    clients::{ClientLimit, Contest},
    epilogue::Epilogue,
    faults::{Ailment, Fault, FaultKind, LastingFault},
    feature::Feature::{self, *},
    machine::MachineSize,
    memory::Memory,
    operation::{Operation, PlannedOperation},
    profile::Profile,
};
use detcd_core::{Limits, Span};
use detcd_runtime_sim::{Concern, Latency, Rng};
use detcd_testkit::origin::plan::Origin;

/// Thousandths of the seeds that have one heavy load and no fault: only then can an election be blamed on the load.
const FAULT_FREE_PERMILLE: u64 = 60;

const ROLLBACK_PERMILLE: u64 = 200;
const WAVES_PERMILLE: u64 = 700;
const ANSWERS_MIN: u64 = 50;

type Add = fn(&mut Plan, &mut Rng);

/// Features that determine the machines and the workload, and so must be added before faults are drawn. Each of the
/// first three sets the machines; if a seed has several, the last wins.
const BEFORE_FAULTS: &[(Feature, Add)] = &[
    (MembershipChanges, |plan, rng| profiles::adapt(plan, Profile::Members, rng)),
    (Restored, |plan, rng| {
        plan.membership_changes.clear();
        profiles::adapt(plan, Profile::Restore, rng);
    }),
    (Learners, |plan, rng| {
        plan.settings.learners_max = 2;
        learners::add_two(plan, rng);
    }),
    (DiskFaults, |plan, rng| profiles::adapt(plan, Profile::Disk, rng)),
    (Quota, |plan, rng| profiles::adapt(plan, Profile::Space, rng)),
    (LargeValues, |plan, rng| profiles::adapt(plan, Profile::Values, rng)),
    (Watchers, |plan, rng| profiles::adapt(plan, Profile::Watch, rng)),
    (Leases, |plan, rng| profiles::adapt(plan, Profile::Lease, rng)),
    (Users, |plan, rng| profiles::adapt(plan, Profile::Auth, rng)),
    (Locks, |plan, rng| {
        plan.lock_clients = vec![*rng.pick(&[Contest::Lock, Contest::Election]); 2 + rng.index(3)];
        plan.services |= rng.coin();
    }),
];

const AFTER_FAULTS: &[(Feature, Add)] = &[
    (Archive, |plan, _| archive::add_if_missing(plan)),
    (HeavyClient, |plan, rng| {
        plan.crowd = None;
        heavy::add_mixed_load(plan, rng);
    }),
    (AutomaticPromotion, |plan, _| plan.settings.promotes_learners = true),
    (SmallDisks, limit_disks),
    (MemoryLimits, limit_memory),
    (ClientLimits, limit_clients),
    (PlannedStops, add_stops),
    (Feature::LastingFault, add_lasting_fault),
    (StaleHandles, |plan, _| plan.has_stale_handles = true),
    (ManyKeys, add_fill),
    (Backups, |plan, rng| schedule(plan, Operation::Backup, rng)),
    (Undo, |plan, rng| schedule(plan, Operation::Undo { overwrites: rng.coin() }, rng)),
    (Downgrade, |plan, rng| schedule(plan, Operation::Downgrade { cancels: rng.coin() }, rng)),
    (Maintenance, |plan, rng| schedule(plan, Operation::Maintain, rng)),
    (IdleHours, add_idle_hours),
];

/// The plan of a seed, with the `forced` features besides those that it draws.
pub fn with_features(seed: u64, forced: &[Feature]) -> Plan {
    let add = |plan: &mut Plan, features: &[(Feature, Add)]| {
        for (feature, add) in features {
            feature.of_seed(seed, forced).iter_mut().for_each(|rng| add(plan, rng));
        }
    };
    let (mut plan, rng) = (swarm::draw(seed, Profile::All), &mut Rng::named(seed, Concern::Plan, "features"));
    if rng.permille(FAULT_FREE_PERMILLE) && forced.is_empty() {
        plan = heavy::fault_free(&plan, rng);
        heavy::add_single_load(&mut plan, rng);
        plan.answers_min = 1;
    } else {
        size::shorten(&mut plan);
        swarm::complete(&mut plan);
        plan.lock_clients.clear();
        add(&mut plan, BEFORE_FAULTS);
        add_faults_and_limits(&mut plan);
        add(&mut plan, AFTER_FAULTS);
        plan.faults.sort_by_key(|fault| fault.at_ns);
        plan.answers_min = ANSWERS_MIN;
        if rng.permille(WAVES_PERMILLE) {
            send_in_waves(&mut plan, rng);
        }
        plan.client_settings.cancels |= rng.permille(300);
        plan.has_full_grammar = true;
        allow_overfilling(&mut plan);
    }
    epilogue::add_to_some(&mut plan);
    if plan.epilogue.is_none() && rng.permille(ROLLBACK_PERMILLE) {
        plan.epilogue = Some(Epilogue::RolledBackVolume).filter(|epilogue| epilogue.fits(&plan));
    }
    links::tighten_some(&mut plan);
    for later in [limits::OF_VERSION_13, limits::OF_VERSION_14, limits::OF_VERSION_15] {
        limits::draw_by_name(&mut plan, later);
    }
    size::thin_checkpoints(&mut plan);
    if plan.operations.iter().any(|planned| matches!(planned.operation, Operation::Idle { .. })) {
        // During idle hours, the backoff of failing checkpoints would grow beyond the deadline of the final checks.
        plan.settings.limits.backend.backoff_doublings = 1;
    }
    if plan.burst.requests > 0 {
        // Members throttle an overload on purpose, so the burst must not count as one.
        plan.settings.limits.load.overload_cost = Limits::default().load.overload_cost;
    }
    Plan {
        accounts_calls: true,
        has_model: true,
        checks_raft_spec: true,
        checks_leaks: true,
        checks_rest: true,
        ..plan
    }
}

fn add_faults_and_limits(plan: &mut Plan) {
    limits::draw_with_pacing(plan);
    super::vary_requests(plan);
    two_steps::add(plan);
    plan.burst = burst::draw(plan);
    super::advance_first_election(plan);
    in_flight::add_to_some(plan);
    size::make_room_for_users(plan);
    size::thin_load(plan);
    unsafe_changes::add(plan);
    intruder::add(plan);
    flips::add(plan);
    leaks::add(plan);
    learners::let_some_read(plan);
    memory::add_to_some(plan);
    limits::draw_by_name(plan, limits::OF_VERSION_10);
    heavy::add_cost_to_some(plan);
}

/// Marks plans whose live data may exceed a limit. Quotas are sized for the small values of a new cluster's workload;
/// with only that data, automatic compaction must free enough space.
fn allow_overfilling(plan: &mut Plan) {
    let has_more_data = plan.large_permille > 0
        || plan.mix.lease > 5
        || plan.origin != Origin::New
        || plan.heavy.is_some()
        || !plan.operations.is_empty();
    plan.may_overfill = !plan.settings.sizes.is_empty() || plan.settings.quota_bytes > 0 && has_more_data;
    if plan.may_overfill {
        // Writes may wait for free space, so their speed is not checked.
        plan.burst = Burst::default();
        // Recovery from NOSPACE compacts thousands of records.
        plan.settings.compaction_pause = plan.settings.compaction_pause.min(Span::micros(200));
        // A memory budget that replaces the quota would not fit one large request, so restore the quota.
        if let Some(budget) = plan.settings.memory.budget.take()
            && budget.index_bytes < Memory::PLENTY
        {
            plan.settings.quota_bytes /= memory::QUOTA_FACTOR;
        }
    }
}

fn send_in_waves(plan: &mut Plan, rng: &mut Rng) {
    plan.clients = *rng.pick(&[8, 16, 24]);
    plan.settings.snapshot_count = plan.settings.snapshot_count.max(u64::from(plan.clients));
    let settings = &mut plan.client_settings;
    (settings.wave_ns, settings.think) = (plan.storm_ns / rng.between(25, 60), Latency::new(100, 0, 0, 0));
    settings.link = Latency::new(50, *rng.pick(&[0, 0, 300]), 10, 10_000);
}

fn schedule(plan: &mut Plan, operation: Operation, rng: &mut Rng) {
    plan.operations.push(PlannedOperation { at_ns: rng.below(plan.storm_ns * 3 / 4), operation });
}

fn add_fault(plan: &mut Plan, kind: FaultKind, rng: &mut Rng) {
    let lasting_ns = plan.settings.election.as_nanos() * rng.between(1, 8);
    plan.faults.push(Fault { at_ns: rng.below(plan.storm_ns), lasting_ns, kind });
}

/// Scales the buffers down with the machines.
fn sizes(plan: &mut Plan) -> &mut [MachineSize] {
    let settings = &mut plan.settings;
    settings.segment_bytes = settings.segment_bytes.min(100_000);
    settings.max_message_bytes = settings.max_message_bytes.min(4_096);
    settings.max_uncommitted_bytes = settings.max_uncommitted_bytes.min(100_000);
    settings.max_apply_bytes = settings.max_apply_bytes.min(8_192);
    settings.memory.cold_from_bytes = settings.memory.cold_from_bytes.min(20_000);
    settings.limits.backend.small_bytes = settings.limits.backend.small_bytes.min(50_000);
    settings.limits.reads.slice_bytes = settings.limits.reads.slice_bytes.min(4_096);
    settings.limits.watch.slice_bytes = settings.limits.watch.slice_bytes.min(4_096);
    settings.sizes.resize(settings.slots(), MachineSize::default());
    &mut settings.sizes
}

fn limit_disks(plan: &mut Plan, rng: &mut Rng) {
    for size in sizes(plan) {
        size.disk_bytes = Some(*rng.pick(&[500_000, 700_000, 900_000, 4_000_000]));
    }
    for _ in 0..rng.below(4) {
        let (member, leaves_bytes) =
            (rng.index(plan.settings.slots()), *rng.pick(&[0, 2_000, 60_000, 150_000]));
        add_fault(plan, FaultKind::OtherProgram { member, leaves_bytes }, rng);
    }
}

fn limit_memory(plan: &mut Plan, rng: &mut Rng) {
    const LIMITS: [Option<u64>; 4] = [None, Some(200_000), Some(500_000), Some(800_000)];
    let common = rng.pick(&LIMITS[1..]).filter(|_| rng.coin());
    for size in sizes(plan) {
        size.memory_bytes = common.or(*rng.pick(&LIMITS));
    }
}

fn limit_clients(plan: &mut Plan, rng: &mut Rng) {
    plan.settings.client_limit = Some(ClientLimit {
        calls_per_second: *rng.pick(&[10, 40, 1_000, 1_000]),
        calls_in_flight: *rng.pick(&[1, 2, 8]),
        watchers: *rng.pick(&[1, 3, 100]),
    });
}

fn add_stops(plan: &mut Plan, rng: &mut Rng) {
    let (members, election_ns) =
        (rng.shuffled((0..plan.settings.members).collect()), plan.settings.election.as_nanos());
    add_fault(
        plan,
        FaultKind::Restart { members, pause_ns: rng.below(4 * election_ns), patience_ns: 3 * election_ns },
        rng,
    );
}

fn add_lasting_fault(plan: &mut Plan, rng: &mut Rng) {
    use Ailment::*;
    let ailment = *rng.pick(&[Isolated, Deaf, Mute, HungDisk, FullDisk, Paused, Crashed]);
    plan.lasting_fault = Some(LastingFault { hits_leader: rng.permille(700), ailment });
}

fn add_fill(plan: &mut Plan, rng: &mut Rng) {
    let (keys, value_bytes) =
        [(300, 10), (200, 2_100), (1_100, 10), (3_000, 10)][rng.weighted(&[8, 4, 3, 1])];
    // Each checkpoint writes all keys.
    plan.settings.snapshot_count = plan.settings.snapshot_count.max(40);
    schedule(plan, Operation::Fill { keys, value_bytes, deletes: rng.coin() }, rng);
}

/// Adds long idle periods, and sets production's timer intervals: no other run lasts long enough to reach them.
fn add_idle_hours(plan: &mut Plan, rng: &mut Rng) {
    let settings = &mut plan.settings;
    (settings.lease_checkpoint, settings.watch_progress) = (Span::secs(300), Span::secs(600));
    settings.corrupt_check_ms = 60_000;
    if settings.auto_compaction == AutoCompaction::None {
        let (hour, revisions) = (
            AutoCompaction::Period { ns: Span::secs(3_600).0 },
            AutoCompaction::Revisions { kept: 20, every_ns: Span::secs(300).0 },
        );
        settings.auto_compaction = *rng.pick(&[AutoCompaction::None, hour, revisions]);
    }
    schedule(plan, Operation::Idle { minutes: *rng.pick(&[4, 25, 70, 600]), times: rng.between(2, 6) }, rng);
}
