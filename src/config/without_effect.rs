//! Flags of etcd that are accepted with any valid value and change nothing here. Their help texts have the reasons.
use super::{Values, flags::Flag};

const WITHOUT_EFFECT: [&str; 7] = [
    "backend-batch-interval",
    "backend-batch-limit",
    "backend-bbolt-freelist-type",
    "bootstrap-defrag-threshold-megabytes",
    "max-snapshots",
    "max-wals",
    "v2-deprecation",
];

/// etcd's warning for a deprecated flag. Tools look for these texts.
pub fn deprecation(flag: &str) -> Option<&'static str> {
    match flag {
        "max-snapshots" => Some("--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8."),
        "v2-deprecation" => Some(
            "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, ignoring user \
             input.",
        ),
        _ => None,
    }
}

/// The given flags that have no effect.
pub fn without_effect(values: &Values) -> impl Iterator<Item = &'static Flag> {
    super::FLAGS.iter().filter(|flag| WITHOUT_EFFECT.contains(&flag.name) && values.is_set(flag.name))
}
