//! Clusters that start from a restored snapshot or imported directories.
use detcd_core::SeededBugs;
use detcd_simtests::{
    plan::{profile::Profile, token::Engine},
    run::{self, Options, SpecChecks, Verdict},
};
use detcd_testkit::origin::plan::Origin;

const OPTIONS: Options = Options {
    property: None,
    with_properties: false,
    engine: Engine::Replica,
    profile: Profile::Restore,
    version: None,
    bugs: SeededBugs::NONE,
    trace: false,
    record: false,
    aims: true,
    causes: true,
    canary: None,
    spec: SpecChecks::Planned,
};

fn seeds(is_wanted: impl Fn(Origin) -> bool, count: usize) -> Vec<u64> {
    (0..).filter(|&seed| is_wanted(run::plan(seed, OPTIONS).origin)).take(count).collect()
}

fn are_clean(seeds: &[u64], counted: &str) {
    for &seed in seeds {
        let outcome = run::run(seed, OPTIONS);
        assert_eq!(outcome.verdict, Verdict::Clean, "seed {seed:#x}");
        assert_eq!(outcome.counts.get(counted), Some(&1), "seed {seed:#x}");
        assert!(outcome.acked > 0, "seed {seed:#x} did nothing");
    }
}

#[test]
fn a_cluster_starts_from_a_restored_snapshot() {
    let seeds = seeds(|origin| matches!(origin, Origin::Restored { skip: None, .. }), 3);
    are_clean(&seeds, "origin: restored snapshot");
}

#[test]
fn a_cluster_starts_from_a_restored_snapshot_with_skipped_revisions() {
    let seeds = seeds(|origin| matches!(origin, Origin::Restored { skip: Some(_), .. }), 3);
    are_clean(&seeds, "origin: restored snapshot, revisions skipped");
}

#[test]
fn a_cluster_starts_from_imported_directories() {
    are_clean(&seeds(|origin| matches!(origin, Origin::Imported { .. }), 3), "origin: imported directories");
}

#[test]
fn the_initial_data_is_drawn_from_the_seed() {
    let seed = seeds(|origin| origin != Origin::New, 1)[0];
    assert_eq!(run::run(seed, OPTIONS).digest, run::run(seed, OPTIONS).digest);
}
