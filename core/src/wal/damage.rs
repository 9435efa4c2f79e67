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
    pub reason: DamageReason,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DamageReason {
    CrcMismatch,
    /// An unreadable frame that is followed by valid records, or lies in a region that was fsynced.
    UnreadableFrame,
    UnknownRecord(i64),
    UndecodableRecord(String),
    MetadataConflict,
    MetadataMissing,
    SnapshotMissing,
    SnapshotMismatch,
    /// The state at `index` came from a restored or installed snapshot, and cannot be rebuilt from WAL entries.
    StateOnlyInSnapshot {
        index: u64,
    },
    IndexGap {
        last_index: u64,
        found_index: u64,
    },
    /// The segments' sequence numbers have a gap.
    SegmentMissing {
        expected_seq: u64,
    },
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Not simulated: a write error; formatting into a string cannot fail.
        match &self.reason {
            DamageReason::CrcMismatch => f.write_str("wal: crc mismatch"),
            DamageReason::UnreadableFrame => f.write_str("wal: unreadable record"),
            DamageReason::UnknownRecord(kind) => write!(f, "unexpected block type {kind}"),
            DamageReason::UndecodableRecord(error) => write!(f, "wal: undecodable record: {error}"),
            DamageReason::MetadataConflict => f.write_str("wal: conflicting metadata found"),
            DamageReason::MetadataMissing => f.write_str("wal: metadata not found"),
            DamageReason::SnapshotMissing => f.write_str("wal: snapshot not found"),
            DamageReason::SnapshotMismatch => f.write_str("wal: snapshot mismatch"),
            DamageReason::StateOnlyInSnapshot { index } => {
                write!(f, "wal: only a snapshot holds the state at entry {index}")
            }
            DamageReason::IndexGap { last_index, found_index } => {
                write!(f, "wal: slice bounds out of range, entry {found_index} follows entry {last_index}")
            }
            DamageReason::SegmentMissing { expected_seq } => {
                write!(f, "wal: file not found, segment {expected_seq:016x} is missing")
            }
        }?;
        write!(f, " (segment {}, byte {})", self.segment, self.offset)
    }
}

impl core::error::Error for Damage {}
