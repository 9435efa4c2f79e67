//! The call observers: the audit log and the tracer. Each receives a call's details when it completes. With both
//! disabled, nothing is collected.
pub mod audit;
mod budget;
mod connector;
mod export;
mod operation;
mod otlp;
mod retry;
mod settings;
pub mod spans;
mod trace_context;

pub use export::Collector;

use crate::{
    Tokio,
    process::{clock, steps::CallSteps},
    protocol::frames::{FRAME_HEADER_BYTES, REQUEST_OVERHEAD_BYTES, append_to_first_frame, first_field},
};
use audit::AuditLog;
use bytes::Bytes;
use detcd_driver::Node;
use detcd_proto::{Message as _, etcdserverpb::ResponseHeader};
use http::{Extensions, HeaderMap};
use prost_reflect::MethodDescriptor;
use spans::{TraceContext, Tracer};
use std::{
    io::Read as _,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// How long the audit log and the tracer each get to drain their queue at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// A response's `ResponseHeader`, and a whole `LeaseGrantResponse`, lie within this many leading bytes.
const RESPONSE_PREFIX_BYTES: usize = 128;

#[derive(Default)]
pub struct Observers {
    pub audit: Option<AuditLog>,
    pub tracer: Option<Tracer>,
}

/// A request extension with the local address that the client connected to.
#[derive(Clone, Copy, Debug)]
pub struct ServerAddress(pub SocketAddr);

/// The address of a JSON gateway client. It is passed as a request extension because a client could forge a header.
#[derive(Clone, Copy, Debug)]
pub struct GatewayClient(pub IpAddr);

impl Observers {
    /// Starts observing a call; `None` if it is neither audited nor traced. `node` carries the caller's credentials.
    pub fn begin(
        self: &Arc<Self>,
        node: Node<Tokio>,
        client: Option<SocketAddr>,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> Option<ObservedCall> {
        let trace = self.tracer.as_ref().and_then(|tracer| tracer.begin(headers));
        if trace.is_none() && self.audit.is_none() {
            return None;
        }
        let gateway_client = || extensions.get().map(|GatewayClient(address)| address.to_string());
        Some(ObservedCall {
            observers: self.clone(),
            trace,
            client: client.map(|address| address.to_string()).or_else(gateway_client),
            server: extensions.get().copied(),
            user: self.audit.as_ref().and_then(|_| node.user_name()),
            node,
            request: Mutex::default(),
            received_bytes: AtomicU64::new(0),
            response_prefix: OnceLock::new(),
            handler_finished: OnceLock::new(),
        })
    }

    /// Waits for the audit log and the tracer to drain their queues, for at most `FLUSH_TIMEOUT` each.
    pub async fn flush(&self) {
        if let Some(audit) = &self.audit {
            tokio::time::timeout(FLUSH_TIMEOUT, audit.flush()).await.ok();
        }
        if let Some(tracer) = &self.tracer {
            tokio::time::timeout(FLUSH_TIMEOUT, tracer.flush()).await.ok();
        }
    }
}

/// The details collected during one call for the audit log and the tracer.
pub struct ObservedCall {
    observers: Arc<Observers>,
    trace: Option<TraceContext>,
    client: Option<String>,
    server: Option<ServerAddress>,
    /// The authenticated user when the call started. Also `None` if this member did not know the token yet.
    user: Option<String>,
    node: Node<Tokio>,
    /// The call's request as a raw gRPC frame. Empty for client-streaming calls.
    request: Mutex<Vec<u8>>,
    received_bytes: AtomicU64,
    /// The first bytes of the response, which contain its revision.
    response_prefix: OnceLock<Bytes>,
    /// The time at which the handler finished, and the timings of its steps.
    handler_finished: OnceLock<(Instant, CallSteps)>,
}

/// The outcome of a call that has ended.
pub struct CallOutcome<'a> {
    pub method: &'a MethodDescriptor,
    pub started_at: Instant,
    pub sent_bytes: u64,
    /// The name of the gRPC status code.
    pub code: &'static str,
    /// The gRPC status message.
    pub message: &'a str,
}

impl ObservedCall {
    pub fn record_request_data(&self, bytes: u64, data: &Bytes, is_only_request: bool) {
        self.received_bytes.fetch_add(bytes, Ordering::Relaxed);
        if is_only_request {
            append_to_first_frame(&mut self.request.lock().unwrap_or_else(PoisonError::into_inner), data);
        }
    }

    pub fn handler_finished(&self, at: Instant, steps: CallSteps) {
        self.handler_finished.set((at, steps)).ok();
    }

    pub fn record_response_data(&self, data: &Bytes) {
        if self.response_prefix.get().is_none() {
            // A copy, since a slice would keep the whole response in memory until the call ends.
            let begin = data.get(..RESPONSE_PREFIX_BYTES).unwrap_or(data);
            self.response_prefix.set(Bytes::copy_from_slice(begin)).ok();
        }
    }

    /// Writes an audit line for one message of a client-streaming call.
    pub fn log_request(&self, method: &MethodDescriptor, message: &[u8]) {
        if let Some(audit) = &self.observers.audit {
            let user = self.user();
            audit.write(&audit::AuditLine {
                ts: clock::rfc3339(clock::wall_nanos(), 6),
                client: self.client.as_deref(),
                user: user.as_deref(),
                ..audit::AuditLine::from_request(method, message)
            });
        }
    }

    /// Reports the completed call to the audit log and the tracer.
    pub fn end(&self, outcome: &CallOutcome<'_>) {
        let (now, wall) = (Instant::now(), clock::wall_nanos());
        let wall = |at: Instant| {
            let age_nanos = now.saturating_duration_since(at).as_nanos();
            wall.saturating_sub(u64::try_from(age_nanos).unwrap_or(u64::MAX))
        };
        let request = self.request().unwrap_or_default();
        let response = self.response_prefix.get().map(|frame| message_start(frame)).unwrap_or_default();
        if let Some(audit) = &self.observers.audit {
            let user = self.user();
            audit.write(&audit::AuditLine {
                ts: clock::rfc3339(wall(outcome.started_at), 6),
                client: self.client.as_deref(),
                user: user.as_deref(),
                bytes_in: Some(self.received_bytes.load(Ordering::Relaxed)),
                bytes_out: Some(outcome.sent_bytes),
                revision: revision(&response),
                result: Some(outcome.code),
                duration_ms: Some(now.saturating_duration_since(outcome.started_at).as_micros() as f64 / 1e3),
                ..audit::AuditLine::from_request(outcome.method, &request)
            });
        }
        if let (Some(tracer), Some(context)) = (&self.observers.tracer, &self.trace) {
            let call = spans::CompletedCall {
                outcome,
                ended_at: now,
                handler_finished: self.handler_finished.get().copied(),
                server: self.server.map(|ServerAddress(address)| address),
                request,
                response: &response,
            };
            tracer.end(context, &call, wall);
        }
    }

    fn user(&self) -> Option<String> {
        self.user.clone().or_else(|| self.node.user_name())
    }

    /// Takes the request message, decompressed and without its gRPC frame header.
    fn request(&self) -> Option<Bytes> {
        let frame = std::mem::take(&mut *self.request.lock().unwrap_or_else(PoisonError::into_inner));
        let frame = Bytes::from(frame);
        let is_compressed = *frame.first()? != 0;
        let message = frame.get(FRAME_HEADER_BYTES..).map(|message| frame.slice_ref(message))?;
        if !is_compressed {
            return Some(message);
        }
        let mut decompressed = Vec::new();
        // Decompress no more than the service's own request size limit.
        let max = self.node.config().max_request_bytes.saturating_add(REQUEST_OVERHEAD_BYTES);
        let mut decoder = flate2::read::GzDecoder::new(&message[..]).take(max as u64);
        decoder.read_to_end(&mut decompressed).ok()?;
        Some(decompressed.into())
    }
}

/// The decompressed start of the message in a truncated gRPC frame.
fn message_start(frame: &[u8]) -> Vec<u8> {
    let message = frame.get(FRAME_HEADER_BYTES..).unwrap_or_default();
    if frame.first() == Some(&0) {
        return message.to_vec();
    }
    let mut start = Vec::new();
    // A truncated stream fails after the bytes that it has.
    flate2::read::GzDecoder::new(message).take(RESPONSE_PREFIX_BYTES as u64).read_to_end(&mut start).ok();
    start
}

/// The revision in the header of a response, which is its first field.
fn revision(message: &[u8]) -> Option<i64> {
    let header = ResponseHeader::decode(first_field(message)?).ok()?;
    Some(header.revision).filter(|revision| *revision > 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_proto::etcdserverpb::PutResponse;

    #[test]
    fn the_revision_is_in_the_header_of_a_response() {
        let header = ResponseHeader { revision: 7, member_id: 1, ..Default::default() };
        let message = PutResponse { header: Some(header), prev_kv: None }.encode_to_vec();
        let frame = [&[0, 0, 0, 0, message.len() as u8], &message[..]].concat();
        assert_eq!(revision(&message_start(&frame)), Some(7));
        for other in [&[][..], &[0; 5], &[1, 0, 0, 0, 1, 0], &[0, 0, 0, 0, 2, 8, 1]] {
            assert_eq!(revision(&message_start(other)), None, "{other:?}");
        }
    }
}
