//! Maps HTTP headers to gRPC metadata by the rules of grpc-gateway.
use crate::api::grpc::deadline;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use std::{net::IpAddr, time::Duration};
use tonic::Status;

/// The metadata key prefix under which grpc-gateway forwards `PERMANENT_HEADERS`.
const PERMANENT_HEADER_PREFIX: &str = "grpcgateway-";
/// An HTTP header with this prefix becomes gRPC metadata, with the prefix stripped.
const METADATA_HEADER_PREFIX: &str = "grpc-metadata-";
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

/// grpc-gateway's list of permanent HTTP headers.
const PERMANENT_HEADERS: [&str; 24] = [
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
pub fn from_headers(headers: &HeaderMap, client_ip: Option<IpAddr>) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        if name == header::AUTHORIZATION {
            metadata.append(header::AUTHORIZATION, value.clone());
        }
        let mapped = match name.as_str().strip_prefix(METADATA_HEADER_PREFIX) {
            Some(rest) if is_reserved_header(rest) => continue,
            Some(rest) => HeaderName::try_from(rest),
            // `Host` is skipped because Go's server removes it from the header map.
            None if name == header::HOST || !PERMANENT_HEADERS.contains(&name.as_str()) => continue,
            None => HeaderName::try_from(format!("{PERMANENT_HEADER_PREFIX}{name}")),
        };
        if let Ok(name) = mapped {
            metadata.append(name, value.clone());
        }
    }
    let host = headers.get(FORWARDED_HOST).or_else(|| headers.get(header::HOST));
    if let Some(host) = host {
        metadata.insert(FORWARDED_HOST, host.clone());
    }
    if let Some(client_ip) = client_ip {
        let previous_hops = headers.get(FORWARDED_FOR).and_then(|value| value.to_str().ok());
        let forwarded_for = previous_hops
            .map_or_else(|| client_ip.to_string(), |previous_hops| format!("{previous_hops}, {client_ip}"));
        if let Ok(forwarded_for) = HeaderValue::try_from(forwarded_for) {
            metadata.insert(FORWARDED_FOR, forwarded_for);
        }
    }
    metadata
}

/// Whether gRPC or HTTP reserves this header name, so that clients cannot set it as metadata.
fn is_reserved_header(name: &str) -> bool {
    matches!(name, "content-type" | "te" | "user-agent" | "connection" | "transfer-encoding" | "upgrade")
        || name.starts_with("grpc-")
}

pub fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = headers.get(deadline::TIMEOUT_HEADER) else { return Ok(None) };
    let text = String::from_utf8_lossy(value.as_bytes());
    match deadline::parse_duration(&text) {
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
        let metadata = from_headers(&headers, Some(IpAddr::from([127, 0, 0, 1])));
        let mut actual: Vec<String> =
            metadata.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
        actual.sort();
        assert_eq!(
            actual,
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
