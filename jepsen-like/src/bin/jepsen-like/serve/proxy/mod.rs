//! The proxy in front of a member's client port. It decodes gRPC and JSON gateway calls, records them and injects
//! faults. Everything else, such as WebSocket and unknown methods, is forwarded unread.

mod body;
mod call;
mod frames;
mod gateway;
mod http1;
mod http2;
mod json;
mod renewals;
mod stream;
mod streamed;
#[cfg(test)]
mod tests;
mod watch;

use std::net::SocketAddr;
use std::sync::Arc;

use detcd_client_lints::record::shown;
use detcd_platform::LocalSocket;
use futures_util::future::BoxFuture;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, Response, Uri, Version, request};
use hyper::body::Incoming;
use hyper::client::conn;
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;
use tokio::sync::{Mutex, Notify};

use self::body::{Body, BoxError};
use self::frames::Format;
use self::renewals::Renewals;
use self::streamed::Streamed;
use self::watch::Watches;
use super::faults::Fault;
use super::session::Session;
use super::stalls;
use crate::etcd::path;
use crate::processes;
use crate::run::links::listen;

const HEADER_BYTES_MAX: u32 = 1 << 20;

/// Opens a port for a member. Connections are closed until the session begins.
pub async fn open(session: Arc<Session>, member: usize, at: SocketAddr) -> std::io::Result<u16> {
    listen(at, move |stream| {
        tokio::spawn(serve(session.clone(), member, stream));
    })
    .await
}

/// A client's connection, paired with a dedicated upstream connection to the member.
pub struct Client {
    /// The number of the connection.
    pub id: usize,
    /// The number of the client process, which may have several connections.
    pub owner: usize,
    pub member: usize,
    pub session: Arc<Session>,
    requests: Requests,
    reset: Notify,
}

/// The connection to the member, which has the client's version of HTTP.
enum Requests {
    Http1(Mutex<conn::http1::SendRequest<Body>>),
    Http2(conn::http2::SendRequest<Body>),
}

/// Completes when the member has broken the connection.
type MemberGone = BoxFuture<'static, ()>;

async fn serve(session: Arc<Session>, member: usize, stream: TcpStream) {
    let Some(address) = session.members().map(|members| members.address(member).to_string()) else { return };
    let Ok(upstream) = TcpStream::connect(address).await else { return };
    // Without this, Nagle's algorithm would delay small messages.
    stream.set_nodelay(true).ok();
    upstream.set_nodelay(true).ok();
    let Ok(is_http2) = http2::has_preface(&stream).await else { return };
    let owner = identify(&session, &stream).await;
    // The HTTP library owns the socket. A second handle lets a fault reset it.
    let Ok((stream, handle)) = duplicate(stream) else { return };
    let handshake = if is_http2 { http2::connect(upstream).await } else { http1::connect(upstream).await };
    let Ok((requests, to_member)) = handshake else { return };
    let id = session.record().connected(owner);
    let client =
        Arc::new(Client { id, owner, member, session: session.clone(), requests, reset: Notify::new() });
    let from_client = async {
        if is_http2 {
            http2::serve(client.clone(), stream).await;
            false
        } else {
            http1::serve(client.clone(), stream).await
        }
    };
    let is_broken = tokio::select! {
        // A reset takes priority over pending output.
        biased;
        () = client.reset.notified() => {
            handle.set_zero_linger().ok();
            true
        }
        is_broken = from_client => is_broken,
        () = to_member => true,
    };
    // Record the close before the connection's calls notice it.
    session.record().close(id, session.now(), is_broken);
}

/// Returns the client that has made a connection. Processes of other machines, containers or users count as one client.
async fn identify(session: &Arc<Session>, stream: &TcpStream) -> usize {
    let ends = stream.peer_addr().ok().zip(stream.local_addr().ok());
    let find = move || {
        let process = ends.and_then(|(from, to)| LocalSocket::find(from, to))?.owner()?;
        Some((process, processes::name(process)))
    };
    let (process, name) = tokio::task::spawn_blocking(find).await.ok().flatten().unzip();
    let mut record = session.record();
    let known = record.clients.len();
    let client = record.client(name.unwrap_or_else(|| "an unknown process".to_owned()));
    if client == known {
        tokio::spawn(stalls::observe(session.clone(), client, process));
    }
    client
}

/// The application's call site, from the `caller` metadata.
fn caller(head: &request::Parts) -> Option<String> {
    head.headers
        .get("caller")
        .or(head.headers.get("grpc-metadata-caller"))
        .map(|caller| shown(caller.as_bytes()))
}

fn duplicate(stream: TcpStream) -> std::io::Result<(TcpStream, TcpStream)> {
    let stream = stream.into_std()?;
    let handle = stream.try_clone()?;
    Ok((TcpStream::from_std(stream)?, TcpStream::from_std(handle)?))
}

async fn answer(client: Arc<Client>, request: http::Request<Incoming>) -> Result<Response<Body>, BoxError> {
    let (head, body) = request.into_parts();
    let is_grpc = head.version == Version::HTTP_2
        && head
            .headers
            .get("content-type")
            .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    let (method, format) =
        match gateway::method(&head).and_then(|method| Some((method, json::descriptor(method)?))) {
            Some((method, descriptor)) => (method.to_owned(), Format::Json(descriptor)),
            None if is_grpc => (head.uri.path().to_owned(), Format::Grpc),
            None => return gateway::pass_unread(&client, head, Body::Unread(body)).await,
        };
    match method.as_str() {
        path::WATCH => {
            let watches = Watches::new(&client, format.clone(), caller(&head));
            stream::serve(&client, watches, format, head, body).await
        }
        path::LEASE_KEEP_ALIVE => stream::serve(&client, Renewals::new(&client), format, head, body).await,
        path::RANGE_STREAM | path::OBSERVE | path::SNAPSHOT => {
            stream::serve(&client, Streamed::new(&client, &method, caller(&head)), format, head, body).await
        }
        _ => call::serve(client, &method, format, head, body).await,
    }
}

impl Client {
    async fn forward(&self, mut head: request::Parts, body: Body) -> Result<Response<Incoming>, BoxError> {
        let mut requests = match &self.requests {
            Requests::Http1(requests) => {
                let mut requests = requests.lock().await;
                requests.ready().await?;
                return Ok(requests.send_request(http::Request::from_parts(head, body)).await?);
            }
            Requests::Http2(requests) => requests.clone(),
        };
        let mut uri = head.uri.into_parts();
        // HTTP/2 requires a scheme and an authority; etcd ignores both.
        uri.scheme.get_or_insert(Scheme::HTTP);
        uri.authority.get_or_insert_with(|| Authority::from_static("127.0.0.1"));
        head.uri = Uri::from_parts(uri)?;
        head.extensions.clear();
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
