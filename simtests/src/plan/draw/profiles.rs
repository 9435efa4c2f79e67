//! Adapts the plan of a seed to the area of its profile.
use super::{Scale, faults, swarm};
use crate::plan::{
    Plan,
    auto_compaction::AutoCompaction,
    faults::{FinalFault, PermanentFailures},
    membership,
    profile::Profile,
    watch::WatchOptions,
};
use detcd_runtime_sim::{Concern, Rng, links::Weather};
use detcd_testkit::origin::plan::{Origin, Past};

/// If none of a plan's faults involves a disk, the faults are redrawn with further generators, up to this number.
const LAST_DISK_GENERATOR: u64 = 16;

pub fn adapt(plan: &mut Plan, profile: Profile, rng: &mut Rng) {
    match profile {
        Profile::All | Profile::Archive | Profile::Learners | Profile::Heavy => {
            super::areas::adapt(plan, profile)
        }
        Profile::Swarm | Profile::Quick => {}
        Profile::Disk => stress_disks(plan, rng),
        Profile::Watch => add_watchers(plan, rng),
        Profile::Lease => plan.mix.lease = rng.between(40, 150),
        Profile::Auth => plan.users = rng.between(2, 5) as u32,
        Profile::Members => change_members(plan, rng),
        Profile::Space => limit_space(plan, rng),
        Profile::Restore => restore(plan, rng),
        Profile::Values => enlarge_values(plan, rng),
    }
}

/// Small segments and large values, good links, and only faults that involve disks.
fn stress_disks(plan: &mut Plan, rng: &mut Rng) {
    plan.weather = Weather::FINE;
    plan.settings.segment_bytes = *rng.pick(&[2_000, 2_000, 8_000]);
    plan.large_permille = *rng.pick(&[50, 300, 600]);
    for generator in 2.. {
        plan.faults.retain(|fault| involves_disks(fault.kind.name()));
        if !plan.faults.is_empty() || generator > LAST_DISK_GENERATOR {
            break;
        }
        (plan.faults, _) =
            faults::draw(&mut Rng::split(plan.seed, Concern::Faults, generator), Scale::of(plan));
    }
    let has_fixed_members = plan.settings.spares == 0 && plan.origin == Origin::New;
    if has_fixed_members && plan.permanent == PermanentFailures::default() && rng.permille(250) {
        plan.settings.snapshot_count = *rng.pick(&[3, 10, 40]);
        plan.settings.snapshot_catchup_entries = *rng.pick(&[0, 5]);
        faults::lose_checkpoints(rng, Scale::of(plan), &mut plan.faults);
    }
}

fn add_watchers(plan: &mut Plan, rng: &mut Rng) {
    while plan.watchers.len() < 4 {
        plan.watchers.push(WatchOptions::draw(rng, plan.storm_ns));
    }
    plan.mix.delete = plan.mix.delete.max(10);
    plan.mix.delete_range = plan.mix.delete_range.max(3);
    plan.mix.compact = rng.between(2, 12);
}

/// Space for the current keys but not for the history: without automatic compaction, the cluster stays out of space.
fn limit_space(plan: &mut Plan, rng: &mut Rng) {
    const PAGE: i64 = 4096;
    plan.large_permille = 0;
    plan.mix.lease = plan.mix.lease.min(5);
    // Four pages for an empty backend file, and two for the clients' keys.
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

/// Membership changes during the storm. No disk destroys fsynced data: every change would alter which members may be
/// lost.
fn change_members(plan: &mut Plan, rng: &mut Rng) {
    plan.settings.spares = rng.between(2, 3) as usize;
    plan.settings.strict_reconfig = rng.permille(200);
    plan.settings.members = [1, 2, 3, 4][rng.weighted(&[3, 1, 5, 1])];
    draw_for_machines(plan, rng);
    plan.membership_changes = membership::draw(rng, plan.storm_ns);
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
        // Small messages and a narrow window make catching up slow.
        (plan.settings.max_message_bytes, plan.settings.max_inflight_messages) = (300, 2);
    }
    draw_for_machines(plan, rng);
    if loses_checkpoints {
        plan.permanent = PermanentFailures::default();
        faults::lose_checkpoints(rng, Scale::of(plan), &mut plan.faults);
        faults::crash_while_recovering(rng, Scale::of(plan), &mut plan.faults);
    } else {
        plan.membership_changes = membership::draw_at_the_edges(rng, plan.storm_ns);
    }
}

/// Large values that move to the newest checkpoint one by one, while compactions remove some of them. Log entries are
/// evicted from memory early, so that lagging members need snapshots.
fn enlarge_values(plan: &mut Plan, rng: &mut Rng) {
    plan.large_permille = rng.between(500, 1_000);
    plan.mix.compact = rng.between(2, 12);
    plan.settings.snapshot_count = *rng.pick(&[3, 10, 25]);
    plan.settings.snapshot_catchup_entries = *rng.pick(&[0, 5]);
    plan.settings.relocation_batch = *rng.pick(&[1, 1, 3, 64]);
    plan.settings.log_memory_bytes = *rng.pick(&[0, 5_000, 16 << 20]);
}

/// Clocks and faults for every machine, including those that join later.
pub fn draw_for_machines(plan: &mut Plan, rng: &mut Rng) {
    let slots = plan.settings.slots();
    let drift_max = plan.clocks.first().map_or(0, |clock| clock.drift_ppm.unsigned_abs());
    plan.clocks = swarm::clocks(rng, slots, drift_max);
    let scale = Scale { members: slots, ..Scale::of(plan) };
    (plan.faults, plan.triggered_faults) =
        faults::draw(&mut Rng::split(plan.seed, Concern::Faults, 5), scale);
    plan.permanent = PermanentFailures::default();
    if rng.permille(300) && plan.settings.members >= 3 {
        plan.permanent.final_fault = FinalFault::KillLeader;
    }
    plan.lock_clients.clear();
}

/// Whether a fault hits a disk, or tests what a disk has persisted.
fn involves_disks(name: &str) -> bool {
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
            let swarm = Profile::Swarm.plan(seed);
            let quick = Profile::Quick.plan(seed);
            assert!(quick.settings.members <= 3 && quick.storm_ns < swarm.storm_ns);
            let disk = Profile::Disk.plan(seed);
            assert!(!disk.faults.is_empty(), "seed {seed}: nothing falls on the disks");
            assert!(disk.faults.iter().all(|fault| involves_disks(fault.kind.name())));
            assert!(Profile::Watch.plan(seed).watchers.len() >= 4);
            assert!(Profile::Lease.plan(seed).mix.lease >= 40);
            assert!(Profile::Auth.plan(seed).users >= 2);
            let members = Profile::Members.plan(seed);
            assert!(members.settings.spares > 0 && members.membership_changes.len() >= 2);
            assert_eq!(members.check(), Ok(()));
            let space = Profile::Space.plan(seed).settings;
            assert!(space.quota_bytes > 0 && space.auto_compaction != AutoCompaction::None);
            assert_eq!(
                (swarm.settings.quota_bytes, swarm.settings.auto_compaction),
                (0, AutoCompaction::None)
            );
            let restore = Profile::Restore.plan(seed);
            assert_eq!(restore.settings.spares > 0, !restore.membership_changes.is_empty());
            assert_eq!(restore.check(), Ok(()));
            assert!(swarm.membership_changes.is_empty() && swarm.origin == Origin::New);
            assert_eq!(swarm.users, 0);
            let values = Profile::Values.plan(seed);
            assert!(values.large_permille >= 500 && values.settings.snapshot_count <= 25);
        }
    }
}
