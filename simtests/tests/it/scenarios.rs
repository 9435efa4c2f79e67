//! `--scenario`: the tools work on a preset, and say why they do not on a property.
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
        let output = etcdsim(&["replay", "1", "--scenario", preset.name, "--profile=features"]);
        assert!(output.status.success() && text(&output.stdout).contains("\nstorm "), "{output:?}");
    }
}

#[test]
fn a_preset_has_a_page_and_a_property_says_that_it_has_none() {
    let directory = TempDir::new("scenarios");
    let page = directory.file("run.html");
    let property = etcdsim(&["replay", "7", "--scenario", "trees", "--html", &page]);
    assert!(
        property.status.code() == Some(2) && text(&property.stderr).contains("has no page"),
        "{property:?}"
    );
    assert!(text(&property.stdout).starts_with("property  trees\n") && !Path::new(&page).exists());
    let preset =
        etcdsim(&["replay", "7", "--scenario", "planned-stop", "--profile=features", "--html", &page]);
    assert!(preset.status.success() && Path::new(&page).exists(), "{preset:?}");
}

#[test]
fn a_released_token_still_runs_the_properties_of_its_seed() {
    let joins = scenarios::named("join").expect("a released name");
    let seed = (0..).find(|seed| joins.is_in(*seed)).expect("every property has seeds");
    let has_joined =
        |kind| text(&etcdsim(&["replay", &format!("{seed:x}-{kind}")]).stdout).contains("\njoin: ");
    assert_eq!(["all-r15", "features-r16"].map(has_joined), [true, false]);
}
