//! Runs gzip on worker threads. tonic would compress a message of any size on the serving thread, without yielding.
use super::{
    admitted::CallResponse,
    encoded::{self, ENCODING_HEADER},
    unread::RetainedMemory,
};
use crate::{
    api::account::charged,
    process::workers,
    protocol::frames::{self, FRAME_HEADER_BYTES},
};
use bytes::{Buf as _, Bytes};
use detcd_driver::load::Call;
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use std::io::{Read as _, Write as _};
use tokio::task::yield_now;
use tonic::{Status, body::Body};

/// A worker yields after compressing this many bytes, which takes about a millisecond.
const BYTES_PER_YIELD: usize = 32 * 1024;
/// Messages up to this length are compressed on the serving thread.
const INLINE_BYTES_MAX: usize = 4 * 1024;
/// The approximate maximum compression ratio of DEFLATE.
const COMPRESSION_RATIO_MAX: usize = 1024;
/// The first byte of a compressed gRPC frame.
const COMPRESSED_FLAG: u8 = 1;

#[derive(Clone, Copy)]
pub struct NegotiatedGzip {
    pub is_request_gzip: bool,
    pub is_response_gzip: bool,
}

/// Decides whether a call's requests and responses use gzip. Responses are compressed only if the request is: many
/// clients accept gzip without wanting its cost. Removes `grpc-accept-encoding`, so that tonic does not compress too.
pub fn negotiate(request: &mut HeaderMap) -> NegotiatedGzip {
    let is_request_gzip = request.get(ENCODING_HEADER).is_some_and(|encoding| encoding == "gzip");
    let accepted_encodings = request.remove("grpc-accept-encoding");
    let accepted_encodings = accepted_encodings
        .as_ref()
        .and_then(|accepted_encodings| accepted_encodings.to_str().ok())
        .unwrap_or_default();
    NegotiatedGzip {
        is_request_gzip,
        is_response_gzip: is_request_gzip && accepted_encodings.split(',').any(|name| name.trim() == "gzip"),
    }
}

/// Decompresses a request frame to at most `bytes_max` bytes. An uncompressed, invalid or oversized frame is returned
/// unchanged, for tonic to report any error.
pub async fn inflate(frame: Bytes, bytes_max: usize, call: Option<Call>) -> Bytes {
    let try_inflate = move |frame: &[u8]| {
        let (&[COMPRESSED_FLAG, ref length @ ..], message) =
            frame.split_first_chunk::<FRAME_HEADER_BYTES>()?
        else {
            return None;
        };
        (u32::from_be_bytes(*length) as usize == message.len()).then_some(())?;
        let mut plain = vec![0; FRAME_HEADER_BYTES];
        let len = GzDecoder::new(message)
            .take((bytes_max as u64).saturating_add(1))
            .read_to_end(&mut plain)
            .ok()?;
        (len <= bytes_max && frames::write_header(&mut plain, 0, 0).is_ok()).then(|| plain.into())
    };
    // A frame short enough to be inflated inline expands to at most 256 KiB, and data that compressible inflates
    // quickly.
    workers::offload_if_large(frame.len() * (COMPRESSION_RATIO_MAX / 4), move || {
        charged(call.as_ref(), || try_inflate(&frame)).unwrap_or(frame)
    })
    .await
}

/// Compresses each message of a response.
pub fn compress(call_response: CallResponse, call: Option<Call>) -> CallResponse {
    let mut response = match call_response {
        CallResponse::Response(response) => response,
        CallResponse::Message(frame) => {
            let retained = RetainedMemory::Bytes(frame.len());
            let frames = [Frame::data(frame), Frame::trailers(encoded::ok_trailers())];
            let body = StreamBody::new(stream::iter(frames).map(Ok::<_, Status>));
            let mut response = encoded::response(Body::new(body));
            response.extensions_mut().insert(retained);
            response
        }
    };
    if response.headers().contains_key(Status::GRPC_STATUS) {
        return CallResponse::Response(response);
    }
    response.headers_mut().insert(ENCODING_HEADER, HeaderValue::from_static("gzip"));
    CallResponse::Response(response.map(|body| {
        let frames = stream::try_unfold(
            MessageCompressor { body, call, data: Bytes::new(), unsent: Bytes::new() },
            MessageCompressor::next,
        );
        Body::new(StreamBody::new(frames))
    }))
}

/// Compresses a response body message by message. The body's chunks need not align with message boundaries.
struct MessageCompressor {
    body: Body,
    call: Option<Call>,
    /// The unconsumed bytes of the current uncompressed chunk.
    data: Bytes,
    /// The unsent bytes of the last compressed message.
    unsent: Bytes,
}

impl MessageCompressor {
    /// The next chunk of a compressed message, or the trailers.
    async fn next(mut self) -> Result<Option<(Frame<Bytes>, MessageCompressor)>, Status> {
        if !self.unsent.is_empty() {
            return Ok(Some((Frame::data(frames::next_chunk(&mut self.unsent)), self)));
        }
        while self.data.is_empty() {
            match self.body.frame().await.transpose()?.map(Frame::into_data) {
                Some(Ok(data)) => self.data = data,
                Some(Err(trailers)) => return Ok(Some((trailers, self))),
                None => return Ok(None),
            }
        }
        let mut header = Vec::new();
        while header.len() < FRAME_HEADER_BYTES {
            header.extend(self.take(FRAME_HEADER_BYTES - header.len()).await?);
        }
        let len = (&header[1..]).get_u32() as usize;
        let deflated = self.deflate(len);
        let mut compressor =
            if len <= INLINE_BYTES_MAX { deflated.await } else { workers::run(deflated).await }?;
        Ok(Some((Frame::data(frames::next_chunk(&mut compressor.unsent)), compressor)))
    }

    async fn deflate(mut self, mut len: usize) -> Result<MessageCompressor, Status> {
        let mut encoder = charged(self.call.as_ref(), || {
            GzEncoder::new(vec![0; FRAME_HEADER_BYTES], Compression::default())
        });
        while len > 0 {
            let part = self.take(len.min(BYTES_PER_YIELD)).await?;
            charged(self.call.as_ref(), || encoder.write_all(&part))?;
            len -= part.len();
            if len > 0 {
                yield_now().await;
            }
        }
        let mut frame = charged(self.call.as_ref(), || encoder.finish())?;
        frames::write_header(&mut frame, 0, 0)?;
        frame[0] = COMPRESSED_FLAG;
        Ok(MessageCompressor { unsent: workers::into_shared_bytes(frame), ..self })
    }

    /// Takes between 1 and `bytes_max` bytes of the current message.
    async fn take(&mut self, bytes_max: usize) -> Result<Bytes, Status> {
        while self.data.is_empty() {
            let data = self.body.frame().await.transpose()?.and_then(|frame| frame.into_data().ok());
            self.data = data.ok_or_else(|| Status::internal("the response ended within a message"))?;
        }
        Ok(self.data.split_to(bytes_max.min(self.data.len())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_round_trip_at_any_chunk_size() {
        let messages = [0, 3, INLINE_BYTES_MAX + 1, 0, 3 * BYTES_PER_YIELD]
            .map(|len| frames::frame(&"x".repeat(len)).unwrap());
        for chunk in [3, 1000, usize::MAX] {
            let chunks: Vec<_> =
                messages.concat().chunks(chunk).map(Bytes::copy_from_slice).map(Frame::data).collect();
            let frames = stream::iter(chunks.into_iter().chain([Frame::trailers(encoded::ok_trailers())]));
            let plain = encoded::response(Body::new(StreamBody::new(frames.map(Ok::<_, Status>))));
            let CallResponse::Response(response) = compress(CallResponse::Response(plain), None) else {
                panic!("it has a header")
            };
            assert_eq!(response.headers()[ENCODING_HEADER], "gzip");
            let mut body = response.into_body();
            for message in &messages {
                let frame = body.frame().await.unwrap().unwrap().into_data().unwrap();
                assert_eq!(frame[0], COMPRESSED_FLAG);
                let len = message.len() - FRAME_HEADER_BYTES;
                assert!(inflate(frame.clone(), len, None).await == *message);
                assert!(len == 0 || inflate(frame.clone(), len - 1, None).await == frame, "it is too long");
            }
            assert!(body.frame().await.unwrap().unwrap().is_trailers());
            assert!(body.frame().await.is_none());
        }
    }
}
