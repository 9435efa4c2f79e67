//! Sends snapshots; [`super::snapshot_receive`] describes the request.
use super::{
    client::{AbortOnDrop, ConnectionError},
    links::Net,
};
use bytes::{Bytes, BytesMut};
use detcd_core::{MemberId, checkpoint::ImagePrefix};
use detcd_driver::{
    StreamFailed,
    observe::meters::LinkMeters,
    runtime::pipe::{BrokenPipe, PipeReader},
};
use detcd_proto::{Message as _, raftpb};
use http::{HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::{
    body::{Body, Frame},
    client::conn::http1,
};
use hyper_util::rt::TokioIo;
use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tokio::time::timeout;

pub const PATH: &str = "/raft/snapshot";
/// The path that resumes a snapshot transfer. It is followed by `/<byte>-<digest>`: the length and digest of the prefix
/// to skip.
pub const RESUME_PATH: &str = "/raft/snapshot/from";
/// Maximum size of an error response in bytes.
const ERROR_BYTES_MAX: usize = 64 * 1024;

/// The body of a snapshot request: the length-prefixed MsgSnap, then the database, streamed from the driver.
struct Upload {
    message_header: Option<Bytes>,
    body: PipeReader,
    meters: Arc<LinkMeters>,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        let chunk = match self.message_header.take() {
            Some(message_header) => Poll::Ready(Ok(Some(message_header))),
            None => self.body.poll_pull(cx),
        };
        chunk.map(|chunk| match chunk {
            Ok(Some(chunk)) => {
                self.meters.sent_bytes.add(chunk.len() as u64);
                Some(Ok(Frame::data(chunk)))
            }
            Ok(None) => None,
            // Closes the connection before the end of the body, so that the peer sees an incomplete snapshot.
            Err(BrokenPipe) => Some(Err(io::ErrorKind::BrokenPipe.into())),
        })
    }
}

/// Sends a snapshot on a new connection.
pub async fn send(
    net: Net,
    message: raftpb::Message,
    skipped: ImagePrefix,
    body: PipeReader,
) -> Result<(), StreamFailed> {
    let peer = MemberId(message.to);
    let (url, meters) = net.url(peer).zip(net.meters(peer)).ok_or(StreamFailed::Broken)?;
    let (stream, route) = net.dialer().dial(&url).await.map_err(|error| {
        let error = error.to_string();
        tracing::warn!("remote-peer-id" = %peer, url, error, "cannot dial the peer");
        net.transport().avoid_url(peer, &url);
        StreamFailed::Broken
    })?;
    let mut message_header = BytesMut::new();
    let encoded = message.encode_to_vec();
    message_header.extend_from_slice(&(encoded.len() as u64).to_be_bytes());
    message_header.extend_from_slice(&encoded);
    let mut request = Request::new(Upload { message_header: Some(message_header.freeze()), body, meters });
    *request.method_mut() = Method::POST;
    let path = match skipped {
        ImagePrefix { bytes: 0, .. } => PATH.to_string(),
        ImagePrefix { bytes, digest } => format!("{RESUME_PATH}/{bytes}-{digest:08x}"),
    };
    *request.headers_mut() = net.identity().headers();
    route.set_target(&mut request, &path).map_err(|_| StreamFailed::Broken)?;
    let octet_stream = HeaderValue::from_static("application/octet-stream");
    request.headers_mut().insert(header::CONTENT_TYPE, octet_stream);

    let log_failure = |error: hyper::Error| {
        let error = ConnectionError::from(error).to_string();
        tracing::warn!("remote-peer-id" = %peer, url, error, "failed to send a snapshot to the peer");
        StreamFailed::Broken
    };
    let (mut requests, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(log_failure)?;
    // Connection errors are reported by `send_request`.
    let _connection = AbortOnDrop(tokio::spawn(async move { connection.await.ok() }).abort_handle());
    let response = requests.send_request(request).await.map_err(log_failure)?;
    let status = response.status();
    if status == StatusCode::NO_CONTENT {
        return Ok(());
    }
    let text =
        timeout(net.read_timeout(), Limited::new(response.into_body(), ERROR_BYTES_MAX).collect()).await;
    let text = match text {
        Ok(Ok(text)) => String::from_utf8_lossy(&text.to_bytes()).trim_end().to_string(),
        Ok(Err(_)) | Err(_) => String::new(),
    };
    // A 500 response has the peer's own error message as its body. Other statuses are protocol errors, so the status is
    // included.
    let is_peer_error = status == StatusCode::INTERNAL_SERVER_ERROR;
    Err(StreamFailed::Refused(if is_peer_error { text } else { format!("{status}: {text}") }))
}
