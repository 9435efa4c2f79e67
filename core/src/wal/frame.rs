//! The frame of one record, and the checksum that chains records together.
#![deny(clippy::indexing_slicing)]
pub use crate::crc32c::chain;
use crate::varint;
use bytes::Bytes;
use core::ops::Range;
use detcd_proto::{Message, raftpb, walpb};

/// The length word before each record, in bytes.
pub const WORD: usize = 8;
/// No record is this long; a greater length is damage and must not be allocated.
const RECORD_BYTES_MAX: usize = 512 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Metadata = 1,
    Entry = 2,
    State = 3,
    Crc = 4,
    Snapshot = 5,
}

impl Kind {
    pub fn of(number: i64) -> Option<Kind> {
        [Kind::Metadata, Kind::Entry, Kind::State, Kind::Crc, Kind::Snapshot]
            .into_iter()
            .find(|kind| *kind as i64 == number)
    }
}

/// The write that a frame belongs to. It tells a write that power failure has interrupted from damage to synced ones
/// (`tear`), and is in the bits of the length word that etcd ignores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// Counts the writes from 1 to 7, again and again; 0 in logs of etcd and of versions without stamps.
    pub write: u8,
    /// The frame is the last one of its write.
    pub is_last: bool,
}

impl Stamp {
    const WRITES: u8 = 7;

    /// The number of the write that the next frame belongs to. Behind a log without stamps, it is the first one.
    pub fn next_write(self) -> u8 {
        match self {
            Stamp { write: 0, .. } => 1,
            Stamp { write, is_last: false } => write,
            Stamp { write, is_last: true } => write % Stamp::WRITES + 1,
        }
    }

    fn bits(self) -> u64 {
        (u64::from(self.write) << 60) | (u64::from(self.is_last) << 59)
    }

    fn of(word: u64) -> Stamp {
        Stamp { write: (word >> 60 & 7) as u8, is_last: word >> 59 & 1 == 1 }
    }
}

/// The length word without a stamp: the length, and the size of the padding in the top byte.
fn word_of(length: usize) -> u64 {
    let padding = length.wrapping_neg() % WORD;
    let mark = if padding == 0 { 0 } else { 0x80 | padding as u64 };
    length as u64 | (mark << 56)
}

/// The length of the record and the stamp of the frame. None for a word that no writer makes.
pub fn read_word(word: u64) -> Option<(usize, Stamp)> {
    let stamp = Stamp::of(word);
    let length = usize::try_from(word & ((1 << 56) - 1)).ok()?;
    (length <= RECORD_BYTES_MAX && word == word_of(length) | stamp.bits()).then_some((length, stamp))
}

/// Appends one frame: the length word, the record, and zeros up to a multiple of eight bytes.
pub fn encode(kind: Kind, crc: u32, data: Option<&[u8]>, write: u8, out: &mut alloc::vec::Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; WORD]);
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
    let length = out.len() - start - WORD;
    out.resize(start + WORD + length.next_multiple_of(WORD), 0);
    let word = word_of(length) | Stamp { write, is_last: false }.bits();
    out.get_mut(start..start + WORD).expect("reserved above").copy_from_slice(&word.to_le_bytes());
}

/// Marks the frame that begins here as the last one of its write.
pub fn end_write(frame: &mut [u8]) {
    // The top byte of the word.
    if let Some(top) = frame.get_mut(WORD - 1) {
        *top |= (Stamp { write: 0, is_last: true }.bits() >> 56) as u8;
    }
}

#[derive(Debug, PartialEq)]
pub enum Frame {
    /// A record, and the offset of the next frame.
    Record { record: walpb::Record, next: usize, stamp: Stamp },
    /// The end of the file, or a length word of zero.
    End,
    /// The frame is longer than the file, or its record cannot be decoded.
    Broken,
}

pub fn decode(segment: &[u8], at: usize) -> Frame {
    decode_body(segment, at, |body| {
        let bytes = segment.get(body).unwrap_or_default();
        match usual(bytes) {
            Some((kind, crc, data)) => {
                let data = bytes.get(data).map(Bytes::copy_from_slice);
                Some(walpb::Record { r#type: kind, crc, data })
            }
            None => walpb::Record::decode(bytes).ok(),
        }
    })
}

/// Like [`decode`], but the record's data is a part of `segment` instead of a copy.
pub fn decode_shared(segment: &Bytes, at: usize) -> Frame {
    decode_body(segment, at, |body| match usual(segment.get(body.clone()).unwrap_or_default()) {
        Some((kind, crc, data)) => {
            let data = segment.slice(body.start + data.start..body.start + data.end);
            Some(walpb::Record { r#type: kind, crc, data: Some(data) })
        }
        None => walpb::Record::decode(segment.slice(body)).ok(),
    })
}

/// Type, checksum and place of the data, if the record has these fields in the order of their numbers and nothing else,
/// as [`encode`] and etcd write it for all types but one. A start reads every record of the log, and this is cheaper than
/// prost.
fn usual(record: &[u8]) -> Option<(i64, u32, Range<usize>)> {
    let fields = Fields::read(record)?;
    (fields.has_data && fields.data.end == record.len()).then_some((fields.kind, fields.crc, fields.data))
}

/// The fields of a record in the order in which [`encode`] and etcd write them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fields {
    pub kind: i64,
    pub crc: u32,
    /// Ends with the record. Empty without data.
    pub data: Range<usize>,
    pub has_data: bool,
}

impl Fields {
    /// The record at the beginning of `bytes`, which tells its own length.
    pub fn read(bytes: &[u8]) -> Option<Fields> {
        let mut rest = bytes;
        let kind = i64::try_from(number(&mut rest, 0x08)?).ok()?;
        let crc = u32::try_from(number(&mut rest, 0x10)?).ok()?;
        let has_data = kind != Kind::Crc as i64;
        let len = if has_data { number(&mut rest, 0x1a)? } else { 0 };
        let len = usize::try_from(len).ok().filter(|len| *len <= rest.len())?;
        let start = bytes.len() - rest.len();
        Some(Fields { kind, crc, data: start..start + len, has_data })
    }
}

/// An entry, its data a part of `bytes`. Like [`usual`], it knows only the order in which etcd writes the fields.
pub fn usual_entry(bytes: &Bytes) -> Option<raftpb::Entry> {
    let mut rest = &bytes[..];
    let r#type = i32::try_from(number(&mut rest, 0x08)?).ok()?;
    let term = number(&mut rest, 0x10)?;
    let index = number(&mut rest, 0x18)?;
    if rest.is_empty() {
        return Some(raftpb::Entry { r#type, term, index, data: None });
    }
    let len = number(&mut rest, 0x22)?;
    let data = || Some(bytes.slice(bytes.len() - rest.len()..));
    (len == rest.len() as u64).then(|| raftpb::Entry { r#type, term, index, data: data() })
}

/// A hard state with its own fields alone.
pub fn usual_state(bytes: &[u8]) -> Option<raftpb::HardState> {
    let mut rest = bytes;
    let term = number(&mut rest, 0x08)?;
    let vote = number(&mut rest, 0x10)?;
    let commit = number(&mut rest, 0x18)?;
    rest.is_empty().then_some(raftpb::HardState { term, vote, commit })
}

/// Takes a field with this tag from the beginning: a number, or the length of the bytes that follow.
fn number(message: &mut &[u8], tag: u8) -> Option<u64> {
    let mut rest = message.strip_prefix(&[tag])?;
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (&byte, behind) = rest.split_first()?;
        rest = behind;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            *message = rest;
            // The tenth byte has room for one bit.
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
    let word = rest.first_chunk::<WORD>().map(|word| u64::from_le_bytes(*word));
    if rest.is_empty() || word == Some(0) {
        return Frame::End;
    }
    let Some((length, stamp)) = word.and_then(read_word) else { return Frame::Broken };
    let next = at + WORD + length.next_multiple_of(WORD);
    if next > segment.len() {
        return Frame::Broken;
    }
    match record(at + WORD..at + WORD + length) {
        Some(record) => Frame::Record { record, next, stamp },
        None => Frame::Broken,
    }
}
