//! Undo: brings keys of an earlier state back into a live cluster, through etcd's API.
//!
//! A [`Selection`] names the keys, and [`deletions`] finds the revision before they were deleted. [`LastValues`] adds what
//! clients wrote after it. [`Plan`] compares that state with a [`Cluster`], [`apply`] writes the difference, and [`verify`]
//! reads it back. Nothing here reads a clock or opens a connection.
//!
//! This crate is internal to detcd: its API can change in any release.
#![forbid(unsafe_code)]

mod apply;
mod cluster;
pub mod deletions;
pub mod kubernetes;
mod last_values;
mod order;
mod plan;
mod selection;
#[cfg(test)]
mod tests;
mod txn;
mod verify;

pub use apply::{Options, Outcome, Progress, Stop, apply};
pub use cluster::{CallError, Cluster};
pub use last_values::LastValues;
pub use plan::{Plan, Policy, State, Write};
pub use selection::{Pattern, Selection};
pub use verify::verify;
