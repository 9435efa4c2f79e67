//! The members' internal limits as a part of a plan.
use detcd_core::Limits;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    ops::{Deref, DerefMut},
};

/// Limits that no longer exist, with their defaults. They have no effect, but stay in the plans of released tokens.
const RETIRED: [(&str, usize); 5] = [
    ("spill_files", 64),
    ("burst_wal_segments", 4),
    ("burst_sample_timeouts", 5),
    ("snapshot_pieces_ahead", 2),
    ("backup_buffered_blobs", 8),
];

/// A plan's limits. Only values that differ from the defaults are serialized.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, usize>", into = "BTreeMap<String, usize>")]
pub struct PlannedLimits {
    current: Limits,
    retired: [Option<usize>; RETIRED.len()],
}

impl PlannedLimits {
    pub fn set(&mut self, name: &str, value: usize) {
        if let Some(limit) = Limits::ALL.iter().find(|limit| limit.name == name) {
            (limit.set)(&mut self.current, value);
        } else if let Some(at) = RETIRED.iter().position(|(retired, _)| *retired == name) {
            self.retired[at] = Some(value).filter(|value| *value != RETIRED[at].1);
        }
    }
}

impl From<BTreeMap<String, usize>> for PlannedLimits {
    fn from(changed: BTreeMap<String, usize>) -> PlannedLimits {
        let mut limits = PlannedLimits::default();
        changed.into_iter().for_each(|(name, value)| limits.set(&name, value));
        limits
    }
}

impl From<PlannedLimits> for BTreeMap<String, usize> {
    fn from(limits: PlannedLimits) -> BTreeMap<String, usize> {
        let current = limits.non_default().map(|(limit, value)| (limit.name, value));
        let retired =
            RETIRED.iter().zip(limits.retired).filter_map(|((name, _), value)| Some((*name, value?)));
        current.chain(retired).map(|(name, value)| (name.into(), value)).collect()
    }
}

impl Deref for PlannedLimits {
    type Target = Limits;

    fn deref(&self) -> &Limits {
        &self.current
    }
}

impl DerefMut for PlannedLimits {
    fn deref_mut(&mut self) -> &mut Limits {
        &mut self.current
    }
}
