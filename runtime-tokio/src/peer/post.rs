//! `POST /raft`: one message to a peer that has no stream from this member.
use super::{call::PROTOBUF_HEADERS, client::Connection, dial::failure, links::Net, wire::CHUNK_BYTES};
use bytes::Bytes;
use detcd_driver::transport::{ConnectionId, Failure};
use http::{Method, StatusCode, response::Parts};
use http_body_util::{BodyExt as _, Limited};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::timeout;

/// etcd's error for a message from a removed member.
pub const REMOVED_SENDER_ERROR: &str = "cannot process message from removed member";
/// Maximum size of a response in bytes.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// Idle `POST /raft` connections to one peer, with their URLs. Their number is bounded by the peak of posts in flight.
#[derive(Default)]
pub struct IdleConnections(Mutex<Vec<(Connection, String)>>);

impl IdleConnections {
    fn lock(&self) -> MutexGuard<'_, Vec<(Connection, String)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn take(&self, url: &str) -> Option<Connection> {
        let (mut connection, idle_url) = self.lock().pop()?;
        (idle_url == url && connection.is_usable().await).then_some(connection)
    }
}

pub async fn post(net: Net, id: ConnectionId, url: String, body: Bytes, idle: Arc<IdleConnections>) {
    match request(&net, id, &url, body, &idle).await {
        Ok(connection) => {
            idle.lock().push((connection, url));
            net.transport().on_posted(id);
        }
        Err(failure) => net.transport().on_failed(id, &failure),
    }
}

async fn request(
    net: &Net,
    id: ConnectionId,
    url: &str,
    body: Bytes,
    idle: &IdleConnections,
) -> Result<Connection, Failure> {
    let mut connection = match idle.take(url).await {
        Some(connection) => connection,
        None => net.connect(url).await.map_err(failure)?,
    };
    let post_timeout = post_timeout(net.read_timeout(), body.len());
    let response = connection
        .request(net.identity(), Method::POST, "/raft", &PROTOBUF_HEADERS, body, post_timeout)
        .await
        .map_err(failure)?;
    // The connection is reusable once the response is read.
    let (Parts { status, headers, .. }, body) = response.into_parts();
    let text = read_text(net, body).await?;
    if status == StatusCode::NO_CONTENT {
        return Ok(connection);
    }
    let error = &text[..];
    net.identity().log_refused_post(id.peer, status.as_str(), &headers, error);
    Err(if status == StatusCode::FORBIDDEN && error.contains(REMOVED_SENDER_ERROR) {
        Failure::Removed
    } else {
        failure(error)
    })
}

pub async fn read_text(net: &Net, body: hyper::body::Incoming) -> Result<String, Failure> {
    let text = timeout(net.read_timeout(), Limited::new(body, RESPONSE_BYTES_MAX).collect()).await;
    Ok(String::from_utf8_lossy(&text.map_err(failure)?.map_err(failure)?.to_bytes()).trim_end().to_owned())
}

/// Allows one `timeout` per chunk, so that a large message on a slow link gets as much time as it would on a stream.
fn post_timeout(timeout: Duration, bytes: usize) -> Duration {
    timeout.saturating_mul(u32::try_from(1 + bytes / CHUNK_BYTES).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_grows_with_the_message() {
        let seconds = |bytes| post_timeout(Duration::from_secs(5), bytes).as_secs();
        assert_eq!([seconds(100), seconds(1 << 20)], [5, 85]);
    }
}
