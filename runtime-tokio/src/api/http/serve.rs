//! Serves one client connection and dispatches its requests.
use super::{
    access::AccessPolicy,
    close_log,
    cork::cork,
    executor::{ShortCalls, StreamExecutor},
    pages,
    pings::PingLimiter,
    preface::sniff,
};
use crate::{
    BoxedFuture, Tokio,
    api::{
        gateway,
        grpc::{self, CommonName, Services, prefetch::PrefetchQueue},
        metrics::Metrics,
        v2,
    },
    observe::ServerAddress,
    process::{profile, stop::StopSignal},
    protocol::{
        drain::DrainOnDrop,
        expiring::DeadlineExecutor,
        http1::{self, HeaderTimeout},
        response::{self, HttpResponse},
        target,
    },
    transport::socket::Stream,
};
use detcd_driver::{Node, load::Connection};
use detcd_h2_authority::LenientAuthority;
use http::{HeaderMap, Method, Request, Response, StatusCode, Version, header};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{
    convert::Infallible,
    future::{pending, ready},
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::timeout;
use tonic::body::Body;

/// Flow-control window of a stream in bytes. HTTP/2's default of 64 KiB would need a window update every few puts.
const STREAM_WINDOW: u32 = 1024 * 1024;
/// Flow-control window of a connection in bytes. Backpressure comes from the stream windows, as in grpc-go. h2 charges
/// each unread small DATA frame up to 256 bytes against half of this window, and closes the connection beyond it. That
/// is a million frames; a stream window of lease renewals has 70,000.
const CONNECTION_WINDOW: u32 = 512 * 1024 * 1024;
/// Maximum size of a request's headers in bytes, as for HTTP/1 in Go. grpc-go accepts 16 MiB, with which a few hundred
/// unauthenticated connections can exhaust memory.
const HEADER_BYTES_MAX: u32 = 1024 * 1024;
/// Maximum number of streams that a client may reset before the server accepts them, as happens when calls time out
/// during a pause. Streams are accepted in the poll that reads them, and tokio's coop budget ends a poll long before
/// this limit.
const RESET_STREAMS_MAX: usize = 1 << 20;
/// Timeout for a client's first bytes after a TLS handshake, or on a gRPC-only port. etcd has no such timeout on other
/// ports.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Limits of one client connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub concurrent_streams: u32,
    /// Minimum time between pings of a client with open calls.
    pub client_ping_interval_min: Duration,
    /// The interval of the server's keepalive pings. `ping_timeout` limits the wait for each ack.
    pub ping_interval: Duration,
    pub ping_timeout: Duration,
}

/// etcd's defaults.
impl Default for Limits {
    fn default() -> Limits {
        Limits {
            concurrent_streams: u32::MAX,
            client_ping_interval_min: Duration::from_secs(5),
            ping_interval: Duration::from_secs(2 * 60 * 60),
            ping_timeout: Duration::from_secs(20),
        }
    }
}

/// The handler of one listener. Cheap to clone.
#[derive(Clone)]
pub struct Handler(Responder);

#[derive(Clone)]
enum Responder {
    Member(Arc<MemberHandler>),
    Custom(Arc<dyn Respond>),
}

/// A request handler for a server that is not a member, such as a proxy.
pub trait Respond: Send + Sync {
    fn respond(self: Arc<Self>, client: ClientInfo, request: Request<Body>) -> BoxedFuture<Response<Body>>;
}

#[derive(Clone)]
struct MemberHandler {
    services: Services,
    access: AccessPolicy,
    metrics: Arc<Metrics>,
    kind: ListenerKind,
    v2: Option<Arc<v2::Api>>,
    pod: Option<pages::ReadinessCheck>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    ClientListener(ClientListener),
    /// `--listen-metrics-urls`: `/metrics` and health pages only, without host checks.
    Metrics,
}

impl ListenerKind {
    /// Returns the client certificate's common name, if this listener authenticates users by it.
    fn user_common_name(&self, common_name: Option<CommonName>) -> Option<CommonName> {
        let uses_cert_auth =
            matches!(self, ListenerKind::ClientListener(ClientListener { client_cert_auth: true, .. }));
        common_name.filter(|_| uses_cert_auth)
    }
}

/// The services of a client listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientListener {
    pub traffic: TrafficKind,
    pub gateway: bool,
    /// `--client-cert-auth`: the common name of a client's certificate is its user.
    pub client_cert_auth: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficKind {
    All,
    /// Only gRPC: `--listen-client-urls` if `--listen-client-http-urls` is given too.
    Grpc,
    /// `--listen-client-http-urls`: the JSON gateway and the status pages.
    Http,
}

impl TrafficKind {
    /// The name of this traffic type in etcd's log messages.
    pub fn name(self) -> &'static str {
        match self {
            TrafficKind::All => "grpc+http",
            TrafficKind::Grpc => "grpc",
            TrafficKind::Http => "http",
        }
    }
}

/// The client end of a connection.
#[derive(Clone)]
pub struct ClientInfo {
    pub address: Option<SocketAddr>,
    /// The address that the client connected to. Set only if calls are traced.
    server_address: Option<ServerAddress>,
    pub is_secure: bool,
    common_name: Option<CommonName>,
    /// `None` unless a member serves the connection.
    connection: Option<Arc<Connection>>,
}

impl ClientInfo {
    fn connection(&self) -> &Arc<Connection> {
        self.connection.as_ref().expect("a member accepts each of its connections")
    }

    /// Whether a request is a gRPC call. Over TLS the content type decides, because browsers and curl use HTTP/2 there
    /// too.
    pub fn is_grpc_call<B>(&self, request: &Request<B>) -> bool {
        request.version() == Version::HTTP_2 && (!self.is_secure || is_grpc(request.headers()))
    }
}

impl Handler {
    pub fn new(
        services: Services,
        access: AccessPolicy,
        metrics: Arc<Metrics>,
        kind: ListenerKind,
    ) -> Handler {
        Handler(Responder::Member(Arc::new(MemberHandler {
            services,
            access,
            metrics,
            kind,
            v2: None,
            pod: None,
        })))
    }

    /// Enables the etcd v2 API and a pod's readiness check on this handler.
    pub fn with_options(self, v2: Option<Arc<v2::Api>>, pod: Option<pages::ReadinessCheck>) -> Handler {
        Handler(match self.0 {
            Responder::Member(member) => {
                Responder::Member(Arc::new(MemberHandler { v2, pod, ..(*member).clone() }))
            }
            other => other,
        })
    }

    /// Creates a handler that manages connections as a member does, but passes every request to `responder`.
    pub fn from_responder(responder: Arc<dyn Respond>) -> Handler {
        Handler(Responder::Custom(responder))
    }

    fn prefetch_range_keys(&self, prefetch_queue: &PrefetchQueue) {
        if let Responder::Member(member) = &self.0 {
            prefetch_queue.take_keys(|keys| member.services.node().prefetch_keys(keys));
        }
    }

    /// The member whose gRPC API this listener serves.
    fn grpc_node(&self) -> Option<&Node<Tokio>> {
        let Responder::Member(member) = &self.0 else { return None };
        matches!(member.kind, ListenerKind::ClientListener(listener) if listener.traffic != TrafficKind::Http)
            .then(|| member.services.node())
    }

    fn kind(&self) -> Option<ListenerKind> {
        match &self.0 {
            Responder::Member(member) => Some(member.kind),
            Responder::Custom(_) => None,
        }
    }
}

pub(super) async fn serve_connection(
    stream: Stream,
    handler: Handler,
    mut stopping: StopSignal,
    limits: Limits,
) {
    let common_name = stream.common_name().map(CommonName);
    let is_traced = match &handler.0 {
        Responder::Member(member) => member.services.is_traced(),
        Responder::Custom(_) => false,
    };
    let server_address = is_traced.then(|| stream.server_address()).flatten().map(ServerAddress);
    let client = ClientInfo {
        address: stream.client_address(),
        server_address,
        is_secure: stream.is_secure(),
        common_name,
        connection: match &handler.0 {
            Responder::Member(member) => {
                Some(Arc::new(member.services.node().accept(stream.client_address(), stream.common_name())))
            }
            Responder::Custom(_) => None,
        },
    };
    let (address, offers_http1) = (client.address, stream.offers_http1());
    let is_grpc_only = matches!(
        handler.kind(),
        Some(ListenerKind::ClientListener(ClientListener { traffic: TrafficKind::Grpc, .. }))
    );
    // etcd does not limit pings on a TLS port, which it serves with Go's HTTP/2 server. gRPC-only ports and proxies are
    // the exceptions.
    let should_limit_pings = !client.is_secure || is_grpc_only || handler.kind().is_none();
    let ping_interval_min = should_limit_pings.then_some(limits.client_ping_interval_min);
    let (stream, cork) = cork(stream);
    let stream = LenientAuthority::new(PingLimiter::new(stream, ping_interval_min, address));
    let first_byte_timeout =
        if client.is_secure || is_grpc_only { FIRST_BYTE_TIMEOUT } else { Duration::MAX };
    let sniffed = tokio::select! {
        sniffed = timeout(first_byte_timeout, sniff(stream)) => sniffed,
        () = stopping.wait_for_drain() => return,
    };
    let Ok(Ok(stream)) = sniffed else { return };
    let terminated = wait_for_termination(client.connection.clone());
    let prefetch_queue = Arc::new(PrefetchQueue::default());
    if !stream.is_http2 {
        if is_grpc_only {
            return close_log::log(address, "HTTP/1 on a port for gRPC only: use --listen-client-http-urls");
        }
        let service =
            service_fn(move |request| ResponseFuture(respond(&handler, &client, &prefetch_queue, request)));
        let mut connection =
            pin!(http1::serve_connection(stream, HeaderTimeout::CLIENTS, service).with_upgrades());
        tokio::select! {
            ended = connection.as_mut() => return ended.unwrap_or_else(|error| close_log::log_error(address, &error)),
            () = terminated => return,
            () = stopping.wait_for_drain() => connection.as_mut().graceful_shutdown(),
        }
        tokio::select! {
            _ = connection => return,
            () = stopping.wait_for_close() => return,
        }
    }
    // A gRPC client's balancer avoids only a member that it cannot connect to.
    let node = handler.grpc_node().filter(|_| !offers_http1).cloned();
    if node.as_ref().is_some_and(Node::is_outgrown) {
        return;
    }
    let outgrown = async {
        match &node {
            Some(node) => node.outgrown().await,
            None => pending().await,
        }
    };
    let streams = StreamExecutor::default();
    let builder = http2_builder(streams.clone(), limits, client.is_secure);
    let mut calls = ShortCalls::new(streams.clone(), client.connection.clone(), {
        let (handler, prefetch_queue) = (handler.clone(), prefetch_queue.clone());
        move || handler.prefetch_range_keys(&prefetch_queue)
    });
    let service = service_fn(move |request: Request<Incoming>| {
        // A proxy's calls never count as short: they wait on other tasks and channels.
        streams.set_next_call_short(handler.kind().is_some() && grpc::is_hot_path(request.uri().path()));
        ResponseFuture(respond(&handler, &client, &prefetch_queue, request))
    });
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        // The result can be ignored: `PingLimiter` logs the reason for a GOAWAY.
        _ = calls.run_with(cork.drive(connection.as_mut())) => return,
        () = outgrown => return,
        () = terminated => return,
        () = stopping.wait_for_drain() => connection.as_mut().graceful_shutdown(),
    }
    tokio::select! {
        _ = calls.run_with(cork.drive(connection)) => {}
        () = stopping.wait_for_close() => {}
    }
}

/// Waits until an admin has ended the connection.
async fn wait_for_termination(connection: Option<Arc<Connection>>) {
    match connection {
        Some(connection) => connection.terminated().await,
        None => pending().await,
    }
}

fn http2_builder(
    streams: StreamExecutor,
    limits: Limits,
    is_secure: bool,
) -> http2::Builder<DeadlineExecutor<StreamExecutor>> {
    let mut builder = http2::Builder::new(DeadlineExecutor(streams));
    builder
        .timer(TokioTimer::new())
        // Without TLS, HTTP/2 carries only gRPC, whose responses have no `Date` header.
        .auto_date_header(is_secure)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_stream_window_size(STREAM_WINDOW)
        .max_concurrent_streams(limits.concurrent_streams)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_pending_accept_reset_streams(RESET_STREAMS_MAX)
        // h2 counts error resets over a connection's lifetime, and a request that races with the end of its stream
        // causes one. Instead, `PingLimiter` bounds the resets queued for a client that is not reading.
        .max_local_error_reset_streams(None)
        .keep_alive_interval(limits.ping_interval)
        .keep_alive_timeout(limits.ping_timeout);
    builder
}

/// Wraps a response future's output in `Ok`. With a combinator instead, the compiler cannot prove that the connection
/// is `Send`.
struct ResponseFuture(BoxedFuture<Response<Body>>);

impl Future for ResponseFuture {
    type Output = Result<Response<Body>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(context).map(Ok)
    }
}

/// Routes a request to its handler. The future is boxed because hyper moves it several times before polling it.
fn respond(
    handler: &Handler,
    client: &ClientInfo,
    prefetch_queue: &PrefetchQueue,
    mut request: Request<Incoming>,
) -> BoxedFuture<Response<Body>> {
    let member = match &handler.0 {
        Responder::Member(member) => member,
        Responder::Custom(responder) => {
            let request = match client.is_grpc_call(&request) {
                true => request.map(Body::new),
                false => {
                    let mut request = DrainOnDrop::wrap(request).map(Body::new);
                    if let Some(response) =
                        target::normalize_or_respond(&mut request, profile::is_subtree_root)
                    {
                        return Box::pin(ready(response.map(Body::new)));
                    }
                    request
                }
            };
            return responder.clone().respond(client.clone(), request);
        }
    };
    let is_grpc = match member.kind {
        ListenerKind::ClientListener(ClientListener { traffic: TrafficKind::Grpc, .. }) => true,
        ListenerKind::ClientListener(ClientListener { traffic: TrafficKind::All, .. }) => {
            client.is_grpc_call(&request)
        }
        ListenerKind::ClientListener(ClientListener { traffic: TrafficKind::Http, .. })
        | ListenerKind::Metrics => false,
    };
    if !is_grpc {
        let (member, client, request) = (member.clone(), client.clone(), DrainOnDrop::wrap(request));
        return Box::pin(async move { respond_http(&member, client, request).await });
    }
    if let Some(common_name) = member.kind.user_common_name(client.common_name.clone()) {
        request.extensions_mut().insert(common_name);
    }
    if let Some(server) = client.server_address {
        request.extensions_mut().insert(server);
    }
    member.services.call(client.connection(), prefetch_queue.enqueue(request))
}

async fn respond_http(
    member: &MemberHandler,
    client: ClientInfo,
    mut request: Request<DrainOnDrop>,
) -> Response<Body> {
    let MemberHandler { services, access, metrics, kind, v2, pod } = member;
    let has_certificate = client.common_name.is_some();
    let ListenerKind::ClientListener(ClientListener { gateway, .. }) = *kind else {
        let response = match target::normalize_or_respond(&mut request, |_| false) {
            Some(response) => response,
            None => {
                pages::serve_metrics_page(services.node(), metrics, pod.as_ref(), &request, has_certificate)
                    .await
            }
        };
        return pages::with_date_header(response).map(Body::new);
    };
    let connection = client.connection().clone();
    // TLS already prevents DNS rebinding: a browser rejects a certificate that does not match the host name.
    if !client.is_secure
        && let Some(host) = access.rejected_host(&request)
    {
        return reject_host(&host).map(Body::new);
    }
    let is_subtree =
        |path: &str| (gateway && gateway::is_subtree_root(path)) || profile::is_subtree_root(path);
    let resolved = match v2 {
        // v2 paths are keys, which the v2 API normalizes itself.
        Some(_) if v2::serves_path(request.uri().path()) => None,
        _ => target::normalize_or_respond(&mut request, is_subtree),
    };
    let common_name = kind.user_common_name(client.common_name).filter(|name| !name.0.is_empty());
    if common_name.is_some()
        && gateway
        && services.node().latest().view.auth.is_enabled()
        && gateway::path(request.uri().path()).is_some()
    {
        return response::text_line(StatusCode::BAD_REQUEST, COMMON_NAME_IGNORED_MESSAGE).map(Body::new);
    }
    let request_headers = request.headers().clone();
    let uri = request.uri().clone();
    let mut http_response = match (resolved, gateway::path(uri.path())) {
        // A CORS preflight request.
        _ if request.method() == Method::OPTIONS => response::empty(StatusCode::OK).map(Body::new),
        (Some(response), _) => response.map(Body::new),
        (_, Some(path)) if gateway && gateway::websocket::is_upgrade(request.headers()) => {
            gateway::websocket::accept_upgrade(services, &connection, path, request)
        }
        (_, Some(path)) if gateway => gateway::respond(services, &connection, &path, request).await,
        _ if profile::serves_path(uri.path()) => crate::api::pprof::respond(request).await.map(Body::new),
        _ => match v2.as_ref().filter(|_| v2::serves_path(uri.path())) {
            Some(v2) => {
                let audit = services.audit_log().map(|log| (log, client.address));
                v2.respond(&connection, request, common_name.as_ref(), audit).await
            }
            None => pages::with_date_header(
                pages::serve_client_page(services.node(), metrics, pod.as_ref(), &request, has_certificate)
                    .await,
            )
            .map(Body::new),
        },
    };
    access.add_cors_headers(&request_headers, http_response.headers_mut());
    http_response
}

/// etcd's error message for a client certificate with a common name on the JSON gateway, which accepts only tokens.
const COMMON_NAME_IGNORED_MESSAGE: &str =
    "CommonName of client sending a request against gateway will be ignored and not used as expected";

fn is_grpc(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    kind.is_some_and(|kind| kind.contains("application/grpc"))
}

fn reject_host(host: &str) -> HttpResponse {
    crate::warn_throttled!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
    let lines = [
        format!("This member does not accept requests for the host name {host:?}.\n"),
        format!("Add the name to its list (etcd --host-whitelist {host:?}), or use TLS."),
        "The list prevents DNS rebinding attacks (CVE-2018-5702).".to_string(),
    ];
    response::text_line(StatusCode::MISDIRECTED_REQUEST, &lines.join("\n"))
}
