//! The driver's [`Runtime`](detcd_driver::Runtime) for production: tokio for tasks and sockets, ordinary files, etcd's peer
//! protocol between members, gRPC and HTTP for clients. Protocol decisions belong to the core, not here.
//!
//! This crate is internal to detcd, and its interface can change.

pub mod answer;
pub mod arguments;
pub mod client_tls;
pub mod clock;
pub mod codec;
pub mod disk;
pub mod dns;
pub mod forward_proxy;
pub mod free_lists;
pub mod grpc;
mod handoff;
pub mod http;
pub mod jwt;
pub mod log;
pub mod memory;
pub mod net;
pub mod observe;
mod passwords;
mod percent;
pub mod profile;
mod read_to_end;
pub mod recorder;
mod relay;
pub mod reload;
pub mod runtime;
mod seeded_bugs;
pub mod socket;
mod steps;
pub mod stop;
pub mod threads;
pub mod tls;
pub mod workers;

#[cfg(test)]
mod testing;

pub use runtime::Tokio;

use detcd_core::Config;
use detcd_driver::{Authentication, Fault, Node};
use std::{future::Future, pin::Pin};

/// A boxed future. The box compiles the code behind it once, with this crate, instead of with every caller.
pub type Running<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Starts a member on threads of its own; see [`detcd_driver::start_with`].
pub fn start(
    runtime: Tokio,
    config: Config,
    authentication: Authentication,
) -> Running<Result<Node<Tokio>, Fault>> {
    Box::pin(detcd_driver::start_with(runtime, config, authentication))
}

/// Serves the other members; see [`net::serve`].
pub fn serve_peers(
    listener: impl Into<socket::Listener>,
    security: tls::Security,
    opening: net::Opening<Node<Tokio>>,
    threads: net::Threads,
    stopping: stop::Stopping,
) -> Running<()> {
    start_serving_peers(listener.into(), security, opening, threads, stopping)
}

/// Has no type parameter, so that this crate compiles the code behind the box.
fn start_serving_peers(
    listener: socket::Listener,
    security: tls::Security,
    opening: net::Opening<Node<Tokio>>,
    threads: net::Threads,
    stopping: stop::Stopping,
) -> Running<()> {
    Box::pin(net::serve(listener, security, opening, threads, stopping))
}
