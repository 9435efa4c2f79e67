//! Pre-encoded gRPC responses. They bypass tonic's codec, which would copy each message into its buffer.
use super::status;
use crate::{
    BoxedFuture, Tokio,
    protocol::frames::{FRAME_HEADER_BYTES, write_header},
};
use bytes::Bytes;
use detcd_core::{
    ClientError,
    query::{EncodedRange, UnreadTail},
};
use detcd_driver::Node;
use detcd_proto::{Message as _, etcdserverpb::RangeResponse};
use http::{HeaderMap, HeaderName, HeaderValue, Response, header::CONTENT_TYPE};
use hyper::body::Frame;
use std::{
    collections::VecDeque,
    pin::Pin,
    sync::LazyLock,
    task::{Context, Poll, ready},
};
use tonic::{Status, body::Body, metadata::GRPC_CONTENT_TYPE};

pub const ENCODING_HEADER: HeaderName = HeaderName::from_static("grpc-encoding");

/// Whether the request has no `grpc-encoding`. Its responses are then uncompressed, and can bypass tonic.
pub fn is_uncompressed(request: &HeaderMap) -> bool {
    !request.contains_key(ENCODING_HEADER)
}

/// Builds a successful gRPC response. `body` yields the framed messages, then the trailers.
pub fn response(body: Body) -> Response<Body> {
    // Cloning a header map is faster than building one, which hashes each name.
    static HEADERS: LazyLock<HeaderMap> =
        LazyLock::new(|| HeaderMap::from_iter([(CONTENT_TYPE, GRPC_CONTENT_TYPE)]));
    let mut response = Response::new(body);
    *response.headers_mut() = HEADERS.clone();
    response
}

/// The trailers of a successful response.
pub fn ok_trailers() -> HeaderMap {
    static OK_TRAILERS: LazyLock<HeaderMap> =
        LazyLock::new(|| HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]));
    OK_TRAILERS.clone()
}

/// The body of a response to a range whose key-value pairs are already encoded.
pub fn range_body(node: Node<Tokio>, mut encoded_range: EncodedRange) -> Result<Body, Status> {
    let header = RangeResponse { header: encoded_range.header.take(), ..RangeResponse::default() };
    let len = encoded_range.encoded_len();
    let (chunks, unread) = encoded_range.into_chunks();
    let mut ready_chunks = VecDeque::from(chunks);
    let copied_len = if len <= SINGLE_CHUNK_BYTES_MAX { len } else { 0 };
    let mut first_chunk = Vec::with_capacity(FRAME_HEADER_BYTES + header.encoded_len() + copied_len);
    first_chunk.resize(FRAME_HEADER_BYTES, 0);
    header.encode(&mut first_chunk).expect("a vector grows");
    write_header(&mut first_chunk, 0, len)?;
    if copied_len > 0 {
        ready_chunks.drain(..).for_each(|chunk| first_chunk.extend_from_slice(&chunk));
    }
    let pending_read = unread.map(|unread| read(node, unread));
    Ok(Body::new(RangeBody {
        first_chunk: Some(first_chunk.into()),
        ready_chunks,
        pending_read,
        has_sent_trailers: false,
    }))
}

/// Responses up to this length are copied into a single chunk.
const SINGLE_CHUNK_BYTES_MAX: usize = 4096;

struct PendingRead(BoxedFuture<Result<ChunkBatch, ClientError>>);
/// A batch of encoded range chunks, and the pending read of the next batch.
type ChunkBatch = (Vec<Bytes>, Option<PendingRead>);

fn read(node: Node<Tokio>, unread: UnreadTail) -> PendingRead {
    PendingRead(Box::pin(async move {
        let (chunks, unread) = node.read_chunks(unread).await?;
        Ok((chunks, unread.map(|unread| read(node, unread))))
    }))
}

/// The body of a range response: one message in several chunks, then the trailers.
struct RangeBody {
    first_chunk: Option<Bytes>,
    ready_chunks: VecDeque<Bytes>,
    /// The read of the next batch. Polled only once `ready_chunks` is empty, so a stalled client holds just one batch.
    pending_read: Option<PendingRead>,
    has_sent_trailers: bool,
}

impl hyper::body::Body for RangeBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            if let Some(chunk) = self.first_chunk.take().or_else(|| self.ready_chunks.pop_front()) {
                return Poll::Ready(Some(Ok(Frame::data(chunk))));
            }
            let Some(PendingRead(pending_read)) = &mut self.pending_read else {
                let has_ended = std::mem::replace(&mut self.has_sent_trailers, true);
                return Poll::Ready((!has_ended).then(|| Ok(Frame::trailers(ok_trailers()))));
            };
            let read = ready!(pending_read.as_mut().poll(context));
            self.pending_read = None;
            let (chunks, next) = read.map_err(status)?;
            (self.ready_chunks, self.pending_read) = (chunks.into(), next);
        }
    }

    fn is_end_stream(&self) -> bool {
        self.has_sent_trailers
    }
}
