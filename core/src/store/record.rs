//! One change of one key. Small values are in the same allocation as the key; large ones are shared.
use super::tree::{Key, Probe};
use crate::{crc32c, varint};
use alloc::{sync::Arc, vec::Vec};
use bytes::{Buf, Bytes};
use core::{cmp::Ordering, fmt, hint::black_box};
use detcd_proto::mvccpb::KeyValue;
use prost::encoding::encoded_len_varint;

/// A version of a key, or the tombstone that ended it. Cloning shares it.
///
/// All fields are in one allocation, because a million keys are a million records. Only a value of [`LARGE`] bytes or
/// more is a buffer of its own: that of the log entry that brought it, or the mapped image of a checkpoint.
///
/// | bytes | field, integers little-endian |
/// |---|---|
/// | 4 | length of the key |
/// | | the key, near the front because searches read it |
/// | 4 | sub-revision |
/// | 8 | main revision |
/// | 8 | revision of the put that created the key; 0 in a tombstone |
/// | 8 | version, counted from 1; 0 in a tombstone |
/// | 8 | lease or 0 |
/// | | the value, unless it is large |
#[derive(Clone)]
pub struct Record(Body);

/// Two words: a million keys have two million of these.
#[derive(Clone)]
enum Body {
    Whole(Arc<[u8]>),
    Split(Arc<Split>),
}

const _: () = assert!(size_of::<Record>() == 2 * size_of::<usize>());

struct Split {
    head: Arc<[u8]>,
    value: Bytes,
    /// The checksum of a value in a mapped file. The system drops pages and reads them again, and the disk may return
    /// other bytes then.
    sum: Option<u32>,
}

/// The beginning of the panic message with which a member ends if a mapped value has changed.
pub const CHANGED_VALUE: &str = "the disk has changed a value in a mapped checkpoint";

impl Split {
    /// Panics if the value has changed: neither an answer nor a later state may be made from it.
    fn verified(&self) -> &Bytes {
        assert!(self.sum.is_none_or(|sum| sum == crc32c::of(&self.value)), "{CHANGED_VALUE}");
        &self.value
    }
}

/// Values of this many bytes are shared instead of copied. Below, the second allocation costs more than it saves.
pub const LARGE: usize = 2048;

const KEY: usize = 4;
/// The length of the numbers between key and value.
const NUMBERS: usize = 4 + 4 * 8;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Meta {
    pub main: i64,
    pub sub: i64,
    pub create_revision: i64,
    pub version: i64,
    pub lease: i64,
}

impl Record {
    /// Shares a large value and copies a small one. `scratch` is reused between calls.
    pub(super) fn new(meta: Meta, key: &[u8], value: &Bytes, scratch: &mut Vec<u8>) -> Record {
        if value.len() >= LARGE {
            Record::with_large(meta, key, value.clone(), None, scratch)
        } else {
            Record::with_small(meta, key, value, scratch)
        }
    }

    /// `sum`: the checksum of a value that is a part of a mapped file.
    pub(super) fn with_large(
        meta: Meta,
        key: &[u8],
        value: Bytes,
        sum: Option<u32>,
        scratch: &mut Vec<u8>,
    ) -> Record {
        debug_assert!(value.len() >= LARGE, "equal records have the same form");
        write_head(meta, key, scratch);
        Record(Body::Split(Arc::new(Split { head: Arc::from(&scratch[..]), value, sum })))
    }

    /// Copies the value twice: safe Rust can only fill an `Arc<[u8]>` in place byte by byte, which is no faster, and
    /// far slower in unoptimised builds.
    pub(super) fn with_small(meta: Meta, key: &[u8], value: &[u8], scratch: &mut Vec<u8>) -> Record {
        debug_assert!(value.len() < LARGE, "equal records have the same form");
        write_head(meta, key, scratch);
        scratch.extend_from_slice(value);
        Record(Body::Whole(Arc::from(&scratch[..])))
    }

    /// The same record with its large value in a mapped file; `None` if the value is small.
    pub(super) fn moved_to(&self, value: Bytes, sum: Option<u32>) -> Option<Record> {
        let Body::Split(split) = &self.0 else { return None };
        Some(Record(Body::Split(Arc::new(Split { head: split.head.clone(), value, sum }))))
    }

    /// The checksum of the value. A mapped one is not read for it.
    pub(super) fn sum(&self) -> u32 {
        self.mapped_sum(self.unverified_value()).unwrap_or_else(|| crc32c::of(self.unverified_value()))
    }

    /// The checksum of `value`, if that is this record's own buffer and a part of a mapped file.
    pub(super) fn mapped_sum(&self, value: &[u8]) -> Option<u32> {
        let Body::Split(split) = &self.0 else { return None };
        split.sum.filter(|_| core::ptr::eq(&split.value[..], value))
    }

    /// The bytes from the length of the key on, up to the value at least.
    fn head(&self) -> &[u8] {
        match &self.0 {
            Body::Whole(bytes) => bytes,
            Body::Split(split) => &split.head,
        }
    }

    /// [`Record::head`] as a buffer that clients can hold.
    fn shared_head(&self) -> Bytes {
        Bytes::from_owner(match &self.0 {
            Body::Whole(bytes) => bytes.clone(),
            Body::Split(split) => split.head.clone(),
        })
    }

    /// Whether the value is [`LARGE`].
    pub fn has_large_value(&self) -> bool {
        matches!(self.0, Body::Split(_))
    }

    /// The key, and the numbers between it and the value. Searches spend much of their time here.
    #[inline]
    fn parts(&self) -> (&[u8], &[u8; NUMBERS]) {
        let (len, rest) = self.head().split_first_chunk().expect("the length of the key comes first");
        let (key, rest) = rest.split_at(u32::from_le_bytes(*len) as usize);
        (key, rest.first_chunk().expect("the numbers follow the key"))
    }

    fn key_end(&self) -> usize {
        KEY + self.key().len()
    }

    fn value_start(&self) -> usize {
        self.key_end() + NUMBERS
    }

    /// The revision that made this change.
    pub fn mod_revision(&self) -> i64 {
        number(self.parts().1, 0)
    }

    /// The position of this change within its revision, from 0.
    pub fn sub(&self) -> i64 {
        self.revision().1
    }

    pub fn create_revision(&self) -> i64 {
        number(self.parts().1, 1)
    }

    pub fn version(&self) -> i64 {
        number(self.parts().1, 2)
    }

    pub fn lease(&self) -> i64 {
        number(self.parts().1, 3)
    }

    pub fn is_tombstone(&self) -> bool {
        self.version() == 0 && !self.is_blank()
    }

    /// Whether the record has no key and only takes up its revision. A restore that skips revisions leaves one.
    fn is_blank(&self) -> bool {
        self.key().is_empty()
    }

    pub fn key(&self) -> &[u8] {
        self.parts().0
    }

    /// Reads all of a mapped value to verify it, as every method does that hands out the value.
    ///
    /// # Panics
    /// With [`CHANGED_VALUE`], if it has changed.
    pub fn value(&self) -> &[u8] {
        match &self.0 {
            Body::Whole(bytes) => &bytes[self.value_start()..],
            Body::Split(split) => split.verified(),
        }
    }

    /// The value for its length or address, or after it was verified.
    pub fn unverified_value(&self) -> &[u8] {
        match &self.0 {
            Body::Whole(bytes) => &bytes[self.value_start()..],
            Body::Split(split) => &split.value,
        }
    }

    /// The value as a buffer of its own, which shares the record's bytes.
    pub fn shared_value(&self) -> Bytes {
        match &self.0 {
            Body::Whole(_) => self.shared_head().split_off(self.value_start()),
            Body::Split(split) => split.verified().clone(),
        }
    }

    /// [`Record::shared_value`] for a value that was verified just now.
    pub(crate) fn shared_verified_value(&self) -> Bytes {
        match &self.0 {
            Body::Whole(_) => self.shared_value(),
            Body::Split(split) => split.value.clone(),
        }
    }

    /// Main and sub-revision: the order of changes.
    pub fn revision(&self) -> (i64, i64) {
        revision(self.parts().1)
    }

    /// The pair as clients see it, its bytes shared with this record. A tombstone gives only the key and the revision
    /// of the deletion, as in events.
    pub fn to_kv(&self) -> KeyValue {
        let mut key = self.shared_head();
        let value = match &self.0 {
            Body::Whole(_) => key.split_off(self.value_start()),
            Body::Split(split) => split.verified().clone(),
        };
        self.pair(key, value)
    }

    /// [`Record::to_kv`] with an empty value.
    pub fn to_kv_without_value(&self) -> KeyValue {
        self.pair(self.shared_head(), Bytes::new())
    }

    /// `key`: the record's bytes up to any point after its key.
    fn pair(&self, mut key: Bytes, value: Bytes) -> KeyValue {
        key.truncate(self.key_end());
        key.advance(KEY);
        KeyValue {
            key,
            create_revision: self.create_revision(),
            mod_revision: self.mod_revision(),
            version: self.version(),
            value,
            lease: self.lease(),
        }
    }

    /// The key of this change in etcd's backend: main revision, `_`, sub-revision, and `t` for a tombstone; integers
    /// big-endian.
    pub fn stored_key(&self, into: &mut Vec<u8>) {
        into.extend_from_slice(&self.mod_revision().to_be_bytes());
        into.push(b'_');
        into.extend_from_slice(&self.sub().to_be_bytes());
        if self.is_tombstone() {
            into.push(b't');
        }
    }

    /// The value of this change in etcd's backend: the marshalled pair, or only the key for a tombstone.
    pub fn stored_value(&self, into: &mut Vec<u8>) {
        let (key, numbers) = self.parts();
        bytes_field(1, key, into);
        let version = number(numbers, 2);
        if version == 0 || key.is_empty() {
            return;
        }
        number_field(2, number(numbers, 1), into);
        number_field(3, number(numbers, 0), into);
        number_field(4, version, into);
        bytes_field(5, self.value(), into);
        number_field(6, number(numbers, 3), into);
    }

    /// The length of what follows the value in [`Record::stored_value`], in bytes.
    pub fn stored_behind_value(&self) -> usize {
        number_len(self.lease())
    }

    /// The bytes that this change takes in a page of etcd's backend file: key, value and the page element that points
    /// at them.
    pub fn stored_len(&self) -> u64 {
        const KEY_AND_ELEMENT: usize = 17 + 16;
        let (key, numbers) = self.parts();
        if key.is_empty() {
            return KEY_AND_ELEMENT as u64;
        }
        let mut len = KEY_AND_ELEMENT + bytes_len(key);
        let version = number(numbers, 2);
        if version == 0 {
            // The mark of a tombstone in the row's key.
            len += 1;
        } else {
            len += number_len(number(numbers, 0)) + number_len(number(numbers, 1)) + number_len(version);
            len += bytes_len(self.unverified_value()) + number_len(number(numbers, 3));
        }
        len as u64
    }
}

/// One of the numbers after the sub-revision.
fn number(numbers: &[u8; NUMBERS], which: usize) -> i64 {
    let at = 4 + 8 * which;
    i64::from_le_bytes(numbers[at..at + 8].try_into().expect("eight bytes are eight bytes"))
}

/// Main and sub-revision.
fn revision(numbers: &[u8; NUMBERS]) -> (i64, i64) {
    let sub = u32::from_le_bytes(numbers[..4].try_into().expect("four bytes are four bytes"));
    (number(numbers, 0), i64::from(sub))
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

fn bytes_len(bytes: &[u8]) -> usize {
    if bytes.is_empty() { 0 } else { 1 + encoded_len_varint(bytes.len() as u64) + bytes.len() }
}

fn number_len(number: i64) -> usize {
    if number == 0 { 0 } else { 1 + encoded_len_varint(number as u64) }
}

impl PartialEq for Record {
    fn eq(&self, other: &Record) -> bool {
        match (&self.0, &other.0) {
            (Body::Whole(a), Body::Whole(b)) => Arc::ptr_eq(a, b) || a == b,
            (Body::Split(a), Body::Split(b)) => Arc::ptr_eq(a, b) || a.head == b.head && a.value == b.value,
            (Body::Whole(_), Body::Split(_)) | (Body::Split(_), Body::Whole(_)) => false,
        }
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

/// Everything before the value, as in the table of [`Record`].
fn write_head(meta: Meta, key: &[u8], into: &mut Vec<u8>) {
    let key_len = u32::try_from(key.len()).expect("a request is far smaller than 4 GiB");
    let sub =
        u32::try_from(meta.sub).expect("a request changes fewer keys than its bytes, or than memory has");
    into.clear();
    into.extend_from_slice(&key_len.to_le_bytes());
    into.extend_from_slice(key);
    into.extend_from_slice(&sub.to_le_bytes());
    for number in [meta.main, meta.create_revision, meta.version, meta.lease] {
        into.extend_from_slice(&number.to_le_bytes());
    }
}

/// A record in the history, ordered by key, then by revision.
#[derive(Clone, Debug)]
pub(super) struct ByKey(pub Record);

impl Key for ByKey {
    type Head = u64;
    fn bytes(&self) -> &[u8] {
        self.0.key()
    }
    fn fetch(&self) {
        black_box(match &self.0.0 {
            Body::Whole(bytes) => Arc::strong_count(bytes),
            Body::Split(split) => Arc::strong_count(split),
        });
    }
}

/// The cut after this version of this key, whether that version exists or not.
#[derive(Clone, Copy)]
pub(super) struct At<'a> {
    pub key: &'a [u8],
    pub revision: (i64, i64),
}

impl ByKey {
    pub fn cmp_to(&self, at: At<'_>) -> Ordering {
        let (key, numbers) = self.0.parts();
        key.cmp(at.key).then_with(|| revision(numbers).cmp(&at.revision))
    }
    fn place(&self) -> At<'_> {
        At { key: self.0.key(), revision: self.0.revision() }
    }
}

impl Probe<ByKey> for At<'_> {
    fn is_behind(&self, version: &ByKey) -> bool {
        version.cmp_to(*self).is_le()
    }
    fn bytes(&self) -> Option<&[u8]> {
        Some(self.key)
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &ByKey) -> Ordering {
        self.cmp_to(other.place())
    }
}
impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &ByKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl PartialEq for ByKey {
    fn eq(&self, other: &ByKey) -> bool {
        self.cmp(other).is_eq()
    }
}
impl Eq for ByKey {}

/// A record in the log of changes, ordered by revision alone.
#[derive(Clone, Debug)]
pub(super) struct ByRevision(pub Record);

impl Key for ByRevision {
    type Head = ();
}

impl Ord for ByRevision {
    fn cmp(&self, other: &ByRevision) -> Ordering {
        self.0.revision().cmp(&other.0.revision())
    }
}
impl PartialOrd for ByRevision {
    fn partial_cmp(&self, other: &ByRevision) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl PartialEq for ByRevision {
    fn eq(&self, other: &ByRevision) -> bool {
        self.cmp(other).is_eq()
    }
}
impl Eq for ByRevision {}
