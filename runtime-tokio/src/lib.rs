//! The driver's [`Runtime`](detcd_driver::Runtime) for production: tokio for tasks and sockets, ordinary files, etcd's peer
//! protocol between members, gRPC and HTTP for clients. Protocol decisions belong to the core, not here.
//!
//! This crate is internal to detcd, and its interface can change.

pub mod api;
pub mod disk;
pub mod jwt;
pub mod observe;
pub mod peer;
pub mod process;
pub mod protocol;
pub mod runtime;
pub mod transport;

pub use process::BoxedFuture;
pub use runtime::Tokio;

use detcd_core::Config;
use detcd_driver::{AuthSettings, Fault, Node};

/// Starts a member on dedicated threads; see [`detcd_driver::start_with`].
pub fn start(
    runtime: Tokio,
    config: Config,
    authentication: AuthSettings,
) -> BoxedFuture<Result<Node<Tokio>, Fault>> {
    Box::pin(detcd_driver::start_with(runtime, config, authentication))
}

/// Serves the peer port; see [`peer::serve`].
pub fn serve_peers(
    listener: impl Into<transport::socket::Listener>,
    security: transport::tls::Security,
    opening: peer::StartupGate<Node<Tokio>>,
    threads: peer::Threads,
    stopping: process::stop::StopSignal,
) -> BoxedFuture<()> {
    start_serving_peers(listener.into(), security, opening, threads, stopping)
}

/// The non-generic part of `serve_peers`, so that the boxed future is compiled in this crate and not in the caller's.
fn start_serving_peers(
    listener: transport::socket::Listener,
    security: transport::tls::Security,
    opening: peer::StartupGate<Node<Tokio>>,
    threads: peer::Threads,
    stopping: process::stop::StopSignal,
) -> BoxedFuture<()> {
    Box::pin(peer::serve(listener, security, opening, threads, stopping))
}
