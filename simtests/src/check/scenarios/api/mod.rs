//! Scenarios of the client API. One client drives a small cluster, so every response can be predicted exactly.
mod backup;
mod calls;
mod candidates;
#[cfg(test)]
mod completeness_tests;
mod divergence;
mod forwarding;
mod health;
mod metrics;
mod mirror;
mod refusals;
mod requests;
mod rig;
mod tokens;
mod versions;
mod watch_streams;

use super::Scenario;

pub const SCENARIOS: &[Scenario] = &[
    backup::SCENARIO,
    candidates::SCENARIO,
    divergence::SCENARIO,
    forwarding::SCENARIO,
    health::SCENARIO,
    metrics::SCENARIO,
    refusals::SCENARIO,
    tokens::SCENARIO,
    versions::SCENARIO,
    watch_streams::SCENARIO,
];
