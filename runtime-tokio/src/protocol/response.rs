//! HTTP responses in the exact form of Go's server: clients and tests compare bodies.
use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use serde::Serialize;

pub type HttpResponse = Response<Full<Bytes>>;

/// An error response with one line of plain text.
pub fn text_line(status: StatusCode, line: &str) -> HttpResponse {
    plain_text(status, format!("{line}\n"))
}

pub fn plain_text(status: StatusCode, body: String) -> HttpResponse {
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

pub fn json(body: String) -> HttpResponse {
    let mut response = Response::new(Full::from(body));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

pub fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("structs of text and numbers serialize")
}

/// The response of `/health`. The error is the reason why the server is not healthy.
pub fn health(outcome: Result<(), String>) -> HttpResponse {
    match outcome {
        Ok(()) => {
            let mut response = plain_text(StatusCode::OK, r#"{"health":"true","reason":""}"#.to_string());
            response.headers_mut().remove(header::X_CONTENT_TYPE_OPTIONS);
            response
        }
        Err(reason) => {
            crate::warn_throttled!("/health fails: {reason}");
            let reason = to_json(&reason);
            text_line(StatusCode::SERVICE_UNAVAILABLE, &format!(r#"{{"health":"false","reason":{reason}}}"#))
        }
    }
}

pub fn empty(status: StatusCode) -> HttpResponse {
    let mut response = Response::new(Full::default());
    *response.status_mut() = status;
    response
}

pub fn not_found() -> HttpResponse {
    text_line(StatusCode::NOT_FOUND, "404 page not found")
}

pub fn method_not_allowed(allow: &'static str) -> HttpResponse {
    let mut response = text_line(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static(allow));
    response
}
