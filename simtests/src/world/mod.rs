//! The simulated world of a run: the members, their clients, the operator and the faults.
pub(crate) mod archive;
pub mod client;
pub mod cluster;
mod connections;
pub(crate) mod membership;
pub mod membership_log;
pub mod nemesis;
pub mod workload;
