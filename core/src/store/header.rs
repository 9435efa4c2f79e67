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
//! put continues with twice its value length, plus 1 if it has a lease; its create revision; the lease, if any; and its
//! row's checksum (4 bytes).
use super::key_table::{KeyPool, KeyTable};
use crate::varint;
use alloc::vec::Vec;
use triomphe::ThinArc;

/// A record's MVCC metadata. A tombstone sets only `main` and `sub`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RecordMeta {
    pub main: i64,
    pub sub: i64,
    pub create_revision: i64,
    /// The key's version, starting at 1. It is 0 in a tombstone.
    pub version: i64,
    pub lease: i64,
}

/// A reference-counted key, so that all its revisions share one allocation.
pub(super) type SharedKey = ThinArc<(), u8>;

// Not in `Limits`: part of a format, or a unit.
/// The size of a hot record's header, excluding the key.
pub(super) const HOT_HEADER_BYTES: usize = 4 + 4 + 4 * 8;
// Not in `Limits`: a scenario exceeds the real value.
/// The capacity of [`PackedHeaders`]. Smaller blocks have more overhead per header; in larger blocks, a few surviving
/// records pin more dead headers.
pub(super) const HEADERS_PER_BLOCK: usize = 128;
const LONG_KEY_TAG: u8 = 127;
const SHARED_KEY_TAG: u8 = 128;

/// A record header of which only the key is parsed. The metadata is decoded on demand, because searches spend much of
/// their time here.
#[derive(Clone, Copy)]
pub(super) struct RecordHeader<'a> {
    pub key: &'a [u8],
    encoded_meta: &'a [u8],
    /// The revision that a cold header's main revision is relative to. `None` for a hot header.
    base_revision: Option<i64>,
}

/// The checksum of a record's row in a file, which is its `KeyValue` as etcd's backend stores it, and the length of the
/// value. Zero for a hot record or a tombstone.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RowInfo {
    pub checksum: u32,
    pub value_len: usize,
}

impl<'a> RecordHeader<'a> {
    /// Parses the hot record header at the start of `bytes`.
    #[inline]
    pub fn parse_hot(bytes: &'a [u8]) -> RecordHeader<'a> {
        let (len, rest) = bytes.split_first_chunk().expect("the length of the key comes first");
        let (key, encoded_meta) = rest.split_at(u32::from_le_bytes(*len) as usize);
        RecordHeader { key, encoded_meta, base_revision: None }
    }

    /// The record's `(main, sub)` revision.
    #[inline]
    pub fn revision(mut self) -> (i64, i64) {
        self.take_revision()
    }

    #[inline]
    pub fn version(mut self) -> i64 {
        self.take_revision();
        if self.base_revision.is_some() { self.take_varint() } else { i64::from_le_bytes(self.take_bytes()) }
    }

    #[inline]
    pub fn decode(mut self) -> (RecordMeta, RowInfo) {
        let (main, sub) = self.take_revision();
        if self.base_revision.is_none() {
            let mut next = || i64::from_le_bytes(self.take_bytes());
            return (
                RecordMeta { main, sub, version: next(), create_revision: next(), lease: next() },
                RowInfo::default(),
            );
        }
        let version = self.take_varint();
        if version == 0 {
            return (RecordMeta { main, sub, ..RecordMeta::default() }, RowInfo::default());
        }
        let (len_and_flag, create_revision) = (self.take_varint() as usize, self.take_varint());
        let (value_len, lease) =
            (len_and_flag / 2, if len_and_flag % 2 == 1 { self.take_varint() } else { 0 });
        let meta = RecordMeta { main, sub, version, create_revision, lease };
        (meta, RowInfo { checksum: u32::from_le_bytes(self.take_bytes()), value_len })
    }

    #[inline]
    fn take_revision(&mut self) -> (i64, i64) {
        if let Some(base_revision) = self.base_revision {
            return (base_revision + self.take_varint(), self.take_varint());
        }
        let [a, b, c, d, main @ ..] = self.take_bytes::<12>();
        (i64::from_le_bytes(main), i64::from(u32::from_le_bytes([a, b, c, d])))
    }

    #[inline]
    fn take_bytes<const N: usize>(&mut self) -> [u8; N] {
        let (bytes, rest) = self.encoded_meta.split_first_chunk().expect("a head is complete");
        self.encoded_meta = rest;
        *bytes
    }

    #[inline]
    fn take_varint(&mut self) -> i64 {
        varint::take(&mut self.encoded_meta).expect("a head is complete") as i64
    }
}

pub(super) fn write_hot_header(meta: RecordMeta, key: &[u8], into: &mut Vec<u8>) {
    let sub =
        u32::try_from(meta.sub).expect("a request changes fewer keys than its bytes, or than memory has");
    into.extend_from_slice(&encode_key_len(key));
    into.extend_from_slice(key);
    into.extend_from_slice(&sub.to_le_bytes());
    for number in [meta.main, meta.version, meta.create_revision, meta.lease] {
        into.extend_from_slice(&number.to_le_bytes());
    }
}

fn encode_key_len(key: &[u8]) -> [u8; 4] {
    u32::try_from(key.len()).expect("a request is far smaller than 4 GiB").to_le_bytes()
}

/// The headers of a block of cold records, in revision order. Clones share the allocation.
#[derive(Clone)]
pub(super) struct PackedHeaders {
    pub bytes: triomphe::Arc<[u8]>,
    /// The main revision of the first header.
    pub base_revision: i64,
    /// The shared keys, followed by each header's offset in `bytes`.
    index: ThinArc<KeyTable, u16>,
    /// One bit per header, set if its key is shared.
    shared_key_bitmap: [u64; HEADERS_PER_BLOCK / 64],
}

impl PackedHeaders {
    #[inline]
    pub fn header_at(&self, start: u16) -> RecordHeader<'_> {
        let (tag, rest) = self.bytes[start.into()..].split_first().expect("a head has a tag");
        let (key, encoded_meta) = match *tag {
            len @ ..LONG_KEY_TAG => rest.split_at(len.into()),
            LONG_KEY_TAG => {
                return RecordHeader {
                    base_revision: Some(self.base_revision),
                    ..RecordHeader::parse_hot(rest)
                };
            }
            tag => (&self.keys().get(tag - SHARED_KEY_TAG).slice, rest),
        };
        RecordHeader { key, encoded_meta, base_revision: Some(self.base_revision) }
    }

    pub fn keys(&self) -> &KeyTable {
        &self.index.header.header
    }

    pub fn set_keys(&mut self, keys: KeyTable) {
        self.index.with_arc_mut(|index| {
            *triomphe::Arc::get_mut(index).expect("only the packer has the block").header_mut() = keys
        });
    }

    pub fn header_offsets(&self) -> &[u16] {
        &self.index.slice
    }

    /// Whether the `nth` record's key is shared. Uses the bitmap, to avoid reading the header.
    pub fn has_shared_key(&self, nth: usize) -> bool {
        self.shared_key_bitmap[nth / 64] >> (nth % 64) & 1 == 1
    }

    pub fn shared_key(&self, start: u16) -> Option<&SharedKey> {
        Some(self.keys().get(self.bytes[usize::from(start)].checked_sub(SHARED_KEY_TAG)?))
    }
}

/// Builds [`PackedHeaders`], one record at a time.
#[derive(Default)]
pub(super) struct PackedHeadersBuilder {
    bytes: Vec<u8>,
    header_offsets: Vec<u16>,
    keys: Vec<SharedKey>,
    shared_key_bitmap: [u64; HEADERS_PER_BLOCK / 64],
    base_revision: i64,
}

impl PackedHeadersBuilder {
    pub fn is_full(&self) -> bool {
        self.header_offsets.len() == HEADERS_PER_BLOCK || u16::try_from(self.bytes.len()).is_err()
    }

    /// Appends a header. If `shared` is given, it must equal `key`, and is referenced instead of storing the key
    /// inline.
    pub fn push(&mut self, meta: RecordMeta, key: &[u8], shared: Option<SharedKey>, row: RowInfo) {
        let (nth, into) = (self.header_offsets.len(), &mut self.bytes);
        if nth == 0 {
            self.base_revision = meta.main;
        }
        self.header_offsets.push(u16::try_from(into.len()).expect("the builder is not full"));
        if let Some(shared) = shared {
            into.push(SHARED_KEY_TAG + self.keys.len() as u8);
            self.keys.push(shared);
            self.shared_key_bitmap[nth / 64] |= 1 << (nth % 64);
        } else {
            into.push(key.len().min(LONG_KEY_TAG.into()) as u8);
            if key.len() >= LONG_KEY_TAG.into() {
                into.extend_from_slice(&encode_key_len(key));
            }
            into.extend_from_slice(key);
        }
        for number in [meta.main - self.base_revision, meta.sub, meta.version] {
            varint::append(number as u64, into);
        }
        if meta.version != 0 {
            varint::append(2 * row.value_len as u64 + u64::from(meta.lease != 0), into);
            varint::append(meta.create_revision as u64, into);
            if meta.lease != 0 {
                varint::append(meta.lease as u64, into);
            }
            into.extend_from_slice(&row.checksum.to_le_bytes());
        }
    }

    /// Returns the packed headers and resets the builder. With a `pool`, their shared keys go there, and they need its table
    /// before use: a table of their own would take four times the memory until then.
    pub fn finish(&mut self, pool: Option<&mut KeyPool>) -> PackedHeaders {
        if let Some(pool) = pool {
            pool.add_block(&self.keys);
            self.keys.clear();
        }
        let headers = PackedHeaders {
            bytes: self.bytes[..].into(),
            base_revision: self.base_revision,
            index: ThinArc::from_header_and_slice(
                KeyTable::Own(self.keys.drain(..).collect()),
                &self.header_offsets,
            ),
            shared_key_bitmap: core::mem::take(&mut self.shared_key_bitmap),
        };
        self.bytes.clear();
        self.header_offsets.clear();
        headers
    }
}
