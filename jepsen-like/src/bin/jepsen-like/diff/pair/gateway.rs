//! Calls through the JSON gateway. A response has to be the protobuf JSON mapping of its message, which is then
//! compared like that of a gRPC call.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::Value;

use super::side::Side;
use super::{Outcome, ServerPair};
use crate::diff::answer::Answer;
use crate::diff::step::Caller;
use crate::etcd::routes::route;
use crate::etcd::{Address, HTTP1, Metadata, TIMEOUT, timed_out};

const NOT_FOUND: u16 = 404;

struct Reply {
    status: u16,
    body: Bytes,
}

impl ServerPair<'_> {
    /// Makes a call through both gateways. Returns `None` if they have no path for the method.
    pub(super) async fn ask_gateway(
        &mut self,
        caller: &Caller,
        path: &'static str,
        request: &Bytes,
    ) -> Option<Outcome> {
        let route = route(path)?;
        let kind = self.schema.method(path)?.output();
        let (message, _) = self.resolved(path, request);
        let asked = message.as_ref()?;
        json(asked).ok()?;
        let ask = async |side: &Side| {
            let body = json(&side.addressed(asked)).map(|body| body.to_string().into()).unwrap_or_default();
            let metadata = side.metadata(caller, path);
            let call = post(side.server.address(), route, &metadata, body);
            match tokio::time::timeout(TIMEOUT, call).await {
                Ok(Ok(reply)) => Ok(reply),
                Ok(Err(error)) => Err(Answer { status: (-1, error), ..Answer::default() }),
                Err(_) => Err(Answer::failed(&timed_out())),
            }
        };
        let first = ask(&self.sides[0]).await;
        if first.as_ref().is_ok_and(Reply::is_unknown_path) {
            return Some(Outcome::Unimplemented);
        }
        let second = ask(&self.sides[1]).await;
        let answers =
            [first, second].map(|reply| reply.map_or_else(|answer| answer, |reply| reply.answer(&kind)));
        if answers[0].is_unimplemented() {
            return Some(Outcome::Unimplemented);
        }
        self.observe(path, message.as_ref(), &answers);
        Some(self.compare(path, caller, message, answers))
    }
}

impl Reply {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// etcd's own "not found" errors have the same HTTP status as an unknown path.
    fn is_unknown_path(&self) -> bool {
        self.status == NOT_FOUND && !self.text().contains("etcdserver:")
    }

    fn answer(&self, kind: &MessageDescriptor) -> Answer {
        let malformed = |why: &str| Answer {
            status: (-1, format!("HTTP {}, {why}: {}", self.status, self.text())),
            ..Answer::default()
        };
        let Ok(value) = serde_json::from_slice::<Value>(&self.body) else { return malformed("not JSON") };
        let http = Some(self.status);
        if self.status != 200 {
            // etcd 3.5 repeats the message as `error`.
            let code = value.get("code").and_then(Value::as_i64).and_then(|code| i32::try_from(code).ok());
            let text = value.get("message").and_then(Value::as_str);
            let (Some(code), Some(text)) = (code, text) else { return malformed("no gRPC status") };
            return Answer { status: (code, text.to_owned()), http, ..Answer::default() };
        }
        match DynamicMessage::deserialize(kind.clone(), value.clone()) {
            Ok(message) if json(&message).is_ok_and(|again| again == value) => {
                Answer { messages: vec![message], http, ..Answer::default() }
            }
            Ok(_) => malformed("not the JSON mapping of its message"),
            Err(error) => malformed(&error.to_string()),
        }
    }
}

/// The JSON mapping that etcd's gateway uses: field names as in the .proto files, no default values.
fn json(message: &DynamicMessage) -> Result<Value, serde_json::Error> {
    let options = SerializeOptions::new().use_proto_field_name(true);
    message.serialize_with_options(serde_json::value::Serializer, &options)
}

async fn post(address: &Address, route: &str, metadata: &Metadata, body: Bytes) -> Result<Reply, String> {
    let http_error = |error: &dyn std::fmt::Display| format!("over HTTP: {error}");
    let socket = address.dial(HTTP1).await.map_err(|error| http_error(&error))?;
    let (mut sender, connection) = http1::handshake(socket).await.map_err(|error| http_error(&error))?;
    let driving = tokio::spawn(connection);
    let mut request = hyper::Request::post(route).header("host", address.to_string());
    for (key, value) in metadata {
        request = request.header(format!("grpc-metadata-{key}"), value);
    }
    let request = request.body(Full::new(body)).map_err(|error| http_error(&error))?;
    let response = sender.send_request(request).await.map_err(|error| http_error(&error))?;
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.map_err(|error| http_error(&error))?.to_bytes();
    driving.abort();
    Ok(Reply { status, body })
}
