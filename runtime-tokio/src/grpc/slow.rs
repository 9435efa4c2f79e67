//! Logs slow unary calls, as etcd does; with log level debug, all of them.
use super::frames::{HEAD, first_field};
use crate::{clock, steps::Steps};
use bytes::Bytes;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _, Value};
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

/// Maximum number of bytes of a request that are kept for the log.
const KEPT_MAX: usize = 1024;

/// A call that the log shows when its response has ended.
#[derive(Debug)]
pub struct LoggedCall {
    remote: Option<SocketAddr>,
    begun: Instant,
    /// The time at which the handler was done.
    served: Instant,
    steps: Steps,
    is_slow: bool,
}

impl LoggedCall {
    /// `None` if the log does not show the call.
    pub fn new(
        remote: Option<SocketAddr>,
        (begun, served): (Instant, Instant),
        steps: Steps,
        slow_after: Duration,
    ) -> Option<LoggedCall> {
        let is_slow = served.saturating_duration_since(begun) > slow_after;
        let logged = LoggedCall { remote, begun, served, steps, is_slow };
        (is_slow || tracing::enabled!(tracing::Level::DEBUG)).then_some(logged)
    }

    /// Writes the line. `request`: the result of [`beginning`]; `input`: its type, if the log may show it.
    pub fn log(&self, path: &str, request: &[u8], input: Option<&MessageDescriptor>, sent_bytes: u64) {
        let since_begun = u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let start = clock::rfc3339(clock::wall_nanos().saturating_sub(since_begun), 6);
        // Steps are written as in etcd's traces.
        let step = |name: &str, took: Duration| format!("'{name}' (duration: {took:?})");
        let mut steps: Vec<_> =
            self.steps.timed(self.begun).map(|timed| step(timed.name, timed.took())).collect();
        steps.push(step("encoded", self.served.elapsed()));
        let remote = self.remote.map_or_else(|| "No remote client info.".to_string(), |at| at.to_string());
        let length = request.get(1..HEAD).and_then(|length| length.try_into().ok()).map(u32::from_be_bytes);
        let content = input.map_or_else(String::new, |input| content(request, input));
        macro_rules! log {
            ($level:ident) => {
                tracing::$level!(
                    "start time" = start,
                    "time spent" = ?self.served.saturating_duration_since(self.begun),
                    remote,
                    "response type" = path,
                    "request size" = length.unwrap_or(0),
                    "response size" = sent_bytes,
                    "request content" = content,
                    ?steps,
                    "request stats"
                )
            };
        }
        if self.is_slow { log!(warn) } else { log!(debug) }
    }
}

/// The first bytes of a request, shared with it.
pub fn beginning(data: &Bytes) -> Bytes {
    data.slice(..data.len().min(KEPT_MAX))
}

/// The request as text without values, which can be secret or large.
fn content(request: &[u8], input: &MessageDescriptor) -> String {
    let Some((&[0, ..], message)) = request.split_at_checked(HEAD) else { return String::new() };
    match DynamicMessage::decode(input.clone(), message) {
        Ok(mut message) => {
            redact(&mut message);
            message.to_text_format()
        }
        // The request was cut. Its first field is the key, except in a transaction.
        Err(_) => {
            first_field(message).map_or_else(String::new, |key| format!("key:\"{}\"", key.escape_ascii()))
        }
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
    use crate::grpc::api;
    use detcd_proto::{
        Message,
        etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op::Request},
    };

    fn shown(method: &str, request: &impl Message) -> String {
        let message = request.encode_to_vec();
        let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
        content(&beginning(&frame.into()), &api::method("etcdserverpb.KV", method).unwrap().input())
    }

    #[test]
    fn a_logged_request_has_keys_and_no_values() {
        let put = |value: &'static [u8]| PutRequest {
            key: Bytes::from_static(b"name\n"),
            value: Bytes::from_static(value),
            ..Default::default()
        };
        assert_eq!(shown("Put", &put(b"secret")), "key:\"name\\n\"");
        assert_eq!(shown("Put", &put(&[b'x'; 2000])), "key:\"name\\n\"");
        let success = vec![RequestOp { request: Some(Request::RequestPut(put(b"secret"))) }];
        let text = shown("Txn", &TxnRequest { success, ..Default::default() });
        assert!(text.contains("name") && !text.contains("secret"), "{text}");
    }
}
