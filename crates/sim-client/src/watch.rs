//! The Watch service.
use crate::{
    ResponseHeader,
    channel::{Channel, Incoming, Responses},
    error::{Error, Result},
    pipe::{EndOnDrop, Pipe, first},
    types::{KeyRange, KeyValue},
    witness::{CloseOnDrop, WatchNotes},
};
use detcd_core::ClientError;
use detcd_driver::{WatchReplies, WatchRequests};
use detcd_proto::{
    etcdserverpb::{
        self as pb, WatchCancelRequest, WatchProgressRequest, WatchRequest, watch_request::RequestUnion,
    },
    mvccpb,
};
use detcd_runtime_sim::Sim;
use futures_util::{Stream, StreamExt as _};
use std::{
    fmt,
    future::pending,
    pin::Pin,
    task::{Context, Poll, ready},
};

pub use detcd_proto::mvccpb::event::EventType;

#[derive(Clone)]
pub struct WatchClient {
    channel: Channel,
    require_leader: bool,
}

impl WatchClient {
    pub(crate) fn new(channel: Channel, require_leader: bool) -> WatchClient {
        WatchClient { channel, require_leader }
    }

    /// Has no effect: the simulated network has no limit of its own.
    pub fn max_decoding_message_size(self, _limit: usize) -> Self {
        self
    }

    /// Opens a stream with one watch. Its first response says that the watch was created, or why not.
    pub async fn watch(
        &mut self,
        key: impl Into<Vec<u8>>,
        options: Option<WatchOptions>,
    ) -> Result<WatchStream> {
        let sent = Pipe::default();
        let notes = CloseOnDrop(self.channel.witness.watches());
        let mut requests = WatchRequestSender(EndOnDrop(sent.clone()), notes.0.clone());
        requests.watch(key, options).await?;
        let require_leader = self.require_leader;
        let responses = self.channel.open(sent.clone(), move |node, responses| {
            let (requests, replies) = node.watch(require_leader)?;
            Ok(serve(requests, replies, EndOnDrop(sent), responses))
        });
        Ok(WatchStream { requests, responses: WatchResponseStream(responses.await?, notes) })
    }
}

/// Serves a stream at the member.
async fn serve(
    requests: WatchRequests<Sim>,
    replies: WatchReplies,
    sent: EndOnDrop<WatchRequest>,
    responses: Responses<pb::WatchResponse>,
) -> std::result::Result<(), ClientError> {
    // Both directions run at once: a member takes a request only once there is room for its reply.
    first(pass_on(&requests, &sent.0, &responses), answer(replies, &responses)).await
}

async fn pass_on(
    requests: &WatchRequests<Sim>,
    sent: &Pipe<WatchRequest>,
    responses: &Responses<pb::WatchResponse>,
) -> std::result::Result<(), ClientError> {
    while let Some(request) = responses.receive(sent).await {
        requests.send(request).await?;
    }
    // A client that asks for nothing more still reads.
    pending().await
}

async fn answer(
    mut replies: WatchReplies,
    responses: &Responses<pb::WatchResponse>,
) -> std::result::Result<(), ClientError> {
    loop {
        let reply = replies.next().await?;
        responses.send(reply).await;
    }
}

responses! {
    WatchResponse {
        copied watch_id: i64,
        copied created: bool,
        copied canceled: bool,
        /// The revision up to which the keyspace is compacted, if that cancelled the watch.
        copied compact_revision: i64,
        borrowed cancel_reason: String as &str,
        borrowed events: Vec<Event> as &[Event],
    }
}

#[derive(Debug, Default, Clone)]
pub struct WatchOptions {
    request: pb::WatchCreateRequest,
    key_range: KeyRange,
}

impl WatchOptions {
    pub const fn new() -> Self {
        WatchOptions {
            request: pb::WatchCreateRequest {
                key: bytes::Bytes::new(),
                range_end: bytes::Bytes::new(),
                start_revision: 0,
                progress_notify: false,
                filters: Vec::new(),
                prev_kv: false,
                watch_id: 0,
                fragment: false,
            },
            key_range: KeyRange::new(),
        }
    }

    pub fn with_key(mut self, key: impl Into<Vec<u8>>) -> Self {
        self.key_range.key = key.into();
        self
    }

    setters! {
        /// Begins with the changes of this revision; 0 for changes from now on.
        with_start_revision(revision: i64): request.start_revision = revision;
        /// The member reports its revision now and then if nothing changes.
        with_progress_notify(): request.progress_notify = true;
    }

    pub fn with_filters(mut self, filters: impl Into<Vec<WatchFilterType>>) -> Self {
        self.request.filters = filters.into().into_iter().map(|filter| filter as i32).collect();
        self
    }

    setters! {
        /// Events hold the pair as it was before.
        with_prev_key(): request.prev_kv = true;
        /// The id of the watch; without it, the member chooses one.
        with_watch_id(watch_id: i64): request.watch_id = watch_id;
        /// The member may split large responses.
        with_fragment(): request.fragment = true;
    }

    fn build(self) -> pb::WatchCreateRequest {
        let (key, range_end) = self.key_range.build();
        pb::WatchCreateRequest { key, range_end, ..self.request }
    }
}

/// The kinds of events that a watch leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(i32)]
pub enum WatchFilterType {
    NoPut = 0,
    NoDelete = 1,
}

impl WatchResponse {
    fn new(response: pb::WatchResponse) -> WatchResponse {
        WatchResponse {
            header: response.header.map(ResponseHeader::new),
            watch_id: response.watch_id,
            created: response.created,
            canceled: response.canceled,
            compact_revision: response.compact_revision,
            cancel_reason: response.cancel_reason,
            events: response.events.into_iter().map(Event::new).collect(),
        }
    }
}

/// A change of a key.
#[derive(Debug, Clone)]
pub struct Event {
    event_type: EventType,
    kv: Option<KeyValue>,
    prev_kv: Option<KeyValue>,
}

impl Event {
    fn new(event: mvccpb::Event) -> Event {
        Event {
            event_type: event.r#type(),
            kv: event.kv.map(KeyValue::new),
            prev_kv: event.prev_kv.map(KeyValue::new),
        }
    }

    pub fn event_type(&self) -> EventType {
        self.event_type
    }

    pub fn kv(&self) -> Option<&KeyValue> {
        self.kv.as_ref()
    }

    pub fn prev_kv(&self) -> Option<&KeyValue> {
        self.prev_kv.as_ref()
    }
}

/// A stream of watches. Dropping it cancels them.
#[derive(Debug)]
pub struct WatchStream {
    requests: WatchRequestSender,
    responses: WatchResponseStream,
}

impl WatchStream {
    /// Adds a watch to the stream.
    pub async fn watch(&mut self, key: impl Into<Vec<u8>>, options: Option<WatchOptions>) -> Result<()> {
        self.requests.watch(key, options).await
    }

    pub async fn cancel(&mut self, watch_id: i64) -> Result<()> {
        self.requests.cancel(watch_id).await
    }

    pub async fn request_progress(&mut self) -> Result<()> {
        self.requests.request_progress().await
    }

    /// The next response; None at the end of the stream.
    pub async fn message(&mut self) -> Result<Option<WatchResponse>> {
        self.responses.message().await
    }

    pub fn split(self) -> (WatchRequestSender, WatchResponseStream) {
        (self.requests, self.responses)
    }
}

/// The requests of a stream.
pub struct WatchRequestSender(EndOnDrop<WatchRequest>, WatchNotes);

impl fmt::Debug for WatchRequestSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchRequestSender").finish_non_exhaustive()
    }
}

impl WatchRequestSender {
    fn send(&self, union: RequestUnion) -> Result<()> {
        if self.0.0.push(WatchRequest { request_union: Some(union) }) {
            Ok(())
        } else {
            Err(Error::WatchError("channel closed".to_owned()))
        }
    }

    pub async fn watch(&mut self, key: impl Into<Vec<u8>>, options: Option<WatchOptions>) -> Result<()> {
        let create = options.unwrap_or_default().with_key(key).build();
        self.send(RequestUnion::CreateRequest(create.clone())).map(|()| self.1.created(&create))
    }

    pub async fn cancel(&mut self, watch_id: i64) -> Result<()> {
        self.1.cancelled(watch_id);
        self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }))
    }

    pub async fn request_progress(&mut self) -> Result<()> {
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}))
    }
}

/// The responses of a stream. Dropping it cancels the watches.
pub struct WatchResponseStream(Incoming<pb::WatchResponse>, CloseOnDrop);

impl fmt::Debug for WatchResponseStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchResponseStream").finish_non_exhaustive()
    }
}

impl WatchResponseStream {
    /// The next response; None at the end of the stream.
    pub async fn message(&mut self) -> Result<Option<WatchResponse>> {
        self.next().await.transpose()
    }
}

impl Stream for WatchResponseStream {
    type Item = Result<WatchResponse>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.0.poll_next(cx));
        self.1.0.read(next.as_ref());
        Poll::Ready(next.map(|response| Ok(WatchResponse::new(response?))))
    }
}

impl Stream for WatchStream {
    type Item = Result<WatchResponse>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Pin::new(&mut self.get_mut().responses).poll_next(cx)
    }
}

key_ranges!(WatchOptions);
