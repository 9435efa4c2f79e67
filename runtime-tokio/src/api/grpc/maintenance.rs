//! The calls of the Maintenance service whose requests are empty.
use super::{
    Api,
    stream::{ReplyStream, stream_chunks},
};
use crate::api::account::charged;
use detcd_driver::Caller;
use detcd_proto::etcdserverpb::{
    DefragmentRequest, DefragmentResponse, HashRequest, HashResponse, SnapshotRequest, SnapshotResponse,
    StatusRequest, StatusResponse,
};
use tonic::{Request, Status};

/// Chunks of a snapshot that are read ahead of the client.
const READ_AHEAD_CHUNKS_MAX: usize = 16;

pub async fn status(api: &Api, request: Request<StatusRequest>) -> Result<StatusResponse, Status> {
    api.node_for(&request).status().await.map_err(super::status)
}

pub async fn defragment(
    api: &Api,
    request: Request<DefragmentRequest>,
) -> Result<DefragmentResponse, Status> {
    tracing::info!("starting defragment");
    let response = api.node_for(&request).defragment().await.map_err(super::status)?;
    // Scripts wait for these log lines of etcd. The file shrinks in the background.
    tracing::info!("finished defragmenting directory");
    tracing::info!("finished defragment");
    Ok(response)
}

pub async fn hash(api: &Api, request: Request<HashRequest>) -> Result<HashResponse, Status> {
    api.node_for(&request).hash().await.map_err(super::status)
}

pub async fn snapshot(
    api: &Api,
    request: Request<SnapshotRequest>,
) -> Result<ReplyStream<SnapshotResponse>, Status> {
    let interrupted = api.interrupted(&request);
    let mut pieces = api.node_for(&request).snapshot().await.map_err(super::status)?;
    let call = request.extensions().get().and_then(Caller::call).cloned();
    let next_piece = move || charged(call.as_ref(), || pieces.next_piece());
    Ok(stream_chunks(READ_AHEAD_CHUNKS_MAX, next_piece, interrupted))
}
