//! A record's header: everything but the value. Headers always stay in memory.
//!
//! A hot header has fixed-width little-endian fields: key length (4 bytes), key, sub-revision (4), then main revision,
//! version, create revision and lease (8 each).
//!
//! Cold headers are stored in [`PackedHeaders`]. Each begins with a tag byte:
//!
//! | tag | key |
//! |---|---|
//! | below 127 | inline; the tag is its length |
//! | 127 | inline, after a 4-byte length |
//! | 128 + n | the n-th shared key |
//!
//! Varints follow: the main revision relative to the first header's, sub-revision, version. A tombstone ends there. A
//! put continues with value length, row length minus value length, create revision, lease, and its row's checksum (4
//! bytes).
use crate::varint;
use alloc::{boxed::Box, vec::Vec};
use triomphe::ThinArc;

/// A record's MVCC metadata. A tombstone sets only `main` and `sub`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Meta {
    pub main: i64,
    pub sub: i64,
    pub create_revision: i64,
    /// The key's version, starting at 1. It is 0 in a tombstone.
    pub version: i64,
    pub lease: i64,
}

/// A reference-counted key, so that all its revisions share one allocation.
pub(super) type SharedKey = ThinArc<(), u8>;

/// The size of a hot record's header, excluding the key.
pub(super) const HOT_BYTES: usize = 4 + 4 + 4 * 8;
/// The capacity of [`PackedHeaders`]. Smaller blocks have more overhead per header; in larger blocks, a few surviving
/// records pin more dead headers.
pub(super) const HEADS: usize = 128;
const LONG_KEY: u8 = 127;
const SHARED_KEY: u8 = 128;

/// A record header of which only the key is parsed. The metadata is decoded on demand, because searches spend much of
/// their time here.
#[derive(Clone, Copy)]
pub(super) struct Head<'a> {
    pub key: &'a [u8],
    numbers: &'a [u8],
    /// The revision that a cold header's main revision is relative to. `None` for a hot header.
    base: Option<i64>,
}

/// The checksum and lengths of a record's row in a file: its `KeyValue` as etcd's backend stores it. All zero for a hot
/// record or a tombstone.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RowFacts {
    pub sum: u32,
    pub len: usize,
    pub value_len: usize,
}

impl<'a> Head<'a> {
    /// Parses the hot record header at the start of `bytes`.
    #[inline]
    pub fn hot(bytes: &'a [u8]) -> Head<'a> {
        let (len, rest) = bytes.split_first_chunk().expect("the length of the key comes first");
        let (key, numbers) = rest.split_at(u32::from_le_bytes(*len) as usize);
        Head { key, numbers, base: None }
    }

    /// The record's `(main, sub)` revision.
    #[inline]
    pub fn revision(mut self) -> (i64, i64) {
        self.take_revision()
    }

    #[inline]
    pub fn version(mut self) -> i64 {
        self.take_revision();
        if self.base.is_some() { self.take_varint() } else { i64::from_le_bytes(self.take()) }
    }

    #[inline]
    pub fn decode(mut self) -> (Meta, RowFacts) {
        let (main, sub) = self.take_revision();
        if self.base.is_none() {
            let mut next = || i64::from_le_bytes(self.take());
            return (
                Meta { main, sub, version: next(), create_revision: next(), lease: next() },
                RowFacts::default(),
            );
        }
        let version = self.take_varint();
        if version == 0 {
            return (Meta { main, sub, ..Meta::default() }, RowFacts::default());
        }
        let value_len = self.take_varint() as usize;
        let len = value_len + self.take_varint() as usize;
        let meta =
            Meta { main, sub, version, create_revision: self.take_varint(), lease: self.take_varint() };
        (meta, RowFacts { sum: u32::from_le_bytes(self.take()), len, value_len })
    }

    #[inline]
    fn take_revision(&mut self) -> (i64, i64) {
        if let Some(base) = self.base {
            return (base + self.take_varint(), self.take_varint());
        }
        let [a, b, c, d, main @ ..] = self.take::<12>();
        (i64::from_le_bytes(main), i64::from(u32::from_le_bytes([a, b, c, d])))
    }

    #[inline]
    fn take<const N: usize>(&mut self) -> [u8; N] {
        let (taken, rest) = self.numbers.split_first_chunk().expect("a head is complete");
        self.numbers = rest;
        *taken
    }

    #[inline]
    fn take_varint(&mut self) -> i64 {
        varint::take(&mut self.numbers).expect("a head is complete") as i64
    }
}

pub(super) fn write_hot(meta: Meta, key: &[u8], into: &mut Vec<u8>) {
    let sub =
        u32::try_from(meta.sub).expect("a request changes fewer keys than its bytes, or than memory has");
    into.extend_from_slice(&key_len(key));
    into.extend_from_slice(key);
    into.extend_from_slice(&sub.to_le_bytes());
    for number in [meta.main, meta.version, meta.create_revision, meta.lease] {
        into.extend_from_slice(&number.to_le_bytes());
    }
}

fn key_len(key: &[u8]) -> [u8; 4] {
    u32::try_from(key.len()).expect("a request is far smaller than 4 GiB").to_le_bytes()
}

/// The headers of a block of cold records, in revision order. Clones share the allocation.
#[derive(Clone)]
pub(super) struct Heads {
    pub bytes: triomphe::Arc<[u8]>,
    /// The main revision of the first header.
    pub base: i64,
    /// The shared keys, followed by each header's offset in `bytes`.
    index: ThinArc<Box<[SharedKey]>, u16>,
    /// One bit per header, set if its key is shared.
    shared: [u64; HEADS / 64],
    /// Whether the headers have consecutive main revisions, so a lookup can index directly. Usually true until a
    /// compaction.
    pub is_dense: bool,
}

impl Heads {
    #[inline]
    pub fn at(&self, start: u16) -> Head<'_> {
        let (tag, rest) = self.bytes[start.into()..].split_first().expect("a head has a tag");
        let (key, numbers) = match *tag {
            len @ ..LONG_KEY => rest.split_at(len.into()),
            LONG_KEY => return Head { base: Some(self.base), ..Head::hot(rest) },
            tag => (&self.index.header.header[usize::from(tag - SHARED_KEY)].slice, rest),
        };
        Head { key, numbers, base: Some(self.base) }
    }

    pub fn starts(&self) -> &[u16] {
        &self.index.slice
    }

    /// Whether the `nth` record's key is shared. Uses the bitmap, to avoid reading the header.
    pub fn has_shared_key(&self, nth: usize) -> bool {
        self.shared[nth / 64] >> (nth % 64) & 1 == 1
    }

    pub fn shared_key(&self, start: u16) -> Option<&SharedKey> {
        self.index.header.header.get(usize::from(self.bytes[usize::from(start)].checked_sub(SHARED_KEY)?))
    }

    pub fn is_clone_of(&self, other: &Heads) -> bool {
        triomphe::Arc::ptr_eq(&self.bytes, &other.bytes)
    }
}

/// Builds [`PackedHeaders`], one record at a time.
#[derive(Default)]
pub(super) struct HeadsBuilder {
    bytes: Vec<u8>,
    starts: Vec<u16>,
    keys: Vec<SharedKey>,
    shared: [u64; HEADS / 64],
    base: i64,
    is_dense: bool,
}

impl HeadsBuilder {
    pub fn is_full(&self) -> bool {
        self.starts.len() == HEADS || u16::try_from(self.bytes.len()).is_err()
    }

    /// Appends a header. If `shared` is given, it must equal `key`, and is referenced instead of storing the key
    /// inline.
    pub fn push(&mut self, meta: Meta, key: &[u8], shared: Option<SharedKey>, row: RowFacts) {
        let (nth, into) = (self.starts.len(), &mut self.bytes);
        if nth == 0 {
            (self.base, self.is_dense) = (meta.main, true);
        }
        self.is_dense &= (meta.main - self.base, meta.sub) == (nth as i64, 0);
        self.starts.push(u16::try_from(into.len()).expect("the builder is not full"));
        if let Some(shared) = shared {
            into.push(SHARED_KEY + self.keys.len() as u8);
            self.keys.push(shared);
            self.shared[nth / 64] |= 1 << (nth % 64);
        } else {
            into.push(key.len().min(LONG_KEY.into()) as u8);
            if key.len() >= LONG_KEY.into() {
                into.extend_from_slice(&key_len(key));
            }
            into.extend_from_slice(key);
        }
        for number in [meta.main - self.base, meta.sub, meta.version] {
            varint::append(number as u64, into);
        }
        if meta.version != 0 {
            for number in
                [row.value_len as i64, (row.len - row.value_len) as i64, meta.create_revision, meta.lease]
            {
                varint::append(number as u64, into);
            }
            into.extend_from_slice(&row.sum.to_le_bytes());
        }
    }

    /// Returns the packed headers and resets the builder.
    pub fn take(&mut self) -> Heads {
        let heads = Heads {
            bytes: self.bytes[..].into(),
            base: self.base,
            index: ThinArc::from_header_and_slice(self.keys.drain(..).collect(), &self.starts),
            shared: core::mem::take(&mut self.shared),
            is_dense: self.is_dense,
        };
        self.bytes.clear();
        self.starts.clear();
        heads
    }
}
