//! Corrects a single flipped bit in a WAL frame. The CRC identifies the bit.
#![deny(clippy::indexing_slicing)]
use super::frame::{
    self, BLOCK_BYTES, RECORD_PREFIX_BYTES_MAX, RecordFields, RecordType, SECTOR_BYTES, WORD_BYTES,
};
use alloc::vec::Vec;
use bytes::Bytes;
use detcd_proto::{Message, etcdserverpb::Metadata, raftpb, walpb};

/// A WAL record whose flipped bit has been corrected.
pub struct CorrectedRecord {
    pub record: walpb::Record,
    /// The offset of the next frame.
    pub next_offset: usize,
    /// The offset of the corrupt byte, or of the frame if its length word is corrupt.
    pub corrupt_offset: usize,
}

/// Corrects a single-bit error in the frame at offset `at`. `previous_crc` is the rolling CRC before it, and `expected`
/// is the required record type, if any. Returns `None` if the frame is intact or more than one bit is wrong.
pub fn corrected_record(
    segment: &[u8],
    at: usize,
    previous_crc: u32,
    expected: Option<RecordType>,
) -> Option<CorrectedRecord> {
    let word = frame::word_at(segment, at)?;
    // Not simulated: a failure here or of the second `length?` below; `word_at` and the first `length?` exclude them.
    let bytes = segment.get(at + WORD_BYTES..)?;
    let next = |length: usize| at + WORD_BYTES + length.next_multiple_of(WORD_BYTES);
    let length = frame::decode_length_word(word).map(|(length, _)| length);
    // The record's fields imply its length, so a corrupt length word can be ignored.
    let record = RecordFields::read(bytes).filter(|fields| Some(fields.data.end) != length);
    if let Some(fields) = record
        && next(fields.data.end) <= segment.len()
        && let Some(record) = verified_record(&fields, bytes, previous_crc, expected)
    {
        return Some(CorrectedRecord { record, next_offset: next(fields.data.end), corrupt_offset: at });
    }
    let body = bytes.get(..length?)?;
    // Arbitrary corruption looks like one flipped bit with a probability of bits / 2^32: 1 in 500 for a megabyte. So if
    // a large record has a zeroed sector, assume that the sector is the damage.
    let sectors = body.get((at + WORD_BYTES).wrapping_neg() % SECTOR_BYTES..).unwrap_or_default();
    if body.len() > BLOCK_BYTES
        && sectors.chunks_exact(SECTOR_BYTES).any(|sector| sector.iter().all(|byte| *byte == 0))
    {
        return None;
    }
    let (record, corrupt_offset) = correct_body(body, previous_crc, expected)?;
    Some(CorrectedRecord {
        record,
        next_offset: next(length?),
        corrupt_offset: at + WORD_BYTES + corrupt_offset,
    })
}

/// Returns the record if its CRC matches and its type is plausible.
fn verified_record(
    fields: &RecordFields,
    bytes: &[u8],
    previous_crc: u32,
    expected: Option<RecordType>,
) -> Option<walpb::Record> {
    // Not simulated: data outside `bytes`; `RecordFields::read` has checked the range.
    let data = bytes.get(fields.data.clone())?;
    let is_valid =
        frame::chain(previous_crc, data) == fields.crc && is_plausible(fields.kind, data, expected);
    is_valid.then(|| record(fields, fields.crc, data))
}

fn record(fields: &RecordFields, crc: u32, data: &[u8]) -> walpb::Record {
    walpb::Record { r#type: fields.kind, crc, data: fields.has_data.then(|| Bytes::copy_from_slice(data)) }
}

/// Returns the corrected record, and the offset of the corrupt byte in `body`.
fn correct_body(
    body: &[u8],
    previous_crc: u32,
    expected: Option<RecordType>,
) -> Option<(walpb::Record, usize)> {
    if let Some(fields) = RecordFields::read(body).filter(|fields| fields.data.end == body.len())
        && let Some(data) = body.get(fields.data.clone())
    {
        let difference = frame::chain(previous_crc, data) ^ fields.crc;
        if difference == 0 && is_plausible(fields.kind, data, expected) {
            return None;
        }
        if difference != 0 {
            let (mut data, mut crc) = (data.to_vec(), fields.crc);
            let corrupt_offset = if difference.count_ones() == 1 {
                crc ^= difference;
                // The CRC's varint starts after three bytes of type and tags, and holds seven bits per byte.
                3 + difference.trailing_zeros() as usize / 7
            } else {
                let (from_end, mask) = find_flipped_bit(data.len(), difference)?;
                // Not simulated: an index out of bounds, here or in `flipped` below; both derive from the lengths.
                *data.iter_mut().rev().nth(from_end)? ^= mask;
                fields.data.end - 1 - from_end
            };
            let is_plausible = is_plausible(fields.kind, &data, expected);
            return is_plausible.then(|| (record(&fields, crc, &data), corrupt_offset));
        }
    }
    // The error may be in the type or a length: try flipping each bit of the record's prefix. Few flips yield a valid
    // CRC.
    let mut flipped = Vec::from(body);
    (0..RECORD_PREFIX_BYTES_MAX.min(body.len()) * 8).find_map(|bit| {
        *flipped.get_mut(bit / 8)? ^= 1 << (bit % 8);
        let fields = RecordFields::read(&flipped).filter(|fields| fields.data.end == flipped.len());
        let corrected_record =
            fields.and_then(|fields| verified_record(&fields, &flipped, previous_crc, expected));
        *flipped.get_mut(bit / 8)? ^= 1 << (bit % 8);
        corrected_record.map(|record| (record, bit / 8))
    })
}

/// Finds the bit in `len` bytes of data whose flip changes the CRC by `difference`. Returns its byte's distance from
/// the end, and the bit's mask.
fn find_flipped_bit(len: usize, mut difference: u32) -> Option<(usize, u8)> {
    // A CRC is linear, so the difference is the flipped bit, advanced over the bytes from there to the end.
    (0..len).find_map(|from_end| {
        difference = crate::crc32c::rewind_zero_byte(difference);
        Some((from_end, u8::try_from(difference).ok().filter(|mask| mask.is_power_of_two())?))
    })
}

/// Whether `data` is plausible for a record of type `kind`. The CRC does not cover the type, and several record types
/// start with the same fields.
pub fn is_plausible(kind: i64, data: &[u8], expected: Option<RecordType>) -> bool {
    let Some(kind) =
        RecordType::from_number(kind).filter(|kind| expected.is_none_or(|expected| *kind == expected))
    else {
        return false;
    };
    match kind {
        RecordType::Entry => raftpb::Entry::decode(data).is_ok_and(|entry| is_plausible_entry(&entry)),
        RecordType::HardState => raftpb::HardState::decode(data)
            .is_ok_and(|state| is_plausible_hard_state(&state) && !has_payload(data)),
        // Accept metadata only where it is expected: an entry or a hard state would also decode as metadata.
        RecordType::Metadata => expected.is_some() && Metadata::decode(data).is_ok(),
        RecordType::Snapshot => walpb::Snapshot::decode(data).is_ok(),
        RecordType::Crc => data.is_empty(),
    }
}

/// Rejects a hard state that was mistyped as an entry, whose term, vote and commit decode as type, term and index.
pub fn is_plausible_entry(entry: &raftpb::Entry) -> bool {
    let is_conf_change = entry.r#type != raftpb::EntryType::EntryNormal as i32;
    // Every membership change has data.
    entry.term > 0
        && entry.index > 0
        && raftpb::EntryType::try_from(entry.r#type).is_ok()
        && (entry.data.is_some() || !is_conf_change)
}

/// Rejects an empty entry that was mistyped as a hard state: it decodes as term 0 with a vote or a commit index.
pub fn is_plausible_hard_state(state: &raftpb::HardState) -> bool {
    state.term > 0 || (state.vote, state.commit) == (0, 0)
}

/// Whether `encoded` decodes as a Raft entry that has data.
pub fn has_payload(encoded: &[u8]) -> bool {
    raftpb::Entry::decode(encoded).is_ok_and(|entry| entry.data.is_some())
}
