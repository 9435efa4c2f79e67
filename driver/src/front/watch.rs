//! The Watch service: the request and response halves of a client's watch stream.
use crate::{
    Node, Runtime,
    budget::{Charge, StreamAccount},
    front::watch_parts::{LargeResponseEncoder, ResponsePart, ResponsePartStream},
    sync::latest_state::LatestState,
    watch::{
        hubs::HubStream,
        outbox::{OutboxItem, Reply},
        owner::{StreamKind, StreamOwner},
    },
};
use bytes::{Buf as _, Bytes};
use detcd_core::{
    ClientError, Config,
    watch::{self, SharedReply},
};
use detcd_proto::{
    Message as _,
    etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse, watch_request::RequestUnion},
};
use futures_util::{StreamExt as _, stream};
use prost::encoding::{encode_varint, encoded_len_varint};
use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, ready},
};

/// The request side of a stream. Dropping it does not end the stream.
pub struct WatchRequests<R: Runtime> {
    stream: Arc<HubStream>,
    node: Node<R>,
}

/// The reply side of a stream. Dropping it ends the stream.
pub struct WatchReplies {
    stream: Arc<HubStream>,
    latest_state: LatestState,
    config: Arc<Config>,
    /// The response header for the current events.
    header: EncodedHeader,
    /// The next reply, while a worker encodes its events.
    deferred_reply: Option<SharedReply>,
    /// The reply that the transport is currently consuming.
    current: Option<CurrentReply>,
    /// The current reply's charge against the budget for unread responses.
    charge: Option<Arc<Charge>>,
    /// The remaining parts of a reply that is too large to encode in one step. `into_parts` creates one watcher's
    /// parts.
    parts: Option<ResponsePartStream>,
    into_parts: Arc<dyn Fn(LargeResponseEncoder) -> ResponsePartStream + Send + Sync>,
    /// The response that [`WatchReplies::next`] is reassembling from parts: its bytes so far, and its total length.
    partial_response: (Vec<u8>, usize),
}

enum CurrentReply {
    Control(WatchResponse),
    SharedEvents(SharedEvents),
    Part(ResponsePart),
}

/// Events for several watchers, of which at least one has yet to read them.
struct SharedEvents {
    reply: SharedReply,
    events: Bytes,
    /// The number of watchers whose responses are completely encoded.
    watchers_done: usize,
    /// The events not yet sent as fragments to the current watcher. Empty before its first fragment.
    unsent_events: Bytes,
}

/// An encoded response header. Fanning an event out needs one header per stream, so only the revision and term are
/// re-encoded, into a reused buffer.
struct EncodedHeader {
    /// The encoded `cluster_id` and `member_id` fields, which never change.
    encoded_ids: Vec<u8>,
    /// The whole header, encoded as the field of a `WatchResponse`.
    encoded_field: Vec<u8>,
}

/// The protobuf tags of `WatchResponse.header`, `ResponseHeader.revision` and `ResponseHeader.raft_term`.
const HEADER_TAG: u8 = 1 << 3 | 2;
const REVISION_TAG: u8 = 3 << 3;
const RAFT_TERM_TAG: u8 = 4 << 3;

/// The tags of `watch_id` and `fragment` in a `WatchResponse`.
const WATCH_ID_TAG: u8 = 2 << 3;
const FRAGMENT_TAG: u8 = 7 << 3;

// Not in `Limits`: etcd's value, which clients or peers observe.
/// etcd allows messages this many bytes above the maximum request size.
const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;

impl<R: Runtime> Node<R> {
    /// Opens a watch stream. With `require_leader`, it ends when no leader has been known for some time.
    pub fn watch(&self, require_leader: bool) -> Result<(WatchRequests<R>, WatchReplies), ClientError> {
        self.open_watch_stream(require_leader, StreamKind::Client)
    }

    pub(crate) fn open_watch_stream(
        &self,
        require_leader: bool,
        kind: StreamKind,
    ) -> Result<(WatchRequests<R>, WatchReplies), ClientError> {
        self.require_may_serve_reads()?;
        if require_leader {
            self.require_leader()?;
        }
        let owner = self.caller.call().map(|call| StreamOwner::new(call.clone(), kind));
        let stream = self.inner.watch_hubs.open(require_leader, owner)?;
        let node = self.clone();
        let replies = WatchReplies {
            stream: stream.clone(),
            latest_state: self.inner.latest_state.clone(),
            config: self.inner.config.clone(),
            header: EncodedHeader::new(&self.inner.config),
            deferred_reply: None,
            current: None,
            charge: None,
            parts: None,
            into_parts: Arc::new(move |responses| responses.into_parts(node.clone())),
            partial_response: (Vec::new(), 0),
        };
        Ok((WatchRequests { stream, node: self.clone() }, replies))
    }
}

impl<R: Runtime> WatchRequests<R> {
    /// Sends a request once the outbox has room for its reply.
    pub async fn send(&self, request: WatchRequest) -> Result<(), ClientError> {
        self.stream.outbox.wait_for_room().await;
        let error = match &request.request_union {
            Some(RequestUnion::CreateRequest(request)) => {
                self.node.note_key(&request.key);
                self.check_permission(request).await
            }
            Some(RequestUnion::CancelRequest(_) | RequestUnion::ProgressRequest(_)) | None => None,
        };
        match error {
            Some(reason) => self.stream.reject_request(reason).await,
            None => self.stream.request(request).await,
        }
    }

    /// Checks permissions once, when a watcher is created. Skips a request with a negative start revision, which fails
    /// with a different error regardless of permissions.
    async fn check_permission(&self, request: &WatchCreateRequest) -> Option<ClientError> {
        if request.start_revision < 0 {
            return None;
        }
        let permitted = self.node.principal().await.and_then(|(principal, update)| {
            update.view.auth.permit_read(&principal, &watch::start_key(request), &request.range_end)
        });
        match permitted {
            Ok(()) => None,
            Err(
                reason @ (ClientError::InvalidAuthToken
                | ClientError::AuthOldRevision
                | ClientError::UserEmpty),
            ) => Some(reason),
            Err(_) => Some(ClientError::PermissionDenied),
        }
    }
}

impl WatchReplies {
    /// The number of replies in the outbox. The remaining fragments of the current reply are not counted.
    pub fn queued_replies(&self) -> usize {
        self.stream.outbox.len()
    }

    /// The stream's share of the budget of unread responses; `None` without a memory limit.
    pub fn account(&self) -> Option<Arc<StreamAccount>> {
        self.stream.account.clone()
    }

    /// Takes the next part of a large reply. Call it after [`WatchReplies::poll_ready`], and encode the reply only if
    /// this returns `None`.
    pub fn take_part(&mut self) -> Option<ResponsePart> {
        match self.current.take_if(|current| matches!(current, CurrentReply::Part(_)))? {
            CurrentReply::Part(part) => Some(part),
            // Not simulated: these variants; `take_if` takes only a part.
            CurrentReply::Control(_) | CurrentReply::SharedEvents(_) => None,
        }
    }

    fn begin_parts(&mut self, reply: &SharedReply, draft: watch::UnencodedEvents) {
        self.header.set(reply.revision, self.term());
        let bytes_max = if reply.fragment { fragment_bytes_max(&self.config) } else { usize::MAX };
        let (header, into_parts) = (self.header.encoded_field.clone(), self.into_parts.clone());
        let parts_for_watcher = move |id| {
            let mut prefix = header.clone();
            append_id(id, &mut prefix);
            into_parts(LargeResponseEncoder {
                draft: draft.clone(),
                prefix,
                fragment_field: [FRAGMENT_TAG, 1],
                bytes_max,
            })
        };
        self.parts = Some(stream::iter(reply.watch_ids.clone()).flat_map(parts_for_watcher).boxed());
    }

    /// The next reply. An error ends the stream.
    pub async fn next(&mut self) -> Result<WatchResponse, ClientError> {
        poll_fn(|cx| self.poll_ready(cx)).await?;
        while let Some(part) = self.take_part() {
            let (partial_response, len) = &mut self.partial_response;
            match part {
                ResponsePart::Prefix(prefix, events) => {
                    (*len, *partial_response) = (prefix.len() + events, prefix)
                }
                ResponsePart::Events(events) => partial_response.extend_from_slice(&events),
            }
            if partial_response.len() == *len {
                return Ok(WatchResponse::decode(Bytes::from(std::mem::take(partial_response)))
                    .expect("it was encoded here"));
            }
            // Not simulated: a stream that ends between two parts of a response.
            poll_fn(|cx| self.poll_ready(cx)).await?;
        }
        let is_control = |current: &mut CurrentReply| matches!(current, CurrentReply::Control(_));
        if let Some(CurrentReply::Control(response)) = self.current.take_if(is_control) {
            return Ok(response);
        }
        let mut begin = Vec::new();
        let events = self.encode(&mut begin, 0);
        Ok(WatchResponse::decode(Bytes::from(begin).chain(events)).expect("it was encoded here"))
    }

    /// Waits until [`WatchReplies::encode`] has a reply. An error ends the stream.
    pub fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ClientError>> {
        if self.current.is_some() {
            return Poll::Ready(Ok(()));
        }
        if let Some(parts) = &mut self.parts {
            self.stream.account.iter().for_each(|account| account.note_progress());
            if let Some(part) = ready!(parts.poll_next_unpin(cx)) {
                self.current = Some(CurrentReply::Part(part?));
                return Poll::Ready(Ok(()));
            }
            self.parts = None;
        }
        let charge = self.charge.take();
        let deferred_reply = self
            .deferred_reply
            .take()
            .map(|reply| OutboxItem::Reply { reply: Reply::Events(reply, charge), has_room_again: false });
        let next = match deferred_reply {
            Some(next) => next,
            None => ready!(self.stream.outbox.poll_next(cx)),
        };
        let (reply, has_room_again) = match next {
            OutboxItem::Reply { reply, has_room_again } => (reply, has_room_again),
            OutboxItem::End(reason) => return Poll::Ready(Err(reason)),
        };
        if has_room_again {
            self.stream.notify_room();
        }
        self.current = Some(match reply {
            Reply::Events(mut reply, charge) => {
                self.charge = charge;
                if let Some(draft) = reply.events.events_to_stream() {
                    self.begin_parts(&reply, draft.clone());
                    return self.poll_ready(cx);
                }
                let Poll::Ready(events) = reply.events.poll_take(cx) else {
                    self.deferred_reply = Some(reply);
                    return Poll::Pending;
                };
                // Not simulated: an encoding job that is dropped before it has a result.
                let events = events.ok_or(ClientError::Stopped)?;
                self.header.set(reply.revision, self.term());
                CurrentReply::SharedEvents(SharedEvents {
                    reply,
                    events,
                    watchers_done: 0,
                    unsent_events: Bytes::new(),
                })
            }
            Reply::Control(response) => {
                let revision = response.header.map_or(0, |header| header.revision);
                let header = self.config.header(revision, self.term());
                CurrentReply::Control(WatchResponse { header: Some(header), ..response })
            }
        });
        Poll::Ready(Ok(()))
    }

    /// Whether [`WatchReplies::encode`] has a reply without waiting.
    pub fn is_ready(&self) -> bool {
        self.current.is_some()
    }

    /// Appends the next encoded reply to `into`. Events that watchers may share are returned instead of copied if they
    /// have at least `shared_min` bytes; the caller sends them after `into`.
    ///
    /// # Panics
    /// If [`WatchReplies::poll_ready`] was not ready.
    pub fn encode(&mut self, into: &mut Vec<u8>, shared_min: usize) -> Bytes {
        let (end, is_done) = match self.current.as_mut().expect("a reply is ready") {
            CurrentReply::Control(response) => {
                response.encode(into).expect("a vector grows");
                (Bytes::new(), true)
            }
            // Not simulated: a part; callers remove it with `take_part` first.
            CurrentReply::Part(_) => unreachable!("parts are taken first"),
            CurrentReply::SharedEvents(shared) => {
                let end = shared.encode(&self.config, &self.header, into, shared_min);
                (end, shared.watchers_done == shared.reply.watch_ids.len())
            }
        };
        if is_done {
            self.current = None;
        }
        end
    }

    /// Appends the next replies that differ only in their watch IDs: as many as fit into `bytes_max`, but at least one.
    /// Each is framed with `prefix(len)`. Returns false, and appends nothing, if the next reply needs
    /// [`WatchReplies::encode`], for example because its events have at least `shared_min` bytes.
    ///
    /// # Panics
    /// If [`WatchReplies::poll_ready`] was not ready.
    pub fn encode_batch<const PREFIX_LEN: usize>(
        &mut self,
        into: &mut Vec<u8>,
        bytes_max: usize,
        shared_min: usize,
        prefix: impl Fn(usize) -> [u8; PREFIX_LEN],
    ) -> bool {
        let CurrentReply::SharedEvents(shared) = self.current.as_mut().expect("a reply is ready") else {
            return false;
        };
        if shared.reply.fragment || shared.events.len() >= shared_min {
            return false;
        }
        shared.encode_batch(&self.header, into, bytes_max, prefix);
        if shared.watchers_done == shared.reply.watch_ids.len() {
            self.current = None;
        }
        true
    }

    fn term(&self) -> u64 {
        self.latest_state.latest().raft_status.term
    }
}

impl EncodedHeader {
    fn new(config: &Config) -> EncodedHeader {
        EncodedHeader { encoded_ids: config.header(0, 0).encode_to_vec(), encoded_field: Vec::new() }
    }

    fn set(&mut self, revision: i64, term: u64) {
        let EncodedHeader { encoded_ids, encoded_field } = self;
        encoded_field.clear();
        encoded_field.extend_from_slice(&[HEADER_TAG, 0]);
        encoded_field.extend_from_slice(encoded_ids);
        for (tag, number) in [(REVISION_TAG, revision as u64), (RAFT_TERM_TAG, term)] {
            if number != 0 {
                encoded_field.push(tag);
                encode_varint(number, encoded_field);
            }
        }
        let len = encoded_field.len() - 2;
        let place = encoded_field.get_mut(1).expect("it was pushed above");
        *place = u8::try_from(len).ok().filter(|len| *len < 128).expect("four numbers take at most 44 bytes");
    }
}

impl SharedEvents {
    /// Encodes the next watcher's response or fragment. See [`WatchReplies::encode`].
    fn encode(
        &mut self,
        config: &Config,
        header: &EncodedHeader,
        into: &mut Vec<u8>,
        shared_min: usize,
    ) -> Bytes {
        let watch_id = *self.reply.watch_ids.get(self.watchers_done).expect("a watcher has yet to read this");
        let start_offset = into.len();
        into.extend_from_slice(&header.encoded_field);
        append_id(watch_id, into);
        if !self.reply.fragment {
            self.watchers_done += 1;
            return append_or_share(&self.events, into, shared_min);
        }
        if self.unsent_events.is_empty() {
            self.unsent_events = self.events.clone();
        }
        let bytes_max = fragment_bytes_max(config);
        let (events, more) =
            watch::next_fragment(&mut self.unsent_events, into.len() - start_offset, bytes_max, config.bugs);
        if more {
            into.extend_from_slice(&[FRAGMENT_TAG, 1]);
        }
        self.watchers_done += usize::from(self.unsent_events.is_empty());
        append_or_share(&events, into, shared_min)
    }

    /// Encodes the responses of the next watchers. See [`WatchReplies::encode_batch`].
    fn encode_batch<const PREFIX_LEN: usize>(
        &mut self,
        header: &EncodedHeader,
        into: &mut Vec<u8>,
        bytes_max: usize,
        prefix: impl Fn(usize) -> [u8; PREFIX_LEN],
    ) {
        let (header, events) = (&header.encoded_field, &self.events);
        let ids = self.reply.watch_ids.get(self.watchers_done..).unwrap_or_default();
        let len = |id: i64| header.len() + id_len(id) + events.len();
        let fitting = bytes_max.saturating_sub(into.len()) / (PREFIX_LEN + len(-1));
        let ids = ids.get(..fitting.max(1)).unwrap_or(ids);
        let needed: usize = ids.iter().map(|id| PREFIX_LEN + len(*id)).sum();
        if into.is_empty() && into.capacity() < needed {
            // Allocate a new buffer: growing the empty one would copy its unused capacity.
            *into = Vec::with_capacity(needed);
        }
        into.reserve(needed);
        // The offset of the previous response and the length of its watch ID. If the next ID is as long, copy that
        // response and patch the ID.
        let (mut last, mut last_id_len) = (0, 0);
        for id in ids {
            let start_offset = into.len();
            if *id != 0 && id_len(*id) == last_id_len {
                into.extend_from_within(last..);
                let mut place =
                    into.get_mut(start_offset + PREFIX_LEN + header.len() + 1..).unwrap_or_default();
                encode_varint(*id as u64, &mut place);
            } else {
                into.extend_from_slice(&prefix(len(*id)));
                into.extend_from_slice(header);
                append_id(*id, into);
                into.extend_from_slice(events);
                last_id_len = id_len(*id);
            }
            last = start_offset;
        }
        self.watchers_done += ids.len();
    }
}

fn fragment_bytes_max(config: &Config) -> usize {
    config.watch_fragment_bytes.unwrap_or(config.max_request_bytes + GRPC_OVERHEAD_BYTES)
}

/// The length of the field `watch_id`, which is left out if it is 0.
fn id_len(watch_id: i64) -> usize {
    if watch_id == 0 { 0 } else { 1 + encoded_len_varint(watch_id as u64) }
}

fn append_id(watch_id: i64, into: &mut Vec<u8>) {
    if watch_id != 0 {
        into.push(WATCH_ID_TAG);
        encode_varint(watch_id as u64, into);
    }
}

/// Copies `events` to `into` if they are shorter than `shared_min`. Otherwise returns them, to be sent without a copy.
fn append_or_share(events: &Bytes, into: &mut Vec<u8>, shared_min: usize) -> Bytes {
    if events.len() >= shared_min {
        return events.clone();
    }
    into.extend_from_slice(events);
    Bytes::new()
}

impl Drop for WatchReplies {
    fn drop(&mut self) {
        self.stream.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_core::{ClusterId, Member, MemberId};
    use detcd_proto::etcdserverpb::ResponseHeader;

    fn config() -> Config {
        let me = Member {
            id: MemberId(u64::MAX),
            name: "m".into(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            is_learner: false,
        };
        Config::new(me, ClusterId(7), Vec::new())
    }

    #[test]
    fn headers_are_encoded_as_messages() {
        let config = config();
        let mut header = EncodedHeader::new(&config);
        for (revision, term) in [(1, 2), (i64::MAX, u64::MAX), (-1, 1), (0, 0), (300, 3)] {
            header.set(revision, term);
            let response = WatchResponse::decode(&header.encoded_field[..]).unwrap();
            let expected = ResponseHeader { revision, raft_term: term, ..config.header(0, 0) };
            assert_eq!(response.header, Some(expected));
            assert_eq!(response.encode_to_vec(), header.encoded_field);
        }
    }

    #[test]
    fn responses_that_differ_in_their_ids_are_encoded_like_single_ones() {
        let mut header = EncodedHeader::new(&config());
        header.set(300, 3);
        let watch_ids = vec![-2, -1, 0, 1, 2, 127, 128, 300, i64::MAX];
        let shared = || {
            let events = watch::Events::default();
            let reply = SharedReply { watch_ids: watch_ids.clone(), revision: 300, events, fragment: false };
            SharedEvents { reply, events: Bytes::new(), watchers_done: 0, unsent_events: Bytes::new() }
        };
        let (mut expected, mut one) = (Vec::new(), shared());
        for _ in &watch_ids {
            let mut response = Vec::new();
            one.encode(&config(), &header, &mut response, 1);
            expected.extend_from_slice(&[0, response.len() as u8]);
            expected.extend(response);
        }
        for bytes_max in [0, 100, 150, 10_000] {
            let (mut all, mut together) = (Vec::new(), shared());
            while together.watchers_done < watch_ids.len() {
                let mut some = Vec::new();
                together.encode_batch(&header, &mut some, bytes_max, |len| [0, len as u8]);
                assert!(some.len() <= bytes_max.max(60), "{} bytes", some.len());
                all.extend_from_slice(&some);
            }
            assert_eq!(all, expected, "in chunks of {bytes_max}");
        }
    }
}
