//! Accepts clients and gives each connection to a reactor.
use super::serve::{Handler, Limits, serve_connection};
use crate::{
    Running,
    process::{stop::Stopping, threads::Reactors},
    protocol::expiring::Expiring,
    transport::{socket::Listener, tls::Security},
};
use std::{convert::Infallible, sync::Arc};
use tokio::sync::mpsc;

/// Serves clients until the server stops; resolves when every connection has ended.
pub fn serve(
    listener: impl Into<Listener>,
    security: Security,
    handler: Handler,
    reactors: Arc<Reactors>,
    stopping: Stopping,
    limits: Limits,
) -> Running<()> {
    start(listener.into(), security, handler, reactors, stopping, limits)
}

/// Boxes the accept loop. Not generic, so that the loop is compiled in this crate rather than in the caller's.
fn start(
    listener: Listener,
    security: Security,
    handler: Handler,
    reactors: Arc<Reactors>,
    stopping: Stopping,
    limits: Limits,
) -> Running<()> {
    Box::pin(accept(listener, security, handler, reactors, stopping, limits))
}

async fn accept(
    listener: Listener,
    security: Security,
    handler: Handler,
    reactors: Arc<Reactors>,
    stopping: Stopping,
    limits: Limits,
) {
    let (alive, mut closed) = mpsc::channel::<Infallible>(1);
    let mut draining = stopping.clone();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = draining.drained() => break,
        };
        let seat = accepted.seat();
        let Ok(stream) = accepted.detach() else { continue };
        let (handler, mut stopping, alive) = (handler.clone(), stopping.clone(), alive.clone());
        let security = security.clone();
        reactors.pick().spawn(seat.until_evicted(async move {
            if let Ok(stream) = stream.attach() {
                let secured = tokio::select! {
                    secured = security.secure(stream) => secured,
                    () = stopping.drained() => None,
                };
                if let Some(stream) = secured {
                    Expiring::new(serve_connection(stream, handler, stopping, limits)).await;
                }
            }
            drop(alive);
        }));
    }
    drop(listener);
    drop(alive);
    // Returns when the last connection drops its sender.
    closed.recv().await;
}
