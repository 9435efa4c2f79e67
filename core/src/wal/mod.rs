//! The write-ahead log (WAL) in etcd's format. This module only encodes and decodes bytes; the driver does the I/O.
//!
//! A WAL is a sequence of segment files. A segment is a sequence of frames, a frame holds one record, and each record
//! carries a running CRC over all records so far. The reader therefore detects a record that is lost, moved or
//! replaced. Only the last write can be torn, and that write was never acknowledged.
//!
//! `writer` encodes; `reader` decodes; `tear` recognizes a torn tail, which the driver truncates at
//! [`WalTail::valid_bytes`]. [`ReplayedWal::check_continues_from`] verifies that the WAL continues a checkpoint. If a
//! member refuses to start, `account` reports what can be salvaged: `runs` finds the intact records, `mend` corrects
//! single bit flips, `origin` decides which records this member wrote, and `merge` combines them into one Raft log.
mod account;
mod damage;
mod frame;
pub(crate) mod hex;
mod limits;
mod mend;
mod merge;
mod origin;
mod reader;
mod replayed;
mod runs;
mod segment;
mod tear;
mod writer;

pub use account::{SalvageAnalysis, SalvageBase, UnusedReason, UnusedRun, WalEnd, salvage_analysis};
pub use damage::Damage;
pub use frame::WriteStamp;
pub(crate) use frame::checksum_without_padding;
pub use limits::LearnerLimit;
pub use merge::SupersededEntries;
pub use reader::{Reader, read_owner};
pub use replayed::{BOOTSTRAP_TERM, CheckpointPosition, IndexGap, ReplayedWal, WalTail};
pub use segment::{SegmentName, contiguous_segments, obsolete_segments};
pub use writer::Writer;

#[cfg(test)]
mod tests;
