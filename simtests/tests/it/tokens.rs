//! Every token keeps its plan: the digests of all versions of all profiles are pinned here.
use detcd_runtime_sim::transcript::StableHasher;
use detcd_simtests::{
    plan::{Plan, profile::Profile, token::Token},
    report::RunFlags,
    run,
};
use serde_json::Value;

const SEEDS: u64 = 300;

/// Never edit a row. To draw plans in another way, add a step with a new version to `plan::draw`, and rows for it here.
const DIGESTS: &[(&str, &str)] = &[
    ("all-m9", "72997b93a898622e"),
    ("swarm-m7", "c70b28c0238a39c2"),
    ("quick-m7", "299db69abea9a810"),
    ("disk-m7", "9ababb1f05c2e9b7"),
    ("watch-m7", "1dd91abdacc578f8"),
    ("lease-m7", "f37fa7f97b03ab96"),
    ("auth-m7", "52b6be6001e29d62"),
    ("members-m7", "9143ab2020a051db"),
    ("space-m7", "926da574542cca5a"),
    ("restore-m7", "4033a36c5f3041f7"),
    ("values-m7", "caa4eb35886265b1"),
    ("archive-m9", "c98f8b11107c7882"),
    ("learners-m9", "910c56a7b31412d9"),
    ("all-m10", "497f960ffe9bf44a"),
    ("archive-m10", "379641351f43408b"),
    ("learners-m10", "b1316dcc826c51bb"),
    ("heavy-m10", "79a8fae0f091f40d"),
    ("all-m11", "81f9d311d0db201a"),
    ("all-m12", "5512f57a76a9450c"),
    ("all-m13", "4ee0466ee223def8"),
    ("all-m14", "4b976ea6211a364c"),
    ("all-m15", "da718bb8c38c6629"),
    ("all-m16", "8eab1452254901b7"),
    ("all-m17", "6893634bd1f890cc"),
];

/// Removes the fields that are zero, false, null or empty, so that a new field with such a default changes no digest.
fn without_defaults(value: Value) -> Value {
    let is_default = |value: &Value| match value {
        Value::Null => true,
        Value::Bool(is) => !is,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    };
    match value {
        Value::Array(items) => items.into_iter().map(without_defaults).collect(),
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(name, value)| (name, without_defaults(value)));
            let mut fields: Vec<_> = fields.filter(|(_, value)| !is_default(value)).collect();
            fields.sort_by(|one, other| one.0.cmp(&other.0));
            fields.into_iter().collect()
        }
        value => value,
    }
}

fn plan_of(token: &str, no_aim: bool) -> Plan {
    let token: Token = token.parse().expect("a token");
    assert_eq!(token.outdated(), None);
    let options = RunFlags { no_aim, ..RunFlags::default() }.options_of(token).expect("no seeded bug");
    run::plan(token.seed, options).branched(token.branches)
}

/// A hash of the plans of the first seeds. Some have a branch, or no triggered faults.
fn digest(kind: &str) -> String {
    let mut text = String::new();
    for seed in 0..SEEDS {
        let variant = match seed % 10 {
            0 => Some(("@400000.5f", false)),
            1 => Some(("@0+5f", false)),
            2 => Some(("", true)),
            _ => None,
        };
        for (branch, no_aim) in [("", false)].into_iter().chain(variant) {
            let plan = plan_of(&format!("{seed:x}-{kind}{branch}"), no_aim);
            text += &without_defaults(serde_json::to_value(plan).expect("plain data")).to_string();
        }
    }
    format!("{:016x}", StableHasher::of(text.as_bytes()))
}

#[test]
fn every_token_keeps_its_plan() {
    let drawn: Vec<_> = DIGESTS.iter().map(|&(kind, _)| (kind, digest(kind))).collect();
    let changed: Vec<_> = drawn.iter().zip(DIGESTS).filter(|(drawn, pinned)| drawn.1 != pinned.1).collect();
    assert!(changed.is_empty(), "drawn and pinned: {changed:?}");
}

#[test]
fn every_version_of_every_profile_is_pinned() {
    for profile in Profile::ALL {
        for kind in profile.versions().map(|version| format!("{profile}-m{version}")) {
            assert!(
                DIGESTS.iter().any(|(pinned, _)| *pinned == kind),
                "add (\"{kind}\", \"{}\")",
                digest(&kind)
            );
        }
    }
}
