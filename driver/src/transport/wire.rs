//! The interface below the [`Transport`](super::Transport): connections that carry bytes.
use super::{LinkMeters, Stream};
use crate::PeerEvent;
use bytes::Bytes;
use detcd_core::{MemberId, Moment};
use std::{borrow::Cow, sync::Arc};

/// A runtime's peer connections. No method blocks or re-enters the transport: results arrive later, as calls of the
/// transport's methods.
///
/// A connection delivers its bytes in order and unchanged, in chunks of any size. It may close at any byte, and may
/// stall without closing.
pub trait Wire {
    fn now(&self) -> Moment;
    /// Schedules a call of the transport's `tick` at `at` or later. Replaces the previous request.
    fn wake_at(&mut self, at: Moment);
    /// Requests the stream that carries the peer's messages to this member. Within a bounded time the wire calls
    /// `on_opened` or `on_failed`; after `on_opened`, it calls `on_received` until it calls `on_failed`.
    fn dial(&mut self, id: ConnectionId, url: &str, stream: Stream);
    /// Sends one encoded message as a POST request. Within a bounded time the wire calls `on_posted` or `on_failed`.
    fn post(&mut self, id: ConnectionId, url: &str, body: Bytes);
    /// Signals that an accepted stream has bytes to send. The wire calls `next_chunk` whenever the connection is
    /// writable, until that returns `None`.
    fn flush(&mut self, id: ConnectionId);
    /// Sends `last_bytes` on an accepted stream, then closes it gracefully.
    fn finish(&mut self, id: ConnectionId, last_bytes: Bytes);
    /// Releases a connection immediately. Every ID gets one `finish` or `close`, even after `on_posted` or `on_failed`.
    fn close(&mut self, id: ConnectionId);
    /// Queues a message or link event for [`Net::recv`](crate::Net::recv).
    fn deliver(&mut self, arrival: PeerEvent);
    fn note(&mut self, peer: MemberId, note: Note<'_>);
}

/// Identifies a stream or a POST request. IDs are never reused, so the transport can ignore late events of a closed
/// connection.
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
    /// Any other connection failure, with a message for the log.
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

/// An event on a peer link, for logs and metrics.
#[derive(Clone, Copy, Debug)]
pub enum Note<'a> {
    /// A peer was added. `is_learned`: it is known from its request, and is not in the membership yet.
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
    /// A stream from the peer failed. Reported only once while redials fail for the same reason.
    StreamFailed {
        stream: Stream,
        url: &'a str,
        why: &'a str,
    },
    /// The first stream from the peer has opened.
    Active,
    /// The last stream from the peer has closed.
    Inactive,
    /// A message was dropped because its send queue was full.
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
