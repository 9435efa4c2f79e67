//! Logs slow unary calls, as etcd does. At log level debug, logs every unary call.
use crate::{
    process::{clock, steps::CallSteps},
    protocol::frames::{FRAME_HEADER_BYTES, first_field},
};
use bytes::Bytes;
use detcd_proto::{
    Message as _,
    etcdserverpb::{RequestOp, TxnRequest, request_op::Request},
};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _, Value};
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};
use tonic::Code;

/// Maximum number of bytes of a request that are kept for the log.
const LOGGED_BYTES_MAX: usize = 1024;
/// Maximum number of entries per list (compare, success, failure) in the summary of a large transaction.
const LOGGED_ENTRIES_MAX: usize = 2;

/// A call to be logged once its response is complete.
#[derive(Debug)]
pub struct LoggedCall {
    remote: Option<SocketAddr>,
    started_at: Instant,
    /// The time at which the handler was done.
    handled_at: Instant,
    steps: CallSteps,
    is_slow: bool,
}

impl LoggedCall {
    /// Returns `None` unless the call was slow or debug logging is enabled.
    pub fn new(
        remote: Option<SocketAddr>,
        (started_at, handled_at): (Instant, Instant),
        steps: CallSteps,
        slow_threshold: Duration,
    ) -> Option<LoggedCall> {
        let is_slow = handled_at.saturating_duration_since(started_at) > slow_threshold;
        let logged = LoggedCall { remote, started_at, handled_at, steps, is_slow };
        (is_slow || tracing::enabled!(tracing::Level::DEBUG)).then_some(logged)
    }

    /// Writes the log line. `request` is the request's frame or its [`truncate_request`] prefix. `input` is the
    /// request's type, if its content may be logged.
    pub fn log(
        &self,
        path: &str,
        request: &Bytes,
        input: Option<&MessageDescriptor>,
        sent_bytes: u64,
        code: Code,
    ) {
        let since_begun = u64::try_from(self.started_at.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let start = clock::rfc3339(clock::wall_nanos().saturating_sub(since_begun), 6);
        // Steps are written as in etcd's traces.
        let step = |name: &str, took: Duration| format!("'{name}' (duration: {took:?})");
        let mut steps: Vec<_> =
            self.steps.timed_steps(self.started_at).map(|timed| step(timed.name, timed.duration())).collect();
        steps.push(step("encoded", self.handled_at.elapsed()));
        let remote = self.remote.map_or_else(|| "No remote client info.".to_string(), |at| at.to_string());
        let length = request
            .get(1..FRAME_HEADER_BYTES)
            .and_then(|length| length.try_into().ok())
            .map(u32::from_be_bytes);
        let content = input.map_or_else(String::new, |input| content(request, input));
        macro_rules! log {
            ($level:ident) => {
                tracing::$level!(
                    "start time" = start,
                    "time spent" = ?self.handled_at.saturating_duration_since(self.started_at),
                    remote,
                    "response type" = path,
                    "request size" = length.unwrap_or(0),
                    "response size" = sent_bytes,
                    "request content" = content,
                    ?steps,
                    "records visited" = self.steps.visited_records,
                    "response code" = ?code,
                    "request stats"
                )
            };
        }
        if self.is_slow { log!(warn) } else { log!(debug) }
    }
}

/// Returns the prefix of a request that is kept for logging, without copying it.
pub fn truncate_request(data: &Bytes) -> Bytes {
    data.slice(..data.len().min(LOGGED_BYTES_MAX))
}

/// The request as text without values, which can be secret or large.
fn content(request: &Bytes, input: &MessageDescriptor) -> String {
    let Some((&[0, ..], message)) = request.split_at_checked(FRAME_HEADER_BYTES) else {
        return String::new();
    };
    if request.len() > LOGGED_BYTES_MAX && input.name() == "TxnRequest" {
        return TxnRequest::decode(request.slice(FRAME_HEADER_BYTES..))
            .map_or_else(|_| String::new(), |txn| summarize_txn(&txn));
    }
    match DynamicMessage::decode(input.clone(), message).ok().filter(|_| request.len() <= LOGGED_BYTES_MAX) {
        Some(mut message) => {
            redact(&mut message);
            message.to_text_format()
        }
        // The request is long or truncated, so log only the key, which is its first field.
        None => first_field(message).map_or_else(String::new, |key| format_key_range(key, &[])),
    }
}

/// Summarizes each list of a transaction by its length and first entries. Multi-key ranges and deletes come first,
/// because only they can cost more than their size suggests.
fn summarize_txn(txn: &TxnRequest) -> String {
    let list = |name: &str, len: usize, logged_text: &mut dyn Iterator<Item = String>| {
        format!("{name}({len}):[{}]", logged_text.take(LOGGED_ENTRIES_MAX).collect::<Vec<_>>().join(", "))
    };
    let branch = |name, ops: &[RequestOp]| {
        let (multi_key_ops, other_ops): (Vec<_>, Vec<_>) =
            ops.iter().filter_map(|op| op.request.as_ref()).partition(|op| match op {
                Request::RequestRange(range) => !range.range_end.is_empty(),
                Request::RequestDeleteRange(delete) => !delete.range_end.is_empty(),
                Request::RequestPut(_) | Request::RequestTxn(_) => false,
            });
        list(name, ops.len(), &mut multi_key_ops.into_iter().chain(other_ops).map(format_operation))
    };
    let mut compares = txn.compare.iter().map(|guard| format_key_range(&guard.key, &guard.range_end));
    let compares = list("compare", txn.compare.len(), &mut compares);
    format!("{compares} {} {}", branch("success", &txn.success), branch("failure", &txn.failure))
}

fn format_operation(op: &Request) -> String {
    match op {
        Request::RequestRange(range) => format!(
            "range {} limit:{} revision:{} sort_order:{} sort_target:{}",
            format_key_range(&range.key, &range.range_end),
            range.limit,
            range.revision,
            range.sort_order().as_str_name(),
            range.sort_target().as_str_name()
        ),
        Request::RequestPut(put) => {
            format!("put {} value_size:{}", format_key_range(&put.key, &[]), put.value.len())
        }
        Request::RequestDeleteRange(delete) => {
            format!("delete {} prev_kv:{}", format_key_range(&delete.key, &delete.range_end), delete.prev_kv)
        }
        Request::RequestTxn(txn) => format!("txn of {} operations", txn.success.len() + txn.failure.len()),
    }
}

fn format_key_range(key: &[u8], range_end: &[u8]) -> String {
    let text = |bytes: &[u8]| bytes[..bytes.len().min(LOGGED_BYTES_MAX)].escape_ascii().to_string();
    match range_end {
        [] => format!("key:\"{}\"", text(key)),
        _ => format!("key:\"{}\" range_end:\"{}\"", text(key), text(range_end)),
    }
}

fn redact(message: &mut DynamicMessage) {
    let fields: Vec<_> = message.descriptor().fields().filter(|field| message.has_field(field)).collect();
    for field in fields {
        match field.kind() {
            Kind::Bytes if field.name() == "value" => message.clear_field(&field),
            Kind::Message(_) => match message.get_field_mut(&field) {
                Value::Message(inner) => redact(inner),
                Value::List(items) => items.iter_mut().for_each(|item| {
                    if let Value::Message(inner) = item {
                        redact(inner);
                    }
                }),
                _ => {}
            },
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::descriptors;
    use detcd_proto::{
        Message,
        etcdserverpb::{PutRequest, RangeRequest},
    };

    fn logged_text(method: &str, request: &impl Message) -> String {
        let message = request.encode_to_vec();
        let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
        content(&frame.into(), &descriptors::method("etcdserverpb.KV", method).unwrap().input())
    }

    #[test]
    fn a_logged_request_has_keys_and_no_values() {
        let put = |value: &'static [u8]| PutRequest {
            key: Bytes::from_static(b"name\n"),
            value: Bytes::from_static(value),
            ..Default::default()
        };
        assert_eq!(logged_text("Put", &put(b"secret")), "key:\"name\\n\"");
        assert_eq!(logged_text("Put", &put(&[b'x'; 2000])), "key:\"name\\n\"");
        let success = vec![RequestOp { request: Some(Request::RequestPut(put(b"secret"))) }];
        let text = logged_text("Txn", &TxnRequest { success, ..Default::default() });
        assert!(text.contains("name") && !text.contains("secret"), "{text}");
    }

    #[test]
    fn a_large_transaction_is_summarized() {
        let put = PutRequest { key: "p".into(), value: vec![b's'; 2000].into(), ..Default::default() };
        let range =
            RangeRequest { key: "a".into(), range_end: "b".into(), sort_order: 2, ..Default::default() };
        let ops = [Request::RequestPut(put.clone()), Request::RequestPut(put), Request::RequestRange(range)];
        let success = ops.map(|op| RequestOp { request: Some(op) }).into();
        assert_eq!(
            logged_text("Txn", &TxnRequest { success, ..Default::default() }),
            "compare(0):[] success(3):[range key:\"a\" range_end:\"b\" limit:0 revision:0 sort_order:DESCEND \
             sort_target:KEY, put key:\"p\" value_size:2000] failure(0):[]"
        );
    }
}
