//! The head of a record: all of it but the value. It always stays in memory.
//!
//! | bytes | field, integers little-endian |
//! |---|---|
//! | 4 | length of the key |
//! | | the key, near the front because searches read it |
//! | 4 | sub-revision |
//! | 8 | main revision |
//!
//! In a hot record, version, creation and lease follow with 8 bytes each. In a cold one, the checksum of its row follows
//! with 4 bytes, and then varints: version, length of the value, length of the row, creation, lease.
use crate::varint;
use alloc::vec::Vec;

/// The numbers of a record. A tombstone has only its revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Meta {
    pub main: i64,
    pub sub: i64,
    pub create_revision: i64,
    /// Counted from 1.
    pub version: i64,
    pub lease: i64,
}

/// The bytes before the key.
pub(super) const BEFORE_KEY: usize = 4;
const REVISION: usize = 4 + 8;
/// The bytes of a hot head beside its key.
pub(super) const HOT_BYTES: usize = BEFORE_KEY + REVISION + 3 * 8;

/// A head whose key is found.
#[derive(Clone, Copy)]
pub(super) struct Head<'a> {
    pub key: &'a [u8],
    revision: &'a [u8; REVISION],
    rest: &'a [u8],
}

/// The description of a row in a file: the pair as etcd's backend stores it.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowFacts {
    pub sum: u32,
    pub len: usize,
    pub value_len: usize,
}

impl<'a> Head<'a> {
    /// `bytes` begin with a head. Searches spend much of their time here.
    #[inline]
    pub fn of(bytes: &'a [u8]) -> Head<'a> {
        let (len, rest) = bytes.split_first_chunk().expect("the length of the key comes first");
        let (key, rest) = rest.split_at(u32::from_le_bytes(*len) as usize);
        let (revision, rest) = rest.split_first_chunk().expect("the revision follows the key");
        Head { key, revision, rest }
    }

    /// Main and sub-revision.
    #[inline]
    pub fn revision(self) -> (i64, i64) {
        let [a, b, c, d, main @ ..] = *self.revision;
        (i64::from_le_bytes(main), i64::from(u32::from_le_bytes([a, b, c, d])))
    }

    #[inline]
    pub fn hot(self) -> Meta {
        let Some([version, create_revision, lease]) = self.rest.as_chunks().0.first_chunk() else {
            unreachable!("three numbers follow the revision")
        };
        let (main, sub) = self.revision();
        let [version, create_revision, lease] =
            [version, create_revision, lease].map(|it| i64::from_le_bytes(*it));
        Meta { main, sub, create_revision, version, lease }
    }

    /// The first of the numbers, without reading the others.
    #[inline]
    pub fn cold_version(self) -> i64 {
        varint::take(&mut &self.rest[size_of::<u32>()..]).expect("five numbers follow the checksum") as i64
    }

    #[inline]
    pub fn cold(self) -> (Meta, RowFacts) {
        let (sum, mut rest) = self.rest.split_first_chunk().expect("the checksum follows the revision");
        let mut next = || varint::take(&mut rest).expect("five numbers follow the checksum");
        let (version, value_len, len) = (next() as i64, next() as usize, next() as usize);
        let (main, sub) = self.revision();
        let meta = Meta { main, sub, version, create_revision: next() as i64, lease: next() as i64 };
        (meta, RowFacts { sum: u32::from_le_bytes(*sum), len, value_len })
    }
}

pub(super) fn write_hot(meta: Meta, key: &[u8], into: &mut Vec<u8>) {
    write_place(meta, key, into);
    for number in [meta.version, meta.create_revision, meta.lease] {
        into.extend_from_slice(&number.to_le_bytes());
    }
}

pub(super) fn write_cold(meta: Meta, key: &[u8], row: RowFacts, into: &mut Vec<u8>) {
    write_place(meta, key, into);
    into.extend_from_slice(&row.sum.to_le_bytes());
    let Meta { version, create_revision, lease, .. } = meta;
    for number in [version as u64, row.value_len as u64, row.len as u64, create_revision as u64, lease as u64]
    {
        varint::append(number, into);
    }
}

fn write_place(meta: Meta, key: &[u8], into: &mut Vec<u8>) {
    let key_len = u32::try_from(key.len()).expect("a request is far smaller than 4 GiB");
    let sub =
        u32::try_from(meta.sub).expect("a request changes fewer keys than its bytes, or than memory has");
    into.extend_from_slice(&key_len.to_le_bytes());
    into.extend_from_slice(key);
    into.extend_from_slice(&sub.to_le_bytes());
    into.extend_from_slice(&meta.main.to_le_bytes());
}
