//! HTTP and gRPC building blocks shared by `api`, `peer` and `observe`.
pub mod codec;
pub mod descriptors;
pub(crate) mod drain;
pub mod encoding;
pub(crate) mod expiring;
pub(crate) mod frames;
pub(crate) mod http1;
pub mod response;
pub(crate) mod target;

pub(crate) const RAFT_STREAM_PREFIX: &str = "/raft/stream/";
