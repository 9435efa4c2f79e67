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
const EVENTS_TAG: u8 = 11 << 3 | 2;
/// The encoded `Event.type` field of a deletion. A put has the default type 0, which protobuf omits.
const ENCODED_DELETE_TYPE: [u8; 2] = [1 << 3, 1];
const KV_FIELD_NUMBER: u8 = 2;
const PREV_KV_FIELD_NUMBER: u8 = 3;

/// A handle to [`UnencodedEvents`](super::UnencodedEvents) that are being encoded outside the hub.
pub trait DeferredEncoding: Debug + Send + Sync {
    /// Polls for the encoded events. Yields `None` if the member stopped before the encoding was complete.
    fn poll_encoded(&self, cx: &mut Context<'_>) -> Poll<Option<Bytes>>;
    /// Returns the unencoded events if they are too large for one buffer. Each stream then encodes them incrementally
    /// as its client reads.
    fn events_to_stream(&self) -> Option<&super::UnencodedEvents> {
        None
    }
}

/// The events of a watch response. Clones share the encoded bytes.
#[derive(Clone, Debug)]
pub struct Events {
    body: EventsEncoding,
    len: usize,
    size_bytes: usize,
}

#[derive(Clone, Debug)]
enum EventsEncoding {
    Encoded(Bytes),
    DeferredEncoding(Arc<dyn DeferredEncoding>),
}

/// A weak reference to deferred events. It can be upgraded while an outbox or a connection still holds the events.
#[derive(Debug)]
pub struct WeakEvents {
    deferred: Weak<dyn DeferredEncoding>,
    len: usize,
    size_bytes: usize,
}

/// Keeps [`WeakEvents`] upgradable while the encoded bytes are queued in a connection.
struct InFlightBytes {
    bytes: Bytes,
    _deferred: Arc<dyn DeferredEncoding>,
}

impl AsRef<[u8]> for InFlightBytes {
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
        Events { size_bytes: bytes.len(), body: EventsEncoding::Encoded(bytes), len }
    }

    pub(super) fn deferred(deferred: Arc<dyn DeferredEncoding>, len: usize, size_bytes: usize) -> Events {
        Events { body: EventsEncoding::DeferredEncoding(deferred), len, size_bytes }
    }

    /// The number of events.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The length of the encoding in bytes; an estimate for deferred events.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Takes the encoding once it is complete. `None` if the member has stopped.
    pub fn poll_take(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        match &mut self.body {
            EventsEncoding::Encoded(bytes) => Poll::Ready(Some(core::mem::take(bytes))),
            EventsEncoding::DeferredEncoding(deferred) => deferred.poll_encoded(cx).map(|bytes| {
                bytes.map(|bytes| Bytes::from_owner(InFlightBytes { bytes, _deferred: deferred.clone() }))
            }),
        }
    }

    /// Returns the unencoded events if the stream must encode them incrementally. See
    /// [`DeferredEncoding::events_to_stream`].
    pub fn events_to_stream(&self) -> Option<&super::UnencodedEvents> {
        if let EventsEncoding::DeferredEncoding(deferred) = &self.body {
            deferred.events_to_stream()
        } else {
            None
        }
    }

    /// Whether `self` and `other` point to the same encoding. Compares pointers, not contents.
    pub fn is_shared_with(&self, other: &Events) -> bool {
        match (&self.body, &other.body) {
            (EventsEncoding::Encoded(a), EventsEncoding::Encoded(b)) => {
                core::ptr::eq(&raw const a[..], &raw const b[..])
            }
            (EventsEncoding::DeferredEncoding(a), EventsEncoding::DeferredEncoding(b)) => Arc::ptr_eq(a, b),
            (EventsEncoding::Encoded(_), EventsEncoding::DeferredEncoding(_))
            | (EventsEncoding::DeferredEncoding(_), EventsEncoding::Encoded(_)) => false,
        }
    }

    /// Returns a weak reference to deferred events, or `None` for events that were encoded inline.
    pub(super) fn downgrade(&self) -> Option<WeakEvents> {
        let EventsEncoding::DeferredEncoding(deferred) = &self.body else { return None };
        Some(WeakEvents { deferred: Arc::downgrade(deferred), len: self.len, size_bytes: self.size_bytes })
    }
}

impl WeakEvents {
    pub fn upgrade(&self) -> Option<Events> {
        Some(Events::deferred(self.deferred.upgrade()?, self.len, self.size_bytes))
    }
}

/// The number of bytes that [`encode`] appends for this event. Does not read the value's bytes.
pub fn encoded_len(record: &Record, prev: Option<&Record>) -> usize {
    let kind = if record.is_tombstone() { ENCODED_DELETE_TYPE.len() } else { 0 };
    let kv_field_len = |record: &Record| field_len(record.encoded_len(false));
    field_len(kind + kv_field_len(record) + prev.map_or(0, kv_field_len))
}

/// Appends one event, encoded as an element of `WatchResponse.events`.
pub fn encode(record: &Record, prev: Option<&Record>, into: &mut Vec<u8>) {
    let kv = EncodedKv::new(record, false);
    let prev = prev.map(|prev| EncodedKv::new(prev, false));
    let kind = if record.is_tombstone() { &ENCODED_DELETE_TYPE[..] } else { &[] };
    let len = kind.len() + kv.field_len() + prev.as_ref().map_or(0, EncodedKv::field_len);
    into.push(EVENTS_TAG);
    encode_varint(len as u64, into);
    into.extend_from_slice(kind);
    kv.write(KV_FIELD_NUMBER, into, |bytes, value| bytes.extend_from_slice(value));
    if let Some(prev) = prev {
        prev.write(PREV_KV_FIELD_NUMBER, into, |bytes, value| bytes.extend_from_slice(value));
    }
}
