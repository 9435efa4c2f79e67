//! The write-ahead log: etcd's records and segments as bytes. The driver opens the files.
//!
//! A log is a chain of segment files. A segment is a sequence of frames, a frame holds one record, and each record
//! has a checksum over everything since the chain began. So the reader notices a record that is lost, moved or
//! exchanged. Only the last write can be incomplete, and it was never acknowledged.
//!
//! `writer` encodes; `reader` reads back; `tear` finds the end of an interrupted write, where the driver cuts the file
//! ([`Tail::good_bytes`]). [`Replayed::check`] says whether the log continues a checkpoint. `stretches` reads what damage has
//! left, with flipped bits put right by `mend`.
mod damage;
mod frame;
pub(crate) mod hex;
mod limits;
mod mend;
mod reader;
mod replayed;
mod segment;
mod stretches;
mod tear;
mod writer;

pub use damage::Damage;
pub use frame::Stamp;
pub use limits::LearnerLimit;
pub use reader::{Reader, owner};
pub use replayed::{FOUNDING_TERM, Gap, Replayed, Start, Tail};
pub use segment::{SegmentName, contiguous_segments, obsolete_segments};
pub use stretches::{Stretch, Stretches};
pub use writer::Writer;

#[cfg(test)]
mod tests;
