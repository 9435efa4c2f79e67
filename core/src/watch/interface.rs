//! The inputs and outputs of a [`Hub`](super::Hub).
use super::{draft::Draft, events::Deferred, reply::SharedReply};
use crate::{ClientError, Limits, SeededBugs, Span, StateUpdate};
use alloc::sync::Arc;
use detcd_proto::etcdserverpb::{WatchRequest, WatchResponse};

/// A client's watch stream. The driver never reuses an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

/// A watcher is named by its stream and its watch id.
pub(super) type WatcherId = (StreamId, i64);

#[derive(Debug)]
pub enum HubInput {
    StateUpdate(Arc<StateUpdate>),
    /// The newest state, in place of updates that the hub was too slow for. Watchers catch up from its view.
    Skipped(Arc<StateUpdate>),
    /// A new stream. With `require_leader` it ends after some time without a leader.
    Open {
        stream: StreamId,
        require_leader: bool,
    },
    Request {
        stream: StreamId,
        request: WatchRequest,
    },
    /// A create request that was rejected before it came here.
    Refused {
        stream: StreamId,
        error: ClientError,
    },
    /// The stream was full and accepts replies again.
    Room {
        stream: StreamId,
    },
    /// The client has left.
    Close {
        stream: StreamId,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamEnd(pub ClientError);

/// Receives the replies and fills in cluster, member and term.
pub trait Sink {
    /// Sends the same events to several watchers of a stream, or a progress notification, which has none. An error has
    /// the watchers that were not served, because the stream is full; `Room` follows.
    fn offer(&mut self, stream: StreamId, reply: SharedReply) -> Result<(), SharedReply>;
    /// Sends the reply to a client's request. There is always space: clients send no more requests than that.
    fn control(&mut self, stream: StreamId, response: WatchResponse);
    /// Starts to encode events that are too heavy for a turn. Replies keep their order: a stream waits for the result.
    fn defer(&mut self, draft: Draft) -> Arc<dyn Deferred>;
    /// Ends the stream.
    fn end(&mut self, stream: StreamId, end: StreamEnd);
}

#[derive(Clone, Copy, Debug)]
pub struct HubConfig {
    /// The interval of progress notifications to idle watchers.
    pub progress_interval: Span,
    pub election_timeout: Span,
    /// The maximum of changes read per turn for slow watchers, unless `Limits::watch_fan_out_changes` is lower.
    pub slice_changes_max: usize,
    pub limits: Limits,
    pub bugs: SeededBugs,
}

/// The number of streams and watchers of a hub, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Census {
    pub streams: usize,
    pub watchers: usize,
    /// Watchers that have not received every event yet.
    pub slow: usize,
}
