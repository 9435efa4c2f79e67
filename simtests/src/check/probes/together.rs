//! Counts runs that combine two features, such as authentication and membership changes.
use crate::plan::Plan;
use detcd_runtime_sim::World;
use detcd_testkit::origin::plan::Origin;

/// Called at the end of a run.
pub fn count(plan: &Plan, world: &mut World) {
    let saw = |what: &str| world.counts().contains_key(what);
    let has_users = saw("judged: calls that users may make");
    let members_changed = saw("reform: voter added") || saw("reform: learner added");
    let sent_snapshot = saw("seen: a state jumps to a leader's checkpoint");
    let has_quota = plan.settings.quota_bytes > 0;
    let is_restored = plan.origin != Origin::New;
    let founders = || (0..plan.settings.members).map(|slot| plan.settings.size(slot));
    let pairs = [
        // The table of feature pairs needs these three counters. No event reveals them, so they come from the plan.
        ("seen: a member with a quota", has_quota),
        ("seen: a member with a small disk", founders().any(|size| size.disk_bytes.is_some())),
        ("seen: a member with little memory", founders().any(|size| size.memory_bytes.is_some())),
        ("seen together: users and membership changes", has_users && members_changed),
        ("seen together: users and a snapshot", has_users && sent_snapshot),
        ("seen together: a quota and a snapshot", has_quota && sent_snapshot),
        ("seen together: a quota and membership changes", has_quota && members_changed),
        ("seen together: a restored cluster and leases", is_restored && saw("seen: a lease runs out")),
        ("seen together: a flipped bit and membership changes", saw("flipped bit") && members_changed),
    ];
    for (what, _) in pairs.into_iter().filter(|(_, happened)| *happened) {
        world.count(what);
    }
}
