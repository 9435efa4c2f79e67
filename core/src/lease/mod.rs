//! Leases: keys that live only as long as a client renews their lease.
//!
//! `table` is the replicated part and knows no time. `deadlines` counts down, on the leader only, and hands out expired
//! leases ([`Deadlines::expired`]); `replica::lease` proposes to revoke them.
mod deadlines;
mod schedule;
mod table;

pub use deadlines::{Deadlines, Ends};
pub use table::{Lease, Table};
