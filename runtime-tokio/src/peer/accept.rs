//! Accepts connections on the peer port.
use super::{
    opening::Opening,
    placement::{Placement, Threads},
    serve::{PeerFront, serve_connection},
};
use crate::{
    process::stop::Stopping,
    transport::{
        socket::{Detached, Listener},
        tls::Security,
    },
};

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
        let registered = {
            let _consensus = threads.consensus.enter();
            accepted.detach().and_then(Detached::attach)
        };
        let Ok(stream) = registered else { continue };
        let (opening, stopping) = (opening.clone(), stopping.clone());
        let security = security.clone();
        let placement = Placement::new(threads.clone());
        placement.clone().spawn(Box::pin(stream.seat().until_evicted(async move {
            let Some(stream) = security.secure(stream).await else { return };
            serve_connection(stream, opening, placement, stopping).await;
        })));
    }
}

/// Whether a path belongs to Raft's links, whose requests are never evicted.
pub(super) fn is_link(path: &str) -> bool {
    path == "/raft" || path.starts_with("/raft/")
}
