//! The framing of WAL records, and the rolling CRC that chains them.
#![deny(clippy::indexing_slicing)]
pub use crate::crc32c::chain;
use crate::varint;
use bytes::Bytes;
use core::ops::Range;
use detcd_proto::{Message, raftpb, walpb};

// Not in `Limits` (4 constants): part of a format, or a unit.
/// The size of the length word that precedes each record, in bytes.
pub const WORD_BYTES: usize = 8;
/// The fields before a record's data take at most this many bytes.
pub const RECORD_PREFIX_BYTES_MAX: usize = 14;
/// Disks write whole sectors, and file systems allocate whole blocks.
pub const SECTOR_BYTES: usize = 512;
pub const BLOCK_BYTES: usize = 4096;
// Not in `Limits`: larger values are invalid.
/// The maximum record size. A greater length indicates corruption and must not be allocated.
const RECORD_BYTES_MAX: usize = 512 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordType {
    Metadata = 1,
    Entry = 2,
    HardState = 3,
    Crc = 4,
    Snapshot = 5,
}

impl RecordType {
    pub fn from_number(number: i64) -> Option<RecordType> {
        [
            RecordType::Metadata,
            RecordType::Entry,
            RecordType::HardState,
            RecordType::Crc,
            RecordType::Snapshot,
        ]
        .into_iter()
        .find(|kind| *kind as i64 == number)
    }
}

/// Identifies the WAL write that a frame belongs to, so that `tear` can distinguish a torn write from corruption of
/// fsynced data. Stored in bits of the length word that etcd ignores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteStamp {
    /// The write's sequence number, cycling through 1 to 7. It is 0 in WALs from etcd and from releases without stamps.
    pub write_seq: u8,
    /// The frame is the last one of its write.
    pub is_last: bool,
}

impl WriteStamp {
    const WRITE_SEQ_MAX: u8 = 7;

    /// The write sequence number of the next frame. After an unstamped frame, it is 1.
    pub fn next_write_seq(self) -> u8 {
        match self {
            WriteStamp { write_seq: 0, .. } => 1,
            WriteStamp { write_seq, is_last: false } => write_seq,
            WriteStamp { write_seq, is_last: true } => write_seq % WriteStamp::WRITE_SEQ_MAX + 1,
        }
    }

    /// Whether this frame can be the end of a write: it is marked as last, or is unstamped.
    pub(super) fn may_end_write(self) -> bool {
        self.is_last || self.write_seq == 0
    }

    fn to_bits(self) -> u64 {
        (u64::from(self.write_seq) << 60) | (u64::from(self.is_last) << 59)
    }

    fn from_length_word(word: u64) -> WriteStamp {
        WriteStamp { write_seq: (word >> 60 & 7) as u8, is_last: word >> 59 & 1 == 1 }
    }
}

/// Encodes an unstamped length word: the record's length, with the padding size in the top byte.
fn encode_length_word(length: usize) -> u64 {
    let padding = length.wrapping_neg() % WORD_BYTES;
    let padding_byte = if padding == 0 { 0 } else { 0x80 | padding as u64 };
    length as u64 | (padding_byte << 56)
}

/// Decodes a length word into the record's length and the frame's stamp. Returns `None` if the word is invalid.
pub fn decode_length_word(word: u64) -> Option<(usize, WriteStamp)> {
    let stamp = WriteStamp::from_length_word(word);
    // Not simulated: a length that overflows `usize`; impossible on a 64-bit target.
    let length = usize::try_from(word & ((1 << 56) - 1)).ok()?;
    (length <= RECORD_BYTES_MAX && word == encode_length_word(length) | stamp.to_bits())
        .then_some((length, stamp))
}

/// Appends one frame: the length word, the record, and zeros up to a multiple of eight bytes.
pub fn encode(kind: RecordType, crc: u32, data: Option<&[u8]>, write_seq: u8, out: &mut alloc::vec::Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; WORD_BYTES]);
    let mut field = |tag: u8, value: u64| {
        out.push(tag);
        varint::append(value, out);
    };
    field(0x08, kind as u64);
    field(0x10, u64::from(crc));
    if let Some(data) = data {
        field(0x1a, data.len() as u64);
        out.extend_from_slice(data);
    }
    let length = out.len() - start - WORD_BYTES;
    out.resize(start + WORD_BYTES + length.next_multiple_of(WORD_BYTES), 0);
    let word = encode_length_word(length) | WriteStamp { write_seq, is_last: false }.to_bits();
    out.get_mut(start..start + WORD_BYTES).expect("reserved above").copy_from_slice(&word.to_le_bytes());
}

/// Finalizes the stamped frames of one write: marks the last frame, and stores each frame's distance from the start of
/// the write in its padding, if it fits (see [`FrameHeader::write_start`]).
pub fn seal_write(write: &mut [u8]) {
    let (words, _) = write.as_chunks_mut::<WORD_BYTES>();
    let (mut at, mut last) = (0, 0);
    while let Some(word) = words.get(at).map(|word| u64::from_le_bytes(*word)) {
        let (body_words, padding_bits) = body_size(word);
        let word_number = at as u64 + 1;
        if word_number >> padding_bits == 0
            && let Some(end) = words.get_mut(at + body_words)
        {
            *end = (u64::from_le_bytes(*end) | word_number << (64 - padding_bits)).to_le_bytes();
        }
        (last, at) = (at, at + 1 + body_words);
    }
    // Not simulated: an empty write; the writer seals its buffer only after appending a frame.
    if let Some(word) = words.get_mut(last) {
        *word =
            (u64::from_le_bytes(*word) | WriteStamp { write_seq: 0, is_last: true }.to_bits()).to_le_bytes();
    }
}

/// The CRC-32C of a WAL write with its padding zeroed, so that the result is the same in all versions of the format.
pub fn checksum_without_padding(mut write: &[u8]) -> u32 {
    let mut crc = 0;
    while let Some(word) = word_at(write, 0) {
        let (body_words, padding_bits) = body_size(word);
        // Not simulated: a truncated frame; a write consists of whole frames.
        let Some((frame, rest)) = write.split_at_checked((1 + body_words) * WORD_BYTES) else { break };
        let (record, padding) = frame.split_at(frame.len() - padding_bits as usize / 8);
        crc = chain(chain(crc, record), [0; WORD_BYTES].split_at(padding.len()).0);
        write = rest;
    }
    chain(crc, write)
}

/// Decodes a length word into the size of the frame's body in 8-byte words, and of its padding in bits.
fn body_size(word: u64) -> (usize, u64) {
    ((word as u32 as usize).div_ceil(WORD_BYTES), (word >> 56 & 7) * 8)
}

pub fn word_at(segment: &[u8], at: usize) -> Option<u64> {
    segment.get(at..)?.first_chunk::<WORD_BYTES>().map(|word| u64::from_le_bytes(*word))
}

/// The start of a frame whose length word agrees with its record's fields, which random bytes practically never do. The
/// rest of the frame may be corrupt or truncated.
#[derive(Clone, Debug)]
pub struct FrameHeader {
    pub offset: usize,
    pub kind: RecordType,
    pub crc: u32,
    pub stamp: WriteStamp,
    pub data: Range<usize>,
}

impl FrameHeader {
    pub fn read(segment: &[u8], offset: usize) -> Option<FrameHeader> {
        let (length, stamp) = decode_length_word(word_at(segment, offset).filter(|word| *word != 0)?)?;
        let body = offset + WORD_BYTES;
        let RecordFields { kind, crc, data, .. } = RecordFields::read_prefix(segment.get(body..)?)?;
        // Not simulated: an unknown record type, and a `body` past the segment's end, which `word_at` excludes.
        let header = FrameHeader {
            offset,
            kind: RecordType::from_number(kind)?,
            crc,
            stamp,
            data: body + data.start..body + length,
        };
        (data.end == length).then_some(header)
    }

    /// The offset of the next frame.
    pub fn next_offset(&self) -> usize {
        self.data.end.next_multiple_of(WORD_BYTES)
    }

    /// The offset at which this frame's write began, if recorded: the padding holds 1 + the distance in words. A
    /// negative result means that the frame is misplaced.
    pub fn write_start(&self, segment: &[u8]) -> Option<i64> {
        let padding = segment.get(self.data.end..self.next_offset())?;
        let word_number =
            padding.iter().rev().fold(0, |word_number, byte| word_number << 8 | i64::from(*byte));
        (word_number > 0).then(|| self.offset as i64 - (word_number - 1) * WORD_BYTES as i64)
    }

    /// Whether the frame's data continues the CRC chain from `previous_crc`.
    pub fn continues_crc_chain(&self, segment: &[u8], previous_crc: u32) -> bool {
        segment.get(self.data.clone()).is_some_and(|data| chain(previous_crc, data) == self.crc)
    }

    /// The Raft index of an entry record, read without verifying its CRC.
    pub fn entry_index(&self, segment: &[u8]) -> Option<u64> {
        let mut data = segment.get(self.data.start..).filter(|_| self.kind == RecordType::Entry)?;
        take_varint_field(&mut data, 0x08)
            .and_then(|_| take_varint_field(&mut data, 0x10))
            .and_then(|_| take_varint_field(&mut data, 0x18))
    }
}

#[derive(Debug, PartialEq)]
pub enum Frame {
    /// A record, and the offset of the next frame.
    Record { record: walpb::Record, next: usize, stamp: WriteStamp },
    /// The end of the file, or a length word of zero.
    End,
    /// The frame is longer than the file, or its record cannot be decoded.
    Unreadable,
}

pub fn decode(segment: &[u8], at: usize) -> Frame {
    decode_body(segment, at, |body| {
        let bytes = segment.get(body).unwrap_or_default();
        match decode_record_fast(bytes) {
            Some((kind, crc, data)) => {
                let data = bytes.get(data).map(Bytes::copy_from_slice);
                Some(walpb::Record { r#type: kind, crc, data })
            }
            None => walpb::Record::decode(bytes).ok(),
        }
    })
}

/// Like [`decode`], but the record's data shares the buffer of `segment` instead of being copied.
pub fn decode_shared(segment: &Bytes, at: usize) -> Frame {
    decode_body(segment, at, |body| match decode_record_fast(segment.get(body.clone()).unwrap_or_default()) {
        Some((kind, crc, data)) => {
            let data = segment.slice(body.start + data.start..body.start + data.end);
            Some(walpb::Record { r#type: kind, crc, data: Some(data) })
        }
        None => walpb::Record::decode(segment.slice(body)).ok(),
    })
}

/// Fast path that returns a record's type, CRC and data range, if it has exactly these fields in order. [`encode`] and
/// etcd write all but CRC records that way. Startup reads every WAL record, and this is cheaper than prost.
fn decode_record_fast(record: &[u8]) -> Option<(i64, u32, Range<usize>)> {
    let fields = RecordFields::read(record)?;
    (fields.has_data && fields.data.end == record.len()).then_some((fields.kind, fields.crc, fields.data))
}

/// The fields of a record in the order in which [`encode`] and etcd write them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordFields {
    pub kind: i64,
    pub crc: u32,
    /// The byte range of the data, which ends where the record ends. Empty if the record has no data.
    pub data: Range<usize>,
    pub has_data: bool,
}

impl RecordFields {
    /// Parses the record at the start of `bytes`. Its length comes from its fields, so no length word is needed.
    pub fn read(bytes: &[u8]) -> Option<RecordFields> {
        RecordFields::read_prefix(bytes).filter(|fields| fields.data.end <= bytes.len())
    }

    /// Like [`RecordFields::read`], but the data may extend beyond `bytes`.
    #[inline]
    fn read_prefix(bytes: &[u8]) -> Option<RecordFields> {
        let mut rest = bytes;
        // Not simulated: a type that overflows `i64`, and a data length above `RECORD_BYTES_MAX`.
        let kind = i64::try_from(take_varint_field(&mut rest, 0x08)?).ok()?;
        let crc = u32::try_from(take_varint_field(&mut rest, 0x10)?).ok()?;
        let has_data = kind != RecordType::Crc as i64;
        let len = if has_data { take_varint_field(&mut rest, 0x1a)? } else { 0 };
        let len = usize::try_from(len).ok().filter(|len| *len <= RECORD_BYTES_MAX)?;
        let start = bytes.len() - rest.len();
        Some(RecordFields { kind, crc, data: start..start + len, has_data })
    }
}

/// Zero-copy fast path for decoding a Raft entry. Like [`decode_record_fast`], it accepts only etcd's field order.
pub fn decode_entry_fast(bytes: &Bytes) -> Option<raftpb::Entry> {
    let mut rest = &bytes[..];
    // Not simulated: a type that overflows `i32`, and a term or data field that is malformed or out of order.
    let r#type = i32::try_from(take_varint_field(&mut rest, 0x08)?).ok()?;
    let term = take_varint_field(&mut rest, 0x10)?;
    let index = take_varint_field(&mut rest, 0x18)?;
    if rest.is_empty() {
        return Some(raftpb::Entry { r#type, term, index, data: None });
    }
    let len = take_varint_field(&mut rest, 0x22)?;
    let data = || Some(bytes.slice(bytes.len() - rest.len()..));
    (len == rest.len() as u64).then(|| raftpb::Entry { r#type, term, index, data: data() })
}

/// Fast path for decoding a hard state that has only term, vote and commit.
pub fn decode_hard_state_fast(bytes: &[u8]) -> Option<raftpb::HardState> {
    let mut rest = bytes;
    let term = take_varint_field(&mut rest, 0x08)?;
    // Not simulated: a term that is not followed by a valid vote field.
    let vote = take_varint_field(&mut rest, 0x10)?;
    let commit = take_varint_field(&mut rest, 0x18)?;
    rest.is_empty().then_some(raftpb::HardState { term, vote, commit })
}

/// Consumes `tag` and the varint after it: a field's value or its length prefix.
fn take_varint_field(message: &mut &[u8], tag: u8) -> Option<u64> {
    let mut rest = message.strip_prefix(&[tag])?;
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (&byte, after) = rest.split_first()?;
        rest = after;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            *message = rest;
            // The tenth byte of a 64-bit varint holds only one bit.
            return (shift < 63 || byte == 1).then_some(value);
        }
    }
    None
}

fn decode_body(
    segment: &[u8],
    at: usize,
    record: impl FnOnce(Range<usize>) -> Option<walpb::Record>,
) -> Frame {
    let rest = segment.get(at..).unwrap_or_default();
    let word = rest.first_chunk::<WORD_BYTES>().map(|word| u64::from_le_bytes(*word));
    if rest.is_empty() || word == Some(0) {
        return Frame::End;
    }
    let Some((length, stamp)) = word.and_then(decode_length_word) else { return Frame::Unreadable };
    let next = at + WORD_BYTES + length.next_multiple_of(WORD_BYTES);
    if next > segment.len() {
        return Frame::Unreadable;
    }
    match record(at + WORD_BYTES..at + WORD_BYTES + length) {
        Some(record) => Frame::Record { record, next, stamp },
        None => Frame::Unreadable,
    }
}
