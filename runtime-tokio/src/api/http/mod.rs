//! The client port: gRPC over HTTP/2, the JSON gateway and status pages over HTTP/1, distinguished by the connection's first
//! bytes.
mod accept;
mod access;
mod closed;
mod cork;
mod pages;
mod pings;
mod preface;
mod serve;
mod streams;

pub use accept::serve;
pub use access::AccessPolicy;
pub use serve::{ClientInfo, ClientListener, Handler, Limits, ListenerKind, Respond, TrafficKind};
