//! Invariants that hold at every event, observed from outside the members: on the wire and on the disk. Checkers of a
//! whole run are in `checkers`.
//!
//! **Consequences** are Raft's guarantees (one leader per term, committed entries stay). **Causes** are what a member
//! must do before it sends (a vote is durable first). A broken cause shows the bug immediately; its consequence may
//! come minutes later, or never in this run.
mod canary;
mod checkpoints;
mod corruption;
mod forgetful_votes;
mod halts;
mod images;
mod leaders;
mod log;
mod lost_tail;
mod pinned_rows;
mod unsafe_changes;
mod unsynced;

pub use canary::Canary;
pub use checkpoints::Checkpoints;
pub use corruption::NoCorruption;
pub use detcd_testkit::invariants::*;
pub use forgetful_votes::NoForgetfulVote;
pub use halts::HaltsWithReason;
pub use leaders::LeaderRules;
pub(crate) use log::state_fault;
pub use log::{Durability, LOST_CHECKPOINTS};
pub use lost_tail::NoVoteWithoutTail;
pub use pinned_rows::PinnedRows;
pub use unsafe_changes::UnsafeChanges;
