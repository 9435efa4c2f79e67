//! Encodes records directly as protobuf `KeyValue`s. The bytes equal the encoding of [`Record::to_kv`], without
//! building that message.
use super::Record;
use crate::varint;
use alloc::vec::Vec;
use prost::encoding::encoded_len_varint;

/// Wire types of protobuf.
const VARINT: u8 = 0;
const LENGTH_DELIMITED: u8 = 2;

/// A `KeyValue` that is ready to be written as a field of another protobuf message.
pub struct EncodedKv<'a> {
    value: &'a [u8],
    envelope: ValueEnvelope<'a>,
    /// The length of the encoded `KeyValue`, in bytes.
    len: usize,
}

/// The parts of an encoded `KeyValue` that surround the value's bytes.
enum ValueEnvelope<'a> {
    /// Freshly encoded fields. The value belongs at offset `value_at` of `numbers`.
    Fields { key: &'a [u8], numbers: VarintBuffer, value_at: usize },
    /// The bytes before and after the value in a cold record's row, which is already an encoded `KeyValue`.
    Row { before: &'a [u8], after: &'a [u8] },
}

/// A stack buffer for a `KeyValue`'s integer fields and its value's length prefix: five varints of at most 11 bytes
/// with their tags.
struct VarintBuffer {
    bytes: [u8; 64],
    len: usize,
}

impl VarintBuffer {
    fn push(&mut self, byte: u8) {
        self.bytes[self.len] = byte;
        self.len += 1;
    }

    fn push_varint(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.push(number as u8);
    }

    fn push_field(&mut self, field: u8, number: i64) {
        if number != 0 {
            self.push(field << 3 | VARINT);
            self.push_varint(number as u64);
        }
    }
}

/// The length of a length-delimited field, with its tag.
pub fn field_len(len: usize) -> usize {
    1 + encoded_len_varint(len as u64) + len
}

impl<'a> EncodedKv<'a> {
    /// Prepares `record` for encoding. `keys_only` omits the value.
    pub fn new(record: &'a Record, keys_only: bool) -> EncodedKv<'a> {
        if !keys_only && let Some(row) = record.verified_row(false) {
            let envelope = ValueEnvelope::Row {
                before: &row.bytes[..row.value_range.start],
                after: &row.bytes[row.value_range.end..],
            };
            return EncodedKv { value: &row.bytes[row.value_range], envelope, len: row.bytes.len() };
        }
        let (key, meta, _) = record.decode_header();
        let value = if keys_only { &[] } else { record.value() };
        let mut numbers = VarintBuffer { bytes: [0; 64], len: 0 };
        numbers.push_field(2, meta.create_revision);
        numbers.push_field(3, meta.main);
        numbers.push_field(4, meta.version);
        if !value.is_empty() {
            numbers.push(5 << 3 | LENGTH_DELIMITED);
            numbers.push_varint(value.len() as u64);
        }
        let value_at = numbers.len;
        numbers.push_field(6, meta.lease);
        // Not simulated: an empty key; a put with an empty key is rejected.
        let key_len = if key.is_empty() { 0 } else { field_len(key.len()) };
        let len = key_len + numbers.len + value.len();
        EncodedKv { value, envelope: ValueEnvelope::Fields { key, numbers, value_at }, len }
    }

    /// The encoded length in bytes, including the field's tag and length prefix.
    pub fn field_len(&self) -> usize {
        field_len(self.len)
    }

    /// Appends the `KeyValue` as protobuf field number `field`. The `value` callback appends the value's bytes, or
    /// stores them elsewhere.
    pub fn write(&self, field: u8, into: &mut Vec<u8>, value: impl FnOnce(&mut Vec<u8>, &[u8])) {
        into.push(field << 3 | LENGTH_DELIMITED);
        varint::append(self.len as u64, into);
        let (before, after) = match &self.envelope {
            ValueEnvelope::Fields { key, numbers, value_at } => {
                // Not simulated: an empty key; a put with an empty key is rejected.
                if !key.is_empty() {
                    into.push(1 << 3 | LENGTH_DELIMITED);
                    varint::append(key.len() as u64, into);
                    into.extend_from_slice(key);
                }
                numbers.bytes[..numbers.len].split_at(*value_at)
            }
            ValueEnvelope::Row { before, after } => (*before, *after),
        };
        into.extend_from_slice(before);
        if !self.value.is_empty() {
            value(into, self.value);
        }
        if !after.is_empty() {
            into.extend_from_slice(after);
        }
    }
}
