//! Corrects a single flipped bit in a WAL frame. The CRC identifies the bit.
#![deny(clippy::indexing_slicing)]
use super::frame::{self, BLOCK, FIELDS, Fields, Kind, SECTOR, WORD};
use alloc::vec::Vec;
use bytes::Bytes;
use detcd_proto::{Message, etcdserverpb::Metadata, raftpb, walpb};

/// A WAL record whose flipped bit has been corrected.
pub struct Mended {
    pub record: walpb::Record,
    /// The offset of the next frame.
    pub next: usize,
    /// The offset of the corrupt byte, or of the frame if its length word is corrupt.
    pub wrong: usize,
}

/// Corrects a single-bit error in the frame at offset `at`. `previous_crc` is the rolling CRC before it, and `expected`
/// is the required record type, if any. Returns `None` if the frame is intact or more than one bit is wrong.
pub fn mended(segment: &[u8], at: usize, before: u32, expected: Option<Kind>) -> Option<Mended> {
    let word = frame::word_at(segment, at)?;
    let bytes = segment.get(at + WORD..)?;
    let next = |length: usize| at + WORD + length.next_multiple_of(WORD);
    let length = frame::read_word(word).map(|(length, _)| length);
    // The record's fields imply its length, so a corrupt length word can be ignored.
    let record = Fields::read(bytes).filter(|fields| Some(fields.data.end) != length);
    if let Some(fields) = record
        && next(fields.data.end) <= segment.len()
        && let Some(record) = sound(&fields, bytes, before, expected)
    {
        return Some(Mended { record, next: next(fields.data.end), wrong: at });
    }
    let body = bytes.get(..length?)?;
    // Arbitrary corruption looks like one flipped bit with a probability of bits / 2^32: 1 in 500 for a megabyte. So if
    // a large record has a zeroed sector, assume that the sector is the damage.
    let sectors = body.get((at + WORD).wrapping_neg() % SECTOR..).unwrap_or_default();
    if body.len() > BLOCK && sectors.chunks_exact(SECTOR).any(|sector| sector.iter().all(|byte| *byte == 0)) {
        return None;
    }
    let (record, wrong) = mended_body(body, before, expected)?;
    Some(Mended { record, next: next(length?), wrong: at + WORD + wrong })
}

/// Returns the record if its CRC matches and its type is plausible.
fn sound(fields: &Fields, bytes: &[u8], before: u32, expected: Option<Kind>) -> Option<walpb::Record> {
    let data = bytes.get(fields.data.clone())?;
    let is_sound = frame::chain(before, data) == fields.crc && is_plausible(fields.kind, data, expected);
    is_sound.then(|| record(fields, fields.crc, data))
}

fn record(fields: &Fields, crc: u32, data: &[u8]) -> walpb::Record {
    walpb::Record { r#type: fields.kind, crc, data: fields.has_data.then(|| Bytes::copy_from_slice(data)) }
}

/// Returns the corrected record, and the offset of the corrupt byte in `body`.
fn mended_body(body: &[u8], before: u32, expected: Option<Kind>) -> Option<(walpb::Record, usize)> {
    if let Some(fields) = Fields::read(body).filter(|fields| fields.data.end == body.len())
        && let Some(data) = body.get(fields.data.clone())
    {
        let difference = frame::chain(before, data) ^ fields.crc;
        if difference == 0 && is_plausible(fields.kind, data, expected) {
            return None;
        }
        if difference != 0 {
            let (mut data, mut crc) = (data.to_vec(), fields.crc);
            let wrong = if difference.count_ones() == 1 {
                crc ^= difference;
                // The CRC's varint starts after three bytes of type and tags, and holds seven bits per byte.
                3 + difference.trailing_zeros() as usize / 7
            } else {
                let (from_end, flip) = flipped_bit(data.len(), difference)?;
                *data.iter_mut().rev().nth(from_end)? ^= flip;
                fields.data.end - 1 - from_end
            };
            let is_plausible = is_plausible(fields.kind, &data, expected);
            return is_plausible.then(|| (record(&fields, crc, &data), wrong));
        }
    }
    // The error may be in the type or a length: try flipping each bit of the record's prefix. Few flips yield a valid
    // CRC.
    let mut flipped = Vec::from(body);
    (0..FIELDS.min(body.len()) * 8).find_map(|bit| {
        *flipped.get_mut(bit / 8)? ^= 1 << (bit % 8);
        let fields = Fields::read(&flipped).filter(|fields| fields.data.end == flipped.len());
        let mended = fields.and_then(|fields| sound(&fields, &flipped, before, expected));
        *flipped.get_mut(bit / 8)? ^= 1 << (bit % 8);
        mended.map(|record| (record, bit / 8))
    })
}

/// Finds the bit in `len` bytes of data whose flip changes the CRC by `difference`. Returns its byte's distance from
/// the end, and the bit's mask.
fn flipped_bit(len: usize, difference: u32) -> Option<(usize, u8)> {
    // Apart from a constant, a CRC is linear: each bit contributes independently.
    let linear = |sum: u32, byte: u8| frame::chain(sum, &[byte]) ^ frame::chain(0, &[0]);
    let mut effects: [(u8, u32); 8] = core::array::from_fn(|bit| (1 << bit, linear(0, 1 << bit)));
    for from_end in 0..len {
        if let Some((flip, _)) = effects.iter().find(|(_, effect)| *effect == difference) {
            return Some((from_end, *flip));
        }
        for (_, effect) in &mut effects {
            *effect = linear(*effect, 0);
        }
    }
    None
}

/// Whether `data` is plausible for a record of type `kind`. The CRC does not cover the type, and several record types
/// start with the same fields.
pub fn is_plausible(kind: i64, data: &[u8], expected: Option<Kind>) -> bool {
    let Some(kind) = Kind::of(kind).filter(|kind| expected.is_none_or(|expected| *kind == expected)) else {
        return false;
    };
    match kind {
        Kind::Entry => raftpb::Entry::decode(data).is_ok_and(|entry| is_entry(&entry)),
        Kind::State => {
            raftpb::HardState::decode(data).is_ok_and(|state| is_state(&state) && !has_payload(data))
        }
        // Accept metadata only where it is expected: an entry or a hard state would also decode as metadata.
        Kind::Metadata => expected.is_some() && Metadata::decode(data).is_ok(),
        Kind::Snapshot => walpb::Snapshot::decode(data).is_ok(),
        Kind::Crc => data.is_empty(),
    }
}

/// Rejects a hard state that was mistyped as an entry, whose term, vote and commit decode as type, term and index.
pub fn is_entry(entry: &raftpb::Entry) -> bool {
    let is_change = entry.r#type != raftpb::EntryType::EntryNormal as i32;
    // Every membership change has data.
    entry.term > 0
        && entry.index > 0
        && raftpb::EntryType::try_from(entry.r#type).is_ok()
        && (entry.data.is_some() || !is_change)
}

/// Rejects an empty entry that was mistyped as a hard state: it decodes as term 0 with a vote or a commit index.
pub fn is_state(state: &raftpb::HardState) -> bool {
    state.term > 0 || (state.vote, state.commit) == (0, 0)
}

/// Whether `encoded` decodes as a Raft entry that has data.
pub fn has_payload(encoded: &[u8]) -> bool {
    raftpb::Entry::decode(encoded).is_ok_and(|entry| entry.data.is_some())
}
