//! A gRPC call that has passed admission, with adapters that run its unary or streaming handler.
//!
//! A handler takes the [`Api`] and a request, and returns a message or a stream of messages. tonic decodes and encodes
//! them ([`front`]), except for hot-path calls and unary responses ([`unary_encoding`]).
use super::{
    Api,
    front::{self, BoundedRequest},
    unary_encoding,
    unread::RetainedMemory,
};
use crate::{
    Tokio,
    protocol::{codec::Codec, frames},
};
use bytes::Bytes;
use detcd_driver::{Caller, Node};
use futures_util::{FutureExt as _, Stream, TryFutureExt as _, future::BoxFuture};
use http::request::Parts;
use http_body_util::Full;
use prost::Message;
use tonic::{Request, Response, Status, Streaming, body::Body, codec::Codec as _};

/// Builds a handler that calls the given `Node` method as the request's user.
macro_rules! node {
    ($method:ident) => {
        |api, request| {
            let (node, request) = (api.node_for(&request), request.into_inner());
            async move { node.$method(request).await.map_err($crate::api::grpc::status) }
        }
    };
}
pub(super) use node;

/// Like `node`, for [`AdmittedCall::direct`].
macro_rules! hot {
    ($method:ident) => {
        |node, request| async move { node.$method(request).await.map_err($crate::api::grpc::status) }
    };
}
pub(super) use hot;

pub struct AdmittedCall<'a> {
    pub api: &'a Api,
    /// The request's URI, headers and extensions. Boxed, or they would enlarge every future that the call passes
    /// through.
    pub request_parts: Box<Parts>,
    pub body: RequestBody,
    pub caller: Caller,
}

pub enum RequestBody {
    /// The body of a unary KV call, fully read and decompressed.
    Buffered(Bytes),
    Unread(Body),
}

impl RequestBody {
    fn into_body(self) -> Body {
        match self {
            RequestBody::Buffered(frame) => Body::new(Full::new(frame)),
            RequestBody::Unread(body) => body,
        }
    }
}

pub enum CallResponse {
    /// The single response message of a successful call, including its frame header.
    Message(Bytes),
    Response(http::Response<Body>),
}

/// The future of a call that tonic serves. Boxed, so that it does not enlarge the future of hot-path calls.
pub type BoxedCallFuture<'a> = BoxFuture<'a, Result<CallResponse, Status>>;

fn box_response<'a>(response: impl Future<Output = http::Response<Body>> + Send + 'a) -> BoxedCallFuture<'a> {
    Box::pin(response.map(|response| Ok(CallResponse::Response(response))))
}

/// tonic would encode a response on this thread. So it gets an empty message, with the real frame in an extension.
fn attach_frame(frame: Bytes) -> Response<()> {
    let mut response = Response::new(());
    response.extensions_mut().insert(frame);
    response
}

fn detach_frame(response: BoxFuture<'_, http::Response<Body>>) -> BoxedCallFuture<'_> {
    Box::pin(response.map(|mut response| {
        Ok(response.extensions_mut().remove().map_or(CallResponse::Response(response), CallResponse::Message))
    }))
}

impl<'a> AdmittedCall<'a> {
    pub fn path(&self) -> &str {
        self.request_parts.uri.path()
    }

    /// Serves a call with one request and one response.
    pub fn unary<Q, A, F>(self, handler: impl Fn(&'a Api, Request<Q>) -> F + Send + 'a) -> BoxedCallFuture<'a>
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
        F: Future<Output = Result<A, Status>> + Send + 'a,
    {
        let api = self.api;
        let handler =
            move |request| handler(api, request).and_then(unary_encoding::frame).map_ok(attach_frame);
        detach_frame(front::unary(self.into_bounded_request(), handler))
    }

    /// Serves a call with one request and a stream of responses.
    pub fn server_streaming<Q, A, S, F>(self, handler: fn(&'a Api, Request<Q>) -> F) -> BoxedCallFuture<'a>
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
        S: Stream<Item = Result<A, Status>> + Send + 'static,
        F: Future<Output = Result<S, Status>> + Send + 'a,
    {
        let api = self.api;
        // RangeStream and Snapshot pin a view and buffer chunks ahead of the client. Other streams only wait for
        // events.
        let retained_bytes = match self.path().rsplit('/').next() {
            Some("RangeStream") => 2 * api.node.config().max_request_bytes,
            Some("Snapshot") => api.node.config().limits.reads.slice_bytes,
            _ => 0,
        };
        let handler = move |request| {
            handler(api, request).map_ok(move |stream| {
                let mut response = Response::new(stream);
                response.extensions_mut().insert(RetainedMemory::Bytes(retained_bytes));
                response
            })
        };
        box_response(front::server_streaming(self.into_bounded_request(), handler))
    }

    /// Serves a call with streams in both directions.
    pub fn streaming<Q, A, S, F>(
        self,
        handler: fn(&'a Api, Request<Streaming<Q>>) -> F,
    ) -> BoxedCallFuture<'a>
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
        S: Stream<Item = Result<A, Status>> + Send + 'static,
        F: Future<Output = Result<S, Status>> + Send + 'a,
    {
        let api = self.api;
        box_response(front::streaming(self.into_bounded_request(), move |request| {
            handler(api, request).map_ok(Response::new)
        }))
    }

    /// Like [`Self::unary`], but avoids the boxed future and tonic's buffers if the request can be decoded in place.
    #[expect(clippy::manual_async_fn, reason = "the future of an async function holds its arguments twice")]
    pub fn direct<Q, A, F>(
        self,
        handler: fn(Node<Tokio>, Q) -> F,
    ) -> impl Future<Output = Result<CallResponse, Status>> + Send
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
        F: Future<Output = Result<A, Status>> + Send + 'a,
    {
        async move {
            let Some(request) = self.decode_in_place() else {
                return self
                    .unary(move |api, request| handler(api.node_for(&request), request.into_inner()))
                    .await;
            };
            let response = handler(self.into_node(), request).await?;
            unary_encoding::frame(response).await.map(CallResponse::Message)
        }
    }

    /// Decodes a fully read request without copying its keys and values. Returns `None` unless the body is exactly one
    /// valid, uncompressed message; the call is then left intact for tonic to report the error.
    pub fn decode_in_place<Q: Message + Default>(&self) -> Option<Q> {
        let RequestBody::Buffered(frame) = &self.body else { return None };
        Q::decode(frames::message(frame)?).ok()
    }

    /// Drops the request's buffers, so that they are not held while the handler waits.
    pub fn into_node(self) -> Node<Tokio> {
        self.api.node.with_caller(self.caller)
    }

    /// Returns the decoded request stream (uncompressed or gzip), for a handler that encodes its own responses.
    pub fn into_messages<Q: Message + Default + 'static>(self) -> Request<Streaming<Q>> {
        let BoundedRequest { request, bytes_max } = self.into_bounded_request();
        let decoder = Codec::<(), Q>::default().decoder();
        let is_gzip =
            request.headers().get(super::encoded::ENCODING_HEADER).is_some_and(|name| name == "gzip");
        let encoding = is_gzip.then_some(tonic::codec::CompressionEncoding::Gzip);
        Request::from_http(
            request.map(|body| Streaming::new_request(decoder, body, encoding, Some(bytes_max))),
        )
    }

    fn into_bounded_request(mut self) -> BoundedRequest {
        self.request_parts.extensions.insert(self.caller);
        let request = http::Request::from_parts(*self.request_parts, self.body.into_body());
        BoundedRequest { request, bytes_max: self.api.request_bytes_max }
    }
}
