//! The client port: gRPC over HTTP/2, the JSON gateway and status pages over HTTP/1, distinguished by the connection's first
//! bytes.
mod accept;
mod access;
mod close_log;
mod cork;
mod executor;
mod pages;
mod pings;
mod preface;
mod serve;
mod time_slice;

pub use accept::serve;
pub use access::AccessPolicy;
pub use pages::ReadinessCheck;
pub use serve::{ClientInfo, ClientListener, Handler, Limits, ListenerKind, Respond, TrafficKind};
