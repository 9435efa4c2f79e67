//! Pre-encoded gRPC responses. They bypass tonic's codec, which would copy each message into its buffer.
use super::status;
use crate::{
    Running, Tokio,
    protocol::frames::{HEAD, set_head},
};
use bytes::Bytes;
use detcd_core::{
    ClientError,
    query::{EncodedRange, Unread},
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

pub const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Whether the request has no `grpc-encoding`. Its responses are then uncompressed, and can bypass tonic.
pub fn is_plain(request: &HeaderMap) -> bool {
    !request.contains_key(ENCODING)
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
pub fn ok() -> HeaderMap {
    static OK: LazyLock<HeaderMap> =
        LazyLock::new(|| HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]));
    OK.clone()
}

/// The body of a response to a range whose key-value pairs are already encoded.
pub fn range(node: Node<Tokio>, mut answer: EncodedRange) -> Result<Body, Status> {
    let header = RangeResponse { header: answer.header.take(), ..RangeResponse::default() };
    let len = answer.encoded_len();
    let (chunks, unread) = answer.into_chunks();
    let mut ready = VecDeque::from(chunks);
    let copied = if len <= SMALL_BYTES { len } else { 0 };
    let mut begin = Vec::with_capacity(HEAD + header.encoded_len() + copied);
    begin.resize(HEAD, 0);
    header.encode(&mut begin).expect("a vector grows");
    set_head(&mut begin, 0, len)?;
    if copied > 0 {
        ready.drain(..).for_each(|chunk| begin.extend_from_slice(&chunk));
    }
    let reading = unread.map(|unread| read(node, unread));
    Ok(Body::new(Chunks { begin: Some(begin.into()), ready, reading, ended: false }))
}

/// Responses up to this length are copied into a single chunk.
const SMALL_BYTES: usize = 4096;

struct Read(Running<Result<Piece, ClientError>>);
/// A batch of encoded range chunks, and the pending read of the next batch.
type Piece = (Vec<Bytes>, Option<Read>);

fn read(node: Node<Tokio>, unread: Unread) -> Read {
    Read(Box::pin(async move {
        let (chunks, unread) = node.read_chunks(unread).await?;
        Ok((chunks, unread.map(|unread| read(node, unread))))
    }))
}

/// The body of a range response: one message in several chunks, then the trailers.
struct Chunks {
    begin: Option<Bytes>,
    ready: VecDeque<Bytes>,
    /// The read of the next batch. Polled only once `ready_chunks` is empty, so a stalled client holds just one batch.
    reading: Option<Read>,
    ended: bool,
}

impl hyper::body::Body for Chunks {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            if let Some(chunk) = self.begin.take().or_else(|| self.ready.pop_front()) {
                return Poll::Ready(Some(Ok(Frame::data(chunk))));
            }
            let Some(Read(reading)) = &mut self.reading else {
                let has_ended = std::mem::replace(&mut self.ended, true);
                return Poll::Ready((!has_ended).then(|| Ok(Frame::trailers(ok()))));
            };
            let read = ready!(reading.as_mut().poll(context));
            self.reading = None;
            let (chunks, next) = read.map_err(status)?;
            (self.ready, self.reading) = (chunks.into(), next);
        }
    }

    fn is_end_stream(&self) -> bool {
        self.ended
    }
}
