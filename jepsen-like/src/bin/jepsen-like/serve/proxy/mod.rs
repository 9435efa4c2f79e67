//! The proxy before a member's client port. It reads gRPC calls, records them and lets faults happen to them. Everything
//! else, such as HTTP/1.1 and unknown methods, passes unread.

mod body;
mod call;
mod frames;
mod http1;
mod renewals;
mod stream;
mod streamed;
mod watch;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use detcd_client_lints::record::shown;
use detcd_h2_authority::{LenientAuthority, PREFACE};
use detcd_platform::LocalSocket;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderValue, Response, Uri, request};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;
use tokio::sync::Notify;

use self::body::{Body, BoxError};
use self::renewals::Renewals;
use self::streamed::Streamed;
use self::watch::Watches;
use super::faults::Fault;
use super::session::Session;
use crate::etcd::path;
use crate::processes;
use crate::run::links::listen;

const STREAM_WINDOW: u32 = 1 << 24;
/// h2 closes a connection when the overhead of unread small frames exceeds half of this window.
const CONNECTION_WINDOW: u32 = 1 << 30;
const HEADER_BYTES_MAX: u32 = 1 << 20;
/// How many times, each millisecond, the proxy looks for the rest of an incomplete preface.
const PREFACE_TRIES: u32 = 10_000;
/// Streams that a client may reset before they are read. Tests cancel many calls at once.
const RESET_STREAMS_MAX: usize = 10_000;

/// Opens a port for a member. Connections are closed until the session begins.
pub async fn open(session: Arc<Session>, member: usize, at: SocketAddr) -> std::io::Result<u16> {
    listen(at, move |stream| {
        tokio::spawn(serve(session.clone(), member, stream));
    })
    .await
}

/// A client's connection, with one of its own to the member.
pub struct Client {
    /// The number of the connection.
    pub id: usize,
    /// The number of its process, which may have other connections.
    pub owner: usize,
    pub member: usize,
    pub session: Arc<Session>,
    requests: SendRequest<Body>,
    reset: Notify,
}

async fn serve(session: Arc<Session>, member: usize, mut stream: TcpStream) {
    let Some(address) = session.members().map(|members| members.address(member).to_string()) else { return };
    let Ok(mut upstream) = TcpStream::connect(address).await else { return };
    // Without this, Nagle's algorithm would delay small messages.
    stream.set_nodelay(true).ok();
    upstream.set_nodelay(true).ok();
    let Ok(is_http2) = is_http2(&stream).await else { return };
    let process = process(&stream).await;
    let owner = session.record().client(process);
    if !is_http2 {
        return http1::pass(&mut stream, &mut upstream, |requests| session.passed_unread(owner, requests))
            .await;
    }
    // The HTTP/2 library owns the socket. A second handle lets a fault reset it.
    let Ok((stream, handle)) = duplicate(stream) else { return };
    let handshake = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_local_error_reset_streams(None)
        .handshake(TokioIo::new(upstream))
        .await;
    let Ok((requests, to_member)) = handshake else { return };
    let id = session.record().connected(owner);
    let client =
        Arc::new(Client { id, owner, member, session: session.clone(), requests, reset: Notify::new() });
    let answering = client.clone();
    let service = service_fn(move |request| Box::pin(answer(answering.clone(), request)));
    let from_client = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .auto_date_header(false)
        .max_concurrent_streams(u32::MAX)
        .max_pending_accept_reset_streams(RESET_STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_local_error_reset_streams(None)
        .serve_connection(TokioIo::new(LenientAuthority::new(stream)), service);
    let is_broken = tokio::select! {
        // A reset comes before anything that waits to be sent.
        biased;
        () = client.reset.notified() => {
            handle.set_zero_linger().ok();
            true
        }
        _ = from_client => false,
        _ = to_member => true,
    };
    // The calls of the connection notice its end only after this.
    session.record().close(id, session.now(), is_broken);
}

/// The name of the process that has made a connection. Those of other machines, containers or users count as one.
async fn process(stream: &TcpStream) -> String {
    let ends = stream.peer_addr().ok().zip(stream.local_addr().ok());
    let find =
        move || Some(processes::name(ends.and_then(|(from, to)| LocalSocket::find(from, to))?.owner()?));
    tokio::task::spawn_blocking(find).await.ok().flatten().unwrap_or_else(|| "an unknown process".to_owned())
}

/// The place in the application's code, from the metadata of a call.
fn caller(head: &request::Parts) -> Option<String> {
    head.headers.get("caller").map(|caller| shown(caller.as_bytes()))
}

/// Whether the client begins with HTTP/2's preface. The bytes stay unread.
async fn is_http2(stream: &TcpStream) -> std::io::Result<bool> {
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
        // A part of the preface stays readable, even after the client has left.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Err(std::io::ErrorKind::TimedOut.into())
}

fn duplicate(stream: TcpStream) -> std::io::Result<(TcpStream, TcpStream)> {
    let stream = stream.into_std()?;
    let handle = stream.try_clone()?;
    Ok((TcpStream::from_std(stream)?, TcpStream::from_std(handle)?))
}

async fn answer(client: Arc<Client>, request: http::Request<Incoming>) -> Result<Response<Body>, BoxError> {
    let (head, body) = request.into_parts();
    match head.uri.path() {
        path::WATCH => stream::serve(&client, Watches::new(&client, caller(&head)), head, body).await,
        path::LEASE_KEEP_ALIVE => stream::serve(&client, Renewals::new(&client), head, body).await,
        method @ (path::RANGE_STREAM | path::OBSERVE | path::SNAPSHOT) => {
            stream::serve(&client, Streamed::new(&client, method, caller(&head)), head, body).await
        }
        _ => call::serve(client, head, body).await,
    }
}

impl Client {
    /// Sends a request to the member.
    async fn forward(&self, mut head: request::Parts, body: Body) -> Result<Response<Incoming>, BoxError> {
        let mut uri = head.uri.into_parts();
        // HTTP/2 needs both; etcd reads neither.
        uri.scheme.get_or_insert(Scheme::HTTP);
        uri.authority.get_or_insert_with(|| Authority::from_static("127.0.0.1"));
        head.uri = Uri::from_parts(uri)?;
        head.extensions.clear();
        let mut requests = self.requests.clone();
        Ok(requests.send_request(http::Request::from_parts(head, body)).await?)
    }

    /// Resets the client's connection, which breaks all its calls. The caller must not answer any more.
    fn reset(&self, fault: Fault, call: Option<usize>, text: String) {
        self.session.inject(fault, call, text);
        self.reset.notify_one();
    }
}

/// The status of a gRPC call, from the headers that end it. A call without a status has failed.
fn status(headers: &HeaderMap) -> (u32, String) {
    let text =
        |name: &str| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    let code = text("grpc-status").and_then(|code| code.parse().ok());
    let message = text("grpc-message").unwrap_or_default();
    (code.unwrap_or(2), percent_decode_str(&message).decode_utf8_lossy().into_owned())
}

/// The answer to a call that has failed.
fn failed(code: u32, message: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::Empty);
    let headers = response.headers_mut();
    headers.insert("content-type", HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", HeaderValue::from(code));
    headers.insert("grpc-message", HeaderValue::from_static(message));
    response
}
