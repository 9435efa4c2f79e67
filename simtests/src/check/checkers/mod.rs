//! Checkers of the whole run: histories, watches, leases, locks and states. Invariants that hold at every event are in
//! `invariants`.
mod backlog;
mod chronicle;
mod compacted;
mod converged;
pub mod difference;
mod hearing;
mod leases;
mod linear;
mod locks;
mod modelled;
mod permits;
pub mod queues;
mod rebuilt;
mod retained;
mod statuses;
mod watches;
mod work;

pub use chronicle::{Chronicle, Made, READER};
pub use compacted::all_removed;
pub use converged::{Reach, acknowledged, converge, equal_state, is_settled};
pub use hearing::hear_out;
pub use leases::{Answered, Leases, read_clocks, run_out, unheard_until};
pub use linear::{Linear, Seen, impossible, linearizable};
pub use locks::{Granted, Turns, fenced, guarded_writes};
pub use modelled::Modelled;
pub use permits::{Asked, KEYS as PERMIT_KEYS, Permits};
pub use queues::Queues;
pub use rebuilt::{Rebuilt, same_everywhere};
pub use retained::{Retained, compactions};
pub use statuses::Statuses;
pub use watches::{Stream, Watched, events_of};
pub use work::{Expected, Work};
