//! Runs the controller and the jobs against a model of Kubernetes, the executor and Raft.
//!
//! A run has a phase with faults and changes of values. Afterwards the voters must equal the pods, or an operator must
//! get there by following the pods' advice. `checks` has the invariants.
//!
//! `PODS_SEED=n` runs one seed and prints its events if it fails. `PODS_SEEDS=n` runs more seeds than usual.
mod checks;
mod executor;
mod faults;
mod helm;
mod operator;
mod raft;
mod rare;
mod world;

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
};
use world::World;

const SEEDS: u64 = 3000;
/// A change of the model must not make these events unreachable.
const EXPECTED_EVENTS: &[&str] = &[
    "Found",
    "Survive",
    "Retire(Removed)",
    "Retire(Replaced)",
    "TransferLeadership",
    "job restores",
    "hook fails",
    "follows Resize",
    "follows Survive",
    "follows Restore",
    "follows ChooseCluster",
];

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().expect("the variable is a number"))
}

fn run(world: &mut World) {
    world.inject_faults();
    world.recover();
}

#[test]
fn members_follow_pods_and_keep_their_data() {
    let only = variable("PODS_SEED");
    let seeds = only.map_or(0..variable("PODS_SEEDS").unwrap_or(0).max(SEEDS), |seed| seed..seed + 1);
    let mut missing: BTreeSet<_> = EXPECTED_EVENTS.iter().collect();
    let fails = |seed: &u64| {
        let mut world = World::new(*seed);
        let has_failed = catch_unwind(AssertUnwindSafe(|| run(&mut world))).is_err();
        if only.is_some() {
            println!("{}", world.events.join("\n"));
        } else if has_failed {
            println!("PODS_SEED={seed} shows the {} events", world.events.len());
        }
        missing.retain(|expected| !world.events.iter().any(|event| event.contains(**expected)));
        has_failed
    };
    let failed: Vec<_> = seeds.filter(fails).take(20).collect();
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
    assert!(only.is_some() || missing.is_empty(), "no seed reached {missing:?}");
}

#[test]
fn a_seed_repeats_its_events() {
    let mut worlds = [World::new(1), World::new(1)];
    worlds.iter_mut().for_each(run);
    assert_eq!(worlds[0].events, worlds[1].events);
}
