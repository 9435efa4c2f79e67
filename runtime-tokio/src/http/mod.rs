//! The client port: gRPC over HTTP/2, the JSON gateway and status pages over HTTP/1, distinguished by the connection's first
//! bytes.
mod accept;
mod access;
mod closed;
mod cork;
pub mod encoding;
pub(crate) mod expiring;
mod gateway;
pub(crate) mod http1;
mod metrics;
mod pages;
mod pings;
mod preface;
mod serve;
mod streams;
pub(crate) mod target;
pub mod v2;

pub use accept::serve;
pub use access::Access;
pub use metrics::{Metrics, ProxyMetrics};
pub use serve::{Client, Clients, Handler, Kind, Limits, Respond, Traffic};
