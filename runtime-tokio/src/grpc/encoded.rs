//! Responses that a handler has encoded itself. tonic's codec would copy each message into a buffer of its own.
use super::frames::{HEAD, set_head};
use bytes::Bytes;
use detcd_core::query::{self, EncodedRange};
use detcd_proto::{Message as _, etcdserverpb::RangeResponse};
use http::{HeaderMap, HeaderName, HeaderValue, Response, header::CONTENT_TYPE};
use hyper::body::Frame;
use std::{
    convert::Infallible,
    iter::Chain,
    option,
    pin::Pin,
    sync::LazyLock,
    task::{Context, Poll},
};
use tonic::{Status, body::Body, metadata::GRPC_CONTENT_TYPE};

const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Whether the client takes uncompressed responses, which can be encoded without tonic.
pub fn is_plain(request: &HeaderMap) -> bool {
    !request.contains_key(ENCODING)
}

/// A successful response. `body` has the messages with their headers, then the trailers.
pub fn response(body: Body) -> Response<Body> {
    // A copy takes less time than a new map, which hashes each name.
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
pub fn range(mut answer: EncodedRange) -> Result<Body, Status> {
    let header = RangeResponse { header: answer.header.take(), ..RangeResponse::default() };
    let len = answer.encoded_len();
    let mut chunks = answer.into_chunks();
    let copied = if len <= SMALL_BYTES { len } else { 0 };
    let mut begin = Vec::with_capacity(HEAD + header.encoded_len() + copied);
    begin.resize(HEAD, 0);
    header.encode(&mut begin).expect("a vector grows");
    set_head(&mut begin, 0, len)?;
    if copied > 0 {
        chunks.by_ref().for_each(|chunk| begin.extend_from_slice(&chunk));
    }
    Ok(Body::new(Chunks { chunks: Some(begin.into()).into_iter().chain(chunks), ended: false }))
}

/// Shorter responses are sent as one chunk.
const SMALL_BYTES: usize = 4096;

/// One message in several chunks, then the trailers.
struct Chunks {
    chunks: Chain<option::IntoIter<Bytes>, query::Chunks>,
    ended: bool,
}

impl hyper::body::Body for Chunks {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(match self.chunks.next() {
            Some(chunk) => Some(Ok(Frame::data(chunk))),
            None if std::mem::replace(&mut self.ended, true) => None,
            None => Some(Ok(Frame::trailers(ok()))),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.ended
    }
}
