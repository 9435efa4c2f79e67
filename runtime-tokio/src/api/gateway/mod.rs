//! The JSON gateway: serves the client API over HTTP POST. There is no per-method code: [`routes`] maps paths to
//! methods, protobuf descriptors drive the conversion, and the gRPC services handle the call.
mod call;
mod error;
pub mod json;
mod metadata;
mod routes;
mod sliced_json;
mod streams;
pub mod websocket;

use crate::{
    api::{
        account::measured,
        grpc::{Services, status},
    },
    process::workers,
    protocol::descriptors,
    transport::percent,
};
use bytes::Bytes;
use detcd_driver::load::{Call, Connection};
use error::{error_line, error_response, http_status, json_response};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use json::{InvalidObject, JsonLimits, ObjectSplitter};
use prost_reflect::MethodDescriptor;
use sliced_json::JsonSlices;
use std::sync::{Arc, OnceLock};
use streams::{JsonRequestStream, RequestBody};
use tokio::time::Instant;
use tonic::{Status, body::Body};

const PATH_PREFIX: &str = "/v3/";
const BETA_PATH_PREFIX: &str = "/v3beta/";

/// Maximum ratio of JSON to protobuf size: base64 with every character escaped.
const JSON_EXPANSION_MAX: usize = 8;

/// A request may contain `JSON_VALUES_BASE` JSON values, plus `JSON_VALUES_PER_TXN_OP` times `--max-txn-ops`.
const JSON_VALUES_BASE: usize = 128 * 1024;
const JSON_VALUES_PER_TXN_OP: usize = 16;

/// A response longer than this is streamed during its conversion, without `Content-Length`.
const BUFFERED_BYTES_MAX: usize = 64 << 10;
/// How many copies of a request exist on the way from JSON to log entry. Admission charges memory for each copy.
const REQUEST_COPIES: u64 = 3;

const METHOD_OVERRIDE_HEADER: HeaderName = HeaderName::from_static("x-http-method-override");
/// grpc-gateway forwards the content type of the inner call; a failed call has none.
const GRPC_CONTENT_TYPE_HEADER: (HeaderName, HeaderValue) =
    (HeaderName::from_static("grpc-metadata-content-type"), HeaderValue::from_static("application/grpc"));

/// Returns the canonical path if it belongs to the gateway.
pub fn path(uri_path: &str) -> Option<String> {
    let path = percent::decode(uri_path);
    match path.strip_prefix(BETA_PATH_PREFIX) {
        Some(rest) => Some(format!("{PATH_PREFIX}{rest}")),
        None => path.starts_with(PATH_PREFIX).then(|| path.into_owned()),
    }
}

/// Whether `path` is the gateway's root without the trailing slash, `/v3`.
pub fn is_subtree_root(path: &str) -> bool {
    PATH_PREFIX.strip_suffix('/') == Some(path)
}

/// Serves a gateway request. `path` is the canonical path that [`path`] returned.
pub async fn respond<B: RequestBody>(
    services: &Services,
    connection: &Connection,
    path: &str,
    request: Request<B>,
) -> Response<Body> {
    let route = routes::ROUTES.iter().find(|(route_path, ..)| *route_path == path);
    let method = route.and_then(|(_, service, method)| descriptors::method(service, method));
    let Some(method) = method else {
        return error_response(&Status::not_found("Not Found"));
    };
    if !is_post(&request) {
        return error_response(&Status::unimplemented("Method Not Allowed"));
    }
    match start_call(services, connection, &method, request).await {
        Ok(response) => response,
        Err(status) => error_response(&status),
    }
}

/// Whether the effective method is POST, the only supported method. As in grpc-gateway, `X-HTTP-Method-Override`
/// applies only to forms.
fn is_post<B>(request: &Request<B>) -> bool {
    let headers = request.headers();
    let is_form = || {
        let content_type = headers.get(header::CONTENT_TYPE);
        content_type.is_some_and(|content_type| content_type == "application/x-www-form-urlencoded")
    };
    let is_overridden =
        || headers.get(METHOD_OVERRIDE_HEADER).is_some_and(|method| !method.is_empty() && method != "POST");
    request.method() == Method::POST && !(is_form() && is_overridden())
}

/// Makes the call and begins the response. Returns the errors that occur before the response starts.
async fn start_call<B: RequestBody>(
    services: &Services,
    connection: &Connection,
    method: &MethodDescriptor,
    request: Request<B>,
) -> Result<Response<Body>, Status> {
    let (parts, body) = request.into_parts();
    let metadata = metadata::from_headers(&parts.headers, connection.address().map(|address| address.ip()));
    let deadline = metadata::timeout(&parts.headers)?.map(|timeout| Instant::now() + timeout);
    let operations = services.node().config().max_txn_ops;
    let json_limits = JsonLimits {
        bytes_max: services.request_bytes_max().saturating_mul(JSON_EXPANSION_MAX),
        values_max: operations.saturating_mul(JSON_VALUES_PER_TXN_OP).saturating_add(JSON_VALUES_BASE),
    };
    let account = Arc::new(OnceLock::<Call>::new());
    let on_begin = |call: &Call, cost| account.get_or_init(|| call.clone()).charge(cost);
    let replies = if method.is_client_streaming() {
        let requests = JsonRequestStream::new(body, method.input(), json_limits, account.clone());
        call::call(services, connection, method, metadata, requests, deadline, |call| on_begin(call, 0)).await
    } else {
        let (mut reservations, mut bytes_received) = (Vec::new(), 0);
        let body = first_message(body, json_limits, |len| {
            bytes_received += len;
            if bytes_received > BUFFERED_BYTES_MAX {
                reservations.push(
                    services.node().admit_incoming_request(REQUEST_COPIES * len as u64).map_err(status)?,
                );
            }
            Ok(())
        })
        .await?;
        let (message, cost) = match body.iter().all(u8::is_ascii_whitespace) {
            true => (Bytes::new(), 0),
            false => {
                let input = method.input();
                let (converted, cost) = workers::offload_if_large(body.len(), move || {
                    measured(|| json::to_protobuf(&input, &body))
                })
                .await;
                (converted.map_err(Status::invalid_argument)?, cost)
            }
        };
        let frame = Full::new(call::frame(&message));
        drop((message, reservations));
        call::call(services, connection, method, metadata, frame, deadline, |call| on_begin(call, cost)).await
    };
    let slices =
        replies.map(|replies| sliced_json::convert(method.output(), replies, account.get().cloned()));
    if method.is_server_streaming() {
        return Ok(streaming_response(slices).await);
    }
    Ok(with_grpc_content_type(json_response(StatusCode::OK, unary_body(slices?).await?)))
}

/// Builds the body of a unary response. A short response is buffered, because only the final gRPC status shows success.
/// A long response is streamed, and a later failure aborts the connection.
async fn unary_body(mut slices: JsonSlices) -> Result<Body, Status> {
    let mut json = Vec::new();
    while json.len() < BUFFERED_BYTES_MAX {
        match slices.try_next().await? {
            Some(slice) => json.extend(slice.json),
            None if json.is_empty() => return Err(Status::internal("the call ended without an answer")),
            None => return Ok(Body::new(Full::<Bytes>::from(json))),
        }
    }
    let all = stream::iter([Ok(json)]).chain(slices.map_ok(|slice| slice.json));
    Ok(Body::new(StreamBody::new(all.map_ok(|json| Frame::data(Bytes::from(json))))))
}

/// The first JSON object of a body, or the whole body if there is none. Does not wait for what follows the object.
async fn first_message<B: RequestBody>(
    mut body: B,
    max: JsonLimits,
    mut admit: impl FnMut(usize) -> Result<(), Status>,
) -> Result<Vec<u8>, Status> {
    let mut objects = ObjectSplitter::default();
    loop {
        match objects.next(max) {
            Ok(Some(object)) => return Ok(object),
            Ok(None) => {}
            Err(InvalidObject) if objects.exceeds_limits(max) => {
                return Err(Status::resource_exhausted("http: request body too large"));
            }
            Err(InvalidObject) => return Ok(objects.into_buffer()),
        }
        match body.frame().await {
            None => return Ok(objects.into_buffer()),
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    admit(data.len())?;
                    objects.push(data);
                }
            }
            Some(Err(error)) => return Err(Status::invalid_argument(error.into().to_string())),
        }
    }
}

/// Builds a streaming response. Waits for the first message, because the HTTP status depends on it.
async fn streaming_response(replies: Result<JsonSlices, Status>) -> Response<Body> {
    let first_message = match replies {
        Ok(mut replies) => match replies.next().await {
            None => return Response::new(Body::empty()),
            Some(first_message) => first_message.map(|first_message| (first_message, replies)),
        },
        Err(status) => Err(status),
    };
    match first_message {
        Ok((first_message, replies)) => with_grpc_content_type(json_response(
            StatusCode::OK,
            Body::new(StreamBody::new(streams::json_lines(stream::iter([Ok(first_message)]).chain(replies)))),
        )),
        Err(status) => {
            let line = error_line(&status);
            json_response(http_status(status.code()), Body::new(Full::new(line)))
        }
    }
}

fn with_grpc_content_type(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().extend([GRPC_CONTENT_TYPE_HEADER]);
    response
}

#[cfg(test)]
mod tests {
    #[test]
    fn old_and_escaped_paths_are_canonicalized() {
        for (requested, path) in [
            ("/v3/kv/range", Some("/v3/kv/range")),
            ("/v3beta/kv/range", Some("/v3/kv/range")),
            ("/v3/kv/r%61n%67e", Some("/v3/kv/range")),
            ("/v3/kv/%", Some("/v3/kv/%")),
            ("/v3/%ff", Some("/v3/%ff")),
            ("/v3/%4", Some("/v3/%4")),
            ("/v3alpha/kv/range", None),
            ("/v3", None),
        ] {
            assert_eq!(super::path(requested).as_deref(), path, "{requested}");
        }
    }
}
