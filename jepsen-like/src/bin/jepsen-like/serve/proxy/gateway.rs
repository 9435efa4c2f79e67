//! The HTTP side of the JSON gateway: which requests are calls, and the errors that faults cause.

use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Method, Response, StatusCode, request};
use hyper::body::Frame;
use percent_encoding::percent_decode_str;

use super::Client;
use super::body::{Body, BoxError};
use super::call::Failure;
use crate::etcd::{http_get, routes};

/// The gRPC method that a request calls through the gateway. `/v3alpha` is left to the member, which no longer has it.
pub fn method(head: &request::Parts) -> Option<&'static str> {
    let path = percent_decode_str(head.uri.path()).decode_utf8_lossy();
    let rest = path.strip_prefix("/v3/").or(path.strip_prefix("/v3beta/"))?;
    routes::method(&format!("/v3/{rest}")).filter(|_| head.method == Method::POST)
}

/// Forwards a request that the proxy cannot decode, and counts it as unread if it is an API call.
pub async fn pass_unread(
    client: &Client,
    head: request::Parts,
    body: Body,
) -> Result<Response<Body>, BoxError> {
    let is_v3 = head.uri.path().starts_with("/v3") && head.method != Method::OPTIONS;
    client.session.passed_unread(client.owner, usize::from(head.uri.path().starts_with("/v2/keys")));
    let response = client.forward(head, body).await?;
    // A refused request hides nothing from the rules, and clients probe for the prefix that a member serves.
    let status = response.status();
    let is_refused =
        status.is_redirection() || status.is_client_error() || status == StatusCode::NOT_IMPLEMENTED;
    client.session.passed_unread(client.owner, usize::from(is_v3 && !is_refused));
    Ok(response.map(Body::Unread))
}

/// An error in the format of the member's gateway.
pub async fn failed(client: &Client, failure: Failure) -> Response<Body> {
    let Failure { code, http_status, message } = failure;
    let legacy =
        if has_error_field(client).await { format!(r#""error":"{message}","#) } else { String::new() };
    let body = format!(r#"{{{legacy}"code":{code},"message":"{message}"}}"#);
    let length = HeaderValue::from(body.len());
    let mut response = Response::new(Body::of(vec![Frame::data(body.into())]));
    *response.status_mut() = http_status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(CONTENT_LENGTH, length);
    response
}

/// Before 3.6, etcd repeats the message as `error`, and clients of that time read only this field.
async fn has_error_field(client: &Client) -> bool {
    let Some(members) = client.session.members() else { return false };
    let version = http_get(members.address(client.member), "/version").await.unwrap_or_default();
    [r#""etcdserver":"3.4."#, r#""etcdserver":"3.5."#].iter().any(|old| version.contains(old))
}
