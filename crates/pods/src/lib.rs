//! Keeps a cluster's members equal to the numbered pods of a StatefulSet.
//!
//! Each pod polls the [`Status`] of the other pods, and its [`Controller`] chooses one [`Action`]. Three rules keep data safe:
//!
//! - A pod without data never takes an old member ID. It draws a new ID, and joins as a learner.
//! - Pod 0 founds a cluster alone, and only when every pod has responded that it has no data.
//! - Data is moved aside, not deleted. A lost majority waits for the operator.
//!
//! Nothing here reads a clock, a file or a socket. Times are milliseconds of a monotonic clock.
//!
//! This crate is internal to detcd: its API can change in any release.
#![forbid(unsafe_code)]

mod advice;
mod controller;
pub mod jobs;
mod protocol;
mod restore;

pub use controller::{Action, Controller, Retirement};
pub use protocol::{Member, Pods, Request, Running, Spec, State, Status, UrlTemplate};
