//! Black-box access to an etcd: binaries, processes and RPCs. Shared by `run`, `diff` and `leases`, which check the
//! responses themselves.

mod address;
mod certificates;
pub mod fetch;
pub mod path;
pub mod routes;
mod rpc;
mod server;
#[cfg(test)]
mod tests;

pub use self::address::{Address, HTTP1};
pub use self::certificates::Certificates;
#[cfg(test)]
pub use self::rpc::Raw;
pub use self::rpc::{CallStream, Connection, Metadata, Received, TIMEOUT, encoded, timed_out};
pub use self::server::{PEER_ADDRESS, Release, Server, Target, TlsArgs, http_get, temp_directory};
pub use detcd_test_cluster::log_tail;
