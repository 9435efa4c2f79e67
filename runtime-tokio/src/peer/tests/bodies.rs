use crate::peer::{
    Dialer, Identity, Net, Threads, serve, startup_gate,
    tests::{CLUSTER, MockHandler, listen},
};
use crate::{process::stop::stop, transport::tls::Security};
use detcd_core::MemberId;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    runtime::Handle,
    time::timeout,
};

#[tokio::test]
async fn a_stalled_body_fails_after_the_read_timeout() {
    let (listener, threads) = (listen().await, Threads::single(Handle::current()));
    let address = listener.local_addr().unwrap();
    let identity = Identity { member: MemberId(1), cluster: CLUSTER, peer_urls: Vec::new() };
    let line = |(name, value): (&_, &http::HeaderValue)| format!("{name}: {}\r\n", value.to_str().unwrap());
    let headers: String = identity.headers().iter().map(line).collect();
    let dialer = Dialer { read_timeout: Duration::from_millis(20), ..Dialer::from(Duration::from_secs(2)) };
    let ((opener, gate), (_stop, stopping)) = (startup_gate(), stop());
    opener.open(Net::new(identity, dialer, threads.clone()), MockHandler(Vec::new()));
    tokio::spawn(serve(listener, Security::Plain, gate, threads, stopping));
    for request in ["POST /raft", "POST /raft/snapshot", "POST /leases", "GET /members/hashkv"] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let partial_request = format!("{request} HTTP/1.1\r\nHost: x\r\n{headers}Content-Length: 9\r\n\r\n1");
        stream.write_all(partial_request.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        timeout(Duration::from_secs(20), stream.read_exact(&mut status)).await.unwrap().unwrap();
        assert_eq!(&status, b"HTTP/1.1 400", "{request}");
    }
}
