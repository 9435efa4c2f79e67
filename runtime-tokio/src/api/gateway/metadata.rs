//! Maps HTTP headers to gRPC metadata by the rules of grpc-gateway.
use crate::api::grpc::deadline;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use std::{net::IpAddr, time::Duration};
use tonic::Status;

/// The metadata key prefix under which grpc-gateway forwards `PERMANENT_HEADERS`.
const FROM_HTTP: &str = "grpcgateway-";
/// An HTTP header with this prefix becomes gRPC metadata, with the prefix stripped.
const FOR_GRPC: &str = "grpc-metadata-";
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

/// grpc-gateway's list of permanent HTTP headers.
const STANDARD: [&str; 24] = [
    "accept",
    "accept-charset",
    "accept-language",
    "accept-ranges",
    "authorization",
    "cache-control",
    "content-type",
    "cookie",
    "date",
    "expect",
    "from",
    "host",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-schedule-tag-match",
    "if-unmodified-since",
    "max-forwards",
    "origin",
    "pragma",
    "referer",
    "user-agent",
    "via",
    "warning",
];

/// Converts a request's HTTP headers to gRPC metadata.
pub fn of(headers: &HeaderMap, caller: Option<IpAddr>) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        if name == header::AUTHORIZATION {
            metadata.append(header::AUTHORIZATION, value.clone());
        }
        let mapped = match name.as_str().strip_prefix(FOR_GRPC) {
            Some(rest) if is_grpcs_own(rest) => continue,
            Some(rest) => HeaderName::try_from(rest),
            // `Host` is skipped because Go's server removes it from the header map.
            None if name == header::HOST || !STANDARD.contains(&name.as_str()) => continue,
            None => HeaderName::try_from(format!("{FROM_HTTP}{name}")),
        };
        if let Ok(name) = mapped {
            metadata.append(name, value.clone());
        }
    }
    let host = headers.get(FORWARDED_HOST).or_else(|| headers.get(header::HOST));
    if let Some(host) = host {
        metadata.insert(FORWARDED_HOST, host.clone());
    }
    if let Some(caller) = caller {
        let before = headers.get(FORWARDED_FOR).and_then(|value| value.to_str().ok());
        let way = before.map_or_else(|| caller.to_string(), |before| format!("{before}, {caller}"));
        if let Ok(way) = HeaderValue::try_from(way) {
            metadata.insert(FORWARDED_FOR, way);
        }
    }
    metadata
}

/// Whether gRPC or HTTP reserves this header name, so that clients cannot set it as metadata.
fn is_grpcs_own(name: &str) -> bool {
    matches!(name, "content-type" | "te" | "user-agent" | "connection" | "transfer-encoding" | "upgrade")
        || name.starts_with("grpc-")
}

pub fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = headers.get(deadline::TIMEOUT) else { return Ok(None) };
    let text = String::from_utf8_lossy(value.as_bytes());
    match deadline::duration(&text) {
        Some(timeout) => Ok(Some(timeout)),
        None => Err(Status::invalid_argument(format!("invalid grpc-timeout: {text}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_mapped_as_by_grpc_gateway() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("authorization", "token"),
            ("grpc-metadata-hasleader", "true"),
            ("grpc-metadata-grpc-timeout", "1n"),
            ("grpc-metadata-te", "x"),
            ("accept", "*/*"),
            ("host", "a:1"),
            ("x-forwarded-for", "9.9.9.9"),
            ("x-secret", "dropped"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        let metadata = of(&headers, Some(IpAddr::from([127, 0, 0, 1])));
        let mut seen: Vec<String> =
            metadata.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
        seen.sort();
        assert_eq!(
            seen,
            [
                "authorization: token",
                "grpcgateway-accept: */*",
                "grpcgateway-authorization: token",
                "hasleader: true",
                "x-forwarded-for: 9.9.9.9, 127.0.0.1",
                "x-forwarded-host: a:1",
            ]
        );
    }
}
