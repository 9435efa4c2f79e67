//! Applies the requests that change the keyspace: `put`, `delete`, `txn`, `compact`.
//!
//! Each command validates against the state and then writes. It returns the response, with only the revision in its
//! header, and the watch events. It runs on every member, so its result must depend only on its arguments.
//!
//! A delete, a transaction or a lease revocation can cover the whole keyspace, so each runs as a [`Job`] that pauses
//! when its budget is exhausted. The result does not depend on where it pauses.
//!
//! Before a transaction is proposed, [`check`] validates its structure and `duplicate_keys` rejects duplicate keys. At apply
//! time, `txn` validates it against the state.
pub mod check;
pub mod compact;
pub mod delete;
mod duplicate_keys;
mod job;
pub mod put;
pub mod txn;

pub(crate) use job::{Command, Job};

#[cfg(test)]
mod tests;
