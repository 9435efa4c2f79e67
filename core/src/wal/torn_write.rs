//! Distinguishes a torn tail of the WAL from corruption.
//!
//! After a power loss during a write, any of the write's sectors can be missing: they are still zeros, or lie beyond
//! the end of the file. Nothing in that write was acknowledged, and no other write followed it. So the WAL may be
//! truncated at a missing sector if everything after it can belong to the same write. Anything else is damage to
//! records that may have been acknowledged.
#![deny(clippy::indexing_slicing)]
use super::{
    bit_flip::corrected_record,
    frame::{self, FrameHeader, RECORD_PREFIX_BYTES_MAX, RecordType, SECTOR_BYTES, WORD_BYTES, WriteStamp},
};
use crate::{SeededBugs, seeded};
use core::ops::Range;

/// The reader's state at the end of a segment's intact frames.
pub struct IntactPrefix {
    pub end_offset: usize,
    /// A lower bound for the start offset of the write that contains the first unreadable frame.
    pub write_start_min: usize,
    /// The stamp and the checksum of the last intact frame.
    pub stamp: WriteStamp,
    pub crc: u32,
    /// An upper bound for the indexes of all intact entries and checkpoint marks.
    pub last_index: u64,
}

/// Whether the unreadable frame at `end` belongs to a torn write. `ignored` lists later byte ranges of the segment that
/// are known to be stale or from another WAL.
pub fn is_torn_write(segment: &[u8], end: &IntactPrefix, ignored: &[Range<usize>], bugs: SeededBugs) -> bool {
    let word = frame::word_at(segment, end.end_offset).unwrap_or(0);
    let next = frame::decode_length_word(word)
        .map(|(length, _)| end.end_offset + WORD_BYTES + length.next_multiple_of(WORD_BYTES));
    seeded!(
        (),
        bugs,
        LengthTakenForTear = if next.is_some_and(|next| next > segment.len()) {
            return true;
        }
    );
    seeded!(
        (),
        bugs,
        LastWriteTakenForTorn = {
            let mut headers = (end.end_offset..segment.len())
                .step_by(WORD_BYTES)
                .filter_map(|at| FrameHeader::read(segment, at));
            return headers.all(|header| header.stamp.write_seq == end.stamp.next_write_seq());
        }
    );
    let is_torn = word == 0
        || (next.is_some_and(|next| has_missing_sector(segment, end.end_offset, next))
            && !is_single_bit_flip(segment, end));
    is_torn && is_rest_a_single_write(segment, end, ignored)
}

/// The index of the entry in the unreadable frame at `at`. Reads only the frame's first sector, because the zeros of a
/// missing sector would decode as a lower index.
pub fn entry_index(segment: &[u8], at: usize) -> Option<u64> {
    let present = segment.get(..(at + 1).next_multiple_of(SECTOR_BYTES)).unwrap_or(segment);
    FrameHeader::read(present, at)?.entry_index(present)
}

/// Whether all bytes in `range` are zero. Bytes beyond the end of the segment count as zero.
pub fn is_zero(segment: &[u8], range: Range<usize>) -> bool {
    // There is no early exit within a chunk, so the compiler can vectorize the loop.
    let mut chunks = segment.get(range.start..range.end.min(segment.len())).unwrap_or_default().chunks(4096);
    chunks.all(|chunk| chunk.iter().fold(0, |all, byte| all | byte) == 0)
}

/// Whether a single bit flip explains the unreadable frame. False if the bit lies in an all-zero sector: a missing
/// sector is far likelier than a flip of a sector's only set bit.
fn is_single_bit_flip(segment: &[u8], end: &IntactPrefix) -> bool {
    corrected_record(segment, end.end_offset, end.crc, None).is_some_and(|mended| {
        let sector = mended.corrupt_offset / SECTOR_BYTES * SECTOR_BYTES;
        !is_zero(segment, sector..sector + SECTOR_BYTES)
    })
}

/// Whether any sector that overlaps `at..to`, except the first, is all zeros or beyond the end of the file. Whole
/// sectors are checked, even past `to`: if a record's trailing zeros start a sector, the next record proves that the
/// sector was written.
fn has_missing_sector(segment: &[u8], at: usize, to: usize) -> bool {
    let mut sectors = ((at + 1).next_multiple_of(SECTOR_BYTES)..to).step_by(SECTOR_BYTES);
    to > segment.len() || sectors.any(|sector| is_zero(segment, sector..sector + SECTOR_BYTES))
}

/// Whether all bytes from `end` on can be the remains of a single write.
fn is_rest_a_single_write(segment: &[u8], end: &IntactPrefix, ignored: &[Range<usize>]) -> bool {
    let mut write = TornWriteCandidate {
        end,
        is_stamped: None,
        has_entry: false,
        has_closing_hard_state: false,
        has_seen_last_frame: false,
    };
    // `is_boundary`: `at` is known to be the start of a frame. `previous`: the header of the frame before `at`, if it
    // was readable.
    let (mut at, mut is_boundary, mut previous) = (end.end_offset, true, None::<FrameHeader>);
    while let Some(word) = frame::word_at(segment, at) {
        if let Some(range) = ignored.iter().find(|range| range.contains(&at)) {
            (at, is_boundary, previous) = (range.end, false, None);
        } else if word != 0 && write.has_seen_last_frame {
            return false;
        } else if let Some(header) = FrameHeader::read(segment, at) {
            if !write.accept_stamp(header.stamp) || !write.accept_frame(segment, &header, previous.as_ref()) {
                return false;
            }
            // Skip the frame's body: a user's value may contain bytes that look like WAL frames.
            (at, is_boundary, previous) = (header.next_offset(), true, Some(header));
        } else if is_boundary && word != 0 {
            // Only a missing sector explains a length word without its record.
            let Some((length, stamp)) = frame::decode_length_word(word) else { return false };
            if !has_missing_sector(segment, at, at + WORD_BYTES + RECORD_PREFIX_BYTES_MAX.min(length))
                || !write.accept_stamp(stamp)
            {
                return false;
            }
            (at, previous) = (at + WORD_BYTES + length.next_multiple_of(WORD_BYTES), None);
        } else {
            let sector_end = (at + 1).next_multiple_of(SECTOR_BYTES);
            let is_missing = word == 0 && is_zero(segment, at..sector_end);
            if is_boundary && !is_missing {
                return false;
            }
            (at, is_boundary, previous) =
                (if is_missing { sector_end } else { at + WORD_BYTES }, false, None);
        }
    }
    true
}

/// A summary of the frames seen so far in a write that may be torn.
struct TornWriteCandidate<'a> {
    end: &'a IntactPrefix,
    /// Whether this write's frames carry stamps; `None` before its first frame. Earlier writes do not tell, because
    /// etcd, which writes no stamps, and detcd can alternate on one WAL.
    is_stamped: Option<bool>,
    has_entry: bool,
    /// The write's closing hard state has been seen, so no entry may follow.
    has_closing_hard_state: bool,
    has_seen_last_frame: bool,
}

impl TornWriteCandidate<'_> {
    fn accept_stamp(&mut self, stamp: WriteStamp) -> bool {
        let is_stamped = *self.is_stamped.get_or_insert(stamp.write_seq > 0);
        self.has_seen_last_frame = stamp.is_last;
        if is_stamped {
            stamp.write_seq == self.end.stamp.next_write_seq()
        } else {
            stamp == WriteStamp::default()
        }
    }

    /// Whether the frame can come next in this write.
    ///
    /// detcd writes `Mark? Entry* State? Mark? State?`. etcd does not fsync a hard state that only raises the commit
    /// index, so between two fsyncs it writes `State* Entry* State?` or `State* Mark`.
    fn accept_frame(&mut self, segment: &[u8], header: &FrameHeader, previous: Option<&FrameHeader>) -> bool {
        let is_stamped = self.is_stamped == Some(true);
        let is_in_order = match header.kind {
            RecordType::Entry => {
                // An entry directly after a hard state is the first entry of its write. If it skips indexes, the
                // missing entries had been fsynced.
                let is_first = previous.is_some_and(|previous| previous.kind == RecordType::HardState);
                let skips_indexes = |index| index > self.end.last_index.saturating_add(1);
                !(self.has_closing_hard_state
                    || is_first && header.entry_index(segment).is_some_and(skips_indexes))
            }
            RecordType::HardState => !self.has_closing_hard_state,
            RecordType::Snapshot => true,
            // Not simulated: a segment header's record after a hole.
            RecordType::Crc | RecordType::Metadata => false,
        };
        self.has_entry |= header.kind == RecordType::Entry;
        self.has_closing_hard_state |= header.kind == RecordType::HardState && (is_stamped || self.has_entry);
        // Stamps wrap around after seven writes, so check the write's start offset too. A torn write cannot start at
        // offset 0: a segment's first write is fsynced before the file gets its final name.
        let starts = self.end.write_start_min.max(1) as i64..=self.end.end_offset as i64;
        let is_write_start_plausible =
            header.write_start(segment).is_none_or(|start| starts.contains(&start));
        let is_crc_consistent = previous.is_none_or(|previous| {
            has_missing_sector(segment, header.offset, header.next_offset())
                || header.continues_crc_chain(segment, previous.crc)
        });
        is_in_order && is_write_start_plausible && is_crc_consistent
    }
}
