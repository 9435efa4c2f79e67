//! `POST /pods`, which carries the messages of `--pods-file`. A pod responds even before its member has started.
use super::{
    body::BodyReader,
    client::{Connection, DEFAULT_IO_TIMEOUT, Dialer},
    headers::Identity,
};
use crate::{
    BoxedFuture,
    process::stop::StopSignal,
    protocol::{
        drain::DrainOnDrop,
        http1::{self, HeaderTimeout},
        response::{self, HttpResponse, json, text_line},
    },
    transport::{socket::Listener, tls::Security},
};
use bytes::Bytes;
use detcd_core::{ClusterId, MemberId};
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::service::service_fn;
use std::{convert::Infallible, sync::Arc, time::Duration};

pub(super) const PATH: &str = "/pods";
const BODY_BYTES_MAX: usize = 2 << 20;

/// Turns a request's `Host` and body into a JSON response, or into the reason for a refusal.
pub type Handler = Arc<dyn Fn(String, Bytes) -> BoxedFuture<Result<String, String>> + Send + Sync>;

pub(super) async fn serve(handler: &Handler, request: Request<DrainOnDrop>) -> HttpResponse {
    if request.method() != Method::POST {
        return response::method_not_allowed("POST");
    }
    let host = request
        .headers()
        .get(header::HOST)
        .and_then(|host| host.to_str().ok())
        .unwrap_or_default()
        .to_owned();
    let Some(body) =
        BodyReader::new(request.into_body(), DEFAULT_IO_TIMEOUT).read_to_end(BODY_BYTES_MAX).await
    else {
        return text_line(StatusCode::BAD_REQUEST, "error reading the request");
    };
    handler(host, body).await.map_or_else(|reason| text_line(StatusCode::CONFLICT, &reason), json)
}

/// The response's body; `None` if the peer runs without `--pods-file`.
pub async fn call(
    url: &str,
    body: Bytes,
    dialer: &Dialer,
    wait_max: Duration,
) -> Result<Option<Bytes>, String> {
    let exchange = async {
        let anonymous = Identity { member: MemberId(0), cluster: ClusterId(0), peer_urls: Vec::new() };
        let mut connection = Connection::reuse(url, dialer).await.map_err(|error| error.to_string())?;
        let response = connection.request(&anonymous, Method::POST, PATH, &[], body, wait_max).await;
        let (head, body) = response.map_err(|error| error.to_string())?.into_parts();
        let body =
            Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(|error| error.to_string())?.to_bytes();
        // After a stale DNS record, the connection leads to another pod.
        if head.status == StatusCode::OK {
            connection.return_to_pool();
        }
        match head.status {
            StatusCode::OK => Ok(Some(body)),
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(String::from_utf8_lossy(&body).trim().to_owned()),
        }
    };
    tokio::time::timeout(wait_max, exchange).await.unwrap_or_else(|_| Err("i/o timeout".to_owned()))
}

/// Serves a client or metrics port of a pod without a member: the pod is alive, and everything else is unavailable.
pub async fn serve_waiting(listener: Listener, security: Security, mut stopping: StopSignal) {
    loop {
        let stream = tokio::select! {
            stream = listener.accept() => stream,
            () = stopping.wait_for_close() => return,
        };
        let (security, mut stopping) = (security.clone(), stopping.clone());
        let service = service_fn(|request: Request<_>| {
            std::future::ready(Ok::<_, Infallible>(match request.uri().path() {
                "/livez" => text_line(StatusCode::OK, "ok"),
                _ => {
                    text_line(StatusCode::SERVICE_UNAVAILABLE, "this pod has no member yet; its log says why")
                }
            }))
        });
        tokio::spawn(stream.slot().until_evicted(async move {
            let Some(stream) = security.secure(stream).await else { return };
            tokio::select! {
                // A failed connection concerns only its client.
                _ = http1::serve_connection(stream, HeaderTimeout::PEERS, service) => {}
                () = stopping.wait_for_close() => {}
            }
        }));
    }
}
