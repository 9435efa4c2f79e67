//! Simulated runs of whole clusters: real members, clients, faults and checkers, all from one seed.
//!
//! The modules follow the data, and each uses only those before it:
//! 1. [`plan`]: a seed is drawn into a [`plan::WritePlan`].
//! 2. [`world`]: members, clients and faults carry out the plan, and report what happens.
//! 3. [`check`]: invariants and checkers observe the world.
//! 4. [`run`]: connects the world and the checks, and returns a [`run::Outcome`].
//! 5. [`report`]: summaries, pages and explanations of outcomes.
//! 6. [`search`] looks for failures and shrinks them. [`recordings`] replays what `etcd --record` wrote.
//! 7. [`cli`]: the command line of `etcdsim`.
//!
//! This crate is internal to detcd: its API may change in any release.

#[cfg(test)]
mod api_fields;
pub mod check;
pub mod cli;
mod old_names;
pub mod plan;
pub mod recordings;
pub mod report;
pub mod run;
pub mod search;
pub mod world;

#[doc(hidden)]
pub use old_names::*;
