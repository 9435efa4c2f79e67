//! The write-ahead log: etcd's records and segments as bytes. The driver opens the files.
//!
//! A log is a chain of segment files. A segment is a sequence of frames, a frame holds one record, and each record
//! has a checksum over everything since the chain began. So the reader notices a record that is lost, moved or
//! exchanged. Only the last write can be incomplete, and it was never acknowledged.
//!
//! `writer` encodes; `reader` reads back; `tear` finds the end of an interrupted write, where the driver cuts the file
//! ([`Tail::good_bytes`]). [`Replayed::check`] says whether the log continues a checkpoint. Where a member
//! refuses to start, [`account`] tells what is left: `runs` finds the intact records, with flipped bits corrected by `mend`,
//! `origin` decides which are this member's, and `merge` makes one log of them.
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

pub use account::{Account, Base, End, Stray, StrayKind, account};
pub use damage::Damage;
pub use frame::Stamp;
pub(crate) use frame::checksum_without_padding;
pub use limits::LearnerLimit;
pub use merge::Superseded;
pub use reader::{Reader, owner};
pub use replayed::{FOUNDING_TERM, Gap, Replayed, Start, Tail};
pub use segment::{SegmentName, contiguous_segments, obsolete_segments};
pub use writer::Writer;

#[cfg(test)]
mod tests;
