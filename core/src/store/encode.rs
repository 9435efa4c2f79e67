//! Writes records as clients see them, without a message in between: the same bytes as those of [`Record::to_kv`].
use super::Record;
use crate::varint;
use alloc::vec::Vec;
use prost::encoding::encoded_len_varint;

/// Wire types of protobuf.
const NUMBER: u8 = 0;
const LENGTH_DELIMITED: u8 = 2;

/// A pair that is ready to be written as a field of another message.
pub struct EncodedKv<'a> {
    value: &'a [u8],
    around: Around<'a>,
    /// The length of the message.
    len: usize,
}

/// All of a message but the bytes of the value.
enum Around<'a> {
    /// `value_at`: the value's place in `numbers`.
    Fields { key: &'a [u8], numbers: Numbers, value_at: usize },
    /// The row of a cold record is the message.
    Row { before: &'a [u8], behind: &'a [u8] },
}

/// Five numbers of at most 11 bytes, and the length of the value.
struct Numbers {
    bytes: [u8; 64],
    len: usize,
}

impl Numbers {
    fn push(&mut self, byte: u8) {
        self.bytes[self.len] = byte;
        self.len += 1;
    }

    fn varint(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.push(number as u8);
    }

    fn field(&mut self, field: u8, number: i64) {
        if number != 0 {
            self.push(field << 3 | NUMBER);
            self.varint(number as u64);
        }
    }
}

/// The length of a length-delimited field, with its tag.
pub fn field_len(len: usize) -> usize {
    1 + encoded_len_varint(len as u64) + len
}

impl<'a> EncodedKv<'a> {
    /// `keys_only`: without the value.
    pub fn new(record: &'a Record, keys_only: bool) -> EncodedKv<'a> {
        if !keys_only && let Some(row) = record.row(false) {
            let around =
                Around::Row { before: &row.bytes[..row.value.start], behind: &row.bytes[row.value.end..] };
            return EncodedKv { value: &row.bytes[row.value], around, len: row.bytes.len() };
        }
        let (key, meta, _) = record.parts();
        let value = if keys_only { &[] } else { record.value() };
        let mut numbers = Numbers { bytes: [0; 64], len: 0 };
        numbers.field(2, meta.create_revision);
        numbers.field(3, meta.main);
        numbers.field(4, meta.version);
        if !value.is_empty() {
            numbers.push(5 << 3 | LENGTH_DELIMITED);
            numbers.varint(value.len() as u64);
        }
        let value_at = numbers.len;
        numbers.field(6, meta.lease);
        let key_len = if key.is_empty() { 0 } else { field_len(key.len()) };
        let len = key_len + numbers.len + value.len();
        EncodedKv { value, around: Around::Fields { key, numbers, value_at }, len }
    }

    /// The length of the whole field.
    pub fn field_len(&self) -> usize {
        field_len(self.len)
    }

    /// Appends the pair as this field. `value` appends the value, or puts it elsewhere.
    pub fn write(&self, field: u8, into: &mut Vec<u8>, value: impl FnOnce(&mut Vec<u8>, &[u8])) {
        into.push(field << 3 | LENGTH_DELIMITED);
        varint::append(self.len as u64, into);
        let (before, behind) = match &self.around {
            Around::Fields { key, numbers, value_at } => {
                if !key.is_empty() {
                    into.push(1 << 3 | LENGTH_DELIMITED);
                    varint::append(key.len() as u64, into);
                    into.extend_from_slice(key);
                }
                numbers.bytes[..numbers.len].split_at(*value_at)
            }
            Around::Row { before, behind } => (*before, *behind),
        };
        into.extend_from_slice(before);
        if !self.value.is_empty() {
            value(into, self.value);
        }
        if !behind.is_empty() {
            into.extend_from_slice(behind);
        }
    }
}
