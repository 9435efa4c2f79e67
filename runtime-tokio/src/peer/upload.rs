//! Sends snapshots; [`super::download`] describes the request.
use super::{
    client::{AbortOnDrop, ConnectionError},
    links::Net,
};
use bytes::{Bytes, BytesMut};
use detcd_core::{MemberId, checkpoint::Beginning};
use detcd_driver::{
    StreamFailed,
    observe::meters::LinkMeters,
    runtime::pipe::{Broken, PipeOut},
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
pub const PATH_FROM: &str = "/raft/snapshot/from";
/// Maximum size of an error response in bytes.
const ERROR_BYTES_MAX: usize = 64 * 1024;

/// The body of a snapshot request: the length-prefixed MsgSnap, then the database, streamed from the driver.
struct Upload {
    head: Option<Bytes>,
    body: PipeOut,
    meters: Arc<LinkMeters>,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        let chunk = match self.head.take() {
            Some(head) => Poll::Ready(Ok(Some(head))),
            None => self.body.poll_pull(cx),
        };
        chunk.map(|chunk| match chunk {
            Ok(Some(chunk)) => {
                self.meters.sent_bytes.add(chunk.len() as u64);
                Some(Ok(Frame::data(chunk)))
            }
            Ok(None) => None,
            // Closes the connection before the end of the body, so that the peer sees an incomplete snapshot.
            Err(Broken) => Some(Err(io::ErrorKind::BrokenPipe.into())),
        })
    }
}

/// Sends a snapshot on a new connection.
pub async fn send(
    net: Net,
    message: raftpb::Message,
    skipped: Beginning,
    body: PipeOut,
) -> Result<(), StreamFailed> {
    let peer = MemberId(message.to);
    let (url, meters) = net.url(peer).zip(net.meters(peer)).ok_or(StreamFailed::Broken)?;
    let (stream, route) = net.dialer().dial(&url).await.map_err(|error| {
        let error = error.to_string();
        tracing::warn!("remote-peer-id" = %peer, url, error, "cannot dial the peer");
        net.transport().avoid_url(peer, &url);
        StreamFailed::Broken
    })?;
    let mut head = BytesMut::new();
    let encoded = message.encode_to_vec();
    head.extend_from_slice(&(encoded.len() as u64).to_be_bytes());
    head.extend_from_slice(&encoded);
    let mut request = Request::new(Upload { head: Some(head.freeze()), body, meters });
    *request.method_mut() = Method::POST;
    let path = match skipped {
        Beginning { bytes: 0, .. } => PATH.to_string(),
        Beginning { bytes, digest } => format!("{PATH_FROM}/{bytes}-{digest:08x}"),
    };
    *request.headers_mut() = net.identity().headers();
    route.direct(&mut request, &path).map_err(|_| StreamFailed::Broken)?;
    let octet_stream = HeaderValue::from_static("application/octet-stream");
    request.headers_mut().insert(header::CONTENT_TYPE, octet_stream);

    let failed = |error: hyper::Error| {
        let error = ConnectionError::from(error).to_string();
        tracing::warn!("remote-peer-id" = %peer, url, error, "failed to send a snapshot to the peer");
        StreamFailed::Broken
    };
    let (mut requests, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
    // Connection errors are reported by `send_request`.
    let _connection = AbortOnDrop(tokio::spawn(async move { connection.await.ok() }).abort_handle());
    let answer = requests.send_request(request).await.map_err(failed)?;
    let status = answer.status();
    if status == StatusCode::NO_CONTENT {
        return Ok(());
    }
    let text = timeout(net.read_timeout(), Limited::new(answer.into_body(), ERROR_BYTES_MAX).collect()).await;
    let text = match text {
        Ok(Ok(text)) => String::from_utf8_lossy(&text.to_bytes()).trim_end().to_string(),
        Ok(Err(_)) | Err(_) => String::new(),
    };
    // A 500 response has the peer's own error message as its body. Other statuses are protocol errors, so the status is
    // included.
    let is_reason = status == StatusCode::INTERNAL_SERVER_ERROR;
    Err(StreamFailed::Refused(if is_reason { text } else { format!("{status}: {text}") }))
}
