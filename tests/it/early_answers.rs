//! Answers to requests whose body the server does not want: the client gets them while it still sends.
use crate::support::{Member, TempDir, alone, proxy};
use detcd_runtime_tokio::transport::{
    socket::Stream,
    tls::{Client, ClientFiles},
};
use http_body_util::BodyExt as _;
use hyper::{
    Request,
    body::{Body, Bytes, Frame},
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::{net::TcpStream, sync::mpsc};

/// More than the flow-control window of a stream, so that the server must read.
const CHUNKS: usize = 48;
const CHUNK: Bytes = Bytes::from_static(&[b' '; 64 * 1024]);

struct Chunks(mpsc::Receiver<Bytes>);

impl Body for Chunks {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }
}

async fn connect(server: &Member, protocol: &str) -> TokioIo<Stream> {
    let stream = Stream::Tcp(TcpStream::connect(&server.client).await.unwrap());
    let client = Client::open(&ClientFiles { skip_verify: true, ..ClientFiles::default() }).unwrap();
    TokioIo::new(client.connect(&server.client, &[protocol], stream).await.unwrap())
}

/// Sends the body after the answer. Returns the status.
async fn ask<F>(server: &Member, method: &str, path: &str, send: impl FnOnce(Request<Chunks>) -> F) -> u16
where
    F: Future<Output = hyper::Result<hyper::Response<hyper::body::Incoming>>>,
{
    let (chunks, body) = mpsc::channel(1);
    let request = Request::builder().method(method).uri(format!("https://{}{path}", server.client));
    let request = request.header("host", &server.client).body(Chunks(body)).unwrap();
    let response = send(request).await.unwrap();
    let status = response.status().as_u16();
    response.into_body().collect().await.unwrap();
    for number in 0..CHUNKS {
        assert!(chunks.send(CHUNK).await.is_ok(), "{path}: the server refuses chunk {number}");
    }
    status
}

async fn ask_all(server: &Member, cases: &[(&str, &str, u16)]) {
    let (mut new, connection) =
        http2::handshake(TokioExecutor::new(), connect(server, "h2").await).await.unwrap();
    tokio::spawn(connection);
    let (mut old, connection) = http1::handshake(connect(server, "http/1.1").await).await.unwrap();
    tokio::spawn(connection);
    for (method, path, status) in cases {
        assert_eq!(ask(server, method, path, |request| new.send_request(request)).await, *status, "{path}");
        old.ready().await.unwrap();
        assert_eq!(ask(server, method, path, |request| old.send_request(request)).await, *status, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_before_the_end_of_the_request_reaches_its_client() {
    let folder = TempDir::new("early-answers");
    let mut member = alone(&folder);
    let plain = member.client.clone();
    let secure = format!("127.0.0.1:{}", crate::support::free_port());
    member.set("listen-client-urls", &format!("http://{plain},https://{secure}"));
    member.flag("--auto-tls");
    member.flag("--enable-v2");
    member.start_healthy();
    let mut proxy = proxy(&folder, "grpc-proxy", std::slice::from_ref(&member), &["--auto-tls"]);
    proxy.flag(&format!("--data-dir={}", folder.path().join("proxy").display()));
    proxy.start();

    member.client = secure;
    ask_all(
        &member,
        &[
            ("POST", "/v3/kv/nothing", 404),
            ("PUT", "/v3/kv/put", 501),
            ("POST", "/version", 405),
            ("POST", "/nothing", 404),
            ("POST", "/v2/machines", 405),
        ],
    )
    .await;
    member.client = plain;
    while TcpStream::connect(&proxy.client).await.is_err() {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    ask_all(&proxy, &[("POST", "/health", 405), ("POST", "/nothing", 404)]).await;
}
