//! gRPC on the client port: tonic's generated services call the driver's request handlers, about ten lines per RPC.
//!
//! [`Services`] checks each call as etcd does and dispatches it by path. A router such as axum's would add work to every
//! request.
mod admission;
pub mod api;
mod auth;
mod cluster;
pub mod deadline;
mod election;
mod encoded;
pub(crate) mod frames;
pub mod front;
mod head;
mod health;
mod kv;
mod lease;
mod limit;
mod lock;
mod maintenance;
pub mod measure;
mod slow;
mod stream;
mod watch;

pub use admission::CommonName;

use crate::{
    Tokio,
    generated::{
        etcdserverpb::{
            auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
            lease_server::LeaseServer, maintenance_server::MaintenanceServer, watch_server::WatchServer,
        },
        healthpb::health_server::HealthServer,
        v3electionpb::election_server::ElectionServer,
        v3lockpb::lock_server::LockServer,
    },
    observe::{Observers, audit::AuditLog},
    steps::{self, Steps},
    stop::Stopping,
};
use bytes::Bytes;
use detcd_core::ClientError;
use detcd_driver::Node;
use http::{Extensions, HeaderMap, HeaderName, Request, Response};
use http_body_util::Full;
use limit::LimitedBody;
use measure::{Call, Calls};
use std::{convert::Infallible, future::ready, net::SocketAddr, pin::pin, sync::Arc, time::Duration};
use tokio::time::Instant;
use tonic::{
    Code, Status,
    body::Body,
    codec::CompressionEncoding,
    codegen::{BoxFuture, Service as _},
};

/// A request may exceed `--max-request-bytes` by this much on the wire, as in etcd.
pub(crate) const OVERHEAD_BYTES: usize = 512 * 1024;

const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// etcd's default.
const SLOW_AFTER: Duration = Duration::from_millis(300);

pub struct Api {
    node: Node<Tokio>,
    stopping: Stopping,
}

impl Api {
    /// The member, acting for the user of this request.
    fn node_for<T>(&self, request: &tonic::Request<T>) -> Node<Tokio> {
        let common_name = request.extensions().get::<CommonName>();
        self.node.asked_by(admission::caller(request.metadata().as_ref(), common_name))
    }
}

#[derive(Clone)]
pub struct Services {
    api: Arc<Api>,
    request_bytes_max: usize,
    calls: Arc<Calls>,
    /// The log shows unary calls that take longer.
    slow_after: Duration,
    observers: Option<Arc<Observers>>,
}

impl Services {
    /// `extensive` adds latency histograms.
    pub fn new(node: Node<Tokio>, stopping: Stopping, extensive: bool) -> Services {
        let request_bytes_max = node.config().max_request_bytes.saturating_add(OVERHEAD_BYTES);
        Services {
            api: Arc::new(Api { node, stopping }),
            request_bytes_max,
            calls: Arc::new(Calls::new(extensive)),
            slow_after: SLOW_AFTER,
            observers: None,
        }
    }

    /// Logs unary calls that take longer than this.
    pub fn warning_after(self, slow_after: Duration) -> Services {
        Services { slow_after, ..self }
    }

    /// Reports every call to these observers.
    pub fn observed_by(self, observers: Arc<Observers>) -> Services {
        Services { observers: Some(observers), ..self }
    }

    /// Whether requests need a [`ServerAddress`](crate::observe::ServerAddress).
    pub fn is_traced(&self) -> bool {
        self.observers.as_ref().is_some_and(|observers| observers.tracer.is_some())
    }

    /// For requests that are no calls.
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
        self.request_bytes_max
    }

    /// Serves a call from the network, within the client's deadline. `remote`: the client's address.
    pub async fn call<B>(&self, remote: Option<SocketAddr>, request: Request<B>) -> Response<Body>
    where
        B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        match head::check(request.method(), request.headers()) {
            Ok(deadline) => self.call_until(deadline, remote, request).await,
            Err(why) => head::rejected(why),
        }
    }

    pub async fn call_until<B>(
        &self,
        deadline: Option<Instant>,
        remote: Option<SocketAddr>,
        mut request: Request<B>,
    ) -> Response<Body>
    where
        B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let observed = self.observers.as_ref().and_then(|observers| {
            let (headers, extensions) = (request.headers(), request.extensions());
            observers.begin(self.node_for(headers, extensions), remote, headers, extensions)
        });
        let is_observed = observed.is_some();
        let Some(call) = self.calls.begin(request.uri().path(), observed) else {
            return self.unknown(request.uri().path()).into_http();
        };
        if is_observed {
            request.extensions_mut().insert(call.clone());
        }
        if let Err(error) = self.admit(&call, &request) {
            call.handled(remote, self.slow_after, Steps::default());
            return call.watch(status(error).into_http());
        }
        let (answer, steps) = {
            // Pinned here, because an argument of an async function takes its place in the future twice.
            let answer = pin!(self.answer(&call, request));
            let answer = pin!(deadline::limit(deadline, answer));
            steps::follow(answer).await
        };
        call.handled(remote, self.slow_after, steps);
        match answer {
            Ok(Answer::Message(frame)) => call.reply(frame),
            Ok(Answer::Response(response)) if call.is_stream() => {
                call.watch(deadline::limit_stream(deadline, response))
            }
            Ok(Answer::Response(response)) => call.watch(response),
            Err(status) => call.watch(status.into_http()),
        }
    }

    fn answer<B>(
        &self,
        call: &Call,
        request: Request<B>,
    ) -> impl Future<Output = Result<Answer, Status>> + Send
    where
        B: hyper::body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (head, body) = request.into_parts();
        let mut body = LimitedBody::new(body, self.request_bytes_max, Some(call.clone()));
        let may_be_common = call.is_of_kv() && !head.headers.contains_key(ENCODING);
        async move {
            if !may_be_common {
                return Ok(Answer::Response(self.serve(Request::from_parts(head, Body::new(body))).await));
            }
            let frame = frames::collect(&mut body).await?;
            let Some(common) = kv::Common::decode(head.uri.path(), &frame) else {
                let request = Request::from_parts(head, Body::new(Full::new(frame)));
                return Ok(Answer::Response(self.serve(request).await));
            };
            let node = self.node_for(&head.headers, &head.extensions);
            drop((head, frame, body));
            common.answer(&node).await.map(Answer::Message)
        }
    }

    async fn serve(&self, request: Request<Body>) -> Response<Body> {
        let Ok(response) = self.by_tonic(request).await;
        encoded::unpack(response)
    }

    /// Leaves a call to tonic. All callers have the same type of body, because the code behind this is most of the crate's.
    fn by_tonic(&self, request: Request<Body>) -> BoxFuture<Response<Body>, Infallible> {
        // Compress only for clients that compress: many accept gzip without wanting its cost.
        let is_compressed = request.headers().get(ENCODING).is_some_and(|encoding| encoding == "gzip");
        macro_rules! serve {
            ($server:ident) => {{
                let mut server = $server::from_arc(self.api.clone())
                    .max_decoding_message_size(self.request_bytes_max)
                    .accept_compressed(CompressionEncoding::Gzip);
                if is_compressed {
                    server = server.send_compressed(CompressionEncoding::Gzip);
                }
                server.call(request)
            }};
        }
        let path = request.uri().path();
        let service = path.rsplit_once('/').map_or(path, |(service, _)| service);
        match service {
            "/etcdserverpb.KV" => serve!(KvServer),
            "/etcdserverpb.Watch" => serve!(WatchServer),
            "/etcdserverpb.Lease" => serve!(LeaseServer),
            "/etcdserverpb.Cluster" => serve!(ClusterServer),
            "/etcdserverpb.Maintenance" => serve!(MaintenanceServer),
            "/etcdserverpb.Auth" => serve!(AuthServer),
            "/v3lockpb.Lock" => serve!(LockServer),
            "/v3electionpb.Election" => serve!(ElectionServer),
            "/grpc.health.v1.Health" => serve!(HealthServer),
            _ => Box::pin(ready(Ok(self.unknown(path).into_http()))),
        }
    }

    /// The error for a call that no service has, with the texts of grpc-go.
    fn unknown(&self, path: &str) -> Status {
        Status::unimplemented(match path.strip_prefix('/').unwrap_or(path).rsplit_once('/') {
            None => format!("malformed method name: {path:?}"),
            Some((service, method)) if self.calls.has_service(service) => {
                format!("unknown method {method} for service {service}")
            }
            Some((service, _)) => format!("unknown service {service}"),
        })
    }

    /// The member, acting for the user of this request.
    fn node_for(&self, headers: &HeaderMap, extensions: &Extensions) -> Node<Tokio> {
        self.api.node.asked_by(admission::caller(headers, extensions.get::<CommonName>()))
    }

    /// Runs etcd's checks in etcd's order: a call counts for its client's version once it passes the first two.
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

enum Answer {
    /// The only message of a successful call, with its header.
    Message(Bytes),
    Response(Response<Body>),
}

pub fn status(error: ClientError) -> Status {
    Status::new(Code::from_i32(error.code() as i32), error.message())
}
