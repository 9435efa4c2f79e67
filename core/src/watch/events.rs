//! Protobuf-encoded watch events. Watchers that receive the same events share one encoding.
use crate::store::{EncodedKv, Record, field_len};
use alloc::{
    sync::{Arc, Weak},
    vec::Vec,
};
use bytes::Bytes;
use core::{
    fmt::Debug,
    task::{Context, Poll},
};
use prost::encoding::encode_varint;

/// The protobuf tag of `WatchResponse.events`. It is the last field, so encoded events can be appended to the other
/// encoded fields.
const EVENTS: u8 = 11 << 3 | 2;
/// The encoded `Event.type` field of a deletion. A put has the default type 0, which protobuf omits.
const DELETE: [u8; 2] = [1 << 3, 1];
const KV: u8 = 2;
const PREV_KV: u8 = 3;

/// A handle to [`UnencodedEvents`](super::UnencodedEvents) that are being encoded outside the hub.
pub trait Deferred: Debug + Send + Sync {
    /// Polls for the encoded events. Yields `None` if the member stopped before the encoding was complete.
    fn poll_encoded(&self, cx: &mut Context<'_>) -> Poll<Option<Bytes>>;
    /// Returns the unencoded events if they are too large for one buffer. Each stream then encodes them incrementally
    /// as its client reads.
    fn streamed(&self) -> Option<&super::Draft> {
        None
    }
}

/// The events of a watch response. Clones share the encoded bytes.
#[derive(Clone, Debug)]
pub struct Events {
    body: Body,
    len: usize,
    size: usize,
}

#[derive(Clone, Debug)]
enum Body {
    Encoded(Bytes),
    Deferred(Arc<dyn Deferred>),
}

/// A weak reference to deferred events. It can be upgraded while an outbox or a connection still holds the events.
#[derive(Debug)]
pub struct WeakEvents {
    deferred: Weak<dyn Deferred>,
    len: usize,
    size: usize,
}

/// Keeps [`WeakEvents`] upgradable while the encoded bytes are queued in a connection.
struct InFlight {
    bytes: Bytes,
    _deferred: Arc<dyn Deferred>,
}

impl AsRef<[u8]> for InFlight {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Default for Events {
    fn default() -> Events {
        Events::encoded(Bytes::new(), 0)
    }
}

impl Events {
    pub(super) fn encoded(bytes: Bytes, len: usize) -> Events {
        Events { size: bytes.len(), body: Body::Encoded(bytes), len }
    }

    pub(super) fn deferred(deferred: Arc<dyn Deferred>, len: usize, size: usize) -> Events {
        Events { body: Body::Deferred(deferred), len, size }
    }

    /// The number of events.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The length of the encoding in bytes; an estimate for deferred events.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Takes the encoding once it is complete. `None` if the member has stopped.
    pub fn poll_take(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        match &mut self.body {
            Body::Encoded(bytes) => Poll::Ready(Some(core::mem::take(bytes))),
            Body::Deferred(deferred) => deferred.poll_encoded(cx).map(|bytes| {
                bytes.map(|bytes| Bytes::from_owner(InFlight { bytes, _deferred: deferred.clone() }))
            }),
        }
    }

    /// Returns the unencoded events if the stream must encode them incrementally. See
    /// [`DeferredEncoding::events_to_stream`].
    pub fn streamed(&self) -> Option<&super::Draft> {
        if let Body::Deferred(deferred) = &self.body { deferred.streamed() } else { None }
    }

    /// Whether `self` and `other` point to the same encoding. Compares pointers, not contents.
    pub fn is_shared_with(&self, other: &Events) -> bool {
        match (&self.body, &other.body) {
            (Body::Encoded(a), Body::Encoded(b)) => core::ptr::eq(&raw const a[..], &raw const b[..]),
            (Body::Deferred(a), Body::Deferred(b)) => Arc::ptr_eq(a, b),
            (Body::Encoded(_), Body::Deferred(_)) | (Body::Deferred(_), Body::Encoded(_)) => false,
        }
    }

    /// Returns a weak reference to deferred events, or `None` for events that were encoded inline.
    pub(super) fn downgrade(&self) -> Option<WeakEvents> {
        let Body::Deferred(deferred) = &self.body else { return None };
        Some(WeakEvents { deferred: Arc::downgrade(deferred), len: self.len, size: self.size })
    }
}

impl WeakEvents {
    pub fn upgrade(&self) -> Option<Events> {
        Some(Events::deferred(self.deferred.upgrade()?, self.len, self.size))
    }
}

/// The number of bytes that [`encode`] appends for this event. Does not read the value's bytes.
pub fn encoded_len(record: &Record, prev: Option<&Record>) -> usize {
    let kind = if record.is_tombstone() { DELETE.len() } else { 0 };
    let pair = |record: &Record| field_len(record.encoded_len(false));
    field_len(kind + pair(record) + prev.map_or(0, pair))
}

/// Appends one event, encoded as an element of `WatchResponse.events`.
pub fn encode(record: &Record, prev: Option<&Record>, into: &mut Vec<u8>) {
    let kv = EncodedKv::new(record, false);
    let prev = prev.map(|prev| EncodedKv::new(prev, false));
    let kind = if record.is_tombstone() { &DELETE[..] } else { &[] };
    let len = kind.len() + kv.field_len() + prev.as_ref().map_or(0, EncodedKv::field_len);
    into.push(EVENTS);
    encode_varint(len as u64, into);
    into.extend_from_slice(kind);
    kv.write(KV, into, |bytes, value| bytes.extend_from_slice(value));
    if let Some(prev) = prev {
        prev.write(PREV_KV, into, |bytes, value| bytes.extend_from_slice(value));
    }
}
