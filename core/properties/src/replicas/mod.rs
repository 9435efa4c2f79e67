//! Replicas without a driver. Time is exact and every turn is observed, so oracles can demand exact results.
mod cluster;
mod housekeeping;
mod lease_timers;
mod machine;
mod membership;
mod overload;
mod pacing;
mod requests;
mod restarts;
mod solo;
mod storage;
mod workload;

use detcd_testkit::property::Property;

pub const PROPERTIES: &[Property] = &[
    Property {
        name: "replica-turns",
        rule: "each turn of a replica responds, proposes and works in the background exactly when that is due",
        share: 10,
        expected: &[],
        play: workload::play,
    },
    Property {
        name: "replica-restarts",
        rule: "across restarts and snapshots, a follower has every entry that it acknowledged, or does not vote",
        share: 25,
        expected: &[],
        play: restarts::play,
    },
    Property {
        name: "replica-overload",
        rule: "a backlog of writes starves no renewal or large request, and the member begins to serve",
        share: 25,
        expected: &[],
        play: overload::play,
    },
    Property {
        name: "lease-timers",
        rule: "leases are revoked and checkpointed on time, in bounded batches and at a bounded rate",
        share: 25,
        expected: &[],
        play: lease_timers::play,
    },
];
