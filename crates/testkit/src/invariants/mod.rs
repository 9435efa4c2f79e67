//! Invariants of Raft that need no plan, so that property tests can add them to their worlds too.
mod elections;
mod reads;

pub use elections::{OneLeaderPerTerm, is_of_leader};
pub use reads::ConfirmedReads;
