//! WAL corruption errors. They use etcd's messages where etcd has an equivalent.
use super::SegmentName;
use alloc::string::String;
use core::fmt;

/// WAL corruption that is more than a torn tail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub segment: SegmentName,
    /// The offset of the first bad frame in the segment, in bytes.
    pub offset: u64,
    pub why: Why,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Why {
    Crc,
    /// An unreadable frame that is followed by valid records, or lies in a region that was fsynced.
    Frame,
    UnknownRecord(i64),
    Decode(String),
    MetadataConflict,
    MetadataMissing,
    SnapshotMissing,
    SnapshotMismatch,
    /// The state at `index` came from a restored or installed snapshot, and cannot be rebuilt from WAL entries.
    ImageOnly {
        index: u64,
    },
    Gap {
        have: u64,
        found: u64,
    },
    /// The segments' sequence numbers have a gap.
    SegmentMissing {
        expected_seq: u64,
    },
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.why {
            Why::Crc => f.write_str("wal: crc mismatch"),
            Why::Frame => f.write_str("wal: unreadable record"),
            Why::UnknownRecord(kind) => write!(f, "unexpected block type {kind}"),
            Why::Decode(error) => write!(f, "wal: undecodable record: {error}"),
            Why::MetadataConflict => f.write_str("wal: conflicting metadata found"),
            Why::MetadataMissing => f.write_str("wal: metadata not found"),
            Why::SnapshotMissing => f.write_str("wal: snapshot not found"),
            Why::SnapshotMismatch => f.write_str("wal: snapshot mismatch"),
            Why::ImageOnly { index } => {
                write!(f, "wal: only a snapshot holds the state at entry {index}")
            }
            Why::Gap { have, found } => {
                write!(f, "wal: slice bounds out of range, entry {found} follows entry {have}")
            }
            Why::SegmentMissing { expected_seq } => {
                write!(f, "wal: file not found, segment {expected_seq:016x} is missing")
            }
        }?;
        write!(f, " (segment {}, byte {})", self.segment, self.offset)
    }
}

impl core::error::Error for Damage {}
