//! Reads on a [`View`](crate::View): Range, read-only transactions and HashKV, as functions of the request and a
//! frozen state.
//!
//! They run on the caller's task and know nothing of quorums: for a linearizable read the caller first waits for a
//! view that is new enough. Responses have only the revision in their header.
mod ahead;
mod compare;
pub mod cost;
mod encoded;
mod hash;
mod pieces;
mod plan;
mod range;
#[cfg(test)]
mod testing;
mod txn;

#[allow(unused_imports)]
pub(crate) use compare::Comparing;
pub(crate) use plan::{Plan, Step, readable_in_txn};
pub use range::range_in;

pub use encoded::{Chunks, EncodedRange, RangeAnswer};
pub use hash::Hashing;
pub use pieces::{Pieces, divisible, streamable};
pub use range::range;
pub use txn::txn;

use detcd_proto::etcdserverpb::ResponseHeader;

/// A header with only a revision. The member that answers fills in the rest.
pub(crate) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}
