//! The parts of HTTP and gRPC that the client port, the peer port and the observers share.
pub mod codec;
pub mod descriptors;
pub mod encoding;
pub(crate) mod expiring;
pub(crate) mod frames;
pub(crate) mod http1;
pub(crate) mod read_to_end;
pub mod response;
pub(crate) mod target;
