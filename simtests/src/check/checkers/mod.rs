//! Checkers of the whole run: histories, watches, leases, locks and states. Invariants that hold at every event are in
//! `invariants`. Checkers that judge responses observe the events of `world::client::events`; the others are called by
//! the final checks.
mod access;
mod backlog;
mod change_answers;
mod compacted;
mod converged;
mod countdown;
pub mod learners;
mod leases;
mod linear;
mod locks;
mod membership;
mod modelled;
mod permissions;
pub mod queues;
mod resources;
mod retention;
mod reused_leases;
mod revisions;
mod statuses;
pub mod watches;
mod work;
mod written_logs;

pub use access::Access;
pub use compacted::all_removed;
pub use converged::{acknowledged, converge, equal_state, is_settled};
pub use countdown::Countdown;
pub use leases::{Answered, Leases, await_expiry};
pub use linear::{Linearizability, RunHistory, impossible, linearizable};
pub use locks::{LockGrants, fenced, guarded_writes};
pub use membership::Membership;
pub use modelled::ModelComparison;
pub use permissions::Permissions;
pub use queues::Queues;
pub use resources::FullBudgets;
pub use retention::{Retention, compactions};
pub use reused_leases::ReusedLeases;
pub use revisions::{READER, RevisionRecords, ShownRevisions};
pub use statuses::Statuses;
pub use work::{Expected, Work};
pub use written_logs::{WrittenLogs, same_everywhere};
