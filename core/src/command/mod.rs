//! The requests that change the keyspace, as they are applied: `put`, `delete`, `txn`, `compact`.
//!
//! Each command checks against the state and then writes. It returns the response, with only the revision in its header,
//! and the events for watchers. It runs on every member, so its result may depend on its arguments alone.
//!
//! A delete, a transaction or a lease revocation can cover the whole keyspace, so each runs as a [`Job`] that pauses when
//! its budget is used. The result does not depend on where it pauses.
//!
//! A transaction is checked for its shape in [`check`] and for duplicate keys in `overlap`, before it is proposed, and
//! against the state in `txn`, when it is applied.
pub mod check;
pub mod compact;
pub mod delete;
mod job;
mod overlap;
pub mod put;
pub mod txn;

pub(crate) use job::{Command, Job};

#[cfg(test)]
mod check_tests;
#[cfg(test)]
mod job_tests;
#[cfg(test)]
mod replay_tests;
#[cfg(test)]
mod txn_tests;
