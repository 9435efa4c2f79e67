//! JSON gateway clients behind the proxy, with a member that gives fixed responses.

use std::sync::Arc;

use detcd_client_lints::record::{Delivered, WatchEnd};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::body::{Body, BoxError};
use crate::etcd::{Address, path};
use crate::run::links::{ANY_PORT, listen};
use crate::serve::faults::{Action, Fault, Faults};
use crate::serve::members::Members;
use crate::serve::session::Session;

const KEY: &str = r#"{"key":"YQ=="}"#;
const WATCH: &str = "{\"create_request\":{\"key\":\"YQ==\"}}\n";
const WRITTEN: &str = r#"{"header": {"revision": "2"}, "future": 1}"#;
const CREATED: &str = "{\"result\":{\"header\":{\"revision\":\"1\"},\"created\":true}}\n";
const EVENT: &str = "{\"result\":{\"events\":[{\"kv\":{\"key\":\"YQ==\",\"mod_revision\":\"2\"}}]}}\n";
const NO_LEADER: &str = r#"{"error":{"code":14,"message":"etcdserver: no leader"}}"#;

async fn member(mut request: Request<Incoming>) -> Result<Response<Body>, BoxError> {
    if request.headers().contains_key("upgrade") {
        tokio::spawn(async move {
            let socket = TokioIo::new(hyper::upgrade::on(request).await.unwrap());
            let (mut from, mut to) = tokio::io::split(socket);
            tokio::io::copy(&mut from, &mut to).await.ok();
        });
        return Ok(Response::builder().status(101).body(Body::Empty)?);
    }
    let is_valid = request.body_mut().collect().await?.to_bytes() != "{";
    let (status, body) = match request.uri().path() {
        _ if !request.headers().contains_key("authorization") => (401, String::new()),
        _ if !is_valid => (400, String::new()),
        "/v3/kv/put" | "/v3beta/kv/put" | "/v3/kv/p%75t" => (200, WRITTEN.to_owned()),
        "/v3/kv/lease/revoke" => (404, r#"{"code":5,"message":"no such lease"}"#.to_owned()),
        "/v3/watch" => (200, [CREATED, &EVENT.repeat(8), NO_LEADER].concat()),
        "/v3/lease/keepalive" => (200, "{\"result\":{\"ID\":\"7\",\"TTL\":\"5\"}}\n".to_owned()),
        "/v2/keys/a" | "/v3/future" | "/health" | "/v3/cluster/member/list" => (200, "{}".to_owned()),
        _ => (404, String::new()),
    };
    Ok(Response::builder().status(status).body(Body::of(vec![Frame::data(body.into())]))?)
}

async fn proxied(faults: &[Fault]) -> (u16, Arc<Session>) {
    let serve = |socket| {
        let server = hyper::server::conn::http1::Builder::new();
        tokio::spawn(server.serve_connection(TokioIo::new(socket), service_fn(member)).with_upgrades());
    };
    let member = listen(ANY_PORT, serve).await.unwrap();
    let session = Session::new(Faults::new(7, faults.to_vec()));
    session.begin(Members::at(vec![Address::new(format!("127.0.0.1:{member}"), None)]));
    (super::open(session.clone(), 0, ANY_PORT).await.unwrap(), session)
}

/// The raw response on a new connection, or `None` after a reset.
async fn post(port: u16, path: &str, body: &str) -> Option<String> {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let headers = "Connection: close\r\nAuthorization: token\r\nCaller: app.py:3";
    let request =
        format!("POST {path} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).await.ok().map(|_| response)
}

#[tokio::test]
async fn calls_are_recorded_and_keep_the_bytes_of_the_member() {
    let (port, session) = proxied(&[]).await;
    for path in ["/v3/kv/put", "/v3beta/kv/put", "/v3/kv/p%75t"] {
        assert!(post(port, path, KEY).await.unwrap().contains(WRITTEN));
    }
    assert!(post(port, "/v3/kv/lease/revoke", "").await.unwrap().starts_with("HTTP/1.1 404"));
    let record = session.record();
    assert!(record.calls[..3].iter().all(|call| call.applied().unwrap().1.revision == 2));
    assert_eq!(record.calls[0].caller.as_deref(), Some("app.py:3"));
    assert_eq!(record.calls[3].told.clone().unwrap().1, Delivered::Error("no such lease".to_owned()));
    assert_eq!((record.clients.len(), session.unread()), (1, 0));
    assert!(record.clients[0].name.contains("(pid "));
}

#[tokio::test]
async fn calls_meet_the_faults_of_their_grpc_methods() {
    let kinds = [Fault::LostAnswer, Fault::Busy, Fault::Reset];
    let (port, session) = proxied(&kinds).await;
    let mut grpc = Faults::new(7, kinds.to_vec());
    for call in 0..100 {
        let response = post(port, "/v3/kv/put", KEY).await.unwrap_or_else(|| "reset".to_owned());
        let call = session.record().calls[call].clone();
        let (status, body, is_applied) = match grpc.for_call(0, path::PUT, &call.request) {
            None => ("200 OK", WRITTEN, true),
            Some(Action::Refuse) => {
                ("429 Too", r#"{"code":8,"message":"etcdserver: too many requests"}"#, false)
            }
            Some(Action::LoseAnswer { resets: false }) => {
                ("503 Service", r#"{"code":14,"message":"etcdserver: request timed out"}"#, true)
            }
            Some(action) => ("reset", "", !matches!(action, Action::Reset)),
        };
        assert!(response.contains(status) && response.contains(body), "{status}: {response}");
        assert_eq!(call.applied().is_some(), is_applied);
    }
    assert!(!grpc.drawn.is_empty());
}

#[tokio::test]
async fn a_watch_outlives_its_request_and_has_a_chunk_for_each_message() {
    let (port, session) = proxied(&[]).await;
    let response = post(port, "/v3/watch", WATCH).await.unwrap();
    let chunk = |message: &str| format!("{:X}\r\n{message}\r\n", message.len());
    let chunks = [chunk(CREATED), chunk(EVENT).repeat(8), chunk(NO_LEADER), chunk("")];
    assert!(response.ends_with(&chunks.concat()), "{response}");
    let watch = session.record().watches[0].clone();
    assert_eq!((watch.created, watch.received), (Some(1), 2));
    assert_eq!(watch.end.unwrap().1, WatchEnd::Broken("etcdserver: no leader".to_owned()));
}

#[tokio::test]
async fn streams_are_recorded_as_broken_by_resets() {
    let (port, session) = proxied(&[Fault::Reset]).await;
    for (path, body) in [("/v3/watch", WATCH), ("/v3/lease/keepalive", r#"{"ID":7}"#)] {
        let mut tries = 0..1_000;
        while post(port, path, body).await.is_some() {
            assert!(tries.next().is_some(), "{path} met no reset");
        }
    }
    let record = session.record();
    let end = record.watches.last().unwrap().end.clone().unwrap().1;
    assert_eq!(end, WatchEnd::Broken("connection reset".to_owned()));
    assert_eq!(record.renewals[0].told.unwrap().1, 5);
    let is_closed =
        [record.streams.first(), record.streams.last()].map(|stream| stream.unwrap().end.unwrap().1);
    assert_eq!(is_closed, [true, false]);
}

#[tokio::test]
async fn only_traffic_that_the_rules_miss_is_counted() {
    let (port, session) = proxied(&[]).await;
    for (path, body, total) in [
        ("/health", "", 0),
        ("/v3/cluster/member/list", "", 0),
        ("/v3alpha/kv/put", KEY, 0),
        ("/v3/kv/put", "{", 0),
        ("/v3/kv/put", r#"{"key":[97]}"#, 1),
        ("/v3/future", "", 2),
        ("/v2/keys/a", "", 3),
    ] {
        post(port, path, body).await.unwrap();
        assert_eq!(session.unread(), total, "{path} {body}");
    }
    assert!(session.record().calls.is_empty());
}

#[tokio::test]
async fn a_websocket_passes_and_is_counted() {
    let (port, session) = proxied(&[]).await;
    let mut socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    socket
        .write_all(b"GET /v3/watch HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
        .await
        .unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(socket.read_u8().await.unwrap());
    }
    socket.write_u8(7).await.unwrap();
    assert_eq!((socket.read_u8().await.unwrap(), session.unread()), (7, 1));
}
