//! Finds committed entries in the WAL, chunk by chunk.
//!
//! Index and term identify an entry (Raft paper §5.3), so the scan skips overwritten entries without reading ahead. It
//! ends at the last requested entry, which is durable, so it never judges a write in progress.
use super::frame::{self, Frame, RecordType, WORD_BYTES};
use crate::raft::{WalRead, size_bytes};
use alloc::vec::Vec;
use bytes::Bytes;
use detcd_proto::{Message as _, raftpb::Entry};

/// The start of a frame in a segment. The default is the segment's start.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScanCursor {
    pub offset: u64,
    crc: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanStep {
    /// The next chunk must have at least this many bytes.
    Needs(usize),
    SegmentEnd,
    Corrupt,
    Done,
}

#[derive(Debug)]
pub struct Scan {
    read: WalRead,
    entries: Vec<Entry>,
    bytes: u64,
}

impl Scan {
    pub fn new(read: WalRead) -> Scan {
        Scan { read, entries: Vec::new(), bytes: 0 }
    }

    pub fn next_index(&self) -> u64 {
        self.read.first + self.entries.len() as u64
    }

    pub fn into_entries(self) -> Vec<Entry> {
        self.entries
    }

    /// Scans the bytes at `cursor`, and advances it. `chunk` is empty at the end of the file.
    pub fn feed(&mut self, cursor: &mut ScanCursor, chunk: &Bytes) -> ScanStep {
        let mut at = 0;
        while self.next_index() <= self.read.last {
            let word = match frame::word_at(chunk, at) {
                None if !chunk.is_empty() => return ScanStep::Needs(if at == 0 { WORD_BYTES } else { 0 }),
                None | Some(0) => return ScanStep::SegmentEnd,
                Some(word) => word,
            };
            // Not simulated: a corrupt length word, record or CRC, and a chunk shorter than a length word.
            let Some((len, _)) = frame::decode_length_word(word) else { return ScanStep::Corrupt };
            let frame_bytes = WORD_BYTES + len.next_multiple_of(WORD_BYTES);
            if chunk.len() - at < frame_bytes {
                return ScanStep::Needs(frame_bytes);
            }
            let Frame::Record { record, .. } = frame::decode_shared(chunk, at) else {
                return ScanStep::Corrupt;
            };
            let data = record.data.unwrap_or_default();
            // A segment begins with the CRC of its predecessor.
            if cursor.offset > 0 && frame::chain(cursor.crc, &data) != record.crc {
                return ScanStep::Corrupt;
            }
            if cursor.offset > 0
                && record.r#type == RecordType::Entry as i64
                && let Ok(entry) = Entry::decode(data)
                && (entry.index, entry.term) == (self.next_index(), self.read.term)
            {
                self.bytes += size_bytes(&entry);
                if self.bytes > self.read.bytes_max && !self.entries.is_empty() {
                    break;
                }
                // The message must not keep whole chunks in memory.
                self.entries.push(Entry { data: entry.data.as_deref().map(Bytes::copy_from_slice), ..entry });
            }
            at += frame_bytes;
            *cursor = ScanCursor { offset: cursor.offset + frame_bytes as u64, crc: record.crc };
        }
        ScanStep::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemberId, wal::Writer};
    use detcd_proto::raftpb::HardState;

    fn entries(indexes: core::ops::RangeInclusive<u64>, term: u64) -> Vec<Entry> {
        let data = |index| Some(alloc::vec![term as u8; 9 * index as usize].into());
        indexes.map(|index| Entry { index, term, data: data(index), ..Entry::default() }).collect()
    }

    /// Entries 3 to 6 of term 3 overwrite a tail of term 2.
    fn segment() -> Bytes {
        let mut writer = Writer::create(&Default::default(), u64::MAX);
        writer.save(&entries(1..=5, 2), Some(&HardState { term: 2, vote: 1, commit: 2 }));
        writer.save(&entries(3..=6, 3), None);
        writer.take_write().expect("entries were saved").1
    }

    fn scan(segment: &Bytes, chunk_bytes: usize, bytes_max: u64) -> Option<Vec<Entry>> {
        let mut scan = Scan::new(WalRead { peer: MemberId(1), first: 3, last: 5, term: 3, bytes_max });
        let (mut cursor, mut needed) = (ScanCursor::default(), 0);
        loop {
            let rest = segment.slice(cursor.offset as usize..);
            match scan.feed(&mut cursor, &rest.slice(..rest.len().min(chunk_bytes.max(needed)))) {
                ScanStep::Needs(bytes) if cursor.offset as usize + bytes <= segment.len() => needed = bytes,
                ScanStep::Done => return Some(scan.into_entries()),
                ScanStep::Needs(_) | ScanStep::SegmentEnd | ScanStep::Corrupt => return None,
            }
        }
    }

    #[test]
    fn chunks_of_any_size_give_the_entries_that_fit() {
        for chunk_bytes in 1..=segment().len() {
            for (bytes_max, last) in [(1, 3), (150, 4), (u64::MAX, 5)] {
                assert_eq!(scan(&segment(), chunk_bytes, bytes_max), Some(entries(3..=last, 3)));
            }
        }
    }

    #[test]
    fn no_flipped_bit_or_truncation_changes_an_entry() {
        for bit in 0..8 * segment().len() {
            let mut flipped = segment().to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            for damaged in [flipped.into(), segment().slice(..bit / 8)] {
                assert!(
                    scan(&damaged, 100, u64::MAX).is_none_or(|found| found == entries(3..=5, 3)),
                    "bit {bit}"
                );
            }
        }
    }
}
