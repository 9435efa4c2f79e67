//! Scenarios of a cluster in operation: lasting faults, planned stops, and peers that do not run this code.

mod clients;
mod cluster;
mod event_loop;
mod fault;
mod lasting_faults;
mod links;
mod peer_requests;
mod planned_stop;
mod quorums;
mod watcher;

use super::{Scenario, same};

pub const SCENARIOS: &[Scenario] = &[
    lasting_faults::SCENARIO,
    planned_stop::SCENARIO,
    event_loop::SCENARIO,
    peer_requests::SCENARIO,
    links::SCENARIO,
    quorums::SCENARIO,
];

type Checked<T = ()> = Result<T, String>;
