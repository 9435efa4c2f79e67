use super::*;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

const HOUR: Duration = Duration::from_secs(3600);

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream];
    bytes.extend(payload);
    bytes
}

fn ping() -> Vec<u8> {
    frame(PING, 0, 0, &[7; 8])
}

fn goaway(last_stream: u8) -> Vec<u8> {
    let mut payload = vec![0, 0, 0, last_stream, 0, 0, 0, 11];
    payload.extend(b"too_many_pings");
    frame(GOAWAY, 0, 0, &payload)
}

struct Connection {
    client: DuplexStream,
    server: PingLimiter<DuplexStream>,
}

impl Connection {
    async fn new(ping_interval_min: Duration) -> Connection {
        let (client, server) = duplex(4096);
        let mut connection =
            Connection { client, server: PingLimiter::new(server, Some(ping_interval_min), None) };
        assert!(connection.client_send(PREFACE).await);
        connection
    }

    /// Sends these bytes as the client; returns false if the server closed the connection.
    async fn client_send(&mut self, bytes: &[u8]) -> bool {
        self.client.write_all(bytes).await.unwrap();
        let mut received = vec![0; bytes.len()];
        match self.server.read_exact(&mut received).await {
            Ok(_) => {
                assert_eq!(received, bytes);
                true
            }
            Err(error) => {
                assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
                false
            }
        }
    }

    async fn assert_client_receives(&mut self, bytes: &[u8]) {
        let mut received = Vec::new();
        self.client.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, bytes);
    }
}

#[tokio::test]
async fn a_client_without_calls_is_disconnected_at_the_fourth_ping() {
    let mut connection = Connection::new(Duration::ZERO).await;
    for number in 0..3 {
        assert!(connection.client_send(&ping()).await, "{number}");
        assert!(connection.client_send(&frame(PING, ACK, 0, &[0; 8])).await, "an answer is no ping");
    }
    assert!(!connection.client_send(&ping()).await);
    connection.assert_client_receives(&goaway(0)).await;
    let error = connection.server.write(b"x").await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
}

#[tokio::test]
async fn a_client_with_calls_can_ping_at_the_configured_rate() {
    let mut connection = Connection::new(Duration::ZERO).await;
    assert!(connection.client_send(&frame(HEADERS, 0, 1, b"head")).await);
    for _ in 0..100 {
        assert!(connection.client_send(&ping()).await);
    }
    // End the only open call, so that the idle ping interval applies.
    connection.server.write_all(&frame(HEADERS, END_STREAM, 1, b"end")).await.unwrap();
    for _ in 0..3 {
        assert!(connection.client_send(&ping()).await, "the first one after an answer is free");
    }
    assert!(!connection.client_send(&ping()).await);

    let mut connection = Connection::new(HOUR).await;
    assert!(connection.client_send(&frame(HEADERS, 0, 3, b"head")).await);
    for _ in 0..3 {
        assert!(connection.client_send(&ping()).await);
    }
    assert!(!connection.client_send(&ping()).await);
    connection.assert_client_receives(&goaway(3)).await;
}

#[tokio::test]
async fn a_ping_after_a_response_is_permitted() {
    let mut connection = Connection::new(HOUR).await;
    assert!(connection.client_send(&frame(HEADERS, 0, 1, b"head")).await);
    for _ in 0..10 {
        for _ in 0..2 {
            assert!(connection.client_send(&ping()).await);
        }
        connection.server.write_all(&frame(DATA, 0, 1, b"data")).await.unwrap();
    }
}

#[tokio::test]
async fn goaway_waits_for_a_frame_boundary() {
    let mut connection = Connection::new(HOUR).await;
    const SETTINGS: u8 = 4;
    let settings = frame(SETTINGS, 0, 0, b"six by");
    let (half, rest) = settings.split_at(11);
    for _ in 0..3 {
        assert!(connection.client_send(&ping()).await);
    }
    connection.server.write_all(half).await.unwrap();
    assert!(connection.client_send(&ping()).await, "the end must wait for the frame's");
    connection.server.write_all(rest).await.unwrap();
    assert!(connection.server.write(b"more").await.is_err());
    connection.assert_client_receives(&[settings, goaway(0)].concat()).await;
}

#[tokio::test]
async fn frame_headers_are_found_however_the_bytes_are_split() {
    let bytes = [frame(HEADERS, 4, 5, &[9; 30]), ping(), frame(DATA, 1, 5, &[]), ping()].concat();
    for chunk_len in 1..40 {
        let (mut scan, mut found) = (FrameScanner::default(), Vec::new());
        for part in bytes.chunks(chunk_len) {
            scan.scan(part, |frame, _| found.push((frame.kind, frame.flags, frame.stream)));
        }
        assert_eq!(found, [(HEADERS, 4, 5), (PING, 0, 0), (DATA, 1, 5), (PING, 0, 0)]);
        assert!(scan.is_between_frames());
    }
}

#[tokio::test]
async fn other_protocols_are_passed_on() {
    let (client, server) = duplex(4096);
    let mut connection = Connection { client, server: PingLimiter::new(server, Some(HOUR), None) };
    assert!(connection.client_send(b"PRI HTTP/1.1\r\n").await);
    for _ in 0..10 {
        assert!(connection.client_send(&ping()).await);
    }
}

#[tokio::test]
async fn a_client_that_causes_resets_without_reading_is_throttled() {
    use futures_util::FutureExt as _;
    let mut connection = Connection::new(HOUR).await;
    assert!(connection.client_send(&frame(HEADERS, 0, 1, b"h")).await);
    let response = frame(DATA, 0, 1, &[0; 247]);
    while connection.server.write(&response).now_or_never().is_some() {}
    // Frames for an open stream are bounded by flow control, and frames for a closed stream are not.
    for stream in [1, 3] {
        for _ in 0..BACKLOG_FRAMES_MAX / 256 {
            assert!(connection.client_send(&frame(DATA, 0, stream, b"d").repeat(256)).await);
        }
    }
    let data = frame(DATA, 0, 3, b"d");
    assert!(connection.client_send(&data).await);
    connection.client.write_all(&data).await.unwrap();
    tokio::task::yield_now().await;
    assert!(connection.server.read_u8().now_or_never().is_none());
    connection.client.read_exact(&mut [0; 256]).await.unwrap();
    connection.server.write_all(&response).await.unwrap();
    connection.server.read_exact(&mut vec![0; data.len()]).await.unwrap();
}

#[tokio::test]
async fn only_empty_data_frames_are_hidden_wherever_a_read_ends() {
    let frames =
        |kind| [frame(DATA, 0, 1, &[0; 9]), frame(kind, 0, 1, &[]), frame(DATA, END_STREAM, 1, &[])].concat();
    for split_at in 1..frames(DATA).len() {
        let mut connection = Connection::new(HOUR).await;
        connection.client.write_all(&frames(DATA)).await.unwrap();
        let mut received = vec![0; frames(DATA).len()];
        let (first, second) = received.split_at_mut(split_at);
        connection.server.read_exact(first).await.unwrap();
        connection.server.read_exact(second).await.unwrap();
        // At these offsets, the first read passes the frame type on before the header is complete.
        let is_too_late = (22..27).contains(&split_at);
        assert_eq!(received, frames(if is_too_late { DATA } else { IGNORED_FRAME_TYPE }), "{split_at}");
    }
}
