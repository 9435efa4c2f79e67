//! A call that has passed the checks, and the ways to run its handler.
//!
//! A handler takes the [`Api`] and a request, and returns a message or a stream of messages. tonic decodes and encodes them
//! ([`front`]), except in the frequent calls and for unary responses ([`large`]).
use super::{
    Api,
    front::{self, BoundedRequest},
    large,
    unread::Holds,
};
use crate::protocol::{codec::Codec, frames};
use bytes::Bytes;
use futures_util::{FutureExt as _, Stream, TryFutureExt as _, future::BoxFuture};
use http::request::Parts;
use http_body_util::Full;
use prost::Message;
use std::mem::take;
use tonic::{Request, Response, Status, Streaming, body::Body, codec::Codec as _, metadata::MetadataMap};

/// A handler that calls this method of the member, for the user of the request.
macro_rules! node {
    ($method:ident) => {
        |api, request| {
            let (node, request) = (api.node_for(&request), request.into_inner());
            async move { node.$method(request).await.map_err($crate::api::grpc::status) }
        }
    };
}
pub(super) use node;

pub struct Admitted<'a> {
    pub api: &'a Api,
    /// Boxed, because each future that passes the call on has room for it.
    pub head: Box<Parts>,
    pub body: RequestBody,
}

pub enum RequestBody {
    /// The request of a unary call of the KV service, read to its end and decompressed.
    Collected(Bytes),
    Unread(Body),
}

impl RequestBody {
    fn into_body(self) -> Body {
        match self {
            RequestBody::Collected(frame) => Body::new(Full::new(frame)),
            RequestBody::Unread(body) => body,
        }
    }
}

pub enum Answer {
    /// The only message of a successful call, with its header.
    Message(Bytes),
    Response(http::Response<Body>),
}

/// A call that tonic serves. The box keeps the future of the frequent calls small.
pub type Boxed<'a> = BoxFuture<'a, Result<Answer, Status>>;

fn boxed<'a>(response: impl Future<Output = http::Response<Body>> + Send + 'a) -> Boxed<'a> {
    Box::pin(response.map(|response| Ok(Answer::Response(response))))
}

impl<'a> Admitted<'a> {
    pub fn path(&self) -> &str {
        self.head.uri.path()
    }

    /// Serves a call with one request and one response.
    pub fn unary<Q, A, F>(self, handler: fn(&'a Api, Request<Q>) -> F) -> Boxed<'a>
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
        F: Future<Output = Result<A, Status>> + Send + 'a,
    {
        let api = self.api;
        // tonic would encode on this thread. It gets an empty message, and passes the frame on as an extension.
        let handler = move |request| async move {
            let mut response = Response::new(());
            response.extensions_mut().insert(large::frame(handler(api, request).await?).await?);
            Ok(response)
        };
        Box::pin(front::unary(self.bounded(), handler).map(|mut response| {
            Ok(response.extensions_mut().remove().map_or(Answer::Response(response), Answer::Message))
        }))
    }

    /// Serves a call with one request and a stream of responses.
    pub fn server_streaming<Q, A, S, F>(self, handler: fn(&'a Api, Request<Q>) -> F) -> Boxed<'a>
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
        S: Stream<Item = Result<A, Status>> + Send + 'static,
        F: Future<Output = Result<S, Status>> + Send + 'a,
    {
        let api = self.api;
        // These two hold a view, and pieces ahead of their client. The others wait for events.
        let holds = match self.path().rsplit('/').next() {
            Some("RangeStream") => 2 * api.node.config().max_request_bytes,
            Some("Snapshot") => api.node.config().limits.range_slice_bytes,
            _ => 0,
        };
        let handler = move |request| {
            handler(api, request).map_ok(move |stream| {
                let mut response = Response::new(stream);
                response.extensions_mut().insert(Holds::Bytes(holds));
                response
            })
        };
        boxed(front::server_streaming(self.bounded(), handler))
    }

    /// Serves a call with streams in both directions.
    pub fn streaming<Q, A, S, F>(self, handler: fn(&'a Api, Request<Streaming<Q>>) -> F) -> Boxed<'a>
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
        S: Stream<Item = Result<A, Status>> + Send + 'static,
        F: Future<Output = Result<S, Status>> + Send + 'a,
    {
        let api = self.api;
        boxed(front::streaming(self.bounded(), move |request| handler(api, request).map_ok(Response::new)))
    }

    /// Like [`Admitted::unary`], but without a box and tonic's buffers if the request can be decoded in place.
    #[expect(clippy::manual_async_fn, reason = "the future of an async function holds its arguments twice")]
    pub fn direct<Q, A, F>(
        mut self,
        handler: fn(&'a Api, Request<Q>) -> F,
    ) -> impl Future<Output = Result<Answer, Status>> + Send
    where
        Q: Message + Default + 'static,
        A: Message + 'static,
        F: Future<Output = Result<A, Status>> + Send + 'a,
    {
        async move {
            let Some(request) = self.take_message() else { return self.unary(handler).await };
            let response = handler(self.into_api(), request).await?;
            large::frame(response).await.map(Answer::Message)
        }
    }

    /// Decodes a collected request without copying its keys and values. `None` unless the body is exactly one valid,
    /// uncompressed message; the call is then unchanged, and tonic has the error for it.
    pub fn take_message<Q: Message + Default>(&mut self) -> Option<Request<Q>> {
        let RequestBody::Collected(frame) = &self.body else { return None };
        let message = Q::decode(frames::message(frame)?).ok()?;
        let metadata = MetadataMap::from_headers(take(&mut self.head.headers));
        Some(Request::from_parts(metadata, take(&mut self.head.extensions), message))
    }

    /// Releases the buffers of the request before the call waits.
    pub fn into_api(self) -> &'a Api {
        self.api
    }

    /// The requests of a plain or gzip stream, for a handler that encodes its responses itself.
    pub fn into_messages<Q: Message + Default + 'static>(self) -> Request<Streaming<Q>> {
        let BoundedRequest { request, bytes_max } = self.bounded();
        let decoder = Codec::<(), Q>::default().decoder();
        let is_gzip = request.headers().get(super::encoded::ENCODING).is_some_and(|name| name == "gzip");
        let encoding = is_gzip.then_some(tonic::codec::CompressionEncoding::Gzip);
        Request::from_http(
            request.map(|body| Streaming::new_request(decoder, body, encoding, Some(bytes_max))),
        )
    }

    fn bounded(self) -> BoundedRequest {
        let request = http::Request::from_parts(*self.head, self.body.into_body());
        BoundedRequest { request, bytes_max: self.api.request_bytes_max }
    }
}
