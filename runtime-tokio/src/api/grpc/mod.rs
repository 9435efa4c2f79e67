//! gRPC on the client port. [`Services`] checks each call as etcd does, and `table` dispatches it to its handler.
//!
//! A router such as axum's would add work to every request.
mod admission;
mod admitted;
pub mod clients;
pub mod deadline;
mod election;
mod encoded;
pub mod front;
mod gzip;
mod head;
mod health;
mod kv;
mod large;
mod lease;
mod limit;
mod lock;
pub(crate) mod lookahead;
mod maintenance;
pub mod measure;
mod slow;
mod stream;
mod table;
mod unread;
mod watch;

pub use admission::CommonName;

use crate::{
    Running, Tokio,
    observe::{Observers, audit::AuditLog},
    process::{
        steps::{Followed, Steps},
        stop::Stopping,
    },
    protocol::frames::{self, OVERHEAD_BYTES},
};
use admitted::{Admitted, Answer, RequestBody};
use bytes::Bytes;
use detcd_core::ClientError;
use detcd_driver::Node;
use http::{Request, Response, request::Parts};
use limit::LimitedBody;
use measure::{Call, Calls};
use std::{future::ready, net::SocketAddr, pin::pin, sync::Arc, time::Duration};
use tokio::time::Instant;
use tonic::{Code, Status, body::Body};
use unread::Holds;

/// etcd's default of `--warning-unary-request-duration`.
const SLOW_AFTER: Duration = Duration::from_millis(300);

/// The state that all handlers share.
pub struct Api {
    node: Node<Tokio>,
    stopping: Stopping,
    /// Maximum size of a request in bytes, on the wire and after decompression.
    request_bytes_max: usize,
}

impl Api {
    /// Returns a `Node` handle that acts with the request's credentials.
    fn node_for<T>(&self, request: &tonic::Request<T>) -> Node<Tokio> {
        let common_name = request.extensions().get::<CommonName>();
        self.node.asked_by(admission::caller(request.metadata().as_ref(), common_name))
    }

    fn answer<B>(
        &self,
        call: &Call,
        mut head: Box<Parts>,
        body: B,
    ) -> impl Future<Output = Result<Answer, Status>> + Send
    where
        B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let mut body = LimitedBody::new(body, self.request_bytes_max, Some(call.clone()));
        let is_plain = encoded::is_plain(&head.headers);
        let gzip = (!is_plain).then(|| gzip::negotiate(&mut head.headers));
        let is_collected = call.is_of_kv() && (is_plain || gzip.is_some_and(|gzip| gzip.of_request));
        async move {
            let body = if is_collected {
                let mut frame =
                    frames::collect(&mut body, |len| self.node.admit_arrival(len as u64).map_err(status))
                        .await?;
                drop(body);
                if !is_plain {
                    frame = Box::pin(gzip::inflate(frame, self.request_bytes_max)).await;
                }
                call.collected(&frame);
                RequestBody::Collected(frame)
            } else {
                RequestBody::Unread(Body::new(body))
            };
            let answer = table::serve(Admitted { api: self, head, body }).await?;
            Ok(if gzip.is_some_and(|gzip| gzip.of_response) { gzip::compress(answer) } else { answer })
        }
    }
}

#[derive(Clone)]
pub struct Services {
    api: Arc<Api>,
    calls: Arc<Calls>,
    /// Unary calls that take longer than this are logged.
    slow_after: Duration,
    observers: Option<Arc<Observers>>,
}

impl Services {
    /// `extensive` adds latency histograms.
    pub fn new(node: Node<Tokio>, stopping: Stopping, extensive: bool) -> Services {
        let request_bytes_max = node.config().max_request_bytes.saturating_add(OVERHEAD_BYTES);
        Services {
            api: Arc::new(Api { node, stopping, request_bytes_max }),
            calls: Arc::new(Calls::new(extensive)),
            slow_after: SLOW_AFTER,
            observers: None,
        }
    }

    /// Sets the duration beyond which a unary call is logged as slow.
    pub fn warning_after(self, slow_after: Duration) -> Services {
        Services { slow_after, ..self }
    }

    /// Reports every call to these observers.
    pub fn observed_by(self, observers: Arc<Observers>) -> Services {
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

    pub fn calls(&self) -> &Calls {
        &self.calls
    }

    pub fn node(&self) -> &Node<Tokio> {
        &self.api.node
    }

    /// Maximum size of a request on the wire, in bytes.
    pub fn request_bytes_max(&self) -> usize {
        self.api.request_bytes_max
    }

    /// Serves a call from the network, within the client's deadline. `remote`: the client's address.
    pub fn call<B>(&self, remote: Option<SocketAddr>, request: Request<B>) -> Running<Response<Body>>
    where
        B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        match head::check(request.method(), request.headers()) {
            Ok(deadline) => self.call_until(deadline, remote, request),
            Err(why) => Box::pin(ready(head::rejected(why))),
        }
    }

    /// Serves a call within `deadline`. Admission runs outside the returned future to keep it small: a future stores
    /// its arguments for its whole life, and with many calls in flight, their size decides how many fit in the CPU
    /// cache.
    pub fn call_until<B>(
        &self,
        deadline: Option<Instant>,
        remote: Option<SocketAddr>,
        mut request: Request<B>,
    ) -> Running<Response<Body>>
    where
        B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let observed = self.observers.as_ref().and_then(|observers| {
            let (headers, extensions) = (request.headers(), request.extensions());
            let node = self.api.node.asked_by(admission::caller(headers, extensions.get()));
            observers.begin(node, remote, headers, extensions)
        });
        let is_observed = observed.is_some();
        let Some(call) = self.calls.begin(request.uri().path(), observed) else {
            return Box::pin(ready(self.unknown(request.uri().path()).into_http()));
        };
        if is_observed {
            request.extensions_mut().insert(call.clone());
        }
        if let Err(error) = self.admit(&call, &request) {
            call.handled(remote, self.slow_after, Steps::default());
            return Box::pin(ready(call.watch(status(error).into_http())));
        }
        let (head, body) = request.into_parts();
        let head = Box::new(head);
        let (api, slow_after) = (self.api.clone(), self.slow_after);
        // Allocating first lets the future be built in place. Otherwise its whole, mostly uninitialized, state would be
        // copied.
        let future = Box::write(Box::new_uninit(), async move {
            let answer = {
                // Pin here and pass a reference, because the future of an async function stores its arguments twice.
                let answer = pin!(Some(api.answer(&call, head, body)));
                // The callback also runs on drop, so a slow call is logged even if its client has disconnected.
                let answer = pin!(Followed::new(answer, |steps| call.handled(remote, slow_after, steps)));
                deadline::limit(deadline, answer).await
            };
            match answer {
                Ok(Answer::Message(frame)) => {
                    let holds = Holds::Bytes(frame.len());
                    unread::guard(&api.node, call.reply(frame), Some(holds))
                }
                Ok(Answer::Response(mut response)) => {
                    let holds = response.extensions_mut().remove();
                    let response = unread::guard(&api.node, response, holds);
                    let response =
                        if call.is_stream() { deadline::limit_stream(deadline, response) } else { response };
                    call.watch(response)
                }
                Err(status) => call.watch(status.into_http()),
            }
        });
        Box::into_pin(future)
    }

    /// The error for an unknown service or method, with grpc-go's messages.
    fn unknown(&self, path: &str) -> Status {
        Status::unimplemented(match path.strip_prefix('/').unwrap_or(path).rsplit_once('/') {
            None => format!("malformed method name: {path:?}"),
            Some((service, method)) if self.calls.has_service(service) => {
                format!("unknown method {method} for service {service}")
            }
            Some((service, _)) => format!("unknown service {service}"),
        })
    }

    /// Runs the admission checks in etcd's order: a call is counted by client version after the learner and version
    /// checks, but before the leader check.
    fn admit<B>(&self, call: &Call, request: &Request<B>) -> Result<(), ClientError> {
        let headers = request.headers();
        let version = admission::check(&self.api.node, request.uri().path(), headers)?;
        call.admitted(version);
        if admission::wants_leader(headers) {
            self.api.node.require_leader()?;
        }
        Ok(())
    }
}

/// Whether `path` is a hot-path call: a unary read or write of keys.
pub fn is_frequent(path: &str) -> bool {
    matches!(path.strip_prefix("/etcdserverpb.KV/"), Some("Range" | "Put" | "Txn" | "DeleteRange"))
}

pub fn status(error: ClientError) -> Status {
    Status::new(Code::from_i32(error.code() as i32), error.message())
}
