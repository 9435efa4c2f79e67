//! etcd's SRV records.
#[cfg(test)]
#[path = "../../runtime-tokio/src/dns/tests/mock.rs"]
pub mod mock;
pub mod srv;

pub use detcd_runtime_tokio::dns::{Record, Resolver};
#[cfg(test)]
use detcd_runtime_tokio::dns::{ResolvConf, Sources};
