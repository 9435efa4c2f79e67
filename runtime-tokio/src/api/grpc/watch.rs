//! The Watch service.
use super::{
    Api, admission,
    admitted::{AdmittedCall, CallResponse},
    call_metrics::CallTracker,
    encoded, status,
    unread::RetainedMemory,
};
use crate::{
    Tokio,
    protocol::frames::{self, FRAME_HEADER_BYTES},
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
const FAN_OUT_CHUNK_BYTES_MAX: usize = 64 * 1024;
/// Encoded events of at least this length are sent as a separate chunk, which watchers share instead of copying.
const SHARED_EVENTS_BYTES_MIN: usize = 16 * 1024;
/// The initial capacity for the first chunk, in bytes.
const INITIAL_CHUNK_CAPACITY: usize = 128;

/// Serves a watch stream. Its events are sent as the core has encoded them.
pub async fn watch(call: AdmittedCall<'_>) -> Result<CallResponse, Status> {
    if call
        .request_parts
        .headers
        .get(encoded::ENCODING_HEADER)
        .is_some_and(|name| name != "gzip" && name != "identity")
    {
        // tonic rejects an unknown encoding before it calls the handler.
        return call
            .streaming(|_, _: Request<Streaming<()>>| async { Ok(empty::<Result<(), Status>>()) })
            .await;
    }
    let replies = open_stream(call.api, call.into_messages())?;
    let account = replies.replies.account();
    let (capacity_hint, shared_events) = (INITIAL_CHUNK_CAPACITY, Bytes::new());
    let body = WatchBody {
        replies,
        buffer: Vec::new(),
        capacity_hint,
        shared_events,
        trailers: None,
        has_ended: false,
    };
    let mut response = encoded::response(Body::new(body));
    if let Some(account) = account {
        response.extensions_mut().insert(RetainedMemory::WatchEvents(account));
    }
    Ok(CallResponse::Response(response))
}

/// Opens a stream in the driver, and starts the task that forwards the client's requests.
fn open_stream(api: &Api, request: Request<Streaming<WatchRequest>>) -> Result<WatchResponses, Status> {
    let needs_leader = admission::requires_leader(request.metadata().as_ref());
    let (requests, replies) = api.node_for(&request).watch(needs_leader).map_err(status)?;
    let (error_sender, request_error) = oneshot::channel();
    let observed_call = request.extensions().get::<CallTracker>().cloned();
    let incoming = request.into_inner();
    let forwarder = tokio::spawn(async move {
        if let Err(error) = forward_requests(incoming, requests, observed_call).await {
            // The send fails if the client has disconnected.
            error_sender.send(error).ok();
        }
    });
    Ok(WatchResponses {
        replies,
        request_error: Some(request_error),
        forwarder: forwarder.abort_handle(),
        has_ended: false,
    })
}

/// Forwards watch requests until the client half-closes; responses continue after that. An invalid request returns an
/// error that ends the stream, or the client would keep waiting for a response.
async fn forward_requests(
    mut incoming: Streaming<WatchRequest>,
    requests: WatchRequests<Tokio>,
    observed_call: Option<CallTracker>,
) -> Result<(), Status> {
    while let Some(request) = incoming.message().await? {
        if let (Some(call), Some(RequestUnion::CreateRequest(_))) = (&observed_call, &request.request_union) {
            call.log_request(&request.encode_to_vec());
        }
        requests.send(request).await.map_err(status)?;
    }
    Ok(())
}

/// The responses of one stream. Dropping it cancels the stream's watchers.
struct WatchResponses {
    replies: WatchReplies,
    /// Receives the request stream's error; `None` once the request stream has ended.
    request_error: Option<oneshot::Receiver<Status>>,
    forwarder: AbortHandle,
    has_ended: bool,
}

impl Drop for WatchResponses {
    fn drop(&mut self) {
        self.forwarder.abort();
    }
}

impl WatchResponses {
    /// Waits until `replies` has a response to encode. `None` after an error.
    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<(), Status>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        if self.replies.is_ready() {
            return Poll::Ready(Some(Ok(())));
        }
        if let Some(request_error) = &mut self.request_error
            && let Poll::Ready(cause) = Pin::new(request_error).poll(context)
        {
            self.request_error = None;
            if let Ok(error) = cause {
                self.has_ended = true;
                return Poll::Ready(Some(Err(error)));
            }
        }
        let reply = ready!(self.replies.poll_ready(context));
        self.has_ended = reply.is_err();
        Poll::Ready(Some(reply.map_err(status)))
    }
}

/// The response body of a watch stream. Batches all ready responses into one chunk.
struct WatchBody {
    replies: WatchResponses,
    buffer: Vec<u8>,
    /// The previous chunk's length, used as the next chunk's initial capacity.
    capacity_hint: usize,
    /// The events that complete the last message in `buffer`. Other watchers share these bytes.
    shared_events: Bytes,
    trailers: Option<HeaderMap>,
    has_ended: bool,
}

impl WatchBody {
    /// Encodes ready responses into `buffer` until it holds a full chunk.
    fn fill_buffer(&mut self, context: &mut Context<'_>) -> Result<(), Status> {
        while self.buffer.len() < CHUNK_BYTES && self.shared_events.is_empty() {
            let Poll::Ready(Some(ready)) = self.replies.poll_ready(context) else { break };
            ready?;
            if self.buffer.capacity() == 0 {
                self.buffer.reserve(self.capacity_hint);
            }
            let replies = &mut self.replies.replies;
            let part = replies.take_part();
            if let Some(WatchPart::Events(events)) = part {
                self.shared_events = events;
                break;
            }
            if part.is_none()
                && replies.encode_batch(
                    &mut self.buffer,
                    FAN_OUT_CHUNK_BYTES_MAX,
                    SHARED_EVENTS_BYTES_MIN,
                    frames::header,
                )
            {
                continue;
            }
            let frame_start = self.buffer.len();
            self.buffer.resize(frame_start + FRAME_HEADER_BYTES, 0);
            let (shared_events, deferred_len) = match part {
                Some(WatchPart::Prefix(header, events)) => {
                    self.buffer.extend(header);
                    (Bytes::new(), events)
                }
                _ => (replies.encode(&mut self.buffer, SHARED_EVENTS_BYTES_MIN), 0),
            };
            if let Err(error) =
                frames::write_header(&mut self.buffer, frame_start, shared_events.len() + deferred_len)
            {
                self.buffer.truncate(frame_start);
                return Err(error);
            }
            self.shared_events = shared_events;
        }
        Ok(())
    }
}

impl hyper::body::Body for WatchBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if !this.shared_events.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut this.shared_events)))));
        }
        if this.trailers.is_none() && !this.has_ended {
            if let Err(error) = this.fill_buffer(context) {
                let mut trailers = HeaderMap::new();
                error.add_header(&mut trailers)?;
                this.trailers = Some(trailers);
            }
            if !this.buffer.is_empty() {
                this.capacity_hint = this.buffer.len();
                return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut this.buffer).into()))));
            }
            if !this.shared_events.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut this.shared_events)))));
            }
            if this.trailers.is_none() {
                return Poll::Pending;
            }
        }
        this.has_ended = true;
        Poll::Ready(this.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}
