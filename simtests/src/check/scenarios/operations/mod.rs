//! Scenarios of operations.
use super::Scenario;

pub const SCENARIOS: &[Scenario] = &[];
