//! The inputs and outputs of a [`Hub`](super::Hub).
use super::{events::DeferredEncoding, reply::SharedReply, unencoded::UnencodedEvents};
use crate::{ClientError, Limits, SeededBugs, Span, StateUpdate, fair_order::ShareKey};
use alloc::sync::Arc;
use detcd_proto::etcdserverpb::{WatchRequest, WatchResponse};

/// A client's watch stream. The driver never reuses an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

/// Identifies a watcher by its stream and its watch ID.
pub(super) type WatcherId = (StreamId, i64);

#[derive(Debug)]
pub enum HubInput {
    StateUpdate(Arc<StateUpdate>),
    /// The newest state, in place of updates that the hub was too slow for. Watchers catch up from its view.
    UpdatesSkipped(Arc<StateUpdate>),
    /// A client opened a stream. With `require_leader`, the hub closes the stream after some time without a leader.
    Open {
        stream: StreamId,
        require_leader: bool,
        owner: ShareKey,
    },
    Request {
        stream: StreamId,
        request: WatchRequest,
    },
    /// The driver rejected a create request. The hub only sends the error response.
    CreateRejected {
        stream: StreamId,
        error: ClientError,
    },
    /// The stream was full and accepts replies again.
    Writable {
        stream: StreamId,
    },
    /// The client has closed the stream or disconnected.
    Close {
        stream: StreamId,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamCloseReason(pub ClientError);

/// Receives the hub's responses, and fills in the cluster ID, member ID and term of their headers.
pub trait ResponseSink {
    /// Sends the same events, or a progress notification without events, to several watchers of a stream. If the stream
    /// is full, the error lists the watchers that were not served, and `HubInput::Writable` follows later.
    fn try_send_events(&mut self, stream: StreamId, reply: SharedReply) -> Result<(), SharedReply>;
    /// Sends the response to a client's request. This cannot fail: a stream has no more requests outstanding than it
    /// has space for responses.
    fn send_control(&mut self, stream: StreamId, response: WatchResponse);
    /// Starts encoding events that are too expensive for one turn. The stream waits for the result, so its replies stay
    /// in order.
    fn defer_encoding(&mut self, draft: UnencodedEvents) -> Arc<dyn DeferredEncoding>;
    /// Closes the stream with an error.
    fn close_stream(&mut self, stream: StreamId, end: StreamCloseReason);
    /// Counts the watcher of a valid create request. An error rejects the request.
    fn admit_watcher(&mut self, _stream: StreamId) -> Result<(), ClientError> {
        Ok(())
    }
    /// The client or a compaction has cancelled admitted watchers. Not called when a stream closes.
    fn release_watchers(&mut self, _stream: StreamId, _count: usize) {}
    /// Reports the cost of a catch-up step, in visited changes. Deferred encoding is not included.
    fn charge_catch_up(&mut self, _stream: StreamId, _cost: usize) {}
}

#[derive(Clone, Copy, Debug)]
pub struct HubConfig {
    /// The interval of progress notifications to idle watchers.
    pub progress_interval: Span,
    pub election_timeout: Span,
    /// The maximum number of changes read per turn for lagging watchers. `limits.watch.fan_out_changes` also caps it.
    pub catch_up_changes_max: usize,
    pub limits: Limits,
    pub bugs: SeededBugs,
}

/// The number of streams and watchers of a hub, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatcherCounts {
    pub streams: usize,
    pub watchers: usize,
    /// Watchers that have not received every event yet.
    pub slow_watchers: usize,
}
