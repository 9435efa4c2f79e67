//! Reads a record although one bit of its frame has flipped. The checksum tells which one.
#![deny(clippy::indexing_slicing)]
use super::frame::{self, BLOCK, FIELDS, Fields, Kind, SECTOR, WORD};
use alloc::vec::Vec;
use bytes::Bytes;
use detcd_proto::{Message, etcdserverpb::Metadata, raftpb, walpb};

/// A record as it was written.
pub struct Mended {
    pub record: walpb::Record,
    /// The offset of the next frame.
    pub next: usize,
    /// The offset of the byte that is wrong; for a length, that of the frame.
    pub wrong: usize,
}

/// Reads the frame at `at`. `before` is the checksum of the records before it, `expected` the only type that can be there.
/// None if nothing or more than one bit is wrong.
pub fn mended(segment: &[u8], at: usize, before: u32, expected: Option<Kind>) -> Option<Mended> {
    let word = frame::word_at(segment, at)?;
    let bytes = segment.get(at + WORD..)?;
    let next = |length: usize| at + WORD + length.next_multiple_of(WORD);
    let length = frame::read_word(word).map(|(length, _)| length);
    // The record tells its own length, whatever the word says.
    let record = Fields::read(bytes).filter(|fields| Some(fields.data.end) != length);
    if let Some(fields) = record
        && next(fields.data.end) <= segment.len()
        && let Some(record) = sound(&fields, bytes, before, expected)
    {
        return Some(Mended { record, next: next(fields.data.end), wrong: at });
    }
    let body = bytes.get(..length?)?;
    // Any damage looks like one flipped bit with a probability of bits / 2^32: 1 in 500 for a megabyte. In a large record,
    // a sector of zeros is the likelier explanation.
    let sectors = body.get((at + WORD).wrapping_neg() % SECTOR..).unwrap_or_default();
    if body.len() > BLOCK && sectors.chunks_exact(SECTOR).any(|sector| sector.iter().all(|byte| *byte == 0)) {
        return None;
    }
    let (record, wrong) = mended_body(body, before, expected)?;
    Some(Mended { record, next: next(length?), wrong: at + WORD + wrong })
}

/// The record with these fields, if its checksum and its type are right.
fn sound(fields: &Fields, bytes: &[u8], before: u32, expected: Option<Kind>) -> Option<walpb::Record> {
    let data = bytes.get(fields.data.clone())?;
    let is_sound = frame::chain(before, data) == fields.crc && is_plausible(fields.kind, data, expected);
    is_sound.then(|| record(fields, fields.crc, data))
}

fn record(fields: &Fields, crc: u32, data: &[u8]) -> walpb::Record {
    walpb::Record { r#type: fields.kind, crc, data: fields.has_data.then(|| Bytes::copy_from_slice(data)) }
}

/// The record, and the place of the wrong byte in `body`.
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
                // Type and tags take three bytes. The checksum has seven bits in each of the next ones.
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
    // In the type or a length: few flips make a record whose checksum is right.
    let mut flipped = Vec::from(body);
    (0..FIELDS.min(body.len()) * 8).find_map(|bit| {
        *flipped.get_mut(bit / 8)? ^= 1 << (bit % 8);
        let fields = Fields::read(&flipped).filter(|fields| fields.data.end == flipped.len());
        let mended = fields.and_then(|fields| sound(&fields, &flipped, before, expected));
        *flipped.get_mut(bit / 8)? ^= 1 << (bit % 8);
        mended.map(|record| (record, bit / 8))
    })
}

/// The place of the one bit in data of this length whose flip changes the checksum by `difference`: the number of bytes
/// behind it, and the bit.
fn flipped_bit(len: usize, difference: u32) -> Option<(usize, u8)> {
    // Without the constant part, the checksum is linear: each bit contributes a value of its own.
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

/// Whether a record of this type can have these data. No checksum covers the type, and records of several types have the
/// same first fields.
pub fn is_plausible(kind: i64, data: &[u8], expected: Option<Kind>) -> bool {
    let Some(kind) = Kind::of(kind).filter(|kind| expected.is_none_or(|expected| *kind == expected)) else {
        return false;
    };
    match kind {
        Kind::Entry => raftpb::Entry::decode(data).is_ok_and(|entry| is_entry(&entry)),
        Kind::State => {
            raftpb::HardState::decode(data).is_ok_and(|state| is_state(&state) && !has_payload(data))
        }
        // Elsewhere, the first fields of an entry or a state would do.
        Kind::Metadata => expected.is_some() && Metadata::decode(data).is_ok(),
        Kind::Snapshot => walpb::Snapshot::decode(data).is_ok(),
        Kind::Crc => data.is_empty(),
    }
}

/// Whether this is no state that is marked as an entry: term, vote and commit index in place of type, term and index.
pub fn is_entry(entry: &raftpb::Entry) -> bool {
    let is_change = entry.r#type != raftpb::EntryType::EntryNormal as i32;
    // Every change of the members has data.
    entry.term > 0
        && entry.index > 0
        && raftpb::EntryType::try_from(entry.r#type).is_ok()
        && (entry.data.is_some() || !is_change)
}

/// Whether this is no entry that is marked as a state, and has no data.
pub fn is_state(state: &raftpb::HardState) -> bool {
    state.term > 0 || (state.vote, state.commit) == (0, 0)
}

/// Whether this is an entry with data.
pub fn has_payload(encoded: &[u8]) -> bool {
    raftpb::Entry::decode(encoded).is_ok_and(|entry| entry.data.is_some())
}
