//! Serves a call with tonic's codec and compression: [`unary`], [`server_streaming`] and [`streaming`].
//! [`GrpcFrontend`] applies a member's checks, limits, deadlines and metrics in a process that is not a member, such as
//! a proxy.
use super::{
    call_metrics::CallMetrics,
    deadline, headers,
    limit::{self, LimitedBody},
};
use crate::protocol::{
    codec::{AnyMessage, Codec, ErasedCodec, decode, erase},
    frames::FrameScanner,
};
use bytes::Bytes;
use futures_util::{TryFutureExt as _, future::BoxFuture};
use http::{HeaderMap, Response};
use hyper::body::Frame;
use prost::Message;
use std::{
    error::Error as _,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tonic::{
    Request, Status,
    body::Body,
    codec::{CompressionEncoding, Streaming},
    codegen::{Service, tokio_stream::Stream},
    server::{Grpc, UnaryService},
};

pub struct GrpcFrontend {
    call_metrics: Arc<CallMetrics>,
    /// Maximum size of a request, in bytes.
    request_bytes_max: usize,
}

impl GrpcFrontend {
    pub fn new(request_bytes_max: usize) -> GrpcFrontend {
        GrpcFrontend { call_metrics: Arc::new(CallMetrics::new(false)), request_bytes_max }
    }

    pub fn call_metrics(&self) -> &CallMetrics {
        &self.call_metrics
    }

    /// Serves a call from the network, within the client's deadline.
    pub async fn serve<F>(
        &self,
        request: http::Request<Body>,
        respond: impl FnOnce(http::Request<Body>) -> F,
    ) -> Response<Body>
    where
        F: Future<Output = Response<Body>>,
    {
        let deadline = match headers::check(request.method(), request.headers()) {
            Ok(deadline) => deadline,
            Err(error) => return headers::rejection_response(error),
        };
        let call = self.call_metrics.begin(request.uri().path(), None);
        let is_stream = call.as_ref().is_none_or(super::call_metrics::CallTracker::is_stream);
        let max = self.request_bytes_max;
        let mut request = request.map(|body| Body::new(LimitedBody::new(body, max, call.clone())));
        request.extensions_mut().insert(RequestBytesMax(max));
        let respond = async { Ok(respond(request).await) };
        let response = match deadline::enforce(deadline, respond).await {
            Ok(response) if is_stream => deadline::enforce_on_stream(deadline, response),
            Ok(response) => response,
            Err(status) => status.into_http(),
        };
        match call {
            Some(call) => call.track_response(response),
            None => response,
        }
    }
}

/// Maximum size of a request after decompression, in bytes.
#[derive(Clone, Copy)]
struct RequestBytesMax(usize);

/// A request, and the maximum size of its messages after decompression.
pub struct BoundedRequest {
    pub(super) request: http::Request<Body>,
    pub(super) bytes_max: usize,
}

/// Panics unless the request came through [`GrpcFrontend::serve`], which attaches the size limit.
impl From<http::Request<Body>> for BoundedRequest {
    fn from(request: http::Request<Body>) -> BoundedRequest {
        let RequestBytesMax(bytes_max) = *request.extensions().get().expect("`Front::serve` adds it");
        BoundedRequest { request, bytes_max }
    }
}

/// Adapts an async function to the `Service` trait that tonic calls.
struct Handler<F>(F);

impl<F, Fut, Q, A> Service<Request<Q>> for Handler<F>
where
    F: FnMut(Request<Q>) -> Fut,
    Fut: Future<Output = Result<tonic::Response<A>, Status>>,
{
    type Response = tonic::Response<A>;
    type Error = Status;
    type Future = Fut;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Q>) -> Fut {
        self.0(request)
    }
}

/// Configures tonic for one call. Responses are compressed only if the request is: many clients accept gzip without
/// wanting its cost.
fn server<C: tonic::codec::Codec>(
    codec: C,
    BoundedRequest { request, bytes_max }: &BoundedRequest,
) -> Grpc<C> {
    let server =
        Grpc::new(codec).max_decoding_message_size(*bytes_max).accept_compressed(CompressionEncoding::Gzip);
    match request.headers().get("grpc-encoding") {
        Some(encoding) if encoding == "gzip" => server.send_compressed(CompressionEncoding::Gzip),
        _ => server,
    }
}

/// Serves a call with one request and one response.
pub fn unary<'a, Q, A, F>(
    request: impl Into<BoundedRequest>,
    handler: impl Fn(Request<Q>) -> F + Send + 'a,
) -> BoxFuture<'a, Response<Body>>
where
    Q: Message + Default + 'static,
    A: Message + 'static,
    F: Future<Output = Result<tonic::Response<A>, Status>> + Send + 'a,
{
    let handler: ErasedHandler<'a> = Box::new(move |request| {
        let (metadata, extensions, message) = request.into_parts();
        let response = handler(Request::from_parts(metadata, extensions, decode(message)?));
        Ok(Box::pin(response.map_ok(|response| response.map(erase))))
    });
    erased_unary(request.into(), handler)
}

type ErasedResponse<'a> = BoxFuture<'a, Result<tonic::Response<AnyMessage>, Status>>;
type ErasedHandler<'a> = Box<dyn Fn(Request<Bytes>) -> Result<ErasedResponse<'a>, Status> + Send + 'a>;

fn erased_unary<'a>(bounded: BoundedRequest, handler: ErasedHandler<'a>) -> BoxFuture<'a, Response<Body>> {
    Box::pin(async move {
        let mut server = server(ErasedCodec, &bounded);
        server.unary(UnaryHandler(handler), bounded.request).await
    })
}

struct UnaryHandler<'a>(ErasedHandler<'a>);

impl<'a> UnaryService<Bytes> for UnaryHandler<'a> {
    type Response = AnyMessage;
    type Future = ErasedResponse<'a>;

    fn call(&mut self, request: Request<Bytes>) -> ErasedResponse<'a> {
        self.0(request).unwrap_or_else(|status| Box::pin(std::future::ready(Err(status))))
    }
}

/// Serves a call with one request and a stream of responses.
pub async fn server_streaming<Q, A, S, F>(
    request: impl Into<BoundedRequest>,
    handler: impl FnMut(Request<Q>) -> F,
) -> Response<Body>
where
    Q: Message + Default + Send + 'static,
    A: Message + Send + 'static,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
    F: Future<Output = Result<tonic::Response<S>, Status>>,
{
    let bounded = request.into();
    server(Codec::<A, Q>::default(), &bounded).server_streaming(Handler(handler), bounded.request).await
}

/// Serves a call with streams in both directions.
pub async fn streaming<Q, A, S, F>(
    request: impl Into<BoundedRequest>,
    handler: impl FnMut(Request<Streaming<Q>>) -> F + Send,
) -> Response<Body>
where
    Q: Message + Default + Send + 'static,
    A: Message + Send + 'static,
    S: Stream<Item = Result<A, Status>> + Send + 'static,
    F: Future<Output = Result<tonic::Response<S>, Status>>,
{
    let bounded = request.into();
    server(Codec::<A, Q>::default(), &bounded).streaming(Handler(handler), bounded.request).await
}

/// Relays an upstream server's response without decoding it. A transport error, or a message longer than `bytes_max`,
/// ends the call with an error status.
pub fn relay_response(response: Response<Body>, bytes_max: usize) -> Response<Body> {
    response.map(|body| {
        Body::new(RelayedBody { body, bytes_max, scanner: FrameScanner::default(), has_ended: false })
    })
}

struct RelayedBody {
    body: Body,
    bytes_max: usize,
    scanner: FrameScanner,
    has_ended: bool,
}

impl hyper::body::Body for RelayedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if this.has_ended {
            return Poll::Ready(None);
        }
        let error = match ready!(Pin::new(&mut this.body).poll_frame(context)) {
            None => return Poll::Ready(None),
            // A status with a `source` is a local error, not a status that the upstream server sent.
            Some(Err(error)) if error.source().is_some() => {
                Status::unavailable(format!("error reading from server: {}", error.message()))
            }
            Some(Err(error)) => error,
            Some(Ok(frame)) => {
                let length =
                    frame.data_ref().and_then(|data| this.scanner.find_oversized(this.bytes_max, data));
                let Some(length) = length else { return Poll::Ready(Some(Ok(frame))) };
                limit::too_large_error(length, this.bytes_max)
            }
        };
        this.has_ended = true;
        this.body = Body::empty();
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(error.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended || self.body.is_end_stream()
    }
}
