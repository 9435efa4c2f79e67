//! Validates the HTTP/2 headers of a gRPC call before any other work. Error messages match grpc-go.
use super::deadline;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header::CONTENT_TYPE};
use tokio::time::Instant;
use tonic::{Status, body::Body};

const GRPC_CONTENT_TYPE: &[u8] = b"application/grpc";

/// Returns the call's deadline, or an HTTP status and a gRPC error.
pub fn check(method: &Method, headers: &HeaderMap) -> Result<Option<Instant>, (StatusCode, Status)> {
    let content_type = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let (start, suffix) = content_type.split_at(content_type.len().min(GRPC_CONTENT_TYPE.len()));
    // A content-type suffix such as `+proto` names a codec. It is ignored: protobuf is the only codec.
    if !start.eq_ignore_ascii_case(GRPC_CONTENT_TYPE) || !matches!(suffix.first(), None | Some(b'+' | b';')) {
        let content_type = String::from_utf8_lossy(content_type).to_lowercase();
        let text = format!("invalid gRPC request content-type {content_type:?}");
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

pub fn rejection_response((http, grpc_status): (StatusCode, Status)) -> Response<Body> {
    let mut response = grpc_status.into_http();
    *response.status_mut() = http;
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_post_with_a_grpc_content_type_is_a_call() {
        let status_of = |method: Method, content_type: &'static str| {
            let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(content_type))]);
            check(&method, &headers).map(|_| ()).map_err(|(http, _)| http.as_u16())
        };
        for content_type in ["application/grpc", "application/grpc+proto", "application/grpc;charset=utf-8"] {
            assert_eq!(status_of(Method::POST, content_type), Ok(()), "{content_type}");
        }
        for content_type in ["", "application/json", "application/grpc-web"] {
            assert_eq!(status_of(Method::POST, content_type), Err(415), "{content_type}");
        }
        assert_eq!(status_of(Method::GET, "application/grpc"), Err(405));
    }
}
