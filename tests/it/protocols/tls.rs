//! TLS handshakes, and the log lines of the failed ones.
use super::{Servers, tls_client};
use crate::support::{in_time, json};
use detcd_runtime_tokio::transport::{socket::Stream, tls::go_error_message};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

/// The first record of a client that dials `name.example`.
async fn client_hello() -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = Stream::Tcp(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
    tokio::spawn(async move { tls_client().connect("name.example:1", &[], stream).await.map(drop) });
    let (mut server, _) = listener.accept().await.unwrap();
    let mut record = vec![0; 5];
    server.read_exact(&mut record).await.unwrap();
    record.resize(5 + usize::from(u16::from_be_bytes([record[3], record[4]])), 0);
    server.read_exact(&mut record[5..]).await.unwrap();
    record
}

#[tokio::test]
async fn a_connection_that_ends_between_records_is_logged_at_debug_level() {
    let servers = Servers::start(&["--log-level=debug"]);
    let hello = client_hello().await;
    for (bytes, level, name, error) in [
        (&[][..], "debug", "", "EOF"),
        (&hello, "debug", "name.example", "EOF"),
        (&hello[..2], "warn", "", "unexpected EOF"),
        (&hello[..50], "warn", "", "unexpected EOF"),
        (b"GET / HTTP/1.1\r\n\r\n", "warn", "", "tls: first record does not look like a TLS handshake"),
    ] {
        let mut stream = TcpStream::connect(&servers.secure.address).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut received = Vec::new();
        in_time(stream.read_to_end(&mut received)).await.unwrap();
        assert_eq!(received.is_empty(), bytes != hello);
        let line = json(&servers.member.wait_for_line(&format!("\"{}\"", stream.local_addr().unwrap())));
        let fields = ["msg", "level", "server-name", "error"].map(|field| line[field].as_str().unwrap());
        assert_eq!(fields, ["rejected connection on client endpoint", level, name, error]);
    }
}

#[tokio::test]
async fn alpn_is_optional_but_must_overlap() {
    let servers = Servers::start(&[]);
    for protocols in [&[][..], &["http/1.1"], &["other", "http/1.1"]] {
        let mut stream = servers.secure.connect(protocols).await;
        stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").await.unwrap();
        let mut response = String::new();
        // This fails unless the server ends with `close_notify`.
        in_time(stream.read_to_string(&mut response)).await.unwrap();
        assert!(response.starts_with("HTTP/1.0 200"), "{response}");
    }
    let stream = Stream::Tcp(TcpStream::connect(&servers.secure.address).await.unwrap());
    let error = tls_client().connect(&servers.secure.address, &["other"], stream).await.unwrap_err();
    assert_eq!(go_error_message(&error), "remote error: tls: no application protocol");
}
