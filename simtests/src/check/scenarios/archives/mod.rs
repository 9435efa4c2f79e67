//! Scenarios of archives.
use super::Scenario;

pub const SCENARIOS: &[Scenario] = &[];
