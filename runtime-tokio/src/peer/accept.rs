//! Accepts connections on the peer port.
use super::{
    gate::StartupGate,
    placement::{ThreadPlacement, Threads},
    serve::{PeerHandler, serve_connection},
};
use crate::{
    process::stop::StopSignal,
    transport::{
        socket::{DetachedStream, Listener},
        tls::Security,
    },
};

/// Serves peers until the server stops, then closes every connection.
pub async fn serve(
    listener: impl Into<Listener>,
    security: Security,
    opening: StartupGate<impl PeerHandler>,
    threads: Threads,
    mut stopping: StopSignal,
) {
    let listener = listener.into();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stopping.wait_for_close() => return,
        };
        // Register the socket with the consensus thread's I/O driver, so that Raft never depends on a reactor. During
        // start-up, this loop runs on another thread.
        let registered = {
            let _consensus = threads.consensus.enter();
            accepted.detach().and_then(DetachedStream::attach)
        };
        let Ok(stream) = registered else { continue };
        let (opening, stopping) = (opening.clone(), stopping.clone());
        let security = security.clone();
        let placement = ThreadPlacement::new(threads.clone());
        placement.clone().spawn(Box::pin(stream.slot().until_evicted(async move {
            let Some(stream) = security.secure(stream).await else { return };
            serve_connection(stream, opening, placement, stopping).await;
        })));
    }
}

/// Whether a path carries Raft traffic. A connection is never evicted during such a request.
pub(super) fn is_raft_path(path: &str) -> bool {
    path == "/raft" || path.starts_with("/raft/")
}
