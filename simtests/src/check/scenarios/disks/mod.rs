//! Scenarios of disks.
use super::Scenario;

pub const SCENARIOS: &[Scenario] = &[];
