//! The ranges of the KV service.
use super::{
    Api,
    admitted::{Admitted, Answer, node},
    encoded, frames, status,
    stream::{ReplyStream, stream_chunks},
};
use crate::Tokio;
use detcd_driver::Node;
use detcd_proto::etcdserverpb::{RangeRequest, RangeStreamResponse};
use tonic::{Request, Status};

/// Chunks of a range that are read ahead of the client.
const CHUNKS_AHEAD_MAX: usize = 1;

/// Like [`Admitted::direct`], but the core encodes a range of several keys while it reads them.
#[expect(clippy::manual_async_fn, reason = "the future of an async function holds its arguments twice")]
pub fn range(mut call: Admitted<'_>) -> impl Future<Output = Result<Answer, Status>> + Send {
    async move {
        let Some(request) = call.take_message::<RangeRequest>() else {
            return call.unary(node!(range)).await;
        };
        let (node, request) = split(call.into_api(), request);
        if request.range_end.is_empty() {
            return frames::frame(&node.range(request).await.map_err(status)?).map(Answer::Message);
        }
        let body = encoded::range(node.range_encoded(request).await.map_err(status)?)?;
        Ok(Answer::Response(encoded::response(body)))
    }
}

/// A function of its own, so that the future has no room for the metadata.
fn split(api: &Api, request: Request<RangeRequest>) -> (Node<Tokio>, RangeRequest) {
    (api.node_for(&request), request.into_inner())
}

pub async fn range_stream(
    api: &Api,
    request: Request<RangeRequest>,
) -> Result<ReplyStream<RangeStreamResponse>, Status> {
    let interrupted = api.interrupted(&request);
    let mut pieces = api.node_for(&request).range_stream(request.into_inner()).await.map_err(status)?;
    Ok(stream_chunks(CHUNKS_AHEAD_MAX, move || pieces.next_piece(), interrupted))
}
