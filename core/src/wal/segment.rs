//! The names of segment files and their order.
use super::hex::{self, Hex};
use alloc::string::String;
use core::fmt;

/// The file name of a WAL segment: its sequence number, and the index of the first entry that it may contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentName {
    pub seq: u64,
    pub first_index: u64,
}

impl SegmentName {
    /// Parses `%016x-%016x.wal`; other files are not segments.
    pub fn parse(file: &str) -> Option<SegmentName> {
        let (seq, index) = file.strip_suffix(".wal")?.split_once('-')?;
        Some(SegmentName { seq: hex::parse(seq)?, first_index: hex::parse(index)? })
    }

    pub fn file_name(&self) -> String {
        alloc::format!("{self}")
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}.wal", Hex(self.seq), Hex(self.first_index))
    }
}

/// The segments, in ascending order, that are not needed to recover from a checkpoint at `index`. The segments that
/// remain hold that entry, and so the checkpoint's mark, which was written after it.
pub fn obsolete_segments(names: &[SegmentName], index: u64) -> &[SegmentName] {
    let first_kept = names.iter().rposition(|name| name.first_index <= index).unwrap_or(0);
    names.get(..first_kept).unwrap_or_default()
}

/// The longest suffix of `names` with consecutive sequence numbers. Segments before a gap are left over from a purge
/// that a power loss interrupted.
pub fn contiguous_segments(names: &[SegmentName]) -> &[SegmentName] {
    let has_gap = |pair: &[SegmentName]| matches!(pair, [one, next] if next.seq != one.seq + 1);
    let begin = names.windows(2).rposition(has_gap).map_or(0, |before| before + 1);
    names.get(begin..).unwrap_or_default()
}
