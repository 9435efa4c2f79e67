//! Checkers of the whole run: histories, watches, leases, locks and states. Invariants that hold at every event are in
//! `invariants`.
mod backlog;
mod chronicle;
mod compacted;
mod converged;
pub mod difference;
mod leases;
mod linear;
mod locks;
mod membership;
mod modelled;
mod permits;
pub mod queues;
mod rebuilt;
mod retained;
mod statuses;
pub mod watches;
mod work;

pub use chronicle::{Chronicle, Made, READER};
pub use compacted::all_removed;
pub use converged::{acknowledged, converge, equal_state, is_settled};
pub use leases::{Answered, Leases, run_out};
pub use linear::{Linear, Seen, impossible, linearizable};
pub use locks::{Turns, fenced, guarded_writes};
pub use membership::Membership;
pub use modelled::Modelled;
pub use permits::Permits;
pub use queues::Queues;
pub use rebuilt::{Rebuilt, same_everywhere};
pub use retained::{Retained, compactions};
pub use statuses::Statuses;
pub use work::{Expected, Work};
