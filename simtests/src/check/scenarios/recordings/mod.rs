//! Scenarios of recordings.
use super::Scenario;

pub const SCENARIOS: &[Scenario] = &[];
