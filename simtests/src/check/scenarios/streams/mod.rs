//! Watch hubs, and the queues between tasks.
mod clients;
mod delivery;
mod executor;
mod history;
mod hub;
mod queues;

use super::{Scenario, same};

type Checked<T = ()> = Result<T, String>;

pub const SCENARIOS: &[Scenario] = &[delivery::SCENARIO, hub::SCENARIO, queues::SCENARIO];
