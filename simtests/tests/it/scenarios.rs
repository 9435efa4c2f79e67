//! `--scenario`: the tools work on presets and on properties.
use crate::support::{etcdsim, text};
use detcd_simtests::{check::scenarios, plan::feature::PRESETS};
use detcd_test_cluster::TempDir;
use std::{collections::BTreeSet, path::Path};

#[test]
fn names_are_distinct_and_every_preset_runs() {
    assert_eq!(
        BTreeSet::from_iter(scenarios::all().map(|property| property.name)).len(),
        scenarios::all().count()
    );
    for preset in PRESETS {
        let output = etcdsim(&["replay", "1", "--scenario", preset.name]);
        assert!(output.status.success() && text(&output.stdout).contains("\nstorm "), "{output:?}");
    }
}

#[test]
fn presets_and_properties_have_pages() {
    let directory = TempDir::new("scenarios");
    for (name, token) in [("trees", "7"), ("planned-stop", "7-all-r15"), ("planned-stop", "7")] {
        let page = directory.file(&format!("{name}-{token}.html"));
        let output = etcdsim(&["replay", token, "--scenario", name, "--html", &page]);
        assert!(output.status.success() && Path::new(&page).exists(), "{output:?}");
        assert_eq!(text(&output.stdout).contains("\n0 events, 0 requests answered"), name == "trees");
    }
}

#[test]
#[cfg(feature = "seeded-bugs")]
fn the_failure_of_a_property_is_shrunk_replayed_and_explained() {
    let directory = TempDir::new("property-failure");
    let (small, page) = (directory.file("small.json"), directory.file("run.html"));
    let flags = ["--profile=quick", "--scenario=client-limits", "--seeded-bug=ended_call_stays_in_flight"];
    let found = text(&etcdsim(&[&["run", "--jobs=1"], &flags[..]].concat()).stdout);
    let token = found.split(' ').skip_while(|word| *word != "replay").nth(1).expect("a seed fails");
    let shrunk = etcdsim(&[&["shrink", token, "--budget=1s", "--out", &small], &flags[..]].concat());
    assert!(shrunk.status.success(), "{shrunk:?}");
    let replayed = etcdsim(&["replay", &small, "--html", &page]);
    assert!(replayed.status.code() == Some(1) && Path::new(&page).exists(), "{replayed:?}");
    let explained = text(&etcdsim(&["explain", &small]).stdout);
    assert!(
        explained.contains("a limit refuses or reports") && !explained.contains("no fault"),
        "{explained}"
    );
}

#[test]
fn a_token_runs_the_properties_of_its_seed() {
    let joins = scenarios::named("join").expect("a released name");
    let seed = (0..).find(|seed| joins.is_in(*seed)).expect("every property has seeds");
    let has_joined =
        |kind| text(&etcdsim(&["replay", &format!("{seed:x}-{kind}")]).stdout).contains("\njoin: ");
    assert_eq!(["all-r15", "all-r16"].map(has_joined), [true; 2]);
}
