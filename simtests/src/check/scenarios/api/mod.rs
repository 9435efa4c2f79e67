//! Scenarios of api.
use super::Scenario;

pub const SCENARIOS: &[Scenario] = &[];
