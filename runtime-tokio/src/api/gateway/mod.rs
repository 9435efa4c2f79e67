//! The JSON gateway: serves the client API over HTTP POST. There is no per-method code: [`routes`] maps paths to
//! methods, protobuf descriptors drive the conversion, and the gRPC services handle the call.
mod call;
mod error;
pub mod json;
mod metadata;
mod routes;
mod sliced_json;
pub mod socket;
mod streams;

use crate::{
    api::grpc::{Services, status},
    process::workers,
    protocol::descriptors,
    transport::percent,
};
use bytes::Bytes;
use error::{error, error_line, http_status, typed};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use json::{NoObject, Objects, SizeMax};
use prost_reflect::MethodDescriptor;
use sliced_json::Slices;
use std::net::IpAddr;
use streams::{RequestBody, Requests};
use tokio::time::Instant;
use tonic::{Status, body::Body};

const ROOT: &str = "/v3/";
const OLD_ROOT: &str = "/v3beta/";

/// Maximum ratio of JSON to protobuf size: base64 with every character escaped.
const JSON_EXPANSION: usize = 8;

/// A request may contain `JSON_VALUES_BASE` JSON values, plus `JSON_VALUES_PER_TXN_OP` times `--max-txn-ops`.
const VALUES: usize = 128 * 1024;
const VALUES_OF_OPERATION: usize = 16;

/// A response longer than this is streamed during its conversion, without `Content-Length`.
const BUFFERED_BYTES: usize = 64 << 10;
/// How many copies of a request exist on the way from JSON to log entry. Admission charges memory for each copy.
const REQUEST_COPIES: u64 = 3;

const OVERRIDE: HeaderName = HeaderName::from_static("x-http-method-override");
/// grpc-gateway forwards the content type of the inner call; a failed call has none.
const INNER_TYPE: (HeaderName, HeaderValue) =
    (HeaderName::from_static("grpc-metadata-content-type"), HeaderValue::from_static("application/grpc"));

/// Returns the canonical path if it belongs to the gateway.
pub fn path(uri_path: &str) -> Option<String> {
    let path = percent::decode(uri_path);
    match path.strip_prefix(OLD_ROOT) {
        Some(rest) => Some(format!("{ROOT}{rest}")),
        None => path.starts_with(ROOT).then(|| path.into_owned()),
    }
}

/// Whether `path` is the gateway's root without the trailing slash, `/v3`.
pub fn is_subtree(path: &str) -> bool {
    ROOT.strip_suffix('/') == Some(path)
}

/// Serves a gateway request. `path` is the canonical path that [`path`] returned.
pub async fn answer<B: RequestBody>(
    services: &Services,
    caller: Option<IpAddr>,
    path: &str,
    request: Request<B>,
) -> Response<Body> {
    let found = routes::ROUTES.iter().find(|(known, ..)| *known == path);
    let method = found.and_then(|(_, service, method)| descriptors::method(service, method));
    let Some(method) = method else {
        return error(&Status::not_found("Not Found"));
    };
    if !is_post(&request) {
        return error(&Status::unimplemented("Method Not Allowed"));
    }
    match start_call(services, caller, &method, request).await {
        Ok(response) => response,
        Err(status) => error(&status),
    }
}

/// Whether the effective method is POST, the only supported method. As in grpc-gateway, `X-HTTP-Method-Override`
/// applies only to forms.
fn is_post<B>(request: &Request<B>) -> bool {
    let headers = request.headers();
    let form = || {
        let kind = headers.get(header::CONTENT_TYPE);
        kind.is_some_and(|kind| kind == "application/x-www-form-urlencoded")
    };
    let other = || headers.get(OVERRIDE).is_some_and(|method| !method.is_empty() && method != "POST");
    request.method() == Method::POST && !(form() && other())
}

/// Makes the call and begins the response. Returns the errors that occur before the response starts.
async fn start_call<B: RequestBody>(
    services: &Services,
    caller: Option<IpAddr>,
    method: &MethodDescriptor,
    request: Request<B>,
) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let metadata = metadata::of(&head.headers, caller);
    let deadline = metadata::timeout(&head.headers)?.map(|timeout| Instant::now() + timeout);
    let operations = services.node().config().max_txn_ops;
    let json_max = SizeMax {
        bytes: services.request_bytes_max().saturating_mul(JSON_EXPANSION),
        values: operations.saturating_mul(VALUES_OF_OPERATION).saturating_add(VALUES),
    };
    let replies = if method.is_client_streaming() {
        let requests = Requests::new(body, method.input(), json_max);
        call::call(services, caller, method, metadata, requests, deadline).await
    } else {
        let (mut admitted, mut received) = (Vec::new(), 0);
        let body = first(body, json_max, |len| {
            received += len;
            if received > BUFFERED_BYTES {
                admitted.push(services.node().admit_arrival(REQUEST_COPIES * len as u64).map_err(status)?);
            }
            Ok(())
        })
        .await?;
        let message = match body.iter().all(u8::is_ascii_whitespace) {
            true => Bytes::new(),
            false => {
                let input = method.input();
                let converted = workers::work_on(body.len(), move || json::to_wire(&input, &body)).await;
                converted.map_err(Status::invalid_argument)?
            }
        };
        let frame = Full::new(call::frame(&message));
        drop((message, admitted));
        call::call(services, caller, method, metadata, frame, deadline).await
    };
    let slices = replies.map(|replies| sliced_json::convert(method.output(), replies));
    if method.is_server_streaming() {
        return Ok(stream(slices).await);
    }
    Ok(with_inner_type(typed(StatusCode::OK, unary(slices?).await?)))
}

/// Builds the body of a unary response. A short response is buffered, because only the final gRPC status shows success.
/// A long response is streamed, and a later failure aborts the connection.
async fn unary(mut slices: Slices) -> Result<Body, Status> {
    let mut json = Vec::new();
    while json.len() < BUFFERED_BYTES {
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
async fn first<B: RequestBody>(
    mut body: B,
    max: SizeMax,
    mut admit: impl FnMut(usize) -> Result<(), Status>,
) -> Result<Vec<u8>, Status> {
    let mut objects = Objects::default();
    loop {
        match objects.next(max) {
            Ok(Some(object)) => return Ok(object),
            Ok(None) => {}
            Err(NoObject) if objects.is_over(max) => {
                return Err(Status::resource_exhausted("http: request body too large"));
            }
            Err(NoObject) => return Ok(objects.into_rest()),
        }
        match body.frame().await {
            None => return Ok(objects.into_rest()),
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
async fn stream(replies: Result<Slices, Status>) -> Response<Body> {
    let first = match replies {
        Ok(mut replies) => match replies.next().await {
            None => return Response::new(Body::empty()),
            Some(first) => first.map(|first| (first, replies)),
        },
        Err(status) => Err(status),
    };
    match first {
        Ok((first, replies)) => with_inner_type(typed(
            StatusCode::OK,
            Body::new(StreamBody::new(streams::lines(stream::iter([Ok(first)]).chain(replies)))),
        )),
        Err(status) => {
            let line = error_line(&status);
            typed(http_status(status.code()), Body::new(Full::new(line)))
        }
    }
}

fn with_inner_type(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().extend([INNER_TYPE]);
    response
}

#[cfg(test)]
mod tests {
    #[test]
    fn old_and_escaped_paths_are_canonicalized() {
        for (asked, path) in [
            ("/v3/kv/range", Some("/v3/kv/range")),
            ("/v3beta/kv/range", Some("/v3/kv/range")),
            ("/v3/kv/r%61n%67e", Some("/v3/kv/range")),
            ("/v3/kv/%", Some("/v3/kv/%")),
            ("/v3/%ff", Some("/v3/%ff")),
            ("/v3/%4", Some("/v3/%4")),
            ("/v3alpha/kv/range", None),
            ("/v3", None),
        ] {
            assert_eq!(super::path(asked).as_deref(), path, "{asked}");
        }
    }
}
