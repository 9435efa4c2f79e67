//! Byte streams to other hosts: sockets, DNS, forward proxies and TLS.
pub mod client_tls;
pub mod dns;
pub mod forward_proxy;
pub(crate) mod percent;
pub mod socket;
pub mod tls;
