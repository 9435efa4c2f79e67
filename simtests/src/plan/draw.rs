//! Draws the plan of a seed. A change here changes the meaning of seeds: raise `Engine::version` in `token`.
use crate::{
    check::pace::Burst,
    plan::{
        Plan, UNBOUNDED_BYTES,
        auto_compaction::AutoCompaction,
        branch::Branches,
        origin::{Origin, Past},
        profile::Profile,
    },
    world::client::{ClientSettings, lock_client::Contest, watcher::WatchOptions},
    world::cluster::{COMPACTION_BATCH, LOG_MEMORY_BYTES, RELOCATION_BATCH, Settings},
    world::nemesis::{self, Action, FinalFault, Moment, PermanentFailures},
    world::workload::Mix,
};
use detcd_core::{Limits, SeededBugs, Span};
use detcd_runtime_sim::{Concern, Latency, Rng, clock::Clock, disk::Knobs, links::Weather};

/// Attempts to draw a fault of the kind that a profile wants.
const TRIES: u64 = 16;

/// The generator that decides on a reference model, and the share of plans with one.
const MODEL: u64 = 41;
const MODEL_PERMILLE: u64 = 250;
/// Thousandths of the seeds whose steps of Raft are compared with its specification.
const RAFT_SPEC_PERMILLE: u64 = 200;

/// More entries than any run has.
const UNBOUNDED_ENTRIES: u64 = 1 << 32;

impl Profile {
    fn members_max(self) -> usize {
        if self == Profile::Quick { 3 } else { 5 }
    }

    /// Most durations of a run are multiples of the election timeout.
    fn election_ms_max(self) -> u64 {
        if self == Profile::Quick { 100 } else { u64::MAX }
    }

    fn storm_ms(self, drawn: u64) -> u64 {
        if self == Profile::Quick { (drawn / 3).max(700) } else { drawn }
    }

    /// The plan of a seed.
    pub fn plan(self, seed: u64, bugs: SeededBugs) -> Plan {
        let mut plan = swarm(seed, self, bugs);
        let rng = &mut Rng::split(seed, Concern::Plan, 1);
        match self {
            Profile::Swarm | Profile::Quick => {}
            Profile::Disk => {
                plan.weather = Weather::FINE;
                plan.settings.segment_bytes = *rng.pick(&[2_000, 2_000, 8_000]);
                plan.large_permille = *rng.pick(&[50, 300, 600]);
                let mut number = 2;
                loop {
                    plan.faults.retain(|fault| is_of_disks(fault.kind.name()));
                    if !plan.faults.is_empty() || number > TRIES {
                        break;
                    }
                    let rng = &mut Rng::split(seed, Concern::Faults, number);
                    let election_ns = plan.settings.election.as_nanos();
                    plan.faults = nemesis::draw(rng, plan.settings.members, plan.storm_ns, election_ns).0;
                    number += 1;
                }
                if plan.permanent == PermanentFailures::default() && rng.permille(250) {
                    plan.settings.snapshot_count = *rng.pick(&[3, 10, 40]);
                    plan.settings.snapshot_catchup_entries = *rng.pick(&[0, 5]);
                    let (members, election_ns) = (plan.settings.members, plan.settings.election.as_nanos());
                    nemesis::lose_checkpoints(rng, members, plan.storm_ns, election_ns, &mut plan.faults);
                }
            }
            Profile::Watch => {
                while plan.watchers.len() < 4 {
                    plan.watchers.push(WatchOptions::draw(rng, plan.storm_ns));
                }
                plan.mix.delete = plan.mix.delete.max(10);
                plan.mix.delete_range = plan.mix.delete_range.max(3);
                plan.mix.compact = rng.between(2, 12);
            }
            Profile::Lease => plan.mix.lease = rng.between(40, 150),
            Profile::Auth => plan.users = rng.between(2, 5) as u32,
            Profile::Members => change_members(&mut plan, rng),
            Profile::Space => narrow(&mut plan, rng),
            Profile::Restore => restore(&mut plan, rng),
            Profile::Values => enlarge(&mut plan, rng),
        }
        let keeps_meaning = self.keeps_meaning();
        crate::plan::limits::draw(&mut plan, keeps_meaning, &mut Rng::split(seed, Concern::Plan, 30));
        let rng = &mut Rng::split(seed, Concern::Plan, 19);
        plan.mix.draw_api(rng);
        for watcher in &mut plan.watchers {
            watcher.vary(rng, plan.keys);
        }
        // The model does not know permissions.
        plan.has_model = plan.users == 0 && Rng::split(seed, Concern::Plan, MODEL).permille(MODEL_PERMILLE);
        if self != Profile::Quick {
            nemesis::add_two_steps(&mut plan);
        }
        plan.burst = Burst::draw(&mut plan);
        if !keeps_meaning {
            plan.settings.advance_first_election = Rng::split(seed, Concern::Plan, 191).coin();
        }
        plan.checks_raft_spec = Rng::split(seed, Concern::Plan, 190).permille(RAFT_SPEC_PERMILLE);
        plan
    }
}

/// Every seed draws its own size, settings, workload and subset of faults. The profile bounds the sizes.
fn swarm(seed: u64, profile: Profile, bugs: SeededBugs) -> Plan {
    let rng = &mut Rng::new(seed, Concern::Plan);
    let members = [1, 3, 5][rng.weighted(&[15, 60, 25])].min(profile.members_max());
    let election_ms = (*rng.pick(&[60, 100, 250, 1000])).min(profile.election_ms_max());
    let mut settings = Settings {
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
        relocation_batch: RELOCATION_BATCH,
        log_memory_bytes: LOG_MEMORY_BYTES,
        compaction_batch: COMPACTION_BATCH,
        compaction_pause: Span::ZERO,
        limits: Limits::default(),
        bugs,
    };
    // As many faults and requests per election timeout in slow clusters as in fast ones.
    let storm_ms = (election_ms * rng.between(12, 30)).clamp(1_500, 12_000);
    let storm_ns = profile.storm_ms(storm_ms) * 1_000_000;
    let mut clients = [1, 2, 3, 5, 12][rng.weighted(&[2, 3, 3, 3, 1])];
    let keys = *rng.pick(&[1, 2, 3, 5, 8]);
    let mut large_permille = *rng.pick(&[0, 0, 50, 300]);
    let mut mix = Mix::draw(rng);
    let client_settings = ClientSettings {
        link: Latency::new(50, 300, 10, 10_000),
        loss_permille: *rng.pick(&[0, 0, 10, 50]),
        // Impatient clients leave many writes behind at a partitioned leader.
        timeout_ns: election_ms * *rng.pick(&[250, 1_000, 2_000, 4_000, 8_000]) * 1_000,
        think: Latency::new(100, storm_ns / 1000 / rng.between(50, 250), 50, 50_000),
        stay_permille: *rng.pick(&[0, 300, 900]),
        speed_spread_permille: *rng.pick(&[0, 0, 100, 700]),
    };
    let weather = Weather {
        latency: *rng.pick(&[
            Latency::new(80, 400, 10, 5_000),
            Latency::new(500, 3_000, 20, 20_000),
            Latency::new(100, 200, 100, 10_000),
        ]),
        loss_permille: *rng.pick(&[0, 0, 5, 30]),
        repeat_permille: *rng.pick(&[0, 0, 20, 300]),
        in_order: rng.permille(700),
    };
    let disk = Knobs {
        sync: *rng.pick(&[
            Latency::new(150, 1_500, 15, 40_000),
            Latency::new(50, 100, 5, 5_000),
            Latency::new(2_000, 6_000, 50, 60_000),
        ]),
        ..Knobs::default()
    };
    let watchers = (0..[0, 1, 2, 4, 8][rng.weighted(&[2, 3, 3, 2, 1])])
        .map(|_| WatchOptions::draw(rng, storm_ns))
        .collect();
    let rng = &mut Rng::split(seed, Concern::Plan, 1);
    let contest = if rng.coin() { Contest::Lock } else { Contest::Election };
    let lock_clients = vec![contest; [0, 2, 3, 5][rng.weighted(&[14, 2, 3, 1])]];
    let rng = &mut Rng::split(seed, Concern::Plan, 2);
    settings.lease_checkpoint =
        *rng.pick(&[Span::millis(300), Span::millis(800), Span::secs(2), Span::secs(300)]);
    let services = rng.coin();
    let rng = &mut Rng::new(seed, Concern::Clocks);
    let drift_max = *rng.pick(&[0, 100, 50_000]);
    let clocks = (0..members)
        .map(|_| Clock {
            origin_ns: rng.below(1 << 40),
            drift_ppm: rng.between(0, 2 * drift_max) as i64 - drift_max as i64,
            wall_offset_ns: rng.below(3_600_000_000_000),
        })
        .collect();
    let rng = &mut Rng::new(seed, Concern::Faults);
    let (mut faults, mut triggered_faults) = nemesis::draw(rng, members, storm_ns, election_ms * 1_000_000);
    // The workload must reach the moments that triggered faults wait for.
    for triggered in &triggered_faults {
        match triggered.moment {
            Moment::Expiring => mix.lease = mix.lease.max(15),
            Moment::Compacted => mix.compact = mix.compact.max(2),
            // Uncommitted entries of earlier terms must take several messages.
            Moment::Committed if triggered.action == Action::Pair => {
                settings.max_message_bytes = 300;
                large_permille = large_permille.max(300);
                clients = clients.max(3);
            }
            _ => {}
        }
    }
    let rng = &mut Rng::split(seed, Concern::Faults, 2);
    let mut permanent = nemesis::draw_permanent(rng, members, storm_ns, election_ms * 1_000_000, &mut faults);
    let rng = &mut Rng::split(seed, Concern::Plan, 3);
    settings.snapshot_count = *rng.pick(&[3, 10, 40, 10_000]);
    settings.snapshot_catchup_entries = *rng.pick(&[0, 0, 5, UNBOUNDED_ENTRIES]);
    nemesis::draw_for_checkpoints(rng, members, storm_ns, election_ms * 1_000_000, &mut faults);
    triggered_faults.extend(nemesis::draw_for_installs(rng, members, storm_ns, election_ms * 1_000_000));
    let rng = &mut Rng::split(seed, Concern::Plan, 5);
    settings.corrupt_check_ms = *rng.pick(&[0, 50, 200, 1_000]);
    let polls_status = rng.permille(400);
    if permanent.final_fault == FinalFault::Deafens && !settings.pre_vote {
        // A deaf member without pre-vote would disrupt the others with elections for ever.
        permanent.final_fault = FinalFault::Beheads;
    }
    Plan {
        seed,
        settings,
        clocks,
        weather,
        disk,
        clients,
        idle_clients: Vec::new(),
        keys,
        large_permille,
        mix,
        lock_clients,
        services,
        polls_status,
        users: 0,
        client_settings,
        watchers,
        storm_ns,
        faults,
        triggered_faults,
        permanent,
        membership_changes: Vec::new(),
        origin: Origin::New,
        has_model: false,
        lease_keepers: 0,
        burst: Burst::default(),
        checks_raft_spec: false,
        branches: Branches::NONE,
    }
}

/// Space for the current keys but not for the history: without automatic compaction, the cluster stays out of space.
fn narrow(plan: &mut Plan, rng: &mut Rng) {
    const PAGE: i64 = 4096;
    plan.large_permille = 0;
    plan.mix.lease = plan.mix.lease.min(5);
    // An empty backend file, and what clients leave in it.
    let pages = 4 + 2;
    if rng.permille(750) {
        plan.settings.auto_compaction = AutoCompaction::Period { ns: rng.between(100, 400) * 1_000_000 };
        // Almost no room beyond these pages.
        plan.settings.quota_bytes = pages * PAGE + 200;
    } else {
        let kept = rng.between(1, 10) as i64;
        plan.settings.auto_compaction =
            AutoCompaction::Revisions { kept, every_ns: rng.between(50, 300) * 1_000_000 };
        // One revision can put every key and delete it again.
        let history = kept * plan.keys as i64 * 2 * 100;
        plan.settings.quota_bytes = (pages * PAGE + history) * 10 / 9 + PAGE;
    }
}

/// Membership changes during the storm. No disk destroys synced data: every change would alter which members may be
/// lost.
fn change_members(plan: &mut Plan, rng: &mut Rng) {
    plan.settings.spares = rng.between(2, 3) as usize;
    plan.settings.strict_reconfig = rng.permille(200);
    plan.settings.members = [1, 2, 3, 4][rng.weighted(&[3, 1, 5, 1])];
    draw_for_machines(plan, rng);
    plan.membership_changes = crate::world::membership::draw(rng, plan.storm_ns);
}

/// A cluster that starts from a restored snapshot or imported directories, with membership changes.
fn restore(plan: &mut Plan, rng: &mut Rng) {
    plan.settings.spares = rng.between(2, 3) as usize;
    plan.settings.strict_reconfig = rng.coin();
    plan.settings.members = [1, 3, 5][rng.weighted(&[4, 5, 1])];
    plan.settings.learners_max = rng.between(1, 3) as usize;
    let past = Past {
        seed: rng.u64(),
        members: *rng.pick(&[1, 3]),
        requests: *rng.pick(&[5, 20, 60]),
        keys: *rng.pick(&[3, 8, 20]),
        has_users: rng.permille(200),
    };
    plan.origin = match rng.weighted(&[3, 3, 3, 1]) {
        0 => Origin::Restored { past, skip: None },
        1 => Origin::Restored { past, skip: Some(*rng.pick(&[1, 1_000, 1_000_000_000])) },
        2 => Origin::Imported { past },
        _ => Origin::New,
    };
    let loses_checkpoints = rng.permille(150);
    if loses_checkpoints {
        // Every membership change would alter which members may be lost.
        (plan.settings.members, plan.settings.spares) = (3, 0);
        plan.settings.snapshot_count = *rng.pick(&[3, 10, 25]);
        plan.settings.snapshot_catchup_entries = *rng.pick(&[0, 5]);
        // Makes catching up slow.
        (plan.settings.max_message_bytes, plan.settings.max_inflight_messages) = (300, 2);
    }
    draw_for_machines(plan, rng);
    if loses_checkpoints {
        plan.permanent = PermanentFailures::default();
        let election_ns = plan.settings.election.as_nanos();
        nemesis::lose_checkpoints(rng, 3, plan.storm_ns, election_ns, &mut plan.faults);
        nemesis::crash_while_recovering(rng, 3, election_ns, &mut plan.faults);
    } else {
        plan.membership_changes = crate::world::membership::draw_at_the_edges(rng, plan.storm_ns);
    }
}

/// Large values that move to the newest checkpoint one by one, while compactions remove some of them. Entries leave the
/// memory early, so that members that lag need checkpoints.
fn enlarge(plan: &mut Plan, rng: &mut Rng) {
    plan.large_permille = rng.between(500, 1_000);
    plan.mix.compact = rng.between(2, 12);
    plan.settings.snapshot_count = *rng.pick(&[3, 10, 25]);
    plan.settings.snapshot_catchup_entries = *rng.pick(&[0, 5]);
    plan.settings.relocation_batch = *rng.pick(&[1, 1, 3, 64]);
    plan.settings.log_memory_bytes = *rng.pick(&[0, 5_000, 16 << 20]);
}

/// Clocks and faults for every machine, including those that join later.
fn draw_for_machines(plan: &mut Plan, rng: &mut Rng) {
    let slots = plan.settings.slots();
    let drift = plan.clocks.first().map_or(0, |clock| clock.drift_ppm.abs());
    plan.clocks = (0..slots)
        .map(|_| Clock {
            origin_ns: rng.below(1 << 40),
            drift_ppm: rng.between(0, 2 * drift.unsigned_abs()) as i64 - drift,
            wall_offset_ns: rng.below(3_600_000_000_000),
        })
        .collect();
    let election_ns = plan.settings.election.as_nanos();
    let faults = &mut Rng::split(plan.seed, Concern::Faults, 5);
    (plan.faults, plan.triggered_faults) = nemesis::draw(faults, slots, plan.storm_ns, election_ns);
    plan.permanent = PermanentFailures::default();
    if rng.permille(300) && plan.settings.members >= 3 {
        plan.permanent.final_fault = FinalFault::Beheads;
    }
    plan.lock_clients.clear();
}

/// Whether a fault is one of disks, or shows what a disk kept.
fn is_of_disks(name: &str) -> bool {
    ["disk", "power", "crash", "restart", "failing", "rot", "misdirected"]
        .iter()
        .any(|word| name.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_profile_draws_plans_of_its_area() {
        for seed in 0..200 {
            let swarm = Profile::Swarm.plan(seed, SeededBugs::NONE);
            let quick = Profile::Quick.plan(seed, SeededBugs::NONE);
            assert!(quick.settings.members <= 3 && quick.storm_ns < swarm.storm_ns);
            let disk = Profile::Disk.plan(seed, SeededBugs::NONE);
            assert!(!disk.faults.is_empty(), "seed {seed}: nothing falls on the disks");
            assert!(disk.faults.iter().all(|fault| is_of_disks(fault.kind.name())));
            assert!(Profile::Watch.plan(seed, SeededBugs::NONE).watchers.len() >= 4);
            assert!(Profile::Lease.plan(seed, SeededBugs::NONE).mix.lease >= 40);
            assert!(Profile::Auth.plan(seed, SeededBugs::NONE).users >= 2);
            let members = Profile::Members.plan(seed, SeededBugs::NONE);
            assert!(members.settings.spares > 0 && members.membership_changes.len() >= 2);
            assert_eq!(members.check(), Ok(()));
            let space = Profile::Space.plan(seed, SeededBugs::NONE).settings;
            assert!(space.quota_bytes > 0 && space.auto_compaction != AutoCompaction::None);
            assert_eq!(
                (swarm.settings.quota_bytes, swarm.settings.auto_compaction),
                (0, AutoCompaction::None)
            );
            let restore = Profile::Restore.plan(seed, SeededBugs::NONE);
            assert_eq!(restore.settings.spares > 0, !restore.membership_changes.is_empty());
            assert_eq!(restore.check(), Ok(()));
            assert!(swarm.membership_changes.is_empty() && swarm.origin == Origin::New);
            assert_eq!(swarm.users, 0);
            let values = Profile::Values.plan(seed, SeededBugs::NONE);
            assert!(values.large_permille >= 500 && values.settings.snapshot_count <= 25);
        }
    }
}
