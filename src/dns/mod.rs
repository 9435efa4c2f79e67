//! etcd's SRV records.
#[cfg(test)]
#[path = "../../runtime-tokio/src/transport/dns/tests/mock.rs"]
pub mod mock;
pub mod srv;

#[cfg(test)]
use detcd_runtime_tokio::transport::dns::{LookupSources, ResolvConf};
pub use detcd_runtime_tokio::transport::dns::{Resolver, SrvRecord};
