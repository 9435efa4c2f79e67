//! Guided search: it prefers plans with rare combinations of faults, and repeats runs that reach something new up to
//! there, to go on with other choices and more faults.
mod features;
mod in_flight;
mod scout;
mod search;
#[cfg(test)]
mod tests;

pub use scout::{Scout, Sighting};
pub use search::{Attempt, Search};
