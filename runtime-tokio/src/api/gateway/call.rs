//! In-process calls to the gRPC services, made of gRPC frames without a connection. The same checks, limits and metrics
//! apply as to network calls.
use crate::{
    api::grpc::Services,
    observe::GatewayClient,
    protocol::{descriptors, frames::FRAME_HEADER_BYTES},
};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use detcd_driver::load::{Call, Connection};
use http::{HeaderMap, HeaderValue, Request, Version, header};
use hyper::body::Body as _;
use prost_reflect::MethodDescriptor;
use std::{
    error::Error,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::time::Instant;
use tonic::{Code, Status, body::Body};

/// Prepends the gRPC frame header to an uncompressed message.
pub fn frame(message: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(FRAME_HEADER_BYTES + message.len());
    frame.put_u8(0);
    // The gateway limits requests far below 4 GiB.
    frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    frame.put_slice(message);
    frame.freeze()
}

/// Starts an in-process gRPC call. `body` holds the framed requests.
pub async fn call<B>(
    services: &Services,
    connection: &Connection,
    method: &MethodDescriptor,
    metadata: HeaderMap,
    body: B,
    deadline: Option<Instant>,
    on_begin: impl FnOnce(&Call),
) -> Result<ResponseReader, Status>
where
    B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let mut request = Request::new(body);
    *request.method_mut() = http::Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() =
        descriptors::path(method).parse().expect("names of services and methods are plain ASCII");
    *request.headers_mut() = metadata;
    request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    request.headers_mut().insert(header::TE, HeaderValue::from_static("trailers"));
    if let Some(address) = connection.address() {
        request.extensions_mut().insert(GatewayClient(address.ip()));
    }
    let (head, body) =
        services.call_with_deadline(deadline, connection, None, request, on_begin).await.into_parts();
    check_status(&head.headers)?;
    Ok(ResponseReader {
        body,
        data: Bytes::new(),
        frame_header: Vec::new(),
        bytes_remaining: 0,
        has_ended: false,
    })
}

/// Returns the error status in headers or trailers, if any.
fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(()),
    }
}

/// A fragment of a protobuf-encoded response message.
pub struct MessagePart {
    pub bytes: Bytes,
    /// The number of message bytes that follow this part.
    pub bytes_remaining: usize,
}

const PART_BYTES_MAX: usize = 64 << 10;

/// A call's stream of protobuf-encoded responses.
pub struct ResponseReader {
    body: Body,
    /// The unconsumed bytes of the current body chunk.
    data: Bytes,
    /// The frame header bytes received so far. `bytes_remaining` is valid only once the header is complete.
    frame_header: Vec<u8>,
    bytes_remaining: usize,
    has_ended: bool,
}

impl ResponseReader {
    /// Returns the next message part, or `None` once the call has succeeded. An error ends the stream.
    pub async fn next(&mut self) -> Option<Result<MessagePart, Status>> {
        poll_fn(|context| self.poll_next(context)).await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<MessagePart, Status>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let next = self.poll_part(context);
        self.has_ended = matches!(next, Poll::Ready(None | Some(Err(_))));
        next
    }

    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<MessagePart, Status>>> {
        loop {
            if let Some(part) = self.take_part() {
                return Poll::Ready(Some(Ok(part)));
            }
            let frame = match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                None => return Poll::Ready(None),
                Some(Err(status)) => return Poll::Ready(Some(Err(status))),
                Some(Ok(frame)) => frame,
            };
            if let Some(trailers) = frame.trailers_ref() {
                return Poll::Ready(check_status(trailers).err().map(Err));
            }
            if let Ok(data) = frame.into_data() {
                self.data = data;
            }
        }
    }

    /// Takes the next message part from `data`. Ignores the compression flag: in-process calls are never compressed.
    fn take_part(&mut self) -> Option<MessagePart> {
        if self.frame_header.len() < FRAME_HEADER_BYTES {
            self.frame_header.extend(
                self.data.split_to(self.data.len().min(FRAME_HEADER_BYTES - self.frame_header.len())),
            );
            self.bytes_remaining = self.frame_header.get(1..FRAME_HEADER_BYTES)?.get_u32() as usize;
        }
        let bytes = self.data.split_to(self.data.len().min(self.bytes_remaining).min(PART_BYTES_MAX));
        self.bytes_remaining -= bytes.len();
        if self.bytes_remaining == 0 {
            self.frame_header.clear();
        }
        (self.bytes_remaining == 0 || !bytes.is_empty())
            .then_some(MessagePart { bytes, bytes_remaining: self.bytes_remaining })
    }
}
