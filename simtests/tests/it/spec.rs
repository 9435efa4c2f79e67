//! Whole runs are compared with the specification of Raft, in each simulation.
use detcd_simtests::{
    plan::{profile::Profile, token::Engine},
    run::{self, Options, SpecChecks, Verdict},
};

fn are_explained(engine: Engine, profile: Profile, seeds: u64) {
    for seed in 0..seeds {
        let options = Options { engine, profile, spec: SpecChecks::Only, ..Options::default() };
        let outcome = run::run(seed, options);
        assert_eq!(outcome.verdict, Verdict::Clean, "seed {seed:#x}");
        let steps = outcome.counts.get("raft: steps compared with the specification");
        assert!(steps.is_some_and(|steps| *steps > 1_000), "seed {seed:#x}: {steps:?} steps");
    }
}

#[test]
fn each_step_of_raft_is_one_of_its_specification() {
    are_explained(Engine::Replica, Profile::Quick, 6);
    are_explained(Engine::default(), Profile::Quick, 2);
}

#[test]
fn membership_changes_and_snapshots_are_those_of_the_specification() {
    are_explained(Engine::Replica, Profile::Members, 3);
}
