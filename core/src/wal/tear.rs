//! Tells the end of a write that was interrupted from damage.
//!
//! When the power fails during a write, any of its sectors can be missing: they are zeros still, or lie behind the end of the
//! file. Nothing in that write was acknowledged, and no other write followed it. So a log may be cut off where a sector is
//! missing and everything behind belongs to the same write. Anything else is damage to records that may have been
//! acknowledged.
#![deny(clippy::indexing_slicing)]
use super::{
    frame::{self, Fields, Stamp, WORD},
    mend::mended,
};
use crate::{SeededBug, SeededBugs};

/// Disks write whole sectors.
const SECTOR: usize = 512;

/// Whether the frame at `at`, which cannot be read, belongs to an interrupted write. The frames before it are whole: `last` is
/// the stamp of the last one, `crc` their checksum.
pub fn is_interrupted(segment: &[u8], at: usize, last: Stamp, crc: u32, bugs: SeededBugs) -> bool {
    let (lacks_sector, word) = missing_sector(segment, at);
    if bugs.has(SeededBug::LengthTakenForTear)
        && frame::read_word(word).is_some_and(|(length, _)| at + WORD + length > segment.len())
    {
        return true;
    }
    if bugs.has(SeededBug::LastWriteTakenForTorn) {
        return !has_other_write(segment, at, last);
    }
    // The word is in another sector than the record, so a missing word says nothing.
    let is_torn_off = word == 0 && last.write > 0;
    lacks_sector
        && (is_torn_off || !is_one_bit_wrong(segment, at, crc))
        && !has_other_write(segment, at, last)
}

/// Whether one flipped bit explains why the frame cannot be read. Where a whole sector is zeros, it does not: that this bit
/// was the only one there, and just it flipped, is far less likely than that the sector is missing.
fn is_one_bit_wrong(segment: &[u8], at: usize, crc: u32) -> bool {
    mended(segment, at, crc, None).is_some_and(|mended| {
        let sector = segment.chunks(SECTOR).nth(mended.wrong / SECTOR).unwrap_or_default();
        sector.iter().any(|byte| *byte != 0)
    })
}

/// Whether a sector with a part of the frame is missing, and its length word.
fn missing_sector(segment: &[u8], at: usize) -> (bool, u64) {
    let rest = segment.get(at..).unwrap_or_default();
    let Some(word) = rest.first_chunk::<WORD>().map(|word| u64::from_le_bytes(*word)) else {
        return (true, 0);
    };
    if word == 0 {
        let in_sector = SECTOR - at % SECTOR;
        return (rest.iter().take(in_sector).all(|byte| *byte == 0), word);
    }
    let Some((length, _)) = frame::read_word(word) else { return (false, word) };
    let end = at + WORD + length.next_multiple_of(WORD);
    (end > segment.len() || has_zero_sector(segment, at, end), word)
}

/// Whether a sector that holds a part of the frame is all zeros. Bytes after the frame count: if a record's last
/// bytes are zeros that begin a sector, the next record shows that the sector was written. The sector of the length
/// word was written too.
fn has_zero_sector(segment: &[u8], at: usize, end: usize) -> bool {
    let (first, behind) = (at / SECTOR + 1, end.div_ceil(SECTOR));
    // Most frames are within one sector.
    first < behind
        && segment.chunks(SECTOR).take(behind).skip(first).any(|sector| sector.iter().all(|byte| *byte == 0))
}

/// Whether a frame behind `at` belongs to another write than the one that the next frame has to belong to. Without stamps, any
/// whole frame counts as one.
fn has_other_write(segment: &[u8], at: usize, last: Stamp) -> bool {
    let write = last.next_write();
    (at..segment.len()).step_by(WORD).any(|at| {
        let bytes = segment.get(at..).unwrap_or_default();
        let word = bytes.first_chunk::<WORD>().map_or(0, |word| u64::from_le_bytes(*word));
        let Some((length, stamp)) = frame::read_word(word).filter(|_| word != 0) else { return false };
        let fields = bytes.get(WORD..WORD + length).and_then(Fields::read);
        fields.is_some_and(|fields| fields.data.end == length) && stamp.write != write
    })
}
