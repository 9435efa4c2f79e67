//! gRPC metrics: counts and times every call by method, under the names of go-grpc-prometheus and etcd.
use super::{
    encoded,
    slow_log::{self, LoggedCall},
};
use crate::{
    observe::{CallOutcome, ObservedCall},
    process::steps::CallSteps,
    protocol::{
        descriptors,
        expiring::{Terminable, expire_on_termination},
        frames::{FRAME_HEADER_BYTES, FrameScanner, next_chunk},
    },
};
use bytes::Bytes;
use detcd_core::ClientError;
use detcd_driver::load::{Call, CallGuard, Method};
use http::{HeaderMap, Response};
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
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};
use tonic::{Code, Status, body::Body};

/// Names of the status codes, by number.
const STATUS_CODE_NAMES: [&str; 17] = [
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
const LAZY_COUNTER_PACKAGES: [&str; 3] = ["detcdpb", "v3lockpb", "v3electionpb"];

const LOGGED_SERVICE: &str = "etcdserverpb.KV";

const CALL_LABELS: [&str; 3] = ["grpc_method", "grpc_service", "grpc_type"];

pub struct CallMetrics {
    families: MetricFamilies,
    methods: BTreeMap<String, Arc<MethodMetrics>>,
}

struct MetricFamilies {
    calls_started: IntCounterVec,
    calls_handled: IntCounterVec,
    messages_received: IntCounterVec,
    messages_sent: IntCounterVec,
    /// The latency histogram, only with `--metrics=extensive`.
    latency_seconds: Option<HistogramVec>,
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
    requests_by_version: IntCounterVec,
}

struct MethodMetrics {
    labels: [String; 3],
    is_stream: bool,
    accounted_as: Method,
    descriptor: MethodDescriptor,
    /// The request's type, if its content may be logged. Set only for unary KV calls: other requests can contain
    /// passwords.
    loggable_request_type: Option<MessageDescriptor>,
    counters: OnceLock<MethodCounters>,
}

/// The counters of one method, looked up once.
struct MethodCounters {
    calls_started: IntCounter,
    /// Finished calls, by the number of their status code.
    calls_handled: Vec<IntCounter>,
    messages_received: IntCounter,
    messages_sent: IntCounter,
    latency_seconds: Option<Histogram>,
    /// Caches the first call's client API version and its request counter. Most clients send the same version.
    cached_version: OnceLock<(Box<str>, IntCounter)>,
}

impl CallMetrics {
    /// `extensive` adds the latency histogram.
    pub fn new(extensive: bool) -> CallMetrics {
        let families = MetricFamilies::new(extensive);
        let mut methods = BTreeMap::new();
        for descriptor in descriptors::methods() {
            let service = descriptor.parent_service();
            let is_stream = descriptor.is_client_streaming() || descriptor.is_server_streaming();
            let is_logged = service.full_name() == LOGGED_SERVICE && !is_stream;
            let method = MethodMetrics {
                labels: [descriptor.name().into(), service.full_name().into(), grpc_type(&descriptor).into()],
                is_stream,
                accounted_as: Method::new(descriptors::static_name(&descriptor)),
                descriptor: descriptor.clone(),
                loggable_request_type: is_logged.then(|| descriptor.input()),
                counters: OnceLock::new(),
            };
            if !LAZY_COUNTER_PACKAGES.contains(&service.package_name()) {
                method.counters(&families);
            }
            methods.insert(descriptors::path(&descriptor), Arc::new(method));
        }
        CallMetrics { families, methods }
    }

    pub fn register(&self, registry: &Registry) -> Result<(), prometheus::Error> {
        let MetricFamilies {
            calls_started,
            calls_handled,
            messages_received,
            messages_sent,
            latency_seconds,
            received_bytes,
            sent_bytes,
            requests_by_version,
        } = &self.families;
        let counters: [Box<dyn Collector>; 7] = [
            Box::new(calls_started.clone()),
            Box::new(calls_handled.clone()),
            Box::new(messages_received.clone()),
            Box::new(messages_sent.clone()),
            Box::new(received_bytes.clone()),
            Box::new(sent_bytes.clone()),
            Box::new(requests_by_version.clone()),
        ];
        for counter in counters {
            registry.register(counter)?;
        }
        match latency_seconds {
            Some(latency_seconds) => registry.register(Box::new(latency_seconds.clone())),
            None => Ok(()),
        }
    }

    /// Whether the API has this service. The name includes the package.
    pub fn has_service(&self, service: &str) -> bool {
        self.methods.values().any(|method| method.descriptor.parent_service().full_name() == service)
    }

    /// Starts counting a call. `None` for an unknown method.
    pub fn begin(self: &Arc<Self>, path: &str, observed_call: Option<ObservedCall>) -> Option<CallTracker> {
        self.begin_accounted(path, observed_call, |_| None)
    }

    /// Like [`Self::begin`], for a member, which also accounts the call to its client.
    pub fn begin_accounted(
        self: &Arc<Self>,
        path: &str,
        observed_call: Option<ObservedCall>,
        account: impl FnOnce(Method) -> Option<CallGuard>,
    ) -> Option<CallTracker> {
        let method = self.methods.get(path)?.clone();
        method.counters(&self.families).calls_started.inc();
        let state = CallState {
            account: account(method.accounted_as),
            call_metrics: self.clone(),
            method,
            started_at: Instant::now(),
            has_ended: AtomicBool::new(false),
            request_prefix: OnceLock::new(),
            whole_request: OnceLock::new(),
            sent_bytes: AtomicU64::new(0),
            logged_call: OnceLock::new(),
            observed_call: observed_call.map(Box::new),
        };
        Some(CallTracker(Arc::new(state)))
    }
}

/// Accepts only versions like `3.6`. This bounds label cardinality: each distinct label stays in memory.
fn is_version(text: &str) -> bool {
    let is_number =
        |text: &str| (1..=2).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    text.split_once('.').is_some_and(|(major, minor)| is_number(major) && is_number(minor))
}

fn grpc_type(method: &MethodDescriptor) -> &'static str {
    match (method.is_client_streaming(), method.is_server_streaming()) {
        (false, false) => "unary",
        (true, false) => "client_stream",
        (false, true) => "server_stream",
        (true, true) => "bidi_stream",
    }
}

impl MetricFamilies {
    fn new(extensive: bool) -> MetricFamilies {
        let vector = |name, help, labels: &[&str]| {
            IntCounterVec::new(Opts::new(name, help), labels).expect("the name and labels are valid")
        };
        let counter = |name, help| IntCounter::new(name, help).expect("the name is valid");
        let by_code = ["grpc_code", "grpc_method", "grpc_service", "grpc_type"];
        let latency_seconds = extensive.then(|| {
            // The default histogram buckets match the Go Prometheus client's.
            let opts = HistogramOpts::new(
                "grpc_server_handling_seconds",
                "Latency of RPCs in seconds, from start to end.",
            );
            HistogramVec::new(opts, &CALL_LABELS).expect("the name and labels are valid")
        });
        MetricFamilies {
            calls_started: vector("grpc_server_started_total", "gRPC calls that have begun.", &CALL_LABELS),
            calls_handled: vector(
                "grpc_server_handled_total",
                "gRPC calls that have ended, by status code.",
                &by_code,
            ),
            messages_received: vector(
                "grpc_server_msg_received_total",
                "gRPC messages from clients.",
                &CALL_LABELS,
            ),
            messages_sent: vector("grpc_server_msg_sent_total", "gRPC messages to clients.", &CALL_LABELS),
            latency_seconds,
            received_bytes: counter(
                "etcd_network_client_grpc_received_bytes_total",
                "Bytes of gRPC messages from clients.",
            ),
            sent_bytes: counter(
                "etcd_network_client_grpc_sent_bytes_total",
                "Bytes of gRPC messages to clients.",
            ),
            requests_by_version: vector(
                "etcd_server_client_requests_total",
                "Calls by type and by the API version that the client states.",
                &["client_api_version", "type"],
            ),
        }
    }
}

impl MethodMetrics {
    fn counters(&self, families: &MetricFamilies) -> &MethodCounters {
        self.counters.get_or_init(|| {
            let [method, service, grpc_type] = self.labels.each_ref().map(String::as_str);
            let labels = [method, service, grpc_type];
            MethodCounters {
                calls_started: families.calls_started.with_label_values(&labels),
                calls_handled: STATUS_CODE_NAMES
                    .iter()
                    .map(|code| {
                        families.calls_handled.with_label_values(&[*code, method, service, grpc_type])
                    })
                    .collect(),
                messages_received: families.messages_received.with_label_values(&labels),
                messages_sent: families.messages_sent.with_label_values(&labels),
                latency_seconds: families
                    .latency_seconds
                    .as_ref()
                    .map(|latency_seconds| latency_seconds.with_label_values(&labels)),
                cached_version: OnceLock::new(),
            }
        })
    }
}

/// Tracks one call for metrics, logs and traces. Shared by the call's request and response bodies.
#[derive(Clone)]
pub struct CallTracker(Arc<CallState>);

struct CallState {
    account: Option<CallGuard>,
    call_metrics: Arc<CallMetrics>,
    method: Arc<MethodMetrics>,
    started_at: Instant,
    has_ended: AtomicBool,
    /// The first bytes of the request, for the slow-request log.
    request_prefix: OnceLock<Bytes>,
    whole_request: OnceLock<Bytes>,
    sent_bytes: AtomicU64,
    logged_call: OnceLock<Box<LoggedCall>>,
    observed_call: Option<Box<ObservedCall>>,
}

impl CallState {
    fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    /// Reports the end of the call to metrics, log and observers. Idempotent. `message` is the error message.
    fn end(&self, code: Code, message: &str) {
        if self.has_ended() || self.has_ended.swap(true, Ordering::Relaxed) {
            return;
        }
        self.account.iter().for_each(CallGuard::end);
        let counters = self.counters();
        if let Some(handled) =
            usize::try_from(code as i32).ok().and_then(|code| counters.calls_handled.get(code))
        {
            handled.inc();
        }
        if let Some(latency_seconds) = &counters.latency_seconds {
            latency_seconds.observe(self.started_at.elapsed().as_secs_f64());
        }
        if let Some(logged) = self.logged_call.get() {
            let request = self.whole_request.get().or(self.request_prefix.get()).cloned().unwrap_or_default();
            let sent_bytes = self.sent_bytes.load(Ordering::Relaxed);
            let path = descriptors::path(&self.method.descriptor);
            logged.log(&path, &request, self.method.loggable_request_type.as_ref(), sent_bytes, code);
        }
        if let Some(observed_call) = &self.observed_call {
            observed_call.end(&CallOutcome {
                method: &self.method.descriptor,
                started_at: self.started_at,
                sent_bytes: self.sent_bytes.load(Ordering::Relaxed),
                code: usize::try_from(code as i32)
                    .ok()
                    .and_then(|code| STATUS_CODE_NAMES.get(code))
                    .unwrap_or(&"Unknown"),
                message,
            });
        }
    }

    fn counters(&self) -> &MethodCounters {
        self.method.counters(&self.call_metrics.families)
    }
}

impl Terminable for CallState {
    fn poll_terminated(&self, context: &mut Context<'_>) -> Poll<ClientError> {
        self.account.as_ref().map_or(Poll::Pending, |account| account.poll_terminated(context))
    }
}

impl Drop for CallState {
    fn drop(&mut self) {
        // The client disconnected before the response ended.
        self.end(Code::Cancelled, "");
    }
}

impl CallTracker {
    pub fn account(&self) -> Option<&Call> {
        self.0.account.as_ref().map(CallGuard::call)
    }

    /// Ready when an admin has ended this call.
    pub fn poll_terminated(&self, context: &mut Context<'_>) -> Poll<Status> {
        self.0.poll_terminated(context).map(super::status)
    }

    /// Whether either direction can carry more than one message.
    pub fn is_stream(&self) -> bool {
        self.0.method.is_stream
    }

    /// Whether this is a unary call of the KV service.
    pub fn is_unary_kv(&self) -> bool {
        self.0.method.loggable_request_type.is_some()
    }

    /// Counts an admitted call by the client's API version.
    pub fn record_admitted(&self, client_api_version: Option<&str>) {
        let version = client_api_version.filter(|version| is_version(version)).unwrap_or("unknown");
        let counter = || {
            let grpc_type = if self.is_stream() { "stream" } else { "unary" };
            self.0.call_metrics.families.requests_by_version.with_label_values(&[version, grpc_type])
        };
        match self.0.counters().cached_version.get_or_init(|| (version.into(), counter())) {
            (cached_version, requests) if **cached_version == *version => requests.inc(),
            _ => counter().inc(),
        }
    }

    /// Counts a received chunk of the request body.
    pub fn record_received(&self, messages: u64, bytes: u64, data: &Bytes) {
        if let Some(observed_call) = &self.0.observed_call {
            observed_call.record_request_data(bytes, data, !self.0.method.descriptor.is_client_streaming());
        }
        if self.0.method.loggable_request_type.is_some() && !data.is_empty() {
            self.0.request_prefix.get_or_init(|| slow_log::truncate_request(data));
        }
        self.account().iter().for_each(|account| account.count_received(bytes));
        self.0.call_metrics.families.received_bytes.inc_by(bytes);
        self.0.counters().messages_received.inc_by(messages);
    }

    /// Keeps the whole request for the slow-request log, unless the saved prefix already covers it. The decoded request
    /// shares these bytes.
    pub fn keep_request_for_log(&self, frame: &Bytes) {
        let is_kept = self
            .0
            .request_prefix
            .get()
            .is_some_and(|kept| kept.as_ptr() == frame.as_ptr() && kept.len() == frame.len());
        if !is_kept {
            self.0.whole_request.get_or_init(|| frame.clone());
        }
    }

    /// Reports one request of a client-streaming call to the observers.
    pub fn log_request(&self, message: &[u8]) {
        if let Some(observed_call) = &self.0.observed_call {
            observed_call.log_request(&self.0.method.descriptor, message);
        }
    }

    /// Records that the handler has finished. A unary call that took longer than `slow_threshold` is marked for
    /// logging.
    pub fn record_handled(&self, remote: Option<SocketAddr>, slow_threshold: Duration, steps: CallSteps) {
        let now = Instant::now();
        if let Some(observed_call) = &self.0.observed_call {
            observed_call.handler_finished(now, steps);
        }
        if !self.0.method.is_stream
            && let Some(logged) = LoggedCall::new(remote, (self.0.started_at, now), steps, slow_threshold)
        {
            self.0.logged_call.set(Box::new(logged)).ok();
        }
    }

    fn record_sent(&self, messages: u64, bytes: u64) {
        self.0.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.account().iter().for_each(|account| account.count_sent(bytes));
        self.0.call_metrics.families.sent_bytes.inc_by(bytes);
        self.0.counters().messages_sent.inc_by(messages);
    }

    /// Builds the successful response of a unary call. `frame` is the message with its five-byte header.
    pub fn unary_response(self, frame: Bytes) -> Response<Body> {
        if let Some(observed_call) = &self.0.observed_call {
            observed_call.record_response_data(&frame);
        }
        self.record_sent(1, (frame.len() - FRAME_HEADER_BYTES) as u64);
        expire_on_termination(&self.0);
        encoded::response(Body::new(UnaryBody { call: self, unsent: frame }))
    }

    /// Wraps the response to count its messages and bytes, and to record the call's final status.
    pub fn track_response(self, response: Response<Body>) -> Response<Body> {
        if let Some(status) = Status::from_header_map(response.headers()) {
            self.0.end(status.code(), status.message());
            return response;
        }
        expire_on_termination(&self.0);
        response.map(|body| Body::new(CountedBody { body, call: self, scanner: FrameScanner::default() }))
    }
}

/// The body of a unary response: one message, then the trailers.
struct UnaryBody {
    call: CallTracker,
    unsent: Bytes,
}

impl hyper::body::Body for UnaryBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let frame = if !self.unsent.is_empty() {
            Frame::data(next_chunk(&mut self.unsent))
        } else if !self.call.0.has_ended() {
            self.call.0.end(Code::Ok, "");
            Frame::trailers(encoded::ok_trailers())
        } else {
            return Poll::Ready(None);
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.call.0.has_ended()
    }
}

struct CountedBody {
    body: Body,
    call: CallTracker,
    scanner: FrameScanner,
}

impl CountedBody {
    /// Drops the rest of the response, and returns the trailers.
    fn terminate(&mut self) -> Poll<Result<Frame<Bytes>, Status>> {
        self.body = Body::empty();
        if !self.scanner.is_between_messages() {
            // Trailers cannot follow a partial message, and clients retry after the INTERNAL_ERROR that a failed body
            // causes. The task expires instead, which resets the stream with CANCEL.
            return Poll::Pending;
        }
        let mut trailers = HeaderMap::new();
        super::status(ClientError::Terminated).add_header(&mut trailers)?;
        Poll::Ready(Ok(Frame::trailers(trailers)))
    }
}

impl hyper::body::Body for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let frame = match this.call.0.account.as_ref().is_some_and(CallGuard::is_terminated) {
            true => Some(ready!(this.terminate())),
            false => ready!(Pin::new(&mut this.body).poll_frame(context)),
        };
        match &frame {
            None => this.call.0.end(Code::Ok, ""),
            Some(Err(status)) => this.call.0.end(status.code(), status.message()),
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    if let Some(observed_call) = &this.call.0.observed_call {
                        observed_call.record_response_data(data);
                    }
                    let (messages, bytes) = this.scanner.count(data);
                    this.call.record_sent(messages, bytes);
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
