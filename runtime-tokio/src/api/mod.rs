//! The client port: gRPC, the JSON gateway, the v2 API, metrics and status pages.
mod account;
pub(crate) mod gateway;
pub mod grpc;
pub mod http;
pub mod metrics;
pub mod pprof;
pub mod v2;
