//! Leases: keys that live only as long as a client renews their lease.
//!
//! `table` is the replicated part and has no clock. `deadlines` counts down, on the leader only, and reports expired
//! leases ([`Deadlines::poll_expired`]); `replica::lease` proposes their revocation.
mod deadlines;
mod schedule;
mod table;

pub use deadlines::{Deadlines, ExpiryTimes};
pub use table::{Lease, Table};
