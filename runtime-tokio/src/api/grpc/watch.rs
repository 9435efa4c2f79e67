//! The Watch service.
use super::{
    Api, admission,
    admitted::{Admitted, Answer},
    encoded,
    measure::Call,
    status,
    unread::Holds,
};
use crate::{
    Tokio,
    protocol::frames::{self, HEAD},
};
use bytes::Bytes;
use detcd_driver::{WatchPart, WatchReplies, WatchRequests};
use detcd_proto::{
    Message as _,
    etcdserverpb::{WatchRequest, watch_request::RequestUnion},
};
use http::HeaderMap;
use hyper::body::Frame;
use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::{sync::oneshot, task::AbortHandle};
use tonic::{Request, Status, Streaming, body::Body, codegen::tokio_stream::empty};

/// Soft limit of a response chunk: no more messages are added once it reaches this length.
const CHUNK_BYTES: usize = 16 * 1024;
/// Byte limit of a chunk that batches one event's responses to many watchers. Such a chunk's buffer need not be
/// regrown.
const ALIKE_BYTES: usize = 64 * 1024;
/// Encoded events of at least this length are sent as a separate chunk, which watchers share instead of copying.
const SHARED_BYTES: usize = 16 * 1024;
/// The initial capacity for the first chunk, in bytes.
const USUAL_BYTES: usize = 128;

/// Serves a watch stream. Its events are sent as the core has encoded them.
pub async fn watch(call: Admitted<'_>) -> Result<Answer, Status> {
    if call.head.headers.get(encoded::ENCODING).is_some_and(|name| name != "gzip" && name != "identity") {
        // tonic rejects an unknown encoding before it calls the handler.
        return call
            .streaming(|_, _: Request<Streaming<()>>| async { Ok(empty::<Result<(), Status>>()) })
            .await;
    }
    let replies = open(call.api, call.into_messages())?;
    let account = replies.replies.account();
    let (room, shared) = (USUAL_BYTES, Bytes::new());
    let body = EncodedReplies { replies, buffer: Vec::new(), room, shared, trailers: None, ended: false };
    let mut response = encoded::response(Body::new(body));
    if let Some(account) = account {
        response.extensions_mut().insert(Holds::Events(account));
    }
    Ok(Answer::Response(response))
}

/// Opens a stream in the driver, and starts the task that forwards the client's requests.
fn open(api: &Api, request: Request<Streaming<WatchRequest>>) -> Result<Replies, Status> {
    let needs_leader = admission::wants_leader(request.metadata().as_ref());
    let (requests, replies) = api.node_for(&request).watch(needs_leader).map_err(status)?;
    let (error_sender, broken) = oneshot::channel();
    let observed = request.extensions().get::<Call>().cloned();
    let caller = request.into_inner();
    let forwarder = tokio::spawn(async move {
        if let Err(why) = forward(caller, requests, observed).await {
            // The send fails if the client has disconnected.
            error_sender.send(why).ok();
        }
    });
    Ok(Replies { replies, broken: Some(broken), forwarder: forwarder.abort_handle(), ended: false })
}

/// Forwards watch requests until the client half-closes; responses continue after that. An invalid request returns an
/// error that ends the stream, or the client would keep waiting for a response.
async fn forward(
    mut caller: Streaming<WatchRequest>,
    requests: WatchRequests<Tokio>,
    observed: Option<Call>,
) -> Result<(), Status> {
    while let Some(request) = caller.message().await? {
        if let (Some(call), Some(RequestUnion::CreateRequest(_))) = (&observed, &request.request_union) {
            call.log_request(&request.encode_to_vec());
        }
        requests.send(request).await.map_err(status)?;
    }
    Ok(())
}

/// The responses of one stream. Dropping it cancels the stream's watchers.
struct Replies {
    replies: WatchReplies,
    /// Receives the request stream's error; `None` once the request stream has ended.
    broken: Option<oneshot::Receiver<Status>>,
    forwarder: AbortHandle,
    ended: bool,
}

impl Drop for Replies {
    fn drop(&mut self) {
        self.forwarder.abort();
    }
}

impl Replies {
    /// Waits until `replies` has a response to encode. `None` after an error.
    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<(), Status>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        if self.replies.is_ready() {
            return Poll::Ready(Some(Ok(())));
        }
        if let Some(broken) = &mut self.broken
            && let Poll::Ready(cause) = Pin::new(broken).poll(context)
        {
            self.broken = None;
            if let Ok(why) = cause {
                self.ended = true;
                return Poll::Ready(Some(Err(why)));
            }
        }
        let reply = ready!(self.replies.poll_ready(context));
        self.ended = reply.is_err();
        Poll::Ready(Some(reply.map_err(status)))
    }
}

/// The response body of a watch stream. Batches all ready responses into one chunk.
struct EncodedReplies {
    replies: Replies,
    buffer: Vec<u8>,
    /// The previous chunk's length, used as the next chunk's initial capacity.
    room: usize,
    /// The events that complete the last message in `buffer`. Other watchers share these bytes.
    shared: Bytes,
    trailers: Option<HeaderMap>,
    ended: bool,
}

impl EncodedReplies {
    /// Encodes ready responses into `buffer` until it holds a full chunk.
    fn fill(&mut self, context: &mut Context<'_>) -> Result<(), Status> {
        while self.buffer.len() < CHUNK_BYTES && self.shared.is_empty() {
            let Poll::Ready(Some(ready)) = self.replies.poll_ready(context) else { break };
            ready?;
            if self.buffer.capacity() == 0 {
                self.buffer.reserve(self.room);
            }
            let replies = &mut self.replies.replies;
            let part = replies.take_part();
            if let Some(WatchPart::Events(events)) = part {
                self.shared = events;
                break;
            }
            if part.is_none()
                && replies.encode_alike(&mut self.buffer, ALIKE_BYTES, SHARED_BYTES, frames::head)
            {
                continue;
            }
            let at = self.buffer.len();
            self.buffer.resize(at + HEAD, 0);
            let (shared, announced) = match part {
                Some(WatchPart::Head(head, events)) => {
                    self.buffer.extend(head);
                    (Bytes::new(), events)
                }
                _ => (replies.encode(&mut self.buffer, SHARED_BYTES), 0),
            };
            if let Err(why) = frames::set_head(&mut self.buffer, at, shared.len() + announced) {
                self.buffer.truncate(at);
                return Err(why);
            }
            self.shared = shared;
        }
        Ok(())
    }
}

impl hyper::body::Body for EncodedReplies {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if !this.shared.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut this.shared)))));
        }
        if this.trailers.is_none() && !this.ended {
            if let Err(why) = this.fill(context) {
                let mut trailers = HeaderMap::new();
                why.add_header(&mut trailers)?;
                this.trailers = Some(trailers);
            }
            if !this.buffer.is_empty() {
                this.room = this.buffer.len();
                return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut this.buffer).into()))));
            }
            if !this.shared.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut this.shared)))));
            }
            if this.trailers.is_none() {
                return Poll::Pending;
            }
        }
        this.ended = true;
        Poll::Ready(this.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.ended
    }
}
