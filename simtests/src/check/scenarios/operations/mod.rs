//! Scenarios of a cluster in operation: lasting faults, planned stops, and peers that do not run this code.

/// Fails the scenario with a message unless the condition holds.
macro_rules! ensure {
    ($holds:expr, $($text:tt)+) => {{
        let holds: bool = $holds;
        if !holds {
            return Err(format!($($text)+));
        }
    }};
}

mod clients;
mod cluster;
mod fault;
mod lasting_faults;
mod links;
mod peer_requests;
mod planned_stop;
mod quorums;
mod watcher;

use super::Scenario;
use std::fmt::Debug;

pub const SCENARIOS: &[Scenario] = &[
    lasting_faults::SCENARIO,
    planned_stop::SCENARIO,
    peer_requests::SCENARIO,
    links::SCENARIO,
    quorums::SCENARIO,
];

type Checked<T = ()> = Result<T, String>;

fn same<T: PartialEq + Debug>(subject: &str, found: T, expected: T) -> Checked {
    ensure!(found == expected, "{subject}: found {found:?}, expected {expected:?}");
    Ok(())
}
