//! The write-ahead log (WAL) in etcd's format. This module only encodes and decodes bytes; the driver does the I/O.
//!
//! A WAL is a sequence of segment files. A segment is a sequence of frames, a frame holds one record, and each record
//! carries a running CRC over all records so far. The reader therefore detects a record that is lost, moved or
//! replaced. Only the last write can be torn, and that write was never acknowledged.
//!
//! `writer` encodes; `reader` decodes; `torn_write` recognizes a torn tail, which the driver truncates at
//! [`WalTail::valid_bytes`]. [`ReplayedWal::check_continues_from`] verifies that the WAL continues a checkpoint. If a
//! member refuses to start, `salvage` reports what can be salvaged: `runs` finds the intact records, `bit_flip` corrects
//! single bit flips, `origin` decides which records this member wrote, and `merge` combines them into one Raft log.
//! `scan` finds entries in the WAL of a running member.
mod bit_flip;
mod damage;
mod frame;
pub(crate) mod hex;
mod learner_limit;
mod merge;
mod origin;
mod reader;
mod replayed;
mod runs;
mod salvage;
mod scan;
mod segment;
mod torn_write;
mod writer;

pub use damage::Damage;
pub(crate) use frame::checksum_without_padding;
pub use frame::{BLOCK_BYTES, WriteStamp};
pub use learner_limit::LearnerLimit;
pub use merge::SupersededEntries;
pub use reader::{Reader, read_owner};
pub use replayed::{BOOTSTRAP_TERM, CheckpointPosition, IndexGap, ReplayedWal, WalTail};
pub use salvage::{SalvageAnalysis, SalvageBase, UnusedReason, UnusedRun, WalEnd, salvage_analysis};
pub use scan::{Scan, ScanCursor, ScanStep};
pub use segment::{SegmentName, contiguous_segments, obsolete_segments};
pub use writer::Writer;

#[cfg(test)]
mod tests;
