//! One change of one key. A hot record has its value on the heap, a cold record in an mmapped file.
use super::{
    cold::Block,
    head::{self, HOT_BYTES, Head, Meta, RowFacts, SharedKey},
};
use crate::prefetch::prefetch;
use crate::{crc32c, meter, varint};
use alloc::{boxed::Box, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::{fmt, ops::Range};
use detcd_proto::mvccpb::KeyValue;
use prost::encoding::encoded_len_varint;
use triomphe::ThinArc;

/// A version of a key, or a tombstone. Clones share the data.
#[derive(Clone)]
pub struct Record(Body);

/// A record's storage. It is kept to two words, because both trees hold a copy for every key.
#[derive(Clone)]
enum Body {
    /// Header and value in one allocation.
    Whole(ThinArc<(), u8>),
    Split(Arc<Split>),
    /// Record number `index` of `block`. Its value is in an mmapped file.
    Cold {
        block: Arc<Block>,
        at: u16,
        nth: u8,
    },
}

const _: () = assert!(size_of::<Record>() <= 2 * size_of::<u64>());

/// A hot record with a value of at least [`LARGE_VALUE_BYTES`], which shares the buffer of its Raft log entry.
struct Split {
    head: Box<[u8]>,
    value: Bytes,
}

/// The prefix of the panic message with which a member exits when an mmapped value fails its checksum.
pub const CHANGED_VALUE: &str = "the disk has changed a value in a mapped checkpoint";

/// Values of at least this size are shared instead of copied. For smaller values, the second allocation costs more than
/// it saves.
pub const LARGE: usize = 2048;

/// The encoded `KeyValue` of a cold record with a non-empty value, in its mmapped file.
pub(super) struct Row<'a> {
    pub bytes: &'a [u8],
    /// The value's range within `bytes`.
    pub value: Range<usize>,
    /// The row's expected CRC-32C. `None` only if a seeded bug disables verification.
    sum: Option<u32>,
}

impl Row<'_> {
    /// Panics on a checksum mismatch. The kernel may evict and reread mmapped pages, and the disk may then return
    /// corrupt bytes, which must not reach a response or a later state.
    fn verified(self) -> Self {
        assert!(self.sum.is_none_or(|sum| sum == crc32c::of(self.bytes)), "{CHANGED_VALUE}");
        self
    }
}

/// Lets a [`Bytes`] borrow a record's key, and its value if both are in one allocation.
struct SharedHead(Record);

impl AsRef<[u8]> for SharedHead {
    fn as_ref(&self) -> &[u8] {
        match &self.0.0 {
            Body::Whole(whole) => &whole.slice,
            Body::Split(_) | Body::Cold { .. } => self.0.key(),
        }
    }
}

impl Record {
    /// Shares a large value and copies a small one. `scratch` is reused between calls.
    pub(super) fn new(meta: Meta, key: &[u8], value: &Bytes, scratch: &mut Vec<u8>) -> Record {
        if value.len() < LARGE {
            return Record::copied(meta, key, value, scratch);
        }
        scratch.clear();
        head::write_hot(meta, key, scratch);
        Record(Body::Split(Arc::new(Split { head: scratch[..].into(), value: value.clone() })))
    }

    /// Creates a record with a copy of `value`. A small value goes through `scratch`: safe Rust can only fill a shared
    /// slice in place byte by byte, which is no faster, and far slower in unoptimised builds.
    pub(super) fn copied(meta: Meta, key: &[u8], value: &[u8], scratch: &mut Vec<u8>) -> Record {
        if value.len() >= LARGE {
            return Record::new(meta, key, &Bytes::copy_from_slice(value), scratch);
        }
        scratch.clear();
        head::write_hot(meta, key, scratch);
        scratch.extend_from_slice(value);
        Record(Body::Whole(ThinArc::from_header_and_slice((), scratch)))
    }

    /// Like a clone, but a small hot record gets a new allocation.
    pub(super) fn duplicate(&self) -> Record {
        match &self.0 {
            Body::Whole(whole) => Record(Body::Whole(ThinArc::from_header_and_slice((), &whole.slice))),
            Body::Split(_) | Body::Cold { .. } => self.clone(),
        }
    }

    pub(super) fn cold(block: Arc<Block>, at: u16, nth: u8) -> Record {
        Record(Body::Cold { block, at, nth })
    }

    /// For a cold record: its block, the offset of its header, and its index in the block.
    pub(super) fn in_block(&self) -> Option<(&Arc<Block>, u16, u8)> {
        let Body::Cold { block, at, nth } = &self.0 else { return None };
        Some((block, *at, *nth))
    }

    /// Whether the value is in an mmapped file instead of on the heap.
    pub fn is_cold(&self) -> bool {
        matches!(self.0, Body::Cold { .. })
    }

    /// Whether the key's allocation is shared with other revisions. Avoids reading the header.
    pub(super) fn has_shared_key(&self) -> bool {
        self.in_block().is_some_and(|(block, _, nth)| block.heads.has_shared_key(nth.into()))
    }

    pub(super) fn shared_key(&self) -> Option<&SharedKey> {
        self.in_block().and_then(|(block, at, _)| block.heads.shared_key(at))
    }

    /// Whether the value is small and on the heap.
    pub(super) fn is_whole(&self) -> bool {
        matches!(self.0, Body::Whole(_))
    }

    /// Prefetches the start of the record's allocation, by reading its reference count or length.
    #[inline]
    pub(crate) fn fetch(&self) {
        prefetch(match &self.0 {
            Body::Whole(whole) => whole.slice.len(),
            Body::Split(split) => Arc::strong_count(split),
            Body::Cold { block, .. } => Arc::strong_count(block),
        });
    }

    /// Prefetches a cold record's header and row offset, which [`Record::prefetch_refcount`] does not reach.
    #[inline]
    pub(crate) fn fetch_cold(&self) {
        if let Body::Cold { block, at, nth } = &self.0 {
            prefetch((block.heads.bytes.get(usize::from(*at)).copied(), block.place(*nth)));
        }
    }

    /// The bytes that encoding this record will read. Their checksum is not verified.
    #[inline]
    pub(crate) fn encoded_bytes(&self) -> &[u8] {
        match &self.0 {
            Body::Whole(whole) => &whole.slice,
            Body::Split(split) => &split.value,
            Body::Cold { .. } => self.unverified_row(false).map_or(&[], |row| row.bytes),
        }
    }

    /// Prefetches the first byte of the header.
    #[inline]
    pub(super) fn prefetch_head(&self) {
        prefetch(
            match &self.0 {
                Body::Whole(whole) => whole.slice.first(),
                Body::Split(split) => split.head.first(),
                Body::Cold { block, at, .. } => block.heads.bytes.get(usize::from(*at)),
            }
            .copied(),
        );
    }

    #[inline]
    pub(super) fn head(&self) -> Head<'_> {
        match &self.0 {
            Body::Whole(whole) => Head::hot(&whole.slice),
            Body::Split(split) => Head::hot(&split.head),
            Body::Cold { block, at, .. } => block.heads.at(*at),
        }
    }

    /// The record's key, metadata and value length.
    #[inline]
    pub(super) fn parts(&self) -> (&[u8], Meta, usize) {
        let head = self.head();
        let (meta, row) = head.decode();
        let value_len = match &self.0 {
            Body::Whole(whole) => whole.slice.len() - HOT_BYTES - head.key.len(),
            Body::Split(split) => split.value.len(),
            Body::Cold { .. } => row.value_len,
        };
        (head.key, meta, value_len)
    }

    /// The checksum and lengths of the record's row. `None` unless the record is cold and has a value.
    pub(super) fn row_facts(&self) -> Option<RowFacts> {
        self.is_cold().then(|| self.head().decode().1).filter(|row| row.value_len > 0)
    }

    /// A cold record's row, without verifying its checksum. `sequential` enables readahead, for callers that scan in
    /// revision order, which is file order.
    #[inline]
    fn unverified_row(&self, in_order: bool) -> Option<Row<'_>> {
        let (block, _, nth) = self.in_block()?;
        let (meta, RowFacts { sum, len, value_len }) = self.head().decode();
        let end = len - number_len(meta.lease);
        (value_len > 0).then(|| Row {
            bytes: block.row(nth, len, in_order),
            value: end - value_len..end,
            sum: (!block.is_trusted).then_some(sum),
        })
    }

    /// A cold record's encoded `KeyValue`, with its checksum verified. `None` if the record is hot, has no value, or
    /// cannot be verified.
    #[inline]
    pub(super) fn row(&self, in_order: bool) -> Option<Row<'_>> {
        let row = self.unverified_row(in_order).filter(|row| row.sum.is_some())?;
        meter::bytes(row.value.len());
        Some(row.verified())
    }

    /// Whether the value has at least [`LARGE_VALUE_BYTES`].
    pub fn has_large_value(&self) -> bool {
        self.value_len() >= LARGE
    }

    #[inline]
    pub fn key(&self) -> &[u8] {
        self.head().key
    }

    /// The `(main, sub)` revision, which totally orders changes.
    #[inline]
    pub fn revision(&self) -> (i64, i64) {
        self.head().revision()
    }

    /// The revision that made this change.
    pub fn mod_revision(&self) -> i64 {
        self.revision().0
    }

    /// The position of this change within its revision, from 0.
    pub fn sub(&self) -> i64 {
        self.revision().1
    }

    pub fn create_revision(&self) -> i64 {
        self.parts().1.create_revision
    }

    pub fn version(&self) -> i64 {
        self.head().version()
    }

    pub fn lease(&self) -> i64 {
        self.parts().1.lease
    }

    /// Whether this record deletes its key. The keyless placeholder that a restore with a revision bump leaves is not a
    /// tombstone.
    pub fn is_tombstone(&self) -> bool {
        let head = self.head();
        head.version() == 0 && !head.key.is_empty()
    }

    pub fn value_len(&self) -> usize {
        self.parts().2
    }

    /// Returns the value. Like every accessor that hands out a cold value, it reads the whole row to verify its
    /// checksum.
    ///
    /// # Panics
    /// With [`CORRUPT_VALUE_MESSAGE`] on a checksum mismatch.
    pub fn value(&self) -> &[u8] {
        let value = match self.unverified_row(false).map(Row::verified) {
            Some(row) => &row.bytes[row.value],
            None => self.unverified_value(),
        };
        meter::bytes(value.len());
        value
    }

    /// Like [`Record::value`], for a caller that reads many records by ascending revision.
    pub fn value_with_readahead(&self) -> &[u8] {
        self.row(true).map_or_else(|| self.value(), |row| &row.bytes[row.value])
    }

    /// The value, without verifying its checksum. Use it only for its address, or after it has been verified.
    #[inline]
    pub fn unverified_value(&self) -> &[u8] {
        match &self.0 {
            Body::Whole(whole) => &whole.slice[HOT_BYTES + self.key().len()..],
            Body::Split(split) => &split.value,
            Body::Cold { .. } => self.unverified_row(false).map_or(&[], |row| &row.bytes[row.value]),
        }
    }

    /// The value, for reuse in a new record. A cold value is copied, because only this record's header has its
    /// checksum.
    pub fn kept_value(&self) -> Bytes {
        match &self.0 {
            Body::Split(split) => split.value.clone(),
            Body::Whole(_) | Body::Cold { .. } => Bytes::copy_from_slice(self.value()),
        }
    }

    /// Wraps `value` in a `Bytes` without copying. `value` must have just been returned by [`Record::value`].
    pub(crate) fn share(&self, value: &[u8]) -> Bytes {
        match &self.0 {
            Body::Whole(_) => self.shared_head().slice_ref(value),
            Body::Split(split) => split.value.clone(),
            Body::Cold { block, .. } => block.share(value),
        }
    }

    fn shared_head(&self) -> Bytes {
        Bytes::from_owner(SharedHead(self.clone()))
    }

    /// Converts the record to a `KeyValue` without copying its bytes. A tombstone yields only the key and the revision
    /// of the deletion, as in watch events.
    pub fn to_kv(&self) -> KeyValue {
        let head = self.shared_head();
        let value = match &self.0 {
            Body::Whole(_) => head.slice_ref(self.value()),
            Body::Split(_) | Body::Cold { .. } => self.share(self.value()),
        };
        self.pair(head, value)
    }

    /// [`Record::to_kv`] with an empty value.
    pub fn to_kv_without_value(&self) -> KeyValue {
        self.pair(self.shared_head(), Bytes::new())
    }

    fn pair(&self, mut head: Bytes, value: Bytes) -> KeyValue {
        let (key, Meta { main, create_revision, version, lease, .. }, _) = self.parts();
        if self.is_whole() {
            head = head.slice_ref(key);
        }
        KeyValue { key: head, create_revision, mod_revision: main, version, value, lease }
    }

    /// The length of the encoding of [`Record::to_kv`], or of [`Record::to_kv_without_value`]. Reads no value.
    pub fn encoded_len(&self, keys_only: bool) -> usize {
        let (key, meta, value_len) = self.parts();
        pair_len(key.len(), meta, if keys_only { 0 } else { value_len })
    }

    /// The key of this change in etcd's backend: main revision, `_`, sub-revision, and `t` for a tombstone; integers
    /// big-endian.
    pub fn stored_key(&self, into: &mut Vec<u8>) {
        let (main, sub) = self.revision();
        into.extend_from_slice(&main.to_be_bytes());
        into.push(b'_');
        into.extend_from_slice(&sub.to_be_bytes());
        if self.is_tombstone() {
            into.push(b't');
        }
    }

    /// Appends this change's row in etcd's backend: the encoded `KeyValue`, which for a tombstone has only the key.
    pub fn stored_value(&self, into: &mut Vec<u8>) {
        if let Some(row) = self.row(true) {
            return into.extend_from_slice(row.bytes);
        }
        let (key, meta, _) = self.parts();
        bytes_field(1, key, into);
        if meta.version == 0 || key.is_empty() {
            return;
        }
        number_field(2, meta.create_revision, into);
        number_field(3, meta.main, into);
        number_field(4, meta.version, into);
        bytes_field(5, self.value(), into);
        number_field(6, meta.lease, into);
    }

    /// The bytes that this change takes in a page of etcd's backend file: key, value and the page element that points
    /// at them.
    pub fn stored_len(&self) -> u64 {
        let (key, meta, value_len) = self.parts();
        stored_len(key.len(), meta, value_len)
    }
}

/// See [`Record::stored_len`].
#[inline]
pub(super) fn stored_len(key_len: usize, meta: Meta, value_len: usize) -> u64 {
    const KEY_AND_ELEMENT: usize = 17 + 16;
    let row = match (key_len, meta.version) {
        (0, _) => 0,
        // The extra byte is the `t` suffix that marks a tombstone in the row's key.
        (key, 0) => bytes_len(key) + 1,
        (key, _) => pair_len(key, meta, value_len),
    };
    (KEY_AND_ELEMENT + row) as u64
}

/// Appends a field of a protobuf message, which is left out if it is empty.
fn bytes_field(tag: u8, bytes: &[u8], into: &mut Vec<u8>) {
    if !bytes.is_empty() {
        into.push(tag << 3 | 2);
        varint::append(bytes.len() as u64, into);
        into.extend_from_slice(bytes);
    }
}

/// Appends a field of a protobuf message, which is left out if it is 0.
fn number_field(tag: u8, number: i64, into: &mut Vec<u8>) {
    if number != 0 {
        into.push(tag << 3);
        varint::append(number as u64, into);
    }
}

fn pair_len(key_len: usize, meta: Meta, value_len: usize) -> usize {
    let numbers = [meta.create_revision, meta.main, meta.version, meta.lease];
    bytes_len(key_len) + bytes_len(value_len) + numbers.into_iter().map(number_len).sum::<usize>()
}

fn bytes_len(len: usize) -> usize {
    if len == 0 { 0 } else { 1 + encoded_len_varint(len as u64) + len }
}

fn number_len(number: i64) -> usize {
    if number == 0 { 0 } else { 1 + encoded_len_varint(number as u64) }
}

impl PartialEq for Record {
    fn eq(&self, other: &Record) -> bool {
        let (ours, theirs) = (self.unverified_value(), other.unverified_value());
        self.parts() == other.parts() && (core::ptr::eq(ours, theirs) || ours == theirs)
    }
}
impl Eq for Record {}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (main, sub) = self.revision();
        let key = self.key().escape_ascii();
        if self.is_tombstone() {
            return write!(f, "{main}.{sub} delete {key}");
        }
        let (value, created, version, lease) =
            (self.unverified_value().escape_ascii(), self.create_revision(), self.version(), self.lease());
        write!(f, "{main}.{sub} put {key}={value} created={created} version={version} lease={lease:x}")
    }
}
