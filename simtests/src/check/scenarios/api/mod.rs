//! Scenarios of the client API. One client drives a small cluster, so every response can be predicted exactly.
mod backup;
mod calls;
mod candidates;
#[cfg(test)]
mod completeness_tests;
mod departures;
mod divergence;
mod forwarding;
mod health;
mod jobs;
mod leases;
mod load;
mod metrics;
mod mirror;
mod placement;
mod refusals;
mod renewals;
pub(super) mod requests;
pub(super) mod rig;
mod setup;
mod tokens;
mod undo;
mod versions;
mod watch_streams;

use super::Scenario;

pub const SCENARIOS: &[Scenario] = &[
    backup::SCENARIO,
    candidates::SCENARIO,
    departures::SCENARIO,
    divergence::SCENARIO,
    forwarding::SCENARIO,
    health::SCENARIO,
    jobs::SCENARIO,
    leases::SCENARIO,
    load::limits::SCENARIO,
    load::overload::SCENARIO,
    load::reads::SCENARIO,
    load::writes::SCENARIO,
    metrics::SCENARIO,
    placement::SCENARIO,
    refusals::SCENARIO,
    renewals::SCENARIO,
    tokens::SCENARIO,
    undo::SCENARIO,
    versions::SCENARIO,
    watch_streams::SCENARIO,
];
