//! gRPC metrics: counts and times every call by method, under the names of go-grpc-prometheus and etcd.
use super::{
    encoded,
    slow::{self, LoggedCall},
};
use crate::{
    observe::{CallOutcome, Observed},
    process::steps::Steps,
    protocol::{
        descriptors,
        frames::{FrameScanner, HEAD, next_chunk},
    },
};
use bytes::Bytes;
use http::Response;
use hyper::body::{Frame, SizeHint};
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts, Registry, core::Collector,
};
use prost_reflect::{MessageDescriptor, MethodDescriptor};
use std::{
    collections::BTreeMap,
    convert::Infallible,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};
use tonic::{Code, Status, body::Body};

/// Names of the status codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// As in etcd, the counters of these protobuf packages appear with the first call. All other counters are exported from
/// startup.
const LAZY_PACKAGES: [&str; 2] = ["v3lockpb", "v3electionpb"];

const LOGGED_SERVICE: &str = "etcdserverpb.KV";

const CALL: [&str; 3] = ["grpc_method", "grpc_service", "grpc_type"];

pub struct Calls {
    families: Families,
    methods: BTreeMap<String, Arc<Method>>,
}

struct Families {
    started: IntCounterVec,
    handled: IntCounterVec,
    received: IntCounterVec,
    sent: IntCounterVec,
    /// The latency histogram, only with `--metrics=extensive`.
    seconds: Option<HistogramVec>,
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
    requests: IntCounterVec,
}

struct Method {
    labels: [String; 3],
    is_stream: bool,
    described: MethodDescriptor,
    /// The request's type, if its content may be logged. Set only for unary KV calls: other requests can contain
    /// passwords.
    logged: Option<MessageDescriptor>,
    counters: OnceLock<Counters>,
}

/// The counters of one method, looked up once.
struct Counters {
    started: IntCounter,
    /// Finished calls, by the number of their status code.
    handled: Vec<IntCounter>,
    received: IntCounter,
    sent: IntCounter,
    seconds: Option<Histogram>,
    /// Caches the first call's client API version and its request counter. Most clients send the same version.
    usual: OnceLock<(Box<str>, IntCounter)>,
}

impl Calls {
    /// `extensive` adds the latency histogram.
    pub fn new(extensive: bool) -> Calls {
        let families = Families::new(extensive);
        let mut methods = BTreeMap::new();
        for described in descriptors::methods() {
            let service = described.parent_service();
            let is_stream = described.is_client_streaming() || described.is_server_streaming();
            let is_logged = service.full_name() == LOGGED_SERVICE && !is_stream;
            let method = Method {
                labels: [described.name().into(), service.full_name().into(), kind(&described).into()],
                is_stream,
                described: described.clone(),
                logged: is_logged.then(|| described.input()),
                counters: OnceLock::new(),
            };
            if !LAZY_PACKAGES.contains(&service.package_name()) {
                method.counters(&families);
            }
            methods.insert(descriptors::path(&described), Arc::new(method));
        }
        Calls { families, methods }
    }

    pub fn register(&self, registry: &Registry) -> Result<(), prometheus::Error> {
        let Families { started, handled, received, sent, seconds, received_bytes, sent_bytes, requests } =
            &self.families;
        let counters: [Box<dyn Collector>; 7] = [
            Box::new(started.clone()),
            Box::new(handled.clone()),
            Box::new(received.clone()),
            Box::new(sent.clone()),
            Box::new(received_bytes.clone()),
            Box::new(sent_bytes.clone()),
            Box::new(requests.clone()),
        ];
        for counter in counters {
            registry.register(counter)?;
        }
        match seconds {
            Some(seconds) => registry.register(Box::new(seconds.clone())),
            None => Ok(()),
        }
    }

    /// Whether the API has this service. The name includes the package.
    pub fn has_service(&self, service: &str) -> bool {
        self.methods.values().any(|method| method.described.parent_service().full_name() == service)
    }

    /// Starts counting a call. `None` for an unknown method.
    pub fn begin(self: &Arc<Self>, path: &str, observed: Option<Observed>) -> Option<Call> {
        let method = self.methods.get(path)?.clone();
        method.counters(&self.families).started.inc();
        let state = CallState {
            calls: self.clone(),
            method,
            at: Instant::now(),
            ended: OnceLock::new(),
            request: OnceLock::new(),
            whole_request: OnceLock::new(),
            sent_bytes: AtomicU64::new(0),
            logged: OnceLock::new(),
            observed: observed.map(Box::new),
        };
        Some(Call(Arc::new(state)))
    }
}

/// Accepts only versions like `3.6`. This bounds label cardinality: each distinct label stays in memory.
fn is_version(text: &str) -> bool {
    let number = |text: &str| (1..=2).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    text.split_once('.').is_some_and(|(major, minor)| number(major) && number(minor))
}

fn kind(method: &MethodDescriptor) -> &'static str {
    match (method.is_client_streaming(), method.is_server_streaming()) {
        (false, false) => "unary",
        (true, false) => "client_stream",
        (false, true) => "server_stream",
        (true, true) => "bidi_stream",
    }
}

impl Families {
    fn new(extensive: bool) -> Families {
        let vector = |name, help, labels: &[&str]| {
            IntCounterVec::new(Opts::new(name, help), labels).expect("the name and labels are valid")
        };
        let counter = |name, help| IntCounter::new(name, help).expect("the name is valid");
        let by_code = ["grpc_code", "grpc_method", "grpc_service", "grpc_type"];
        let seconds = extensive.then(|| {
            // The default histogram buckets match the Go Prometheus client's.
            let opts = HistogramOpts::new(
                "grpc_server_handling_seconds",
                "Latency of RPCs in seconds, from start to end.",
            );
            HistogramVec::new(opts, &CALL).expect("the name and labels are valid")
        });
        Families {
            started: vector(
                "grpc_server_started_total",
                "Total number of RPCs started on the server.",
                &CALL,
            ),
            handled: vector(
                "grpc_server_handled_total",
                "Total number of RPCs completed on the server, regardless of success or failure.",
                &by_code,
            ),
            received: vector(
                "grpc_server_msg_received_total",
                "Total number of RPC messages received by the server.",
                &CALL,
            ),
            sent: vector(
                "grpc_server_msg_sent_total",
                "Total number of RPC messages sent by the server.",
                &CALL,
            ),
            seconds,
            received_bytes: counter(
                "etcd_network_client_grpc_received_bytes_total",
                "The total number of bytes received from grpc clients.",
            ),
            sent_bytes: counter(
                "etcd_network_client_grpc_sent_bytes_total",
                "The total number of bytes sent to grpc clients.",
            ),
            requests: vector(
                "etcd_server_client_requests_total",
                "The total number of client requests per client version.",
                &["client_api_version", "type"],
            ),
        }
    }
}

impl Method {
    fn counters(&self, families: &Families) -> &Counters {
        self.counters.get_or_init(|| {
            let [method, service, kind] = self.labels.each_ref().map(String::as_str);
            let labels = [method, service, kind];
            Counters {
                started: families.started.with_label_values(&labels),
                handled: CODES
                    .iter()
                    .map(|code| families.handled.with_label_values(&[*code, method, service, kind]))
                    .collect(),
                received: families.received.with_label_values(&labels),
                sent: families.sent.with_label_values(&labels),
                seconds: families.seconds.as_ref().map(|seconds| seconds.with_label_values(&labels)),
                usual: OnceLock::new(),
            }
        })
    }
}

/// Tracks one call for metrics, logs and traces. Shared by the call's request and response bodies.
#[derive(Clone)]
pub struct Call(Arc<CallState>);

struct CallState {
    calls: Arc<Calls>,
    method: Arc<Method>,
    at: Instant,
    ended: OnceLock<()>,
    /// The first bytes of the request, for the slow-request log.
    request: OnceLock<Bytes>,
    whole_request: OnceLock<Bytes>,
    sent_bytes: AtomicU64,
    logged: OnceLock<Box<LoggedCall>>,
    observed: Option<Box<Observed>>,
}

impl CallState {
    /// Reports the end of the call to metrics, log and observers. Idempotent. `message` is the error message.
    fn end(&self, code: Code, message: &str) {
        if self.ended.set(()).is_err() {
            return;
        }
        let counters = self.counters();
        if let Some(handled) = usize::try_from(code as i32).ok().and_then(|code| counters.handled.get(code)) {
            handled.inc();
        }
        if let Some(seconds) = &counters.seconds {
            seconds.observe(self.at.elapsed().as_secs_f64());
        }
        if let Some(logged) = self.logged.get() {
            let request = self.whole_request.get().or(self.request.get()).cloned().unwrap_or_default();
            let sent_bytes = self.sent_bytes.load(Ordering::Relaxed);
            let path = descriptors::path(&self.method.described);
            logged.log(&path, &request, self.method.logged.as_ref(), sent_bytes, code);
        }
        if let Some(observed) = &self.observed {
            observed.end(&CallOutcome {
                method: &self.method.described,
                begun: self.at,
                sent_bytes: self.sent_bytes.load(Ordering::Relaxed),
                code: usize::try_from(code as i32)
                    .ok()
                    .and_then(|code| CODES.get(code))
                    .unwrap_or(&"Unknown"),
                message,
            });
        }
    }

    fn counters(&self) -> &Counters {
        self.method.counters(&self.calls.families)
    }
}

impl Drop for CallState {
    fn drop(&mut self) {
        // The client disconnected before the response ended.
        self.end(Code::Cancelled, "");
    }
}

impl Call {
    /// Whether either direction can carry more than one message.
    pub fn is_stream(&self) -> bool {
        self.0.method.is_stream
    }

    /// Whether this is a unary call of the KV service.
    pub fn is_of_kv(&self) -> bool {
        self.0.method.logged.is_some()
    }

    /// Counts an admitted call by the client's API version.
    pub fn admitted(&self, client_api_version: Option<&str>) {
        let version = client_api_version.filter(|version| is_version(version)).unwrap_or("unknown");
        let counter = || {
            let kind = if self.is_stream() { "stream" } else { "unary" };
            self.0.calls.families.requests.with_label_values(&[version, kind])
        };
        match self.0.counters().usual.get_or_init(|| (version.into(), counter())) {
            (usual, requests) if **usual == *version => requests.inc(),
            _ => counter().inc(),
        }
    }

    /// Counts a received chunk of the request body.
    pub fn received(&self, messages: u64, bytes: u64, data: &Bytes) {
        if let Some(observed) = &self.0.observed {
            observed.received(bytes, data, !self.0.method.described.is_client_streaming());
        }
        if self.0.method.logged.is_some() && !data.is_empty() {
            self.0.request.get_or_init(|| slow::beginning(data));
        }
        self.0.calls.families.received_bytes.inc_by(bytes);
        self.0.counters().received.inc_by(messages);
    }

    /// Keeps the whole request for the slow-request log, unless the saved prefix already covers it. The decoded request
    /// shares these bytes.
    pub fn collected(&self, frame: &Bytes) {
        let is_kept = self
            .0
            .request
            .get()
            .is_some_and(|kept| kept.as_ptr() == frame.as_ptr() && kept.len() == frame.len());
        if !is_kept {
            self.0.whole_request.get_or_init(|| frame.clone());
        }
    }

    /// Reports one request of a client-streaming call to the observers.
    pub fn log_request(&self, message: &[u8]) {
        if let Some(observed) = &self.0.observed {
            observed.log_request(&self.0.method.described, message);
        }
    }

    /// Records that the handler has finished. A unary call that took longer than `slow_threshold` is marked for
    /// logging.
    pub fn handled(&self, remote: Option<SocketAddr>, slow_after: Duration, steps: Steps) {
        let now = Instant::now();
        if let Some(observed) = &self.0.observed {
            observed.served(now, steps);
        }
        if !self.0.method.is_stream
            && let Some(logged) = LoggedCall::new(remote, (self.0.at, now), steps, slow_after)
        {
            self.0.logged.set(Box::new(logged)).ok();
        }
    }

    fn sent(&self, messages: u64, bytes: u64) {
        self.0.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.0.calls.families.sent_bytes.inc_by(bytes);
        self.0.counters().sent.inc_by(messages);
    }

    /// Builds the successful response of a unary call. `frame` is the message with its five-byte header.
    pub fn reply(self, frame: Bytes) -> Response<Body> {
        if let Some(observed) = &self.0.observed {
            observed.replied(&frame);
        }
        self.sent(1, (frame.len() - HEAD) as u64);
        encoded::response(Body::new(Reply { call: self, unsent: frame }))
    }

    /// Wraps the response to count its messages and bytes, and to record the call's final status.
    pub fn watch(self, response: Response<Body>) -> Response<Body> {
        if let Some(status) = Status::from_header_map(response.headers()) {
            self.0.end(status.code(), status.message());
            return response;
        }
        response.map(|body| Body::new(CountedBody { body, call: self, scan: FrameScanner::default() }))
    }
}

/// The body of a unary response: one message, then the trailers.
struct Reply {
    call: Call,
    unsent: Bytes,
}

impl hyper::body::Body for Reply {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let frame = if !self.unsent.is_empty() {
            Frame::data(next_chunk(&mut self.unsent))
        } else if self.call.0.ended.get().is_none() {
            self.call.0.end(Code::Ok, "");
            Frame::trailers(encoded::ok())
        } else {
            return Poll::Ready(None);
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.call.0.ended.get().is_some()
    }
}

struct CountedBody {
    body: Body,
    call: Call,
    scan: FrameScanner,
}

impl hyper::body::Body for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        match &frame {
            None => this.call.0.end(Code::Ok, ""),
            Some(Err(status)) => this.call.0.end(status.code(), status.message()),
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    if let Some(observed) = &this.call.0.observed {
                        observed.replied(data);
                    }
                    let (messages, bytes) = this.scan.count(data);
                    this.call.sent(messages, bytes);
                }
                if let Some(trailers) = frame.trailers_ref() {
                    match Status::from_header_map(trailers) {
                        Some(status) => this.call.0.end(status.code(), status.message()),
                        None => this.call.0.end(Code::Ok, ""),
                    }
                }
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
