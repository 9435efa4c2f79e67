use super::*;
use bytes::Bytes;
use http_body_util::Full;
use hyper::service::service_fn;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
    task::JoinHandle,
};

const SHORT_DELAY: Duration = Duration::from_millis(20);
const LARGE_BYTES: usize = 100_000;

/// Serves `/` and `/large` after a pause, and never responds to another path.
fn serve(timeout: HeaderTimeout) -> (DuplexStream, JoinHandle<hyper::Result<()>>) {
    let (client, server) = duplex(1024);
    let service = service_fn(|request: Request<Incoming>| async move {
        sleep(SHORT_DELAY).await;
        let bytes = match request.uri().path() {
            "/" => 0,
            "/large" => LARGE_BYTES,
            _ => std::future::pending().await,
        };
        Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(vec![b'#'; bytes]))))
    });
    (client, tokio::spawn(serve_connection(server, timeout, service)))
}

async fn assert_get_succeeds(client: &mut DuplexStream) {
    client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut response = [0; 1024];
    let count = client.read(&mut response).await.unwrap();
    assert!(response[..count].starts_with(b"HTTP/1.1 200"));
}

#[tokio::test]
async fn an_idle_client_stays_and_an_unfinished_request_times_out() {
    let (mut client, server) = serve(HeaderTimeout::FromFirstByte(SHORT_DELAY));
    for _ in 0..2 {
        sleep(5 * SHORT_DELAY).await;
        assert_get_succeeds(&mut client).await;
    }
    client.write_all(b"GET / HT").await.unwrap();
    assert!(server.await.unwrap().unwrap_err().is_timeout());
}

#[tokio::test]
async fn an_idle_peer_is_disconnected() {
    let (mut client, server) = serve(HeaderTimeout::FromLastResponse(SHORT_DELAY));
    assert_get_succeeds(&mut client).await;
    assert!(server.await.unwrap().unwrap_err().is_timeout());
}

#[tokio::test]
async fn a_half_closed_client_gets_whole_responses() {
    let (mut client, server) = serve(HeaderTimeout::CLIENTS);
    client.write_all(&b"GET /large HTTP/1.1\r\n\r\n".repeat(3)).await.unwrap();
    client.shutdown().await.unwrap();
    let mut responses = String::new();
    client.read_to_string(&mut responses).await.unwrap();
    assert_eq!(responses.matches('#').count(), 3 * LARGE_BYTES);
    server.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_request_that_never_ends_is_dropped_with_its_client() {
    for method in ["POST", "GET"] {
        let (mut client, server) = serve(HeaderTimeout::CLIENTS);
        client.write_all(format!("{method} /never HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
        drop(client);
        assert!(server.await.unwrap().unwrap_err().is_incomplete_message());
    }
}

#[tokio::test]
async fn a_post_is_not_finished_for_a_client_that_has_left() {
    let (mut client, _server) = serve(HeaderTimeout::CLIENTS);
    client.write_all(b"POST / HTTP/1.1\r\n\r\n").await.unwrap();
    client.shutdown().await.unwrap();
    assert_eq!(client.read(&mut [0; 64]).await.unwrap(), 0);
}

#[tokio::test]
async fn unread_input_is_discarded_for_a_while_after_the_shutdown() {
    let (mut client, stream) = duplex(1024);
    let mut server =
        GracefulStream { stream, progress: Arc::default(), half_close_timer: None, linger_timer: None };
    client.write_all(b"unread").await.unwrap();
    let closed = tokio::spawn(async move { server.shutdown().await });
    assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    client.write_all(&[0; 2048]).await.unwrap();
    // The shutdown completes although the client never closes its side.
    closed.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_missing_close_notify_is_a_half_close() {
    /// A reader that fails as rustls does when the socket closes without `close_notify`.
    struct TruncatedTlsStream;
    impl AsyncRead for TruncatedTlsStream {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()))
        }
    }
    let mut server = GracefulStream {
        stream: TruncatedTlsStream,
        progress: Arc::default(),
        half_close_timer: None,
        linger_timer: None,
    };
    assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
}
