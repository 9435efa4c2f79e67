//! Accepts clients and gives each connection to a reactor.
use super::serve::{Handler, Limits, serve_connection};
use crate::{
    BoxedFuture,
    process::{stop::StopSignal, threads::Reactors},
    protocol::expiring::DeadlineTask,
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
    stopping: StopSignal,
    limits: Limits,
) -> BoxedFuture<()> {
    boxed_accept_loop(listener.into(), security, handler, reactors, stopping, limits)
}

/// Boxes the accept loop. Not generic, so that the loop is compiled in this crate rather than in the caller's.
fn boxed_accept_loop(
    listener: Listener,
    security: Security,
    handler: Handler,
    reactors: Arc<Reactors>,
    stopping: StopSignal,
    limits: Limits,
) -> BoxedFuture<()> {
    Box::pin(accept_loop(listener, security, handler, reactors, stopping, limits))
}

async fn accept_loop(
    listener: Listener,
    security: Security,
    handler: Handler,
    reactors: Arc<Reactors>,
    stopping: StopSignal,
    limits: Limits,
) {
    let (connection_guard, mut all_closed) = mpsc::channel::<Infallible>(1);
    let mut draining = stopping.clone();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = draining.wait_for_drain() => break,
        };
        let slot = accepted.slot();
        let Ok(stream) = accepted.detach() else { continue };
        let (handler, mut stopping, connection_guard) =
            (handler.clone(), stopping.clone(), connection_guard.clone());
        let security = security.clone();
        reactors.next_reactor().spawn(slot.until_evicted(async move {
            if let Ok(stream) = stream.attach() {
                let secured = tokio::select! {
                    secured = security.secure(stream) => secured,
                    () = stopping.wait_for_drain() => None,
                };
                if let Some(stream) = secured {
                    DeadlineTask::new(serve_connection(stream, handler, stopping, limits)).await;
                }
            }
            drop(connection_guard);
        }));
    }
    drop(listener);
    drop(connection_guard);
    // Returns when the last connection drops its sender.
    all_closed.recv().await;
}
