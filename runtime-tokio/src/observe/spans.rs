//! Builds traces: a server span for each sampled call, a child span for its operation, and a grandchild span for each
//! step.
use super::{
    CallOutcome,
    budget::ByteBudget,
    export::{self, Collector, Job},
    operation::{self, shortened},
    otlp::{KeyValue, Span, SpanKind, Status, StatusCode, attribute},
    trace_context::{self, Parent},
};
use crate::process::steps::Steps;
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
pub const ALL: u32 = 1_000_000;

/// The gRPC status codes that mark a span as failed. Other errors are the client's fault.
const ERRORS: [&str; 6] =
    ["Unknown", "DeadlineExceeded", "Unimplemented", "Internal", "Unavailable", "DataLoss"];

/// Samples calls and sends their spans to the collector.
pub struct Tracer {
    jobs: mpsc::Sender<Job>,
    lost: Arc<AtomicU64>,
    budget: ByteBudget,
    /// A trace is sampled if the last 64 bits of its ID, shifted right by one, are below this.
    limit: u64,
    /// The SplitMix64 state that generates trace and span IDs.
    ids: AtomicU64,
}

/// The trace ID, parent span ID and `tracestate` of a sampled call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Context {
    trace: [u8; 16],
    /// The parent span's ID; empty for a root span.
    parent: Vec<u8>,
    state: String,
}

/// A completed call, from which the spans are built.
pub struct Call<'a> {
    pub end: &'a CallOutcome<'a>,
    pub ended: Instant,
    /// The time at which the handler finished, and the timings of its steps.
    pub served: Option<(Instant, Steps)>,
    pub server: Option<SocketAddr>,
    /// The encoded request; empty for client-streaming calls.
    pub request: Bytes,
}

impl Tracer {
    /// Starts the exporter. `per_million` is the sampling rate for calls that have no parent span. The error is a
    /// message for the operator.
    pub fn start(collector: Collector, per_million: u32, on: &Handle) -> Result<Tracer, String> {
        let mut seed = [0; 8];
        getrandom::fill(&mut seed).map_err(|error| error.to_string())?;
        let lost = Arc::new(AtomicU64::new(0));
        let jobs = export::start(collector, lost.clone(), on)?;
        let limit = (u128::from(per_million) << 63) / u128::from(ALL);
        let limit = u64::try_from(limit).unwrap_or(u64::MAX);
        let ids = AtomicU64::new(u64::from_le_bytes(seed));
        Ok(Tracer { jobs, lost, budget: ByteBudget::new(), limit, ids })
    }

    /// Continues the client's trace, or starts a new trace. `None` if the call is not sampled.
    pub fn begin(&self, headers: &HeaderMap) -> Option<Context> {
        if let Some(Parent { trace, span, is_sampled, state }) = trace_context::parent(headers) {
            return is_sampled.then(|| Context { trace, parent: span.to_vec(), state });
        }
        let (first, second) = (self.id(), self.id());
        let mut trace = [0; 16];
        let (start, rest) = trace.split_at_mut(8);
        start.copy_from_slice(&first.to_be_bytes());
        rest.copy_from_slice(&second.to_be_bytes());
        (second >> 1 < self.limit).then(|| Context { trace, parent: Vec::new(), state: String::new() })
    }

    /// Queues a completed call's spans for export. `to_unix_nanos` converts an instant to wall-clock time.
    pub fn end(&self, context: &Context, call: &Call<'_>, wall: impl Fn(Instant) -> u64) {
        let CallOutcome { method, begun, code, message, .. } = *call.end;
        let path = format!("{}/{}", method.parent_service().full_name(), method.name());
        let mut spans = Vec::new();
        let mut add = |parent: &[u8], name: &str, kind: SpanKind, from, to, attributes: Vec<KeyValue>| {
            let id = self.id().to_be_bytes();
            spans.push(Span {
                trace_id: context.trace.to_vec(),
                span_id: id.to_vec(),
                trace_state: context.state.clone(),
                parent_span_id: parent.to_vec(),
                name: name.to_string(),
                kind: i32::from(kind),
                start_time_unix_nano: wall(from),
                end_time_unix_nano: wall(to),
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
        attributes.push(attribute("rpc.response.status_code", canonical(code)));
        let own = add(&context.parent, &path, SpanKind::Server, begun, call.ended, attributes);
        if let Some((served, steps)) = call.served {
            let inner = match operation::of(&path, call.request.clone()) {
                Some((name, attributes)) => add(&own, name, SpanKind::Internal, begun, served, attributes),
                None => own,
            };
            for step in steps.timed(begun) {
                add(&inner, step.name, SpanKind::Internal, step.begun, step.ended, Vec::new());
            }
            if !method.is_server_streaming() {
                add(&own, "encoded", SpanKind::Internal, served, call.ended, Vec::new());
            }
        }
        if let Some(own) = spans.first_mut().filter(|_| ERRORS.contains(&code)) {
            own.status = Some(Status { message: shortened(message), code: StatusCode::Error.into() });
        }
        let count = spans.len() as u64;
        let permit = self.budget.reserve(spans.iter().map(Span::encoded_len).sum());
        if permit.is_none_or(|permit| self.jobs.try_send(Job::Send(spans, permit)).is_err()) {
            self.lost.fetch_add(count, Ordering::Relaxed);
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
    fn id(&self) -> u64 {
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut id = self.ids.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
        id = (id ^ (id >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        id = (id ^ (id >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        // Zero is not a valid trace or span ID.
        (id ^ (id >> 31)).max(1)
    }
}

/// gRPC's spelling of a status code: `NOT_FOUND` for `NotFound`.
fn canonical(code: &str) -> String {
    if code == "Canceled" {
        return "CANCELLED".to_string();
    }
    let mut spelled = String::new();
    for letter in code.chars() {
        if letter.is_ascii_uppercase() && spelled.ends_with(|last: char| last.is_ascii_lowercase()) {
            spelled.push('_');
        }
        spelled.push(letter);
    }
    spelled.to_ascii_uppercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_grpcs_spelling() {
        for (code, spelled) in
            [("OK", "OK"), ("Canceled", "CANCELLED"), ("DeadlineExceeded", "DEADLINE_EXCEEDED")]
        {
            assert_eq!(canonical(code), spelled);
        }
    }
}
