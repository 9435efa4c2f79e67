//! The port below the [`Transport`](super::Transport): connections that carry bytes.
use super::{LinkMeters, Stream};
use crate::Arrival;
use bytes::Bytes;
use detcd_core::{MemberId, Moment};
use std::{borrow::Cow, sync::Arc};

/// A runtime's connections. No method blocks or calls the transport: outcomes come later, as calls of the transport's
/// methods.
///
/// A connection delivers its bytes in order and unchanged, in pieces of any size. It may end at any byte, and may go silent
/// without ending.
pub trait Wire {
    fn now(&self) -> Moment;
    /// Calls `tick` at this moment or later. Replaces the previous request.
    fn wake_at(&mut self, at: Moment);
    /// Requests the stream that carries the peer's messages to this member. Within a bounded time the wire calls `opened`
    /// or `failed`; after `opened`, it calls `received` until it calls `failed`.
    fn dial(&mut self, id: ConnectionId, url: &str, stream: Stream);
    /// Sends one encoded message as a request. Within a bounded time the wire calls `posted` or `failed`.
    fn post(&mut self, id: ConnectionId, url: &str, body: Bytes);
    /// An accepted stream has bytes to send. The wire calls `next_chunk` whenever the connection has room, until that returns
    /// `None`.
    fn flush(&mut self, id: ConnectionId);
    /// Ends an accepted stream in good order, after these bytes.
    fn finish(&mut self, id: ConnectionId, last_bytes: Bytes);
    /// Releases a connection immediately. Every ID gets one `finish` or `close`, also after `posted` and `failed`.
    fn close(&mut self, id: ConnectionId);
    /// Queues an arrival for [`Net::recv`](crate::Net::recv).
    fn deliver(&mut self, arrival: Arrival);
    fn note(&mut self, peer: MemberId, note: Note<'_>);
}

/// A stream or a post. IDs are never reused, so the transport can ignore late news of a closed connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId {
    pub peer: MemberId,
    pub(super) number: u64,
}

/// Why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The peer responded with [`Refusal::Removed`].
    Removed,
    /// Any other cause, as a message for the log.
    Other(Cow<'static, str>),
}

/// Why this member refuses a peer's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The sender was removed from the cluster.
    Removed,
    UnknownSender,
    /// The request is meant for another member.
    WrongReceiver,
    /// The body is not a Raft message.
    Malformed,
}

/// News of a peer, for logs and counters.
#[derive(Clone, Copy, Debug)]
pub enum Note<'a> {
    /// `is_learned`: the membership does not name the peer yet.
    Added {
        urls: &'a [String],
        is_learned: bool,
        meters: &'a Arc<LinkMeters>,
    },
    Removed,
    StreamOpened {
        stream: Stream,
        url: &'a str,
    },
    /// Not repeated while dials fail for the same reason.
    StreamFailed {
        stream: Stream,
        url: &'a str,
        why: &'a str,
    },
    /// The first stream from the peer has opened.
    Active,
    /// The last stream from the peer has ended.
    Inactive,
    /// A message found its queue full.
    QueueFull {
        has_stream: bool,
    },
    /// A stream from the peer was silent for the read timeout. `StreamFailed` follows.
    ReadTimeout,
    /// A stream to the peer was closed after the write timeout.
    WriteTimeout {
        stream: Stream,
    },
}
