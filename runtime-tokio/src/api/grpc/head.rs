//! Validates the HTTP/2 headers of a gRPC call before any other work. Error messages match grpc-go.
use super::deadline;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header::CONTENT_TYPE};
use tokio::time::Instant;
use tonic::{Status, body::Body};

const GRPC: &[u8] = b"application/grpc";

/// Returns the call's deadline, or an HTTP status and a gRPC error.
pub fn check(method: &Method, headers: &HeaderMap) -> Result<Option<Instant>, (StatusCode, Status)> {
    let kind = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let (start, suffix) = kind.split_at(kind.len().min(GRPC.len()));
    // A content-type suffix such as `+proto` names a codec. It is ignored: protobuf is the only codec.
    if !start.eq_ignore_ascii_case(GRPC) || !matches!(suffix.first(), None | Some(b'+' | b';')) {
        let kind = String::from_utf8_lossy(kind).to_lowercase();
        let text = format!("invalid gRPC request content-type {kind:?}");
        return Err((StatusCode::UNSUPPORTED_MEDIA_TYPE, Status::invalid_argument(text)));
    }
    let deadline = deadline::parse(headers).map_err(|malformed| (StatusCode::BAD_REQUEST, malformed))?;
    if method != Method::POST {
        let text =
            format!("Received a HEADERS frame with :method {:?} which should be POST", method.as_str());
        return Err((StatusCode::METHOD_NOT_ALLOWED, Status::internal(text)));
    }
    Ok(deadline)
}

pub fn rejected((http, why): (StatusCode, Status)) -> Response<Body> {
    let mut response = why.into_http();
    *response.status_mut() = http;
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_post_with_a_grpc_content_type_is_a_call() {
        let status_of = |method: Method, kind: &'static str| {
            let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(kind))]);
            check(&method, &headers).map(|_| ()).map_err(|(http, _)| http.as_u16())
        };
        for kind in ["application/grpc", "application/grpc+proto", "application/grpc;charset=utf-8"] {
            assert_eq!(status_of(Method::POST, kind), Ok(()), "{kind}");
        }
        for kind in ["", "application/json", "application/grpc-web"] {
            assert_eq!(status_of(Method::POST, kind), Err(415), "{kind}");
        }
        assert_eq!(status_of(Method::GET, "application/grpc"), Err(405));
    }
}
