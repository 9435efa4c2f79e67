//! gRPC on the client port. [`Services`] checks each call as etcd does, and `dispatch` dispatches it to its handler.
//!
//! A router such as axum's would add work to every request.
mod admission;
mod admitted;
pub mod call_metrics;
pub mod clients;
pub mod deadline;
mod dispatch;
mod election;
mod encoded;
pub mod front;
mod gzip;
mod headers;
mod health;
mod kv;
mod lease;
mod limit;
mod lock;
mod maintenance;
pub(crate) mod prefetch;
mod slow_log;
mod stream;
mod unary_encoding;
mod unread;
mod watch;

pub use admission::CommonName;

use crate::{
    BoxedFuture, Tokio,
    observe::{Observers, audit::AuditLog},
    process::{
        steps::{CallSteps, TimedCall},
        stop::StopSignal,
    },
    protocol::frames::{self, COPIED_CHUNK_BYTES, REQUEST_OVERHEAD_BYTES},
};
use admitted::{AdmittedCall, CallResponse, RequestBody};
use bytes::Bytes;
use call_metrics::{CallMetrics, CallTracker};
use detcd_core::ClientError;
use detcd_driver::{
    Caller, Node,
    load::{Call, Connection},
};
use http::{Request, Response, request::Parts};
use limit::LimitedBody;
use std::{
    future::{poll_fn, ready},
    net::SocketAddr,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::Duration,
};
use tokio::time::Instant;
use tonic::{Code, Status, body::Body};
use unread::RetainedMemory;

/// etcd's default of `--warning-unary-request-duration`.
const DEFAULT_SLOW_THRESHOLD: Duration = Duration::from_millis(300);

/// The state that all handlers share.
pub struct Api {
    node: Node<Tokio>,
    stopping: StopSignal,
    /// Maximum size of a request in bytes, on the wire and after decompression.
    request_bytes_max: usize,
}

impl Api {
    /// Returns a `Node` handle that acts with the request's credentials.
    fn node_for<T>(&self, request: &tonic::Request<T>) -> Node<Tokio> {
        self.node.with_caller(request.extensions().get().cloned().unwrap_or_default())
    }

    fn dispatch<B>(
        &self,
        call: &CallTracker,
        caller: Caller,
        mut request_parts: Box<Parts>,
        body: B,
    ) -> impl Future<Output = Result<CallResponse, Status>> + Send
    where
        B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let mut body = LimitedBody::new(body, self.request_bytes_max, Some(call.clone()));
        let is_uncompressed = encoded::is_uncompressed(&request_parts.headers);
        let gzip = (!is_uncompressed).then(|| gzip::negotiate(&mut request_parts.headers));
        let is_buffered =
            call.is_unary_kv() && (is_uncompressed || gzip.is_some_and(|gzip| gzip.is_request_gzip));
        async move {
            let body = if is_buffered {
                let mut frame = frames::read_first_frame(&mut body, |len| {
                    self.node.admit_incoming_request(len as u64).map_err(status)
                })
                .await?;
                drop(body);
                if !is_uncompressed {
                    frame =
                        Box::pin(gzip::inflate(frame, self.request_bytes_max, call.account().cloned())).await;
                }
                call.keep_request_for_log(&frame);
                RequestBody::Buffered(frame)
            } else {
                RequestBody::Unread(Body::new(body))
            };
            let call_response =
                dispatch::serve(AdmittedCall { api: self, request_parts, body, caller }).await?;
            Ok(if gzip.is_some_and(|gzip| gzip.is_response_gzip) {
                gzip::compress(call_response, call.account().cloned())
            } else {
                call_response
            })
        }
    }
}

#[derive(Clone)]
pub struct Services {
    api: Arc<Api>,
    call_metrics: Arc<CallMetrics>,
    /// Unary calls that take longer than this are logged.
    slow_threshold: Duration,
    observers: Option<Arc<Observers>>,
}

impl Services {
    /// `extensive` adds latency histograms.
    pub fn new(node: Node<Tokio>, stopping: StopSignal, extensive: bool) -> Services {
        let request_bytes_max = node.config().max_request_bytes.saturating_add(REQUEST_OVERHEAD_BYTES);
        Services {
            api: Arc::new(Api { node, stopping, request_bytes_max }),
            call_metrics: Arc::new(CallMetrics::new(extensive)),
            slow_threshold: DEFAULT_SLOW_THRESHOLD,
            observers: None,
        }
    }

    /// Sets the duration beyond which a unary call is logged as slow.
    pub fn with_slow_threshold(self, slow_threshold: Duration) -> Services {
        Services { slow_threshold, ..self }
    }

    /// Reports every call to these observers.
    pub fn with_observers(self, observers: Arc<Observers>) -> Services {
        Services { observers: Some(observers), ..self }
    }

    /// Whether tracing is enabled, in which case requests need a [`ServerAddress`](crate::observe::ServerAddress)
    /// extension.
    pub fn is_traced(&self) -> bool {
        self.observers.as_ref().is_some_and(|observers| observers.tracer.is_some())
    }

    /// The audit log, for HTTP requests that are not gRPC calls.
    pub fn audit_log(&self) -> Option<&AuditLog> {
        self.observers.as_ref()?.audit.as_ref()
    }

    pub fn call_metrics(&self) -> &CallMetrics {
        &self.call_metrics
    }

    pub fn node(&self) -> &Node<Tokio> {
        &self.api.node
    }

    /// Maximum size of a request on the wire, in bytes.
    pub fn request_bytes_max(&self) -> usize {
        self.api.request_bytes_max
    }

    /// Serves a call from the network, within the client's deadline.
    pub fn call<B>(&self, connection: &Connection, request: Request<B>) -> BoxedFuture<Response<Body>>
    where
        B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        match headers::check(request.method(), request.headers()) {
            Ok(deadline) => {
                self.call_with_deadline(deadline, connection, connection.address(), request, |_| ())
            }
            Err(rejection) => Box::pin(ready(headers::rejection_response(rejection))),
        }
    }

    /// Serves a call within `deadline`. Admission runs outside the returned future to keep it small: a future stores
    /// its arguments for its whole life, and with many calls in flight, their size decides how many fit in the CPU
    /// cache. `on_begin` gets the call, for charging further work to it.
    pub fn call_with_deadline<B>(
        &self,
        deadline: Option<Instant>,
        connection: &Connection,
        remote: Option<SocketAddr>,
        mut request: Request<B>,
        on_begin: impl FnOnce(&Call),
    ) -> BoxedFuture<Response<Body>>
    where
        B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let caller = admission::caller(request.headers(), request.extensions().get());
        let observed = self.observers.as_ref().and_then(|observers| {
            let (headers, extensions) = (request.headers(), request.extensions());
            let node = self.api.node.with_caller(caller.clone());
            observers.begin(node, remote, headers, extensions)
        });
        let is_observed = observed.is_some();
        let mut refusal = None;
        let account = |method| {
            self.api.node.begin_call(connection, &caller, method).map_err(|error| refusal = Some(error)).ok()
        };
        let Some(call) = self.call_metrics.begin_accounted(request.uri().path(), observed, account) else {
            return Box::pin(ready(self.unknown_method_error(request.uri().path()).into_http()));
        };
        if let Some(account) = call.account() {
            on_begin(account);
        }
        if is_observed {
            request.extensions_mut().insert(call.clone());
        }
        if let Err(error) = self.admit(&call, &request).and(refusal.map_or(Ok(()), Err)) {
            call.record_handled(remote, self.slow_threshold, CallSteps::default());
            return Box::pin(ready(call.track_response(status(error).into_http())));
        }
        let (head, body) = request.into_parts();
        let head = Box::new(head);
        let caller = call.account().cloned().into_iter().fold(caller, Caller::with_call);
        let (api, slow_threshold) = (self.api.clone(), self.slow_threshold);
        // Allocating first lets the future be built in place. Otherwise its whole, mostly uninitialized, state would be
        // copied.
        let future = Box::write(Box::new_uninit(), async move {
            let call_response = {
                // Pin here and pass a reference, because the future of an async function stores its arguments twice.
                let call_response = pin!(Some(api.dispatch(&call, caller, head, body)));
                // The callback also runs on drop, so a slow call is logged even if its client has disconnected.
                let mut call_response = pin!(TimedCall::new(call_response, |steps| call.record_handled(
                    remote,
                    slow_threshold,
                    steps
                )));
                let unless_terminated = poll_fn(|context| match call_response.as_mut().poll(context) {
                    Poll::Pending => call.poll_terminated(context).map(Err),
                    ready => ready,
                });
                deadline::enforce(deadline, unless_terminated).await
            };
            match call_response {
                Ok(CallResponse::Message(frame)) if frame.len() <= COPIED_CHUNK_BYTES => {
                    call.unary_response(frame)
                }
                Ok(CallResponse::Message(frame)) => {
                    let retained = RetainedMemory::Bytes(frame.len());
                    let response = call.clone().unary_response(frame);
                    unread::make_cancellable(&api.node, call.account(), response, Some(retained))
                }
                Ok(CallResponse::Response(mut response)) => {
                    let retained = response.extensions_mut().remove();
                    let response = unread::make_cancellable(&api.node, call.account(), response, retained);
                    let response = if call.is_stream() {
                        deadline::enforce_on_stream(deadline, response)
                    } else {
                        response
                    };
                    call.track_response(response)
                }
                Err(status) => call.track_response(status.into_http()),
            }
        });
        Box::into_pin(future)
    }

    /// The error for an unknown service or method, with grpc-go's messages.
    fn unknown_method_error(&self, path: &str) -> Status {
        Status::unimplemented(match path.strip_prefix('/').unwrap_or(path).rsplit_once('/') {
            None => format!("malformed method name: {path:?}"),
            Some((service, method)) if self.call_metrics.has_service(service) => {
                format!("unknown method {method} for service {service}")
            }
            Some((service, _)) => format!("unknown service {service}"),
        })
    }

    /// Runs the admission checks in etcd's order: a call is counted by client version after the learner and version
    /// checks, but before the leader check.
    fn admit<B>(&self, call: &CallTracker, request: &Request<B>) -> Result<(), ClientError> {
        let headers = request.headers();
        let version = admission::check(&self.api.node, request.uri().path(), headers)?;
        call.record_admitted(version);
        if admission::requires_leader(headers) {
            self.api.node.require_leader()?;
        }
        Ok(())
    }
}

/// Whether `path` is a hot-path call: a unary read or write of keys.
pub fn is_hot_path(path: &str) -> bool {
    matches!(path.strip_prefix("/etcdserverpb.KV/"), Some("Range" | "Put" | "Txn" | "DeleteRange"))
}

pub fn status(error: ClientError) -> Status {
    Status::new(Code::from_i32(error.code() as i32), error.message())
}
