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
        // Register the socket with the consensus thread's I/O driver, so that Raft never depends on a reactor. During
        // start-up, this loop runs on another thread.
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

/// Whether a path carries Raft traffic. A connection is never evicted during such a request.
pub(super) fn is_link(path: &str) -> bool {
    path == "/raft" || path.starts_with("/raft/")
}
