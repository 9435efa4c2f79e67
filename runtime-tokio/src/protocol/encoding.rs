//! gzip compression of metrics pages. Prometheus requests it, and a page shrinks to a tenth.
use crate::{process::workers, protocol::response::HttpResponse};
use flate2::{Compression, write::GzEncoder};
use http::{HeaderMap, HeaderValue, header};
use http_body_util::{BodyExt as _, Full};
use std::io::Write as _;

/// Compresses a successful response if the headers of its request prefer gzip.
pub async fn compress(response: HttpResponse, request: &HeaderMap) -> HttpResponse {
    if !response.status().is_success() || !prefers_gzip(request) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let Ok(body) = body.collect().await;
    let compressed = workers::run(async move {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&body.to_bytes()).and_then(|()| encoder.finish()).expect("a vector grows")
    });
    parts.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    HttpResponse::from_parts(parts, Full::from(compressed.await))
}

/// Whether `Accept-Encoding` weighs `gzip` above `identity`. A tie goes to `identity`, as in Prometheus's Go library.
fn prefers_gzip(request: &HeaderMap) -> bool {
    let weight = |wanted: &str| {
        let lists = request.get_all(header::ACCEPT_ENCODING).iter().filter_map(|list| list.to_str().ok());
        let weights = lists.flat_map(|list| list.split(',')).filter_map(|item| {
            let (name, weight) = item.split_once(';').unwrap_or((item, "q=1"));
            let weight = weight.trim().strip_prefix("q=")?.parse().ok();
            weight.filter(|_| [wanted, "*"].contains(&name.trim()))
        });
        weights.fold(0.0, f32::max)
    };
    weight("gzip") > weight("identity")
}
