//! Watch hubs, and the queues between tasks.
use super::Scenario;

pub const SCENARIOS: &[Scenario] = &[];
