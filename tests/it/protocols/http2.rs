//! HTTP/2 and gRPC on the client and proxy ports, and as a client.
use super::{Port, Servers};
use crate::support::{Signal, TempDir, alone, error_of, etcdctl, in_time, proxy};
use bytes::Bytes;
use detcd_runtime_tokio::transport::socket::Stream;
use http_body_util::Empty;
use hyper::{Response, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::convert::Infallible;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;

const RANGE_PATH: &str = "/etcdserverpb.KV/Range";
/// A request for the key `a`.
const RANGE: &[u8] = b"\0\0\0\0\x03\x0a\x01a";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let [_, a, b, c] = (payload.len() as u32).to_be_bytes();
    [&[a, b, c, kind, flags][..], &stream.to_be_bytes(), payload].concat()
}

/// The headers of a gRPC call. `changed` replaces or adds fields.
fn headers(stream: u32, changed: &[(&str, &str)]) -> Vec<u8> {
    let mut fields = vec![
        (":method", "POST"),
        (":scheme", "http"),
        (":path", RANGE_PATH),
        (":authority", "a"),
        ("content-type", "application/grpc"),
    ];
    for (name, value) in changed {
        match fields.iter_mut().find(|field| field.0 == *name) {
            Some(field) => field.1 = value,
            None => fields.push((name, value)),
        }
    }
    let text = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    let block = fields.iter().flat_map(|(name, value)| [vec![0], text(name), text(value)].concat());
    frame(HEADERS, END_HEADERS, stream, &block.collect::<Vec<_>>())
}

fn call(stream: u32, changed: &[(&str, &str)]) -> Vec<u8> {
    [headers(stream, changed), frame(DATA, END_STREAM, stream, RANGE)].concat()
}

struct Connection(Stream);

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

impl Connection {
    async fn open(port: &Port) -> Connection {
        let mut connection = Connection(port.connect(&["h2"]).await);
        let window = frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes());
        connection
            .send(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &frame(SETTINGS, 0, 0, &[])[..], &window].concat())
            .await;
        connection
    }

    async fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).await.unwrap();
        self.0.flush().await.unwrap();
    }

    async fn frame(&mut self) -> Option<Frame> {
        let mut head = [0; 9];
        in_time(self.0.read_exact(&mut head)).await.ok()?;
        let [a, b, c, kind, flags, stream @ ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        self.0.read_exact(&mut payload).await.ok()?;
        Some(Frame { kind, flags, stream: u32::from_be_bytes(stream), payload })
    }

    /// How a call ends. Only a successful call has a message.
    async fn outcome(&mut self, stream: u32) -> String {
        let mut outcome = "error";
        while let Some(frame) = self.frame().await {
            match frame.kind {
                GOAWAY => return format!("GOAWAY {}", frame.payload[7]),
                _ if frame.stream != stream => {}
                RST_STREAM => return "reset".to_string(),
                DATA if !frame.payload.is_empty() => outcome = "ok",
                HEADERS if frame.flags & END_STREAM != 0 => return outcome.to_string(),
                _ => {}
            }
        }
        "closed".to_string()
    }
}

async fn check(ports: &[Port], cases: &[(Vec<u8>, &str)]) {
    for port in ports {
        for (number, (bytes, expected)) in cases.iter().enumerate() {
            let mut connection = Connection::open(port).await;
            connection.send(bytes).await;
            assert_eq!(connection.outcome(1).await, *expected, "{}: case {number}", port.name);
        }
    }
}

#[tokio::test]
async fn unusual_frames_and_headers_are_accepted() {
    let servers = Servers::start(&[]);
    let before = |first: Vec<u8>| [first, call(1, &[])].concat();
    let cases = [
        (before(frame(0x55, 0, 0, b"unknown")), "ok"),
        (before(frame(SETTINGS, 0, 0, b"\xfe\x03\0\0\0\x01")), "ok"),
        (before(frame(PRIORITY, 0, 5, &[0; 5])), "ok"),
        (
            [headers(1, &[]), frame(DATA, END_STREAM | PADDED, 1, &[&[2], RANGE, &[0; 2]].concat())].concat(),
            "ok",
        ),
        ([headers(1, &[]), frame(DATA, 0, 1, RANGE), frame(DATA, END_STREAM, 1, &[])].concat(), "ok"),
        (call(1, &[("content-type", "application/grpc+proto")]), "ok"),
        (call(1, &[("grpc-encoding", "identity"), ("te", "trailers"), ("host", "b")]), "ok"),
        (call(1, &[("grpc-timeout", "99999999H")]), "ok"),
        (call(1, &[("grpc-encoding", "snappy")]), "error"),
        // The header of a message of 5 MiB.
        ([headers(1, &[]), frame(DATA, 0, 1, b"\0\0\x50\0\0")].concat(), "error"),
    ];
    check(&servers.grpc(), &cases).await;
}

#[tokio::test]
async fn late_frames_of_finished_streams_are_ignored() {
    let servers = Servers::start(&[]);
    for port in servers.grpc() {
        let mut connection = Connection::open(&port).await;
        // h2 remembers 50 reset streams, and by default tolerates 1,024 frames of the others.
        for first in (1..3000).step_by(1000) {
            let streams = (first..first + 1000).step_by(2);
            let calls = streams.clone().flat_map(|stream| headers(stream, &[("grpc-timeout", "invalid")]));
            connection.send(&calls.collect::<Vec<_>>()).await;
            let mut ended = 0;
            while ended < streams.clone().count() {
                let frame = connection.frame().await.unwrap();
                ended += usize::from(matches!(frame.kind, HEADERS | DATA) && frame.flags & END_STREAM != 0);
            }
            let bodies = streams.flat_map(|stream| frame(DATA, END_STREAM, stream, RANGE));
            connection.send(&bodies.collect::<Vec<_>>()).await;
        }
        connection.send(&call(3001, &[])).await;
        assert_eq!(connection.outcome(3001).await, "ok", "{}", port.name);
    }
}

#[tokio::test]
async fn pings_are_limited_unless_a_tls_port_serves_http_too() {
    let servers = Servers::start(&[]);
    let pings = [frame(PING, 0, 0, &[0; 8]).repeat(10), call(1, &[])].concat();
    check(std::slice::from_ref(&servers.secure), &[(pings, "ok")]).await;
    let pings = frame(PING, 0, 0, &[0; 8]).repeat(4);
    check(&[servers.client.clone(), servers.proxy()], &[(pings, "GOAWAY 11")]).await;
}

#[tokio::test]
async fn a_port_for_grpc_only_limits_pings_and_serves_no_http_1() {
    let folder = TempDir::new("grpc-only");
    let mut member = alone(&folder);
    let ports = [Port::free("gRPC", false), Port::free("gRPC with TLS", true)];
    member.set("listen-client-urls", &format!("{},{}", ports[0].url(), ports[1].url()));
    member.flag(&format!("--listen-client-http-urls=http://{}", member.client));
    member.flag("--auto-tls");
    member.start_healthy();
    check(&ports, &[(call(1, &[]), "ok"), (frame(PING, 0, 0, &[0; 8]).repeat(4), "GOAWAY 11")]).await;
    for port in ports {
        let mut connection = Connection(port.connect(&["h2"]).await);
        connection.send(b"GET /health HTTP/1.1\r\nHost: a\r\n\r\n").await;
        let mut received = Vec::new();
        // The end can be a reset.
        in_time(connection.0.read_to_end(&mut received)).await.ok();
        assert!(!received.starts_with(b"HTTP"), "{}", port.name);
    }
}

#[tokio::test]
async fn the_stream_limit_is_announced_and_a_stop_has_two_goaway_frames() {
    let mut servers = Servers::start(&["--max-concurrent-streams=7"]);
    let mut connection = Connection::open(&servers.client).await;
    let settings = connection.frame().await.unwrap();
    assert!(settings.payload.chunks(6).any(|setting| setting == [0, 3, 0, 0, 0, 7]));
    connection.send(&call(1, &[])).await;
    assert_eq!(connection.outcome(1).await, "ok");
    servers.member.signal(Signal::TERM).unwrap();
    let mut goaways = Vec::new();
    while let Some(received) = connection.frame().await {
        match (received.kind, received.flags) {
            (GOAWAY, _) => goaways.push(received.payload[..8].to_vec()),
            (PING, 0) => connection.send(&frame(PING, ACK, 0, &received.payload)).await,
            _ => {}
        }
    }
    assert_eq!(goaways, [b"\x7f\xff\xff\xff\0\0\0\0", b"\0\0\0\x01\0\0\0\0"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_error_message_reaches_etcdctl_also_through_a_proxy() {
    let message = "x".repeat(100_000);
    let folder = TempDir::new("long-error");
    let mock = alone(&folder);
    let listener = TcpListener::bind(&mock.client).await.unwrap();
    let response = Response::builder().header("content-type", "application/grpc").header("grpc-status", "3");
    let response = response.header("grpc-message", &message).body(Empty::<Bytes>::new()).unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let response = response.clone();
            let service = service_fn(move |_| std::future::ready(Ok::<_, Infallible>(response.clone())));
            let server = http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
        }
    });
    let mut proxy = proxy(&folder, "grpc-proxy", std::slice::from_ref(&mock), &[]);
    proxy.flag(&format!("--advertise-client-url={}", proxy.client));
    proxy.start();
    for address in [&mock.client, &proxy.client] {
        let (_, error) =
            error_of(etcdctl(address, &["--command-timeout=60s", "--dial-timeout=60s", "get", "a"]));
        assert!(error.ends_with(&message), "{error:.200}");
    }
}

#[tokio::test]
async fn unlike_etcd_malformed_http_2_is_rejected() {
    let servers = Servers::start(&[]);
    let cases = [
        (call(1, &[("te", "gzip")]), "reset"),
        (call(1, &[("keep-alive", "1")]), "reset"),
        (call(1, &[(":authority", "")]), "reset"),
        (call(1, &[("Upper", "a")]), "GOAWAY 1"),
        (frame(RST_STREAM, 0, 9, &[0; 4]), "GOAWAY 1"),
    ];
    check(&servers.grpc(), &cases).await;
}

#[tokio::test]
async fn unlike_etcd_the_settings_are_the_same_on_all_ports() {
    const INITIAL_WINDOW_SIZE: [u8; 6] = [0, 4, 0, 0x10, 0, 0];
    const MAX_FRAME_SIZE: [u8; 6] = [0, 5, 0, 0, 0x40, 0];
    let servers = Servers::start(&[]);
    for port in servers.grpc() {
        let settings = Connection::open(&port).await.frame().await.unwrap().payload;
        for expected in [INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE] {
            assert!(settings.chunks(6).any(|setting| setting == expected), "{}: {settings:?}", port.name);
        }
    }
}

#[tokio::test]
async fn unlike_etcd_the_servers_pings_find_a_silent_client_with_tls_too() {
    let servers = Servers::start(&["--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=200ms"]);
    for mut connection in [Connection::open(&servers.client).await, Connection::open(&servers.secure).await] {
        let mut is_pinged = false;
        while let Some(frame) = connection.frame().await {
            is_pinged |= (frame.kind, frame.flags) == (PING, 0);
        }
        assert!(is_pinged);
    }
}
