//! No request stalls a member: work comes in bounded slices and ends with its caller, and load alone causes no election and
//! no loss of a renewed lease.
mod bounds;
mod stability;

pub use bounds::BoundedWork;
pub use stability::{NoElection, NoLostLease};
