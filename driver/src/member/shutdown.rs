//! Graceful shutdown: client connections are drained before the member stops, so that each call in flight gets its real
//! result.
use crate::{Node, Runtime, runtime::with_timeout};
use detcd_core::Span;

// Not in `Limits`: a simulated run outlasts it.
/// How long connections get to flush their last responses after the member has stopped.
const FINAL_FLUSH_TIMEOUT: Span = Span::secs(1);

/// The connections of a server.
pub trait Connections: Send {
    /// Stops accepting connections and calls. Each client connection closes after its last response.
    fn drain(&mut self);
    /// Waits until all client connections have closed. Cancel safe.
    fn wait_until_drained(&mut self) -> impl Future<Output = ()> + Send;
    /// Closes every connection, including peer connections.
    fn close_all(&mut self);
}

/// Finishes pending calls, stops the member, and closes the connections.
pub async fn shut_down<R: Runtime>(node: &Node<R>, connections: &mut impl Connections) {
    let rt = &node.inner.rt;
    connections.drain();
    // A watch stream would keep its connection from ever draining.
    node.close_watch_streams();
    let has_drained =
        with_timeout(rt, node.config().request_timeout(), connections.wait_until_drained()).await.is_some();
    if !has_drained {
        node.warn_of_slow_stop("connections");
    }
    node.stop().await;
    if !has_drained {
        with_timeout(rt, FINAL_FLUSH_TIMEOUT, connections.wait_until_drained()).await;
    }
    connections.close_all();
}
