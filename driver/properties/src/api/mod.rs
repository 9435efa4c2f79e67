//! Properties of the client API. One client drives a small cluster, so every response can be predicted exactly.
mod backup;
mod calls;
mod candidates;
mod departures;
mod divergence;
mod failover;
mod forks;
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
pub(super) mod rig;
mod setup;
mod tokens;
mod undo;
mod versions;
mod watch_streams;

use detcd_testkit::property::Property;

pub const PROPERTIES: &[Property] = &[
    backup::PROPERTY,
    candidates::PROPERTY,
    departures::PROPERTY,
    divergence::PROPERTY,
    failover::PROPERTY,
    forks::PROPERTY,
    forwarding::PROPERTY,
    health::PROPERTY,
    jobs::PROPERTY,
    leases::PROPERTY,
    load::limits::PROPERTY,
    load::overload::PROPERTY,
    load::reads::PROPERTY,
    load::writes::PROPERTY,
    metrics::PROPERTY,
    placement::PROPERTY,
    refusals::PROPERTY,
    renewals::PROPERTY,
    tokens::PROPERTY,
    undo::PROPERTY,
    versions::PROPERTY,
    watch_streams::PROPERTY,
];

/// Sees arguments of calls, for the test that each of them varies.
pub static RECORD_ARGUMENT: std::sync::OnceLock<fn(&str, &dyn std::fmt::Debug)> = std::sync::OnceLock::new();
