//! Events in their encoding, which all watchers that receive the same events share.
use crate::{
    SeededBug, SeededBugs,
    store::{Change, EncodedKv, Record, field_len},
};
use alloc::{collections::BTreeMap, vec::Vec};
use bytes::Bytes;
use prost::encoding::encode_varint;

/// `WatchResponse.events`: the last field of a response, so its bytes can follow those of any other fields.
const EVENTS: u8 = 11 << 3 | 2;
/// `Event.type` of a deletion. That of a put is 0, which is left out.
const DELETE: [u8; 2] = [1 << 3, 1];
const KV: u8 = 2;
const PREV_KV: u8 = 3;

/// The events of a response. Cloning shares them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Events {
    bytes: Bytes,
    len: usize,
}

impl Events {
    /// The number of events.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Whether both are one encoding, not just equal ones.
    pub(super) fn is_shared_with(&self, other: &Events) -> bool {
        core::ptr::eq(&raw const self.bytes[..], &raw const other.bytes[..])
    }

    /// The encoding of each event, in order.
    pub(super) fn each(&self) -> impl Iterator<Item = Bytes> {
        let mut rest = self.bytes.clone();
        core::iter::from_fn(move || {
            let mut after = rest.get(1..)?;
            let len = prost::decode_length_delimiter(&mut after).expect("it was encoded here");
            let end = rest.len() - after.len() + len;
            Some(rest.split_to(end))
        })
    }
}

/// Collects events.
#[derive(Debug, Default)]
pub struct Encoder {
    bytes: Vec<u8>,
    len: usize,
}

impl Encoder {
    pub fn add(&mut self, record: &Record, prev: Option<&Record>) {
        let kv = EncodedKv::new(record, false);
        let prev = prev.map(|prev| EncodedKv::new(prev, false));
        let kind = if record.is_tombstone() { &DELETE[..] } else { &[] };
        let len = kind.len() + kv.field_len() + prev.as_ref().map_or(0, EncodedKv::field_len);
        self.bytes.reserve(field_len(len));
        self.bytes.push(EVENTS);
        encode_varint(len as u64, &mut self.bytes);
        self.bytes.extend_from_slice(kind);
        kv.write(KV, &mut self.bytes, |bytes, value| bytes.extend_from_slice(value));
        if let Some(prev) = prev {
            prev.write(PREV_KV, &mut self.bytes, |bytes, value| bytes.extend_from_slice(value));
        }
        self.len += 1;
    }

    /// The length of the encoding.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub fn finish(self) -> Events {
        Events { bytes: self.bytes.into(), len: self.len }
    }
}

/// The changes of one revision that a watcher receives.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selection {
    pub prev_kv: bool,
    /// Positions in the revision.
    pub changes: Vec<usize>,
}

/// The events of one revision. Each selection is encoded once.
pub struct Encodings<'a> {
    changes: &'a [Change],
    done: BTreeMap<Selection, Events>,
    bugs: SeededBugs,
}

impl<'a> Encodings<'a> {
    pub fn new(changes: &'a [Change], bugs: SeededBugs) -> Encodings<'a> {
        Encodings { changes, done: BTreeMap::new(), bugs }
    }

    pub fn of(&mut self, mut selection: Selection) -> Events {
        let prev_kv = selection.prev_kv;
        if self.bugs.has(SeededBug::ForeignEncoding) {
            // All watchers then get what the first one asked for.
            selection.prev_kv = false;
        }
        if let Some(events) = self.done.get(&selection) {
            return events.clone();
        }
        let mut encoder = Encoder::default();
        for change in selection.changes.iter().filter_map(|at| self.changes.get(*at)) {
            encoder.add(&change.record, change.prev.as_ref().filter(|_| prev_kv));
        }
        let events = encoder.finish();
        self.done.insert(selection, events.clone());
        events
    }
}
