//! The KV service's Range and RangeStream calls.
use super::{
    Api,
    admitted::{AdmittedCall, CallResponse, node},
    encoded, status,
    stream::{ReplySender, ReplyStream, spawn_stream},
    unread::RetainedMemory,
};
use crate::{
    process::workers,
    protocol::frames::{self, COPIED_CHUNK_BYTES},
};
use detcd_proto::etcdserverpb::{RangeRequest, RangeStreamResponse};
use tonic::{Request, Status};

/// Chunks of a range that are read ahead of the client.
const READ_AHEAD_CHUNKS_MAX: usize = 1;

/// Serves Range like [`AdmittedCall::direct`], except that the core encodes a multi-key range as it reads it.
#[expect(clippy::manual_async_fn, reason = "the future of an async function holds its arguments twice")]
pub fn range(call: AdmittedCall<'_>) -> impl Future<Output = Result<CallResponse, Status>> + Send {
    async move {
        let Some(request) = call.decode_in_place::<RangeRequest>() else {
            return call.unary(node!(range)).await;
        };
        let node = call.into_node();
        if request.range_end.is_empty() {
            return frames::frame(&node.range(request).await.map_err(status)?).map(CallResponse::Message);
        }
        let encoded_range = node.range_encoded(request).await.map_err(status)?;
        let retained_bytes = encoded_range.buffered_len();
        let mut response = encoded::response(encoded::range_body(node, encoded_range)?);
        if retained_bytes > COPIED_CHUNK_BYTES {
            response.extensions_mut().insert(RetainedMemory::Bytes(retained_bytes));
        }
        Ok(CallResponse::Response(response))
    }
}

pub async fn range_stream(
    api: &Api,
    request: Request<RangeRequest>,
) -> Result<ReplyStream<RangeStreamResponse>, Status> {
    let interrupted = api.interrupted(&request);
    let mut pieces = api.node_for(&request).range_stream(request.into_inner()).await.map_err(status)?;
    // Produce the chunks on a worker, which then also frees the rest of a sorted range if the client disconnects.
    let producer = |sender: ReplySender<_>| {
        workers::run(async move {
            while let Some(piece) = pieces.next_piece().await.map_err(status).transpose() {
                let has_failed = piece.is_err();
                sender.send(piece).await.ok().filter(|()| !has_failed)?;
            }
            None
        })
    };
    Ok(spawn_stream(READ_AHEAD_CHUNKS_MAX, producer, interrupted))
}
