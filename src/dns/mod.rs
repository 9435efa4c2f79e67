//! etcd's SRV records.
#[cfg(test)]
#[path = "../../runtime-tokio/src/transport/dns/tests/mock.rs"]
pub mod mock;
pub mod srv;

pub use detcd_runtime_tokio::transport::dns::{Record, Resolver};
#[cfg(test)]
use detcd_runtime_tokio::transport::dns::{ResolvConf, Sources};
