//! Tests that plans and properties exercise each argument of `Node`'s methods, and each field of `Config`, with at
//! least two values.
//!
//! The names are read from the source, so a new argument or field fails the test until it varies or has a reason in
//! [`EXEMPT`]. The fields of protobuf requests have their own test, in `api_fields`.
use crate::plan::profile::Profile;
use detcd_core::SeededBugs;
use detcd_driver_properties::api::{PROPERTIES, RECORD_ARGUMENT};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    fs,
    path::Path,
    sync::Mutex,
};

const SEEDS: u64 = 1_000;

const EXEMPT: &[(&str, &str)] = &[
    ("Config.bugs", "only `--seeded-bug` sets it"),
    ("Config.has_live_backend", "only the replay of an older recording clears it"),
    ("Config.decides_as_layout_8", "only the replay of an older recording clears it"),
    ("Config.force_new_cluster", "the simulated operator sets it during a run, so no plan shows it"),
    ("change_members_as_server.change", "the four calls that change members pass through it"),
    ("offload.job", "a future has no comparable value"),
    ("read_chunks.unread", "an opaque cursor that `range_encoded` returns"),
    ("trusts_page_cache.keyspace", "every read passes the member's own keyspace"),
];

/// Up to two distinct values seen for each argument or field.
static VALUES: Mutex<BTreeMap<String, BTreeSet<String>>> = Mutex::new(BTreeMap::new());

fn record(name: &str, value: &dyn Debug) {
    let text = format!("{value:#?}");
    let values = if name == "Config" { config_fields(&text) } else { vec![(name.to_owned(), text)] };
    let mut all = VALUES.lock().unwrap();
    for (name, value) in values {
        let seen = all.entry(name).or_default();
        if seen.len() < 2 {
            seen.insert(value);
        }
    }
}

/// Splits the derived, pretty-printed `Debug` output at its top-level fields.
fn config_fields(text: &str) -> Vec<(String, String)> {
    let mut fields = Vec::<(String, String)>::new();
    for line in text.lines().filter_map(|line| line.strip_prefix("    ")) {
        match line.split_once(": ").filter(|_| !line.starts_with(' ')) {
            Some((field, value)) => fields.push((format!("Config.{field}"), value.to_owned())),
            None => fields.last_mut().unwrap().1.push_str(line),
        }
    }
    fields
}

fn read_sources(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| read_sources(&entry.unwrap().path())).collect(),
        Err(_) => fs::read_to_string(path).unwrap(),
    }
}

/// `method.argument` for the public methods of `Node`, without protobuf requests. Relies on rustfmt's layout.
fn node_arguments() -> Vec<String> {
    let source =
        read_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../driver/src")).replace("async fn", "fn");
    let blocks = source.split("> Node<R> {\n").skip(1).map(|rest| rest.split("\n}").next().unwrap());
    let mut names = BTreeSet::new();
    for function in blocks.flat_map(|block| block.split("    pub fn ").skip(1)) {
        let method = function.split(['<', '(']).next().unwrap();
        let parameters = function.split_once('(').unwrap().1.split('{').next().unwrap();
        for (name, kind) in parameters.split(',').filter_map(|parameter| parameter.split_once(": ")) {
            if !kind.split(')').next().unwrap().ends_with("Request") {
                names.insert(format!("{method}.{}", name.split_whitespace().last().unwrap()));
            }
        }
    }
    names.into_iter().collect()
}

#[test]
fn every_argument_and_setting_takes_two_values_or_has_a_reason() {
    RECORD_ARGUMENT.get_or_init(|| record);
    for seed in 0..SEEDS {
        let settings = Profile::All.plan(seed).settings;
        record("Config", &settings.config(seed as usize % settings.slots(), None));
        for property in PROPERTIES {
            if property.is_in(seed) {
                assert_eq!(property.check(seed, SeededBugs::NONE, false).0, Ok(()));
            }
        }
    }
    let (mut values, arguments) = (VALUES.lock().unwrap().clone(), node_arguments());
    for name in values.keys() {
        assert!(name.starts_with("Config.") || arguments.contains(name), "{name} is no argument of a method");
    }
    for argument in arguments {
        values.entry(argument).or_default();
    }
    let constant =
        BTreeSet::from_iter(values.iter().filter(|(_, seen)| seen.len() < 2).map(|(name, _)| &name[..]));
    assert_eq!(constant, EXEMPT.iter().map(|(name, _)| *name).collect(), "constant names, and exempt names");
}
