//! Encoded events, which all watchers that receive the same events share.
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

/// `WatchResponse.events`: the last field of a response, so its bytes can follow those of any other fields.
const EVENTS: u8 = 11 << 3 | 2;
/// `Event.type` of a deletion. That of a put is 0, which is left out.
const DELETE: [u8; 2] = [1 << 3, 1];
const KV: u8 = 2;
const PREV_KV: u8 = 3;

/// The result of a [`Draft`](super::Draft) that is encoded outside the hub.
pub trait Deferred: Debug + Send + Sync {
    /// `None` if the member stopped before the encoding was complete.
    fn poll_encoded(&self, cx: &mut Context<'_>) -> Poll<Option<Bytes>>;
    /// The events, if they are too large to be encoded at once: each stream encodes them while its client reads.
    fn streamed(&self) -> Option<&super::Draft> {
        None
    }
}

/// The events of a response. Cloning shares them.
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

/// Finds deferred events as long as an outbox or a connection holds them.
#[derive(Debug)]
pub struct WeakEvents {
    deferred: Weak<dyn Deferred>,
    len: usize,
    size: usize,
}

/// Keeps [`WeakEvents`] alive while the bytes wait in a connection.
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

    /// See [`Deferred::streamed`].
    pub fn streamed(&self) -> Option<&super::Draft> {
        if let Body::Deferred(deferred) = &self.body { deferred.streamed() } else { None }
    }

    /// Whether both are one encoding, not just equal ones.
    pub fn is_shared_with(&self, other: &Events) -> bool {
        match (&self.body, &other.body) {
            (Body::Encoded(a), Body::Encoded(b)) => core::ptr::eq(&raw const a[..], &raw const b[..]),
            (Body::Deferred(a), Body::Deferred(b)) => Arc::ptr_eq(a, b),
            (Body::Encoded(_), Body::Deferred(_)) | (Body::Deferred(_), Body::Encoded(_)) => false,
        }
    }

    /// `None` unless the events are deferred.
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

/// The length that [`encode`] appends. Reads no value.
pub fn encoded_len(record: &Record, prev: Option<&Record>) -> usize {
    let kind = if record.is_tombstone() { DELETE.len() } else { 0 };
    let pair = |record: &Record| field_len(record.encoded_len(false));
    field_len(kind + pair(record) + prev.map_or(0, pair))
}

/// Appends one event.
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
