//! `POST /raft`: one message to a peer that has no stream from this member.
use super::{call::PROTOBUF, client::Connection, dial::failure, links::Net, wire::CHUNK_BYTES};
use crate::warn_throttled;
use bytes::Bytes;
use detcd_driver::transport::{ConnectionId, Failure};
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::timeout;

/// etcd's error for a message from a removed member.
pub const FROM_REMOVED: &str = "cannot process message from removed member";
/// Maximum size of a response in bytes.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// Idle `POST /raft` connections to one peer, with their URLs. Their number is bounded by the peak of posts in flight.
#[derive(Default)]
pub struct KeptConnections(Mutex<Vec<(Connection, String)>>);

impl KeptConnections {
    fn lock(&self) -> MutexGuard<'_, Vec<(Connection, String)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn take(&self, url: &str) -> Option<Connection> {
        let (mut connection, kept_url) = self.lock().pop()?;
        (kept_url == url && connection.is_usable().await).then_some(connection)
    }
}

pub async fn post(net: Net, id: ConnectionId, url: String, body: Bytes, kept: Arc<KeptConnections>) {
    match request(&net, id, &url, body, &kept).await {
        Ok(connection) => {
            kept.lock().push((connection, url));
            net.transport().posted(id);
        }
        Err(failure) => net.transport().failed(id, &failure),
    }
}

async fn request(
    net: &Net,
    id: ConnectionId,
    url: &str,
    body: Bytes,
    kept: &KeptConnections,
) -> Result<Connection, Failure> {
    let mut connection = match kept.take(url).await {
        Some(connection) => connection,
        None => net.connect(url).await.map_err(failure)?,
    };
    let wait_max = wait_max(net.read_timeout(), body.len());
    let response = connection
        .request(net.identity(), Method::POST, "/raft", &PROTOBUF, body, wait_max)
        .await
        .map_err(failure)?;
    let status = response.status();
    // The connection is reusable once the response is read.
    let text = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect();
    let text = timeout(net.read_timeout(), text).await.map_err(failure)?.map_err(failure)?.to_bytes();
    if status == StatusCode::NO_CONTENT {
        return Ok(connection);
    }
    let text = String::from_utf8_lossy(&text);
    let error = text.trim_end();
    warn_throttled!("remote-peer-id" = %id.peer, status = status.as_str(), error, "the peer rejected a message");
    Err(if status == StatusCode::FORBIDDEN && error.contains(FROM_REMOVED) {
        Failure::Removed
    } else {
        failure(error)
    })
}

/// Allows one `timeout` per chunk, so that a large message on a slow link gets as much time as it would on a stream.
fn wait_max(timeout: Duration, bytes: usize) -> Duration {
    timeout.saturating_mul(u32::try_from(1 + bytes / CHUNK_BYTES).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_grows_with_the_message() {
        let seconds = |bytes| wait_max(Duration::from_secs(5), bytes).as_secs();
        assert_eq!([seconds(100), seconds(1 << 20)], [5, 85]);
    }
}
