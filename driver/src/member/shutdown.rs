//! The order in which a server stops: its clients' connections first, so that each call gets its true response, then the member.
use crate::{Node, Runtime, runtime::within};
use detcd_core::Span;

/// Time for the last responses when the member has stopped.
const LAST_RESPONSES: Span = Span::secs(1);

/// The connections of a server.
pub trait Connections: Send {
    /// Accepts no more clients and no more calls. Each client's connection ends after its last response.
    fn drain(&mut self);
    /// Waits until the clients' connections have ended. The future may be dropped, and the method called again.
    fn ended(&mut self) -> impl Future<Output = ()> + Send;
    /// Closes every connection, those of peers too.
    fn cut(&mut self);
}

/// Finishes pending calls, stops the member, and closes the connections.
pub async fn shut_down<R: Runtime>(node: &Node<R>, connections: &mut impl Connections) {
    let rt = &node.inner.rt;
    connections.drain();
    // A watch would keep its connection open for ever.
    node.end_watches();
    let has_drained = within(rt, node.config().request_timeout(), connections.ended()).await.is_some();
    node.stop().await;
    if !has_drained {
        within(rt, LAST_RESPONSES, connections.ended()).await;
    }
    connections.cut();
}
