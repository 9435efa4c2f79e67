//! Connections with HTTP/1.1.

use std::sync::Arc;

use futures_util::FutureExt as _;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use super::body::{Body, BoxError};
use super::{Client, HEADER_BYTES_MAX, MemberGone, Requests, answer};

const HEADERS_MAX: usize = 1_000;

pub async fn connect(member: TcpStream) -> hyper::Result<(Requests, MemberGone)> {
    let (requests, connection) = hyper::client::conn::http1::Builder::new()
        .preserve_header_case(true)
        .handshake(TokioIo::new(member))
        .await?;
    // A member may close the connection while a fault still delays its response, so only a failed request counts as a
    // broken connection.
    tokio::spawn(connection.with_upgrades());
    Ok((Requests::Http1(Mutex::new(requests)), std::future::pending().boxed()))
}

/// Serves a client's connection. Returns whether a failure of the member broke it.
pub async fn serve(client: Arc<Client>, stream: TcpStream) -> bool {
    let service = service_fn(move |request| Box::pin(answer_or_tunnel(client.clone(), request)));
    let connection = hyper::server::conn::http1::Builder::new()
        .preserve_header_case(true)
        .title_case_headers(true)
        .max_headers(HEADERS_MAX)
        .max_buf_size(HEADER_BYTES_MAX as usize)
        .serve_connection(TokioIo::new(stream), service);
    connection.with_upgrades().await.is_err_and(|error| error.is_user())
}

/// After an upgrade to WebSocket, bytes pass unread.
async fn answer_or_tunnel(
    client: Arc<Client>,
    mut request: Request<Incoming>,
) -> Result<Response<Body>, BoxError> {
    let application = hyper::upgrade::on(&mut request);
    let mut response = answer(client, request).await?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let member = hyper::upgrade::on(&mut response);
        tokio::spawn(async move {
            if let Ok((application, member)) = tokio::try_join!(application, member) {
                tokio::io::copy_bidirectional(&mut TokioIo::new(application), &mut TokioIo::new(member))
                    .await
                    .ok();
            }
        });
    }
    Ok(response)
}
