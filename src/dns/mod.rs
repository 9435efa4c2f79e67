//! Looks up DNS SRV records.
#[cfg(test)]
pub mod mock;
mod resolv_conf;
mod resolver;
pub mod srv;

pub use resolver::{Record, Resolver};
