//! The store and its queries.
use super::Scenario;

pub const SCENARIOS: &[Scenario] = &[];
