//! Keeps a cluster's members equal to the numbered pods of a StatefulSet.
//!
//! Each [`Pod`] polls the [`Status`] of the other pods, and takes one action at a time. These rules keep data safe:
//!
//! - A pod without data never takes an old member ID. It draws a new ID, and joins as a learner.
//! - Pod 0 founds a cluster alone, and only when every pod and the archive have responded that they have no data.
//! - An order to restore is checked against the present, and is used once.
//! - A pod responds only under its own name, and starts only on data that was written under that name.
//! - Of two clusters, only the younger is ready.
//! - Data is moved aside, not deleted. A lost majority waits for the operator.
//!
//! Clocks, files and sockets are behind [`Host`], so the simulator runs all of this. Times are milliseconds.
//!
//! This crate is internal to detcd: its API can change in any release.
#![forbid(unsafe_code)]

mod advice;
mod archive;
mod client;
mod controller;
mod host;
pub mod jobs;
mod order;
mod pod;
mod protocol;
mod restore;
mod volume;

pub use client::Client;
pub use host::{Host, Network, Reply};
pub use order::ROLLBACK_WINDOW_MS;
pub use pod::{Pod, Settings, Start};
pub use protocol::{
    Member, Origin, Pods, Position, Request, Running, Source, Spec, State, Status, UrlTemplate,
};
