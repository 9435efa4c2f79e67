//! The keep-alive stream and the list of the Lease service.
use super::{
    Api, status,
    stream::{BUFFERED_MAX, ReplySender, ReplyStream, stream_from},
};
use crate::Tokio;
use detcd_driver::Node;
use detcd_proto::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest, LeaseLeasesResponse,
};
use tonic::{Request, Status, Streaming};

pub async fn leases(api: &Api, request: Request<LeaseLeasesRequest>) -> Result<LeaseLeasesResponse, Status> {
    api.node_for(&request).lease_leases().await.map_err(status)
}

pub async fn keep_alive(
    api: &Api,
    request: Request<Streaming<LeaseKeepAliveRequest>>,
) -> Result<ReplyStream<LeaseKeepAliveResponse>, Status> {
    let (node, interrupted) = (api.node_for(&request), api.interrupted(&request));
    Ok(stream_from(BUFFERED_MAX, |sender| renew(node, request.into_inner(), sender), interrupted))
}

/// Renews leases until the client closes the stream; returns the error that ends it.
async fn renew(
    node: Node<Tokio>,
    mut requests: Streaming<LeaseKeepAliveRequest>,
    answers: ReplySender<LeaseKeepAliveResponse>,
) -> Option<Status> {
    loop {
        let answer = match requests.message().await {
            Ok(Some(request)) => node.lease_keep_alive(request).await.map_err(status),
            Ok(None) => return None,
            Err(broken) => Err(broken),
        };
        match answer {
            Ok(answer) => answers.send(Ok(answer)).await.ok()?,
            Err(why) => return Some(why),
        }
    }
}
