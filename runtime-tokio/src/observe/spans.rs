//! Builds traces: a server span for each sampled call, a child span for its operation, and a grandchild span for each
//! step.
use super::{
    CallOutcome,
    budget::ByteBudget,
    export::{self, Collector, Job},
    operation::{self, truncate},
    otlp::{KeyValue, Span, SpanKind, Status, StatusCode, attribute},
    trace_context::{self, ParentSpan},
};
use crate::process::steps::CallSteps;
use bytes::Bytes;
use http::HeaderMap;
use prost::Message as _;
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};
use tokio::{runtime::Handle, sync::mpsc};

/// The sampling rate that samples every trace. Rates are in parts per million.
pub const SAMPLE_ALL: u32 = 1_000_000;

/// The gRPC status codes that mark a span as failed. Other errors are the client's fault.
const SERVER_ERROR_CODES: [&str; 6] =
    ["Unknown", "DeadlineExceeded", "Unimplemented", "Internal", "Unavailable", "DataLoss"];

/// Samples calls and sends their spans to the collector.
pub struct Tracer {
    jobs: mpsc::Sender<Job>,
    lost_spans: Arc<AtomicU64>,
    budget: ByteBudget,
    /// A trace is sampled if the last 64 bits of its ID, shifted right by one, are below this.
    sample_threshold: u64,
    /// The SplitMix64 state that generates trace and span IDs.
    id_state: AtomicU64,
}

/// The trace ID, parent span ID and `tracestate` of a sampled call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceContext {
    trace: [u8; 16],
    /// The parent span's ID; empty for a root span.
    parent: Vec<u8>,
    state: String,
}

/// A completed call, from which the spans are built.
pub struct CompletedCall<'a> {
    pub outcome: &'a CallOutcome<'a>,
    pub ended_at: Instant,
    /// The time at which the handler finished, and the timings of its steps.
    pub handler_finished: Option<(Instant, CallSteps)>,
    pub server: Option<SocketAddr>,
    /// The encoded request; empty for client-streaming calls.
    pub request: Bytes,
    /// The start of the first response message; empty if there is none.
    pub response: &'a [u8],
}

impl Tracer {
    /// Starts the exporter. `per_million` is the sampling rate for calls that have no parent span. The error is a
    /// message for the operator.
    pub fn start(collector: Collector, per_million: u32, runtime: &Handle) -> Result<Tracer, String> {
        let mut seed = [0; 8];
        getrandom::fill(&mut seed).map_err(|error| error.to_string())?;
        let lost_spans = Arc::new(AtomicU64::new(0));
        let jobs = export::start(collector, lost_spans.clone(), runtime)?;
        let sample_threshold = (u128::from(per_million) << 63) / u128::from(SAMPLE_ALL);
        let sample_threshold = u64::try_from(sample_threshold).unwrap_or(u64::MAX);
        let id_state = AtomicU64::new(u64::from_le_bytes(seed));
        Ok(Tracer { jobs, lost_spans, budget: ByteBudget::new(), sample_threshold, id_state })
    }

    /// Continues the client's trace, or starts a new trace. `None` if the call is not sampled.
    pub fn begin(&self, headers: &HeaderMap) -> Option<TraceContext> {
        if let Some(ParentSpan { trace, span, is_sampled, tracestate }) = trace_context::parent(headers) {
            return is_sampled.then(|| TraceContext { trace, parent: span.to_vec(), state: tracestate });
        }
        let (first, second) = (self.next_id(), self.next_id());
        let mut trace = [0; 16];
        let (start, rest) = trace.split_at_mut(8);
        start.copy_from_slice(&first.to_be_bytes());
        rest.copy_from_slice(&second.to_be_bytes());
        (second >> 1 < self.sample_threshold).then(|| TraceContext {
            trace,
            parent: Vec::new(),
            state: String::new(),
        })
    }

    /// Queues a completed call's spans for export. `to_unix_nanos` converts an instant to wall-clock time.
    pub fn end(
        &self,
        context: &TraceContext,
        call: &CompletedCall<'_>,
        to_unix_nanos: impl Fn(Instant) -> u64,
    ) {
        let CallOutcome { method, started_at, code, message, .. } = *call.outcome;
        let path = format!("{}/{}", method.parent_service().full_name(), method.name());
        let mut spans = Vec::new();
        let mut add = |parent: &[u8], name: &str, kind: SpanKind, from, to, attributes: Vec<KeyValue>| {
            let id = self.next_id().to_be_bytes();
            spans.push(Span {
                trace_id: context.trace.to_vec(),
                span_id: id.to_vec(),
                trace_state: context.state.clone(),
                parent_span_id: parent.to_vec(),
                name: name.to_string(),
                kind: i32::from(kind),
                start_time_unix_nano: to_unix_nanos(from),
                end_time_unix_nano: to_unix_nanos(to),
                attributes,
                status: None,
            });
            id
        };
        let mut attributes =
            vec![attribute("rpc.method", path.as_str()), attribute("rpc.system.name", "grpc")];
        if let Some(server) = call.server {
            attributes.push(attribute("server.address", server.ip().to_string()));
            attributes.push(attribute("server.port", i64::from(server.port())));
        }
        attributes.push(attribute("rpc.response.status_code", canonical_code_name(code)));
        let server_span =
            add(&context.parent, &path, SpanKind::Server, started_at, call.ended_at, attributes);
        if let Some((handler_finished, steps)) = call.handler_finished {
            let operation_span = match operation::span_for_call(&path, call.request.clone(), call.response) {
                Some((name, attributes)) => {
                    add(&server_span, name, SpanKind::Internal, started_at, handler_finished, attributes)
                }
                None => server_span,
            };
            for step in steps.timed_steps(started_at) {
                add(
                    &operation_span,
                    step.name,
                    SpanKind::Internal,
                    step.started_at,
                    step.ended_at,
                    Vec::new(),
                );
            }
            if !method.is_server_streaming() {
                add(&server_span, "encoded", SpanKind::Internal, handler_finished, call.ended_at, Vec::new());
            }
        }
        if let Some(server_span) = spans.first_mut().filter(|_| SERVER_ERROR_CODES.contains(&code)) {
            server_span.status = Some(Status { message: truncate(message), code: StatusCode::Error.into() });
        }
        let count = spans.len() as u64;
        let permit = self.budget.reserve(spans.iter().map(Span::encoded_len).sum());
        if permit.is_none_or(|permit| self.jobs.try_send(Job::Send(spans, permit)).is_err()) {
            self.lost_spans.fetch_add(count, Ordering::Relaxed);
        }
    }

    /// Waits until all queued spans are exported or dropped.
    pub async fn flush(&self) {
        let (done_sender, done) = tokio::sync::oneshot::channel();
        if self.jobs.send(Job::Flush(done_sender)).await.is_ok() {
            done.await.ok();
        }
    }

    /// Generates a trace or span ID with SplitMix64, which is lock-free and never repeats a value.
    fn next_id(&self) -> u64 {
        const GOLDEN_GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut id = self.id_state.fetch_add(GOLDEN_GAMMA, Ordering::Relaxed).wrapping_add(GOLDEN_GAMMA);
        id = (id ^ (id >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        id = (id ^ (id >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        // Zero is not a valid trace or span ID.
        (id ^ (id >> 31)).max(1)
    }
}

/// gRPC's spelling of a status code: `NOT_FOUND` for `NotFound`.
fn canonical_code_name(code: &str) -> String {
    if code == "Canceled" {
        return "CANCELLED".to_string();
    }
    let mut name = String::new();
    for letter in code.chars() {
        if letter.is_ascii_uppercase() && name.ends_with(|last: char| last.is_ascii_lowercase()) {
            name.push('_');
        }
        name.push(letter);
    }
    name.to_ascii_uppercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_grpcs_spelling() {
        for (code, name) in
            [("OK", "OK"), ("Canceled", "CANCELLED"), ("DeadlineExceeded", "DEADLINE_EXCEEDED")]
        {
            assert_eq!(canonical_code_name(code), name);
        }
    }
}
