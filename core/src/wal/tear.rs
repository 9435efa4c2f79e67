//! Tells a torn tail from damage.
//!
//! When the power fails during a write, any of its sectors can be missing: they are zeros still, or lie beyond the end of the
//! file. Nothing in that write was acknowledged, and no other write followed it. So the WAL may be truncated where a sector is
//! missing and everything after it can belong to the same write. Anything else is damage to records that may have been
//! acknowledged.
#![deny(clippy::indexing_slicing)]
use super::{
    frame::{self, FIELDS, Header, Kind, SECTOR, Stamp, WORD},
    mend::mended,
};
use crate::{SeededBug, SeededBugs};
use core::ops::Range;

/// The end of the intact frames.
pub struct End {
    pub at: usize,
    /// The write of the frame at `at` began here or later.
    pub write_start: usize,
    /// The stamp and the checksum of the last intact frame.
    pub stamp: Stamp,
    pub crc: u32,
    /// No intact entry or mark has a higher index.
    pub last_index: u64,
}

/// Whether the unreadable frame at `end` belongs to an interrupted write. `ignored`: later parts of the segment that are known
/// to be stale or foreign.
pub fn is_interrupted(segment: &[u8], end: &End, ignored: &[Range<usize>], bugs: SeededBugs) -> bool {
    let word = frame::word_at(segment, end.at).unwrap_or(0);
    let next = frame::read_word(word).map(|(length, _)| end.at + WORD + length.next_multiple_of(WORD));
    if bugs.has(SeededBug::LengthTakenForTear) && next.is_some_and(|next| next > segment.len()) {
        return true;
    }
    if bugs.has(SeededBug::LastWriteTakenForTorn) {
        let mut headers = (end.at..segment.len()).step_by(WORD).filter_map(|at| Header::read(segment, at));
        return headers.all(|header| header.stamp.write == end.stamp.next_write());
    }
    let is_torn = word == 0
        || (next.is_some_and(|next| lacks_sector(segment, end.at, next)) && !is_one_bit_wrong(segment, end));
    is_torn && is_one_write(segment, end, ignored)
}

/// Whether the bytes of `range` that the segment has are all zeros.
pub fn is_zero(segment: &[u8], range: Range<usize>) -> bool {
    // Without an early exit within a chunk, the compiler compares many bytes at once.
    let mut chunks = segment.get(range.start..range.end.min(segment.len())).unwrap_or_default().chunks(4096);
    chunks.all(|chunk| chunk.iter().fold(0, |all, byte| all | byte) == 0)
}

/// Whether one flipped bit explains why the frame cannot be read. Where a whole sector is zeros, it does not: that this bit
/// was the only one there, and just it flipped, is far less likely than that the sector is missing.
fn is_one_bit_wrong(segment: &[u8], end: &End) -> bool {
    mended(segment, end.at, end.crc, None).is_some_and(|mended| {
        let sector = mended.wrong / SECTOR * SECTOR;
        !is_zero(segment, sector..sector + SECTOR)
    })
}

/// Whether a sector with a part of `at..to` is missing, other than the first. Bytes after `to` count: if a record's last bytes
/// are zeros that begin a sector, the next record shows that the sector was written.
fn lacks_sector(segment: &[u8], at: usize, to: usize) -> bool {
    let mut sectors = ((at + 1).next_multiple_of(SECTOR)..to).step_by(SECTOR);
    to > segment.len() || sectors.any(|sector| is_zero(segment, sector..sector + SECTOR))
}

/// Whether everything from `end` on can be what is left of one write.
fn is_one_write(segment: &[u8], end: &End, ignored: &[Range<usize>]) -> bool {
    let mut write = Write { end, is_stamped: None, has_entry: false, is_closed: false, has_ended: false };
    // `at` is known to be the start of a frame; the frame before it, if its header was read.
    let (mut at, mut is_boundary, mut previous) = (end.at, true, None::<Header>);
    while let Some(word) = frame::word_at(segment, at) {
        if let Some(range) = ignored.iter().find(|range| range.contains(&at)) {
            (at, is_boundary, previous) = (range.end, false, None);
        } else if word != 0 && write.has_ended {
            return false;
        } else if let Some(header) = Header::read(segment, at) {
            if !write.admits_stamp(header.stamp) || !write.admits(segment, &header, previous.as_ref()) {
                return false;
            }
            // The body is skipped: a value may contain WAL frames.
            (at, is_boundary, previous) = (header.next(), true, Some(header));
        } else if is_boundary && word != 0 {
            // Only a missing sector explains a length word without its record.
            let Some((length, stamp)) = frame::read_word(word) else { return false };
            if !lacks_sector(segment, at, at + WORD + FIELDS.min(length)) || !write.admits_stamp(stamp) {
                return false;
            }
            (at, previous) = (at + WORD + length.next_multiple_of(WORD), None);
        } else {
            let sector_end = (at + 1).next_multiple_of(SECTOR);
            let is_missing = word == 0 && is_zero(segment, at..sector_end);
            if is_boundary && !is_missing {
                return false;
            }
            (at, is_boundary, previous) = (if is_missing { sector_end } else { at + WORD }, false, None);
        }
    }
    true
}

/// The frames seen so far of the write that may be torn.
struct Write<'a> {
    end: &'a End,
    /// etcd and detcd can take turns on one WAL, so the intact frames do not tell.
    is_stamped: Option<bool>,
    has_entry: bool,
    /// A hard state has ended the entries of this write.
    is_closed: bool,
    has_ended: bool,
}

impl Write<'_> {
    fn admits_stamp(&mut self, stamp: Stamp) -> bool {
        let is_stamped = *self.is_stamped.get_or_insert(stamp.write > 0);
        self.has_ended = stamp.is_last;
        if is_stamped { stamp.write == self.end.stamp.next_write() } else { stamp == Stamp::default() }
    }

    /// detcd writes `Mark? Entry* State? Mark? State?`. etcd does not fsync a hard state that only raises the commit index,
    /// so between two fsyncs it writes `State* Entry* State?` or `State* Mark`.
    fn admits(&mut self, segment: &[u8], header: &Header, previous: Option<&Header>) -> bool {
        let is_stamped = self.is_stamped == Some(true);
        let is_in_order = match header.kind {
            Kind::Entry => {
                // An entry directly after a hard state is the first of its write: lost entries before it were synced.
                let is_first = previous.is_some_and(|previous| previous.kind == Kind::State);
                let skips = |index| index > self.end.last_index.saturating_add(1);
                !(self.is_closed || is_first && header.entry_index(segment).is_some_and(skips))
            }
            Kind::State => !self.is_closed,
            Kind::Snapshot => true,
            Kind::Crc | Kind::Metadata => false,
        };
        self.has_entry |= header.kind == Kind::Entry;
        self.is_closed |= header.kind == Kind::State && (is_stamped || self.has_entry);
        // Stamps repeat after seven writes, the start of a write does not. The first write of a segment is synced before
        // the segment gets its name.
        let starts = self.end.write_start.max(1) as i64..=self.end.at as i64;
        let is_in_place = header.write_start(segment).is_none_or(|start| starts.contains(&start));
        let is_sound = previous.is_none_or(|previous| {
            lacks_sector(segment, header.at, header.next()) || header.follows(segment, previous.crc)
        });
        is_in_order && is_in_place && is_sound
    }
}
