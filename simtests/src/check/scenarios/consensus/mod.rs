//! Raft instances without a replica around them.
use super::Scenario;

pub const SCENARIOS: &[Scenario] = &[];
