//! Saves and loads the members' internal limits as a part of a plan.
use detcd_core::Limits;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;

/// Only what differs from the defaults is saved. A limit that no longer exists has no effect.
pub fn serialize<S: Serializer>(limits: &Limits, serializer: S) -> Result<S::Ok, S::Error> {
    let changed: BTreeMap<&str, usize> =
        limits.non_default().map(|(limit, value)| (limit.name, value)).collect();
    changed.serialize(serializer)
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Limits, D::Error> {
    let changed = BTreeMap::<String, usize>::deserialize(deserializer)?;
    let mut limits = Limits::default();
    for limit in Limits::ALL {
        if let Some(value) = changed.get(limit.name) {
            *(limit.of)(&mut limits) = *value;
        }
    }
    Ok(limits)
}
