//! The Lease service's LeaseKeepAlive and LeaseLeases calls.
use super::{
    Api, status,
    stream::{ReplySender, ReplyStream, spawn_stream},
};
use crate::Tokio;
use detcd_driver::Node;
use detcd_proto::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest, LeaseLeasesResponse,
};
use std::pin::pin;
use tonic::{Request, Status, Streaming};

/// Capacity of the keep-alive response queue between driver and connection. Queued responses share a DATA frame and a
/// write.
const BUFFERED_RESPONSES_MAX: usize = 256;

pub async fn leases(api: &Api, request: Request<LeaseLeasesRequest>) -> Result<LeaseLeasesResponse, Status> {
    api.node_for(&request).lease_leases().await.map_err(status)
}

pub async fn keep_alive(
    api: &Api,
    request: Request<Streaming<LeaseKeepAliveRequest>>,
) -> Result<ReplyStream<LeaseKeepAliveResponse>, Status> {
    let (node, interrupted) = (api.node_for(&request), api.interrupted(&request));
    Ok(spawn_stream(BUFFERED_RESPONSES_MAX, |sender| renew(node, request.into_inner(), sender), interrupted))
}

/// Renews leases until the client closes the stream; returns the error that ends it.
async fn renew(
    node: Node<Tokio>,
    mut requests: Streaming<LeaseKeepAliveRequest>,
    responses: ReplySender<LeaseKeepAliveResponse>,
) -> Option<Status> {
    let (mut renewals, mut replies) = node.keep_alive_stream();
    let receive = async move {
        while let Some(request) = requests.message().await? {
            if !renewals.send(request).await {
                break;
            }
        }
        Ok(())
    };
    let mut respond = pin!(async {
        loop {
            match replies.next().await? {
                Ok(response) => responses.send(Ok(response)).await.ok()?,
                Err(error) => return Some(status(error)),
            }
        }
    });
    tokio::select! {
        biased;
        // Respond to all earlier requests before reporting a receive error.
        received = receive => respond.await.or(received.err()),
        error = &mut respond => error,
    }
}
