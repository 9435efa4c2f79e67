//! One change of one key. A hot record has its value on the heap, a cold record in an mmapped file.
use super::{
    cold::ColdBlock,
    header::{self, HOT_HEADER_BYTES, RecordHeader, RecordMeta, RowInfo, SharedKey},
};
use crate::{crc32c, meter, prefetch::prefetch, varint};
use alloc::{borrow::Cow, boxed::Box, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::{fmt, ops::Range};
use detcd_proto::mvccpb::KeyValue;
use prost::encoding::encoded_len_varint;
use triomphe::ThinArc;

/// A version of a key, or a tombstone. Clones share the data.
#[derive(Clone)]
pub struct Record(RecordStorage);

/// A record of a keyspace. Most old versions exist only as a header in a block, and are made for the reader.
pub type RecordRef<'a> = Cow<'a, Record>;

/// A record's storage. It is kept to two words, because the history holds a copy for every key.
#[derive(Clone)]
enum RecordStorage {
    /// Header and value in one allocation.
    Inline(ThinArc<(), u8>),
    LargeRecord(Arc<LargeRecord>),
    /// Record number `index` of `block`. Its value is in an mmapped file.
    Cold {
        block: Arc<ColdBlock>,
        header_offset: u16,
        index: u8,
    },
}

const _: () = assert!(size_of::<Record>() <= 2 * size_of::<u64>());

/// A hot record with a value of at least [`LARGE_VALUE_BYTES`], which shares the buffer of its Raft log entry.
struct LargeRecord {
    header: Box<[u8]>,
    value: Bytes,
}

/// The prefix of the panic message with which a member exits when an mmapped value fails its checksum.
pub const CORRUPT_VALUE_MESSAGE: &str = "the disk has changed a value in a mapped checkpoint";

// Not in `Limits`: simulated inputs fall on both sides.
/// Values of at least this size are shared instead of copied. For smaller values, the second allocation costs more than
/// it saves.
pub const LARGE_VALUE_BYTES: usize = 2048;

/// The encoded `KeyValue` of a cold record with a non-empty value, in its mmapped file.
pub(super) struct Row<'a> {
    pub bytes: &'a [u8],
    /// The value's range within `bytes`.
    pub value_range: Range<usize>,
    /// The row's expected CRC-32C. `None` only if a seeded bug disables verification.
    checksum: Option<u32>,
}

impl Row<'_> {
    /// Panics on a checksum mismatch. The kernel may evict and reread mmapped pages, and the disk may then return
    /// corrupt bytes, which must not reach a response or a later state.
    fn verify_checksum(self) -> Self {
        assert!(
            self.checksum.is_none_or(|checksum| checksum == crc32c::checksum(self.bytes)),
            "{CORRUPT_VALUE_MESSAGE}"
        );
        self
    }
}

/// Lets a [`Bytes`] borrow a record's key, and its value if both are in one allocation.
struct HeaderOwner(Record);

impl AsRef<[u8]> for HeaderOwner {
    fn as_ref(&self) -> &[u8] {
        match &self.0.0 {
            RecordStorage::Inline(inline) => &inline.slice,
            RecordStorage::LargeRecord(_) | RecordStorage::Cold { .. } => self.0.key(),
        }
    }
}

/// Lets a [`Bytes`] borrow a cold value. The record keeps the value's pages from being reused.
struct ValueOwner(Record);

impl AsRef<[u8]> for ValueOwner {
    fn as_ref(&self) -> &[u8] {
        self.0.unverified_value()
    }
}

impl Record {
    /// Shares a large value and copies a small one. `scratch` is reused between calls.
    pub(super) fn new(meta: RecordMeta, key: &[u8], value: &Bytes, scratch: &mut Vec<u8>) -> Record {
        if value.len() < LARGE_VALUE_BYTES {
            return Record::with_copied_value(meta, key, value, scratch);
        }
        scratch.clear();
        header::write_hot_header(meta, key, scratch);
        Record(RecordStorage::LargeRecord(Arc::new(LargeRecord {
            header: scratch[..].into(),
            value: value.clone(),
        })))
    }

    /// Creates a record with a copy of `value`. A small value goes through `scratch`: safe Rust can only fill a shared
    /// slice in place byte by byte, which is no faster, and far slower in unoptimised builds.
    pub(super) fn with_copied_value(
        meta: RecordMeta,
        key: &[u8],
        value: &[u8],
        scratch: &mut Vec<u8>,
    ) -> Record {
        if value.len() >= LARGE_VALUE_BYTES {
            return Record::new(meta, key, &Bytes::copy_from_slice(value), scratch);
        }
        scratch.clear();
        header::write_hot_header(meta, key, scratch);
        scratch.extend_from_slice(value);
        Record(RecordStorage::Inline(ThinArc::from_header_and_slice((), scratch)))
    }

    pub(super) fn new_cold(block: Arc<ColdBlock>, header_offset: u16, index: u8) -> Record {
        Record(RecordStorage::Cold { block, header_offset, index })
    }

    /// For a cold record: its block, the offset of its header, and its index in the block.
    pub(super) fn block_position(&self) -> Option<(&Arc<ColdBlock>, u16, u8)> {
        let RecordStorage::Cold { block, header_offset, index } = &self.0 else { return None };
        Some((block, *header_offset, *index))
    }

    /// Whether `file` has the row of this record where a read would look for it. True if no read would.
    pub fn is_readable_in(&self, file: &[u8]) -> bool {
        self.block_position().zip(self.row_info()).is_none_or(|((block, _, index), row)| {
            let start = block.row_offset(index) as usize;
            file.get(start..start + self.encoded_len(false))
                .is_some_and(|bytes| crc32c::checksum(bytes) == row.checksum)
        })
    }

    /// Whether the value is in an mmapped file instead of on the heap.
    pub fn is_cold(&self) -> bool {
        matches!(self.0, RecordStorage::Cold { .. })
    }

    /// Whether this is one of the packed tombstones of a large delete, which gain nothing from a place in a file.
    pub fn is_packed_without_file(&self) -> bool {
        self.block_position().is_some_and(|(block, ..)| block.file.sequential.is_empty())
    }

    /// Whether the key's allocation is shared with other revisions. Avoids reading the header.
    pub(super) fn has_shared_key(&self) -> bool {
        self.block_position().is_some_and(|(block, _, index)| block.headers.has_shared_key(index.into()))
    }

    /// The memory of the reference to a shared key. `None` if the key is inline.
    pub(super) fn key_reference_bytes(&self) -> Option<u8> {
        let (block, ..) = self.block_position().filter(|_| self.has_shared_key())?;
        Some(block.headers.keys().reference_bytes())
    }

    pub(super) fn shared_key(&self) -> Option<&SharedKey> {
        self.block_position().and_then(|(block, header_offset, _)| block.headers.shared_key(header_offset))
    }

    /// Whether the value is small and on the heap.
    pub(super) fn is_inline(&self) -> bool {
        matches!(self.0, RecordStorage::Inline(_))
    }

    /// Prefetches the start of the record's allocation, by reading its reference count or length.
    #[inline]
    pub(crate) fn prefetch_refcount(&self) {
        prefetch(match &self.0 {
            RecordStorage::Inline(inline) => inline.slice.len(),
            RecordStorage::LargeRecord(large) => Arc::strong_count(large),
            RecordStorage::Cold { block, .. } => Arc::strong_count(block),
        });
    }

    /// Prefetches a cold record's header and row offset, which [`Record::prefetch_refcount`] does not reach.
    #[inline]
    pub(crate) fn prefetch_cold_header(&self) {
        if let RecordStorage::Cold { block, header_offset, index } = &self.0 {
            prefetch((
                block.headers.bytes.get(usize::from(*header_offset)).copied(),
                block.row_offset(*index),
            ));
        }
    }

    /// The bytes that encoding this record will read. Their checksum is not verified.
    #[inline]
    pub(crate) fn unverified_bytes(&self) -> &[u8] {
        match &self.0 {
            RecordStorage::Inline(inline) => &inline.slice,
            RecordStorage::LargeRecord(large) => &large.value,
            RecordStorage::Cold { .. } => self.unverified_row(false).map_or(&[], |row| row.bytes),
        }
    }

    /// Prefetches the first byte of the header.
    #[inline]
    pub(super) fn prefetch_header(&self) {
        prefetch(
            match &self.0 {
                RecordStorage::Inline(inline) => inline.slice.first(),
                RecordStorage::LargeRecord(large) => large.header.first(),
                RecordStorage::Cold { block, header_offset, .. } => {
                    block.headers.bytes.get(usize::from(*header_offset))
                }
            }
            .copied(),
        );
    }

    #[inline]
    pub(super) fn header(&self) -> RecordHeader<'_> {
        match &self.0 {
            RecordStorage::Inline(inline) => RecordHeader::parse_hot(&inline.slice),
            RecordStorage::LargeRecord(large) => RecordHeader::parse_hot(&large.header),
            RecordStorage::Cold { block, header_offset, .. } => block.headers.header_at(*header_offset),
        }
    }

    /// The record's key, metadata and value length.
    #[inline]
    pub(super) fn decode_header(&self) -> (&[u8], RecordMeta, usize) {
        let header = self.header();
        let (meta, row) = header.decode();
        let value_len = match &self.0 {
            RecordStorage::Inline(inline) => inline.slice.len() - HOT_HEADER_BYTES - header.key.len(),
            RecordStorage::LargeRecord(large) => large.value.len(),
            RecordStorage::Cold { .. } => row.value_len,
        };
        (header.key, meta, value_len)
    }

    /// The checksum of the record's row. `None` unless the record is cold and has a value.
    pub(super) fn row_info(&self) -> Option<RowInfo> {
        self.is_cold().then(|| self.header().decode().1).filter(|row| row.value_len > 0)
    }

    /// A cold record's row, without verifying its checksum. `sequential` enables readahead, for callers that scan in
    /// revision order, which is file order.
    #[inline]
    fn unverified_row(&self, sequential: bool) -> Option<Row<'_>> {
        let (block, _, index) = self.block_position()?;
        let header = self.header();
        let (meta, RowInfo { checksum, value_len }) = header.decode();
        let len = encoded_kv_len(header.key.len(), meta, value_len);
        let end = len - varint_field_len(meta.lease);
        (value_len > 0).then(|| Row {
            bytes: block.row(index, len, sequential),
            value_range: end - value_len..end,
            checksum: (!block.skips_checksums).then_some(checksum),
        })
    }

    /// A cold record's encoded `KeyValue`, with its checksum verified. `None` if the record is hot, has no value, or
    /// cannot be verified.
    #[inline]
    pub(super) fn verified_row(&self, sequential: bool) -> Option<Row<'_>> {
        let row = self.unverified_row(sequential).filter(|row| row.checksum.is_some())?;
        meter::bytes(row.value_range.len());
        Some(row.verify_checksum())
    }

    /// Whether the value has at least [`LARGE_VALUE_BYTES`].
    pub fn has_large_value(&self) -> bool {
        self.value_len() >= LARGE_VALUE_BYTES
    }

    #[inline]
    pub fn key(&self) -> &[u8] {
        self.header().key
    }

    /// The `(main, sub)` revision, which totally orders changes.
    #[inline]
    pub fn revision(&self) -> (i64, i64) {
        self.header().revision()
    }

    /// The revision that made this change.
    pub fn mod_revision(&self) -> i64 {
        self.revision().0
    }

    /// The position of this change within its revision, from 0.
    pub fn sub_revision(&self) -> i64 {
        self.revision().1
    }

    pub fn create_revision(&self) -> i64 {
        self.decode_header().1.create_revision
    }

    pub fn version(&self) -> i64 {
        self.header().version()
    }

    pub fn lease(&self) -> i64 {
        self.decode_header().1.lease
    }

    /// Whether this record deletes its key. The keyless placeholder that a restore with a revision bump leaves is not a
    /// tombstone.
    pub fn is_tombstone(&self) -> bool {
        let header = self.header();
        header.version() == 0 && !header.key.is_empty()
    }

    pub fn value_len(&self) -> usize {
        self.decode_header().2
    }

    /// Returns the value. Like every accessor that hands out a cold value, it reads the whole row to verify its
    /// checksum.
    ///
    /// # Panics
    /// With [`CORRUPT_VALUE_MESSAGE`] on a checksum mismatch.
    pub fn value(&self) -> &[u8] {
        let value = match self.unverified_row(false).map(Row::verify_checksum) {
            Some(row) => &row.bytes[row.value_range],
            None => self.unverified_value(),
        };
        meter::bytes(value.len());
        value
    }

    /// Like [`Record::value`], for a caller that reads many records by ascending revision.
    pub fn value_with_readahead(&self) -> &[u8] {
        self.verified_row(true).map_or_else(|| self.value(), |row| &row.bytes[row.value_range])
    }

    /// The value, without verifying its checksum. Use it only for its address, or after it has been verified.
    #[inline]
    pub fn unverified_value(&self) -> &[u8] {
        match &self.0 {
            RecordStorage::Inline(inline) => &inline.slice[HOT_HEADER_BYTES + self.key().len()..],
            RecordStorage::LargeRecord(large) => &large.value,
            RecordStorage::Cold { .. } => {
                self.unverified_row(false).map_or(&[], |row| &row.bytes[row.value_range])
            }
        }
    }

    /// The value, for reuse in a new record. A cold value is copied, because only this record's header has its
    /// checksum.
    pub fn value_for_reuse(&self) -> Bytes {
        match &self.0 {
            RecordStorage::LargeRecord(large) => large.value.clone(),
            RecordStorage::Inline(_) | RecordStorage::Cold { .. } => Bytes::copy_from_slice(self.value()),
        }
    }

    /// Wraps `value` in a `Bytes` without copying. `value` must have just been returned by [`Record::value`].
    pub(crate) fn share_value(&self, value: &[u8]) -> Bytes {
        match &self.0 {
            // Not simulated: an inline record; `to_kv` slices it directly, and responses copy small values.
            RecordStorage::Inline(_) => self.shared_header().slice_ref(value),
            RecordStorage::LargeRecord(large) => large.value.clone(),
            RecordStorage::Cold { .. } => Bytes::from_owner(ValueOwner(self.clone())),
        }
    }

    fn shared_header(&self) -> Bytes {
        Bytes::from_owner(HeaderOwner(self.clone()))
    }

    /// Converts the record to a `KeyValue` without copying its bytes. A tombstone yields only the key and the revision
    /// of the deletion, as in watch events.
    pub fn to_kv(&self) -> KeyValue {
        let header = self.shared_header();
        let value = match &self.0 {
            RecordStorage::Inline(_) => header.slice_ref(self.value()),
            RecordStorage::LargeRecord(_) | RecordStorage::Cold { .. } => self.share_value(self.value()),
        };
        self.build_kv(header, value)
    }

    /// [`Record::to_kv`] with an empty value.
    pub fn to_kv_without_value(&self) -> KeyValue {
        self.build_kv(self.shared_header(), Bytes::new())
    }

    fn build_kv(&self, mut header: Bytes, value: Bytes) -> KeyValue {
        let (key, RecordMeta { main, create_revision, version, lease, .. }, _) = self.decode_header();
        if self.is_inline() {
            header = header.slice_ref(key);
        }
        KeyValue { key: header, create_revision, mod_revision: main, version, value, lease }
    }

    /// The length of the encoding of [`Record::to_kv`], or of [`Record::to_kv_without_value`]. Reads no value.
    pub fn encoded_len(&self, keys_only: bool) -> usize {
        let (key, meta, value_len) = self.decode_header();
        encoded_kv_len(key.len(), meta, if keys_only { 0 } else { value_len })
    }

    /// The key of this change in etcd's backend: main revision, `_`, sub-revision, and `t` for a tombstone; integers
    /// big-endian.
    pub fn write_backend_key(&self, into: &mut Vec<u8>) {
        let (main, sub) = self.revision();
        into.extend_from_slice(&main.to_be_bytes());
        into.push(b'_');
        into.extend_from_slice(&sub.to_be_bytes());
        if self.is_tombstone() {
            into.push(b't');
        }
    }

    /// Appends this change's row in etcd's backend: the encoded `KeyValue`, which for a tombstone has only the key.
    pub fn write_backend_value(&self, into: &mut Vec<u8>) {
        if let Some(row) = self.verified_row(true) {
            return into.extend_from_slice(row.bytes);
        }
        let (key, meta, _) = self.decode_header();
        append_bytes_field(1, key, into);
        if meta.version == 0 || key.is_empty() {
            return;
        }
        append_varint_field(2, meta.create_revision, into);
        append_varint_field(3, meta.main, into);
        append_varint_field(4, meta.version, into);
        append_bytes_field(5, self.value(), into);
        append_varint_field(6, meta.lease, into);
    }

    /// The bytes that this change takes in a page of etcd's backend file: key, value and the page element that points
    /// at them.
    pub fn stored_len(&self) -> u64 {
        let (key, meta, value_len) = self.decode_header();
        stored_len(key.len(), meta, value_len)
    }
}

/// See [`Record::stored_len`].
#[inline]
pub(super) fn stored_len(key_len: usize, meta: RecordMeta, value_len: usize) -> u64 {
    // Not in `Limits`: an estimate, which is compared with a limit.
    const ROW_OVERHEAD_BYTES: usize = 17 + 16;
    let row = match (key_len, meta.version) {
        (0, _) => 0,
        // The extra byte is the `t` suffix that marks a tombstone in the row's key.
        (key, 0) => bytes_field_len(key) + 1,
        (key, _) => encoded_kv_len(key, meta, value_len),
    };
    (ROW_OVERHEAD_BYTES + row) as u64
}

/// Appends a field of a protobuf message, which is left out if it is empty.
fn append_bytes_field(tag: u8, bytes: &[u8], into: &mut Vec<u8>) {
    if !bytes.is_empty() {
        into.push(tag << 3 | 2);
        varint::append(bytes.len() as u64, into);
        into.extend_from_slice(bytes);
    }
}

/// Appends a field of a protobuf message, which is left out if it is 0.
fn append_varint_field(tag: u8, number: i64, into: &mut Vec<u8>) {
    if number != 0 {
        into.push(tag << 3);
        varint::append(number as u64, into);
    }
}

fn encoded_kv_len(key_len: usize, meta: RecordMeta, value_len: usize) -> usize {
    let numbers = [meta.create_revision, meta.main, meta.version, meta.lease];
    bytes_field_len(key_len)
        + bytes_field_len(value_len)
        + numbers.into_iter().map(varint_field_len).sum::<usize>()
}

fn bytes_field_len(len: usize) -> usize {
    if len == 0 { 0 } else { 1 + encoded_len_varint(len as u64) + len }
}

fn varint_field_len(number: i64) -> usize {
    if number == 0 { 0 } else { 1 + encoded_len_varint(number as u64) }
}

impl PartialEq for Record {
    fn eq(&self, other: &Record) -> bool {
        let (ours, theirs) = (self.unverified_value(), other.unverified_value());
        self.decode_header() == other.decode_header() && (core::ptr::eq(ours, theirs) || ours == theirs)
    }
}
impl Eq for Record {}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Not simulated: debug output, which only failure messages use.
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
