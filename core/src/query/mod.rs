//! Reads on a [`View`](crate::View): Range, read-only transactions and HashKV, as pure functions of the request and an
//! immutable state.
//!
//! Reads run in bounded slices ([`ReadBudget`]) and know nothing of threads or quorums: for a linearizable read, the
//! caller first waits for a view that is recent enough. Response headers contain only the revision.
mod budget;
mod compare;
pub mod cost;
mod encoded;
mod hash;
mod pieces;
mod prefetch;
mod range;
mod scan;
mod sort;
#[cfg(test)]
mod testing;
mod txn;

pub(crate) use compare::CompareCursor;
pub(crate) use range::range_unchecked;
pub(crate) use txn::check_readable_in_txn;

pub use budget::{PageCache, ReadBudget, ReadProgress, SlicedRead, run_to_completion};
pub use encoded::{EncodedRange, RangeSink, UnreadTail};
pub use hash::HashKvJob;
pub use pieces::{RangePieces, check_divisible, check_streamable};
pub use range::{get, range, read};
pub use txn::{read_deferred, read_txn, txn};

use detcd_proto::etcdserverpb::ResponseHeader;

/// A response header with only the revision set. The responding member fills in the other fields.
pub(crate) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}
