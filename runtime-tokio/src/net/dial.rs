//! The streams that this member dials. They carry the peer's messages to this member.
use super::{
    client::{Connection, ConnectionError},
    frame::{Decoder, Stream},
    headers::{CLUSTER_ID, RAFT_TO, SERVER_VERSION, hex},
    local::Local,
    peer::Peer,
};
use bytes::Bytes;
use detcd_driver::Arrival;
use detcd_proto::raftpb::MessageType;
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// Wait before the next dial, as in etcd.
const RETRY: Duration = Duration::from_millis(100);

/// Keeps one stream to the peer connected, forever.
pub async fn keep_stream(local: Arc<Local>, peer: Arc<Peer>, stream: Stream) {
    // Logs an error once, not ten times a second while the peer is down.
    let mut logged = String::new();
    loop {
        if let Some(url) = peer.url() {
            match read_stream(&local, &peer, stream, &url).await {
                Ok(()) => logged.clear(),
                Err(why) => {
                    peer.try_another_url(&url);
                    if logged != why {
                        tracing::warn!(
                            "stream-reader-type" = stream.path(),
                            "remote-peer-id" = %peer.id,
                            url,
                            error = why,
                            "lost TCP streaming connection with remote peer"
                        );
                        logged = why;
                    }
                }
            }
        }
        sleep(RETRY).await;
    }
}

/// Counts the stream as open until dropped.
struct OpenStream<'a>(&'a Local, &'a Peer);

impl Drop for OpenStream<'_> {
    fn drop(&mut self) {
        self.1.meters.received_failures.add(1);
        self.1.stream_closed(self.0);
    }
}

/// Dials and reads until the stream ends. Returns an error if the peer rejected it or it broke.
async fn read_stream(local: &Local, peer: &Peer, stream: Stream, url: &str) -> Result<(), String> {
    let us = &local.identity;
    let text = |error: ConnectionError| error.to_string();
    let silence_max = local.dialer.read_timeout;
    let mut connection = Connection::open(url, &local.dialer).await.map_err(text)?;
    let path = format!("{}/{}", stream.path(), us.member);
    let to = [(RAFT_TO, hex(peer.id.0))];
    let answer =
        connection.request(us, Method::GET, &path, &to, Bytes::new(), silence_max).await.map_err(text)?;
    match answer.status() {
        StatusCode::OK => {}
        StatusCode::GONE => {
            local.report(Arrival::Expelled(peer.id));
            return Err("this member was removed from the cluster".to_string());
        }
        StatusCode::NOT_FOUND => return Err("the peer does not know this member".to_string()),
        other => {
            let header =
                |name| answer.headers().get(name).and_then(|v| v.to_str().ok()).unwrap_or("?").to_string();
            let (version, cluster) = (header(SERVER_VERSION), header(CLUSTER_ID));
            return Err(format!("answered {other}; its version is {version}, its cluster {cluster}"));
        }
    }
    peer.stream_opened(local);
    let _open = OpenStream(local, peer);
    tracing::info!(
        "stream-reader-type" = stream.path(),
        "local-member-id" = %us.member,
        "remote-peer-id" = %peer.id,
        url,
        "established TCP streaming connection with remote peer"
    );
    let mut body = answer.into_body();
    let mut decoder = Decoder::new(stream, peer.id, us.member);
    loop {
        let frame = match timeout(silence_max, body.frame()).await {
            Err(_) => return Err("silent for too long".to_string()),
            Ok(None) => return Err("closed by the peer".to_string()),
            Ok(Some(frame)) => frame.map_err(|error| error.to_string())?,
        };
        let Some(data) = frame.data_ref() else { continue };
        peer.meters.received_bytes.add(data.len() as u64);
        decoder.feed(data);
        while let Some(message) = decoder.next().map_err(|error| error.to_string())? {
            if message.to == us.member.0 {
                peer.meters.received_appends.add(u64::from(message.r#type() == MessageType::MsgApp));
                // A full queue blocks this stream, which fills the peer's queue, which then drops messages.
                local.deliver(Arrival::Message(Box::new(message))).await;
            }
        }
    }
}
