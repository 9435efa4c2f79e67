//! Connections with HTTP/2.

use std::sync::Arc;
use std::time::Duration;

use detcd_h2_authority::{LenientAuthority, PREFACE};
use futures_util::FutureExt as _;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

use super::{Client, HEADER_BYTES_MAX, MemberGone, Requests, answer};

const STREAM_WINDOW: u32 = 1 << 24;
/// h2 closes a connection when the overhead of unread small frames exceeds half of this window.
const CONNECTION_WINDOW: u32 = 1 << 30;
/// The maximum number of polls, 1 ms apart, for the rest of an incomplete preface.
const PREFACE_TRIES: u32 = 10_000;
/// The number of streams that a client may reset before they are read. Tests cancel many calls together.
const RESET_STREAMS_MAX: usize = 10_000;

pub async fn connect(member: TcpStream) -> hyper::Result<(Requests, MemberGone)> {
    let (requests, connection) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_local_error_reset_streams(None)
        .handshake(TokioIo::new(member))
        .await?;
    Ok((Requests::Http2(requests), connection.map(drop).boxed()))
}

pub async fn serve(client: Arc<Client>, stream: TcpStream) {
    let service = service_fn(move |request| Box::pin(answer(client.clone(), request)));
    hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .auto_date_header(false)
        .max_concurrent_streams(u32::MAX)
        .max_pending_accept_reset_streams(RESET_STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_local_error_reset_streams(None)
        .serve_connection(TokioIo::new(LenientAuthority::new(stream)), service)
        .await
        .ok();
}

/// Whether the client begins with HTTP/2's preface. The bytes stay unread.
pub async fn has_preface(stream: &TcpStream) -> std::io::Result<bool> {
    let mut start = [0; 4];
    for _ in 0..PREFACE_TRIES {
        let seen = stream.peek(&mut start).await?;
        if seen == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        if start[..seen] != PREFACE[..seen] {
            return Ok(false);
        }
        if seen == start.len() {
            return Ok(true);
        }
        // Sleep to avoid spinning: a partial preface stays readable, even after the client has disconnected.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Err(std::io::ErrorKind::TimedOut.into())
}
