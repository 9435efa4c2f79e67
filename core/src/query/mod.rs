//! Reads on a [`View`](crate::View): Range, read-only transactions and HashKV, as pure functions of the request and an
//! immutable state.
//!
//! Reads run in bounded slices ([`ReadBudget`]) and know nothing of threads or quorums: for a linearizable read, the
//! caller first waits for a view that is recent enough. Response headers contain only the revision.
mod ahead;
mod compare;
pub mod cost;
mod encoded;
mod hash;
mod pace;
mod pieces;
mod range;
mod scan;
mod sort;
#[cfg(test)]
mod testing;
mod txn;

pub(crate) use compare::Comparing;
pub(crate) use range::range_in;
pub(crate) use txn::readable_in_txn;

pub use encoded::{EncodedRange, RangeAnswer, Unread};
pub use hash::Hashing;
pub use pace::{Pace, PageCache, Progress, Sliced, at_once};
pub use pieces::{Pieces, divisible, streamable};
pub use range::{get, range, read};
pub use txn::{read_deferred, read_txn, txn};

use detcd_proto::etcdserverpb::ResponseHeader;

/// A response header with only the revision set. The responding member fills in the other fields.
pub(crate) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}
