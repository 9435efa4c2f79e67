//! Runs gzip on worker threads. tonic would compress a message of any size on the serving thread, without yielding.
use super::{
    admitted::Answer,
    encoded::{self, ENCODING},
};
use crate::{
    process::workers,
    protocol::frames::{self, HEAD},
};
use bytes::{Buf as _, Bytes};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use std::io::{Read as _, Write as _};
use tokio::task::yield_now;
use tonic::{Status, body::Body};

/// A worker yields after compressing this many bytes, which takes about a millisecond.
const SLICE_BYTES: usize = 32 * 1024;
/// Messages up to this length are compressed on the serving thread.
const INLINE_BYTES_MAX: usize = 4 * 1024;
/// The approximate maximum compression ratio of DEFLATE.
const RATIO_MAX: usize = 1024;
/// The first byte of a compressed gRPC frame.
const COMPRESSED: u8 = 1;

#[derive(Clone, Copy)]
pub struct Negotiated {
    pub of_request: bool,
    pub of_response: bool,
}

/// Decides whether a call's requests and responses use gzip. Responses are compressed only if the request is: many
/// clients accept gzip without wanting its cost. Removes `grpc-accept-encoding`, so that tonic does not compress too.
pub fn negotiate(request: &mut HeaderMap) -> Negotiated {
    let of_request = request.get(ENCODING).is_some_and(|encoding| encoding == "gzip");
    let accepted = request.remove("grpc-accept-encoding");
    let accepted = accepted.as_ref().and_then(|accepted| accepted.to_str().ok()).unwrap_or_default();
    Negotiated {
        of_request,
        of_response: of_request && accepted.split(',').any(|name| name.trim() == "gzip"),
    }
}

/// Decompresses a request frame to at most `bytes_max` bytes. An uncompressed, invalid or oversized frame is returned
/// unchanged, for tonic to report any error.
pub async fn inflate(frame: Bytes, bytes_max: usize) -> Bytes {
    let inflated = move |frame: &[u8]| {
        let (&[COMPRESSED, ref length @ ..], message) = frame.split_first_chunk::<HEAD>()? else {
            return None;
        };
        (u32::from_be_bytes(*length) as usize == message.len()).then_some(())?;
        let mut plain = vec![0; HEAD];
        let len = GzDecoder::new(message)
            .take((bytes_max as u64).saturating_add(1))
            .read_to_end(&mut plain)
            .ok()?;
        (len <= bytes_max && frames::set_head(&mut plain, 0, 0).is_ok()).then(|| plain.into())
    };
    // A frame short enough to be inflated inline expands to at most 256 KiB, and data that compressible inflates
    // quickly.
    workers::work_on(frame.len() * (RATIO_MAX / 4), move || inflated(&frame).unwrap_or(frame)).await
}

/// Compresses each message of a response.
pub fn compress(answer: Answer) -> Answer {
    let mut response = match answer {
        Answer::Response(response) => response,
        Answer::Message(frame) => {
            let frames = [Frame::data(frame), Frame::trailers(encoded::ok())];
            encoded::response(Body::new(StreamBody::new(stream::iter(frames).map(Ok::<_, Status>))))
        }
    };
    if response.headers().contains_key(Status::GRPC_STATUS) {
        return Answer::Response(response);
    }
    response.headers_mut().insert(ENCODING, HeaderValue::from_static("gzip"));
    Answer::Response(response.map(|body| {
        let frames =
            stream::try_unfold(Messages { body, data: Bytes::new(), unsent: Bytes::new() }, Messages::next);
        Body::new(StreamBody::new(frames))
    }))
}

/// Compresses a response body message by message. The body's chunks need not align with message boundaries.
struct Messages {
    body: Body,
    /// The unconsumed bytes of the current uncompressed chunk.
    data: Bytes,
    /// The unsent bytes of the last compressed message.
    unsent: Bytes,
}

impl Messages {
    /// The next chunk of a compressed message, or the trailers.
    async fn next(mut self) -> Result<Option<(Frame<Bytes>, Messages)>, Status> {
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
        let mut head = Vec::new();
        while head.len() < HEAD {
            head.extend(self.take(HEAD - head.len()).await?);
        }
        let len = (&head[1..]).get_u32() as usize;
        let deflated = self.deflate(len);
        let mut rest = if len <= INLINE_BYTES_MAX { deflated.await } else { workers::run(deflated).await }?;
        Ok(Some((Frame::data(frames::next_chunk(&mut rest.unsent)), rest)))
    }

    async fn deflate(mut self, mut len: usize) -> Result<Messages, Status> {
        let mut encoder = GzEncoder::new(vec![0; HEAD], Compression::default());
        while len > 0 {
            let part = self.take(len.min(SLICE_BYTES)).await?;
            encoder.write_all(&part)?;
            len -= part.len();
            if len > 0 {
                yield_now().await;
            }
        }
        let mut frame = encoder.finish()?;
        frames::set_head(&mut frame, 0, 0)?;
        frame[0] = COMPRESSED;
        Ok(Messages { unsent: workers::share(frame), ..self })
    }

    /// Takes between 1 and `bytes_max` bytes of the current message.
    async fn take(&mut self, most: usize) -> Result<Bytes, Status> {
        while self.data.is_empty() {
            let data = self.body.frame().await.transpose()?.and_then(|frame| frame.into_data().ok());
            self.data = data.ok_or_else(|| Status::internal("the response ended within a message"))?;
        }
        Ok(self.data.split_to(most.min(self.data.len())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_survive_however_their_chunks_are_cut() {
        let messages = [0, 3, INLINE_BYTES_MAX + 1, 0, 3 * SLICE_BYTES]
            .map(|len| frames::frame(&"x".repeat(len)).unwrap());
        for chunk in [3, 1000, usize::MAX] {
            let chunks: Vec<_> =
                messages.concat().chunks(chunk).map(Bytes::copy_from_slice).map(Frame::data).collect();
            let frames = stream::iter(chunks.into_iter().chain([Frame::trailers(encoded::ok())]));
            let plain = encoded::response(Body::new(StreamBody::new(frames.map(Ok::<_, Status>))));
            let Answer::Response(response) = compress(Answer::Response(plain)) else {
                panic!("it has a header")
            };
            assert_eq!(response.headers()[ENCODING], "gzip");
            let mut body = response.into_body();
            for message in &messages {
                let frame = body.frame().await.unwrap().unwrap().into_data().unwrap();
                assert_eq!(frame[0], COMPRESSED);
                let len = message.len() - HEAD;
                assert!(inflate(frame.clone(), len).await == *message);
                assert!(len == 0 || inflate(frame.clone(), len - 1).await == frame, "it is too long");
            }
            assert!(body.frame().await.unwrap().unwrap().is_trailers());
            assert!(body.frame().await.is_none());
        }
    }
}
