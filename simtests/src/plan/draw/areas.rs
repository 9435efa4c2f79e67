//! Mixed plans up to version 15. An area is the focus of another profile, such as leases. Each seed gets a main area
//! round-robin, and may get side areas.
use super::profiles;
use crate::plan::{Plan, profile::Profile};
use detcd_runtime_sim::{Concern, Rng};

/// The main area of each seed, in turn. `Swarm` stands for none.
const ROUND: [Profile; 11] = [
    Profile::Swarm,
    Profile::Members,
    Profile::Disk,
    Profile::Auth,
    Profile::Lease,
    Profile::Swarm,
    Profile::Restore,
    Profile::Watch,
    Profile::Space,
    Profile::Values,
    Profile::Swarm,
];

/// The areas in the order in which they change a plan, with the thousandths of other areas' seeds that also get them.
/// Areas that replace the machines and faults come first; a quota comes last, because it limits the others.
const SIDE_AREAS: [(Profile, u64); 8] = [
    (Profile::Restore, 60),
    (Profile::Members, 100),
    (Profile::Disk, 50),
    (Profile::Values, 60),
    (Profile::Watch, 80),
    (Profile::Lease, 120),
    (Profile::Auth, 120),
    (Profile::Space, 60),
];

/// Thousandths of the seeds in the `Members` area that get long-lived learners instead of many membership changes.
const LEARNERS_PERMILLE: u64 = 250;

/// The areas of a seed, in the order in which they change its plan.
pub fn of(seed: u64) -> Vec<Profile> {
    around(ROUND[(seed % ROUND.len() as u64) as usize], seed)
}

fn around(main: Profile, seed: u64) -> Vec<Profile> {
    let rng = &mut Rng::split(seed, Concern::Plan, 200);
    let mut areas = vec![main];
    for (area, permille) in SIDE_AREAS {
        let is_drawn = rng.permille(permille) && main != Profile::Swarm;
        if is_drawn && areas.iter().all(|&other| can_combine(area, other)) {
            areas.push(area);
        }
    }
    SIDE_AREAS.into_iter().map(|(area, _)| area).filter(|area| areas.contains(area)).collect()
}

fn can_combine(one: Profile, other: Profile) -> bool {
    let are = |a, b| (one, other) == (a, b) || (one, other) == (b, a);
    // A restored cluster has membership changes of its own. Disks may lose data only if the members stay the same.
    // Large values and many leases would never fit a small quota.
    !(one == other
        || are(Profile::Restore, Profile::Members)
        || are(Profile::Disk, Profile::Members)
        || are(Profile::Disk, Profile::Restore)
        || are(Profile::Space, Profile::Values)
        || are(Profile::Space, Profile::Lease)
        || are(Profile::Space, Profile::Restore))
}

pub fn adapt(plan: &mut Plan, profile: Profile) {
    let is_of_learners = profile == Profile::Learners;
    let has_learners =
        is_of_learners || Rng::split(plan.seed, Concern::Plan, 411).permille(LEARNERS_PERMILLE);
    for area in if is_of_learners { around(Profile::Members, plan.seed) } else { of(plan.seed) } {
        let rng = &mut Rng::split(plan.seed, Concern::Plan, 201 + area as u64);
        if area == Profile::Members && has_learners {
            super::learners::add_two(plan, rng);
        } else {
            profiles::adapt(plan, area, rng);
        }
    }
}
