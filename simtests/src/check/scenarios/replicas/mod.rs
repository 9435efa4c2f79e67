//! Replicas without a driver.
use super::Scenario;

pub const SCENARIOS: &[Scenario] = &[];
