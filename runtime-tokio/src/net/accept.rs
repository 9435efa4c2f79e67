//! Accepts connections on the peer port.
use super::{
    opening::Opening,
    placement::{Placement, Threads},
    serve::{PeerFront, serve_connection},
};
use crate::{log::log, socket::Listener, stop::Stopping, tls::Security};
use detcd_driver::Level;
use std::time::Duration;

/// Serves peers until the server stops, then closes every connection.
pub async fn serve(
    listener: impl Into<Listener>,
    security: Security,
    opening: Opening<impl PeerFront>,
    threads: Threads,
    mut stopping: Stopping,
) {
    let listener = listener.into();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stopping.cut() => return,
        };
        // While the member starts, another thread polls this loop. Raft's sockets must not depend on a reactor.
        let registered = accepted.and_then(|stream| {
            let _consensus = threads.consensus.enter();
            stream.detach()?.attach()
        });
        let stream = match registered {
            Ok(stream) => stream,
            Err(error) => {
                // The process may be out of file descriptors, or the peer disconnected; the listener stays usable.
                log(Level::Warn, format_args!("cannot accept a peer: {error}"));
                tokio::time::sleep(Duration::from_millis(10)).await;
                continue;
            }
        };
        let (opening, stopping) = (opening.clone(), stopping.clone());
        let security = security.clone();
        let placement = Placement::new(threads.clone());
        placement.clone().spawn(Box::pin(async move {
            let Some(stream) = security.secure(stream).await else { return };
            serve_connection(stream, opening, placement, stopping).await;
        }));
    }
}
