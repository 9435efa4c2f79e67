//! Produces a range response in pieces, so that a large response is never in memory as a whole.
//!
//! All pieces come from one immutable state. Concatenated, they equal the response of [`range`](super::range).
use super::{Pace, RangeAnswer, header, range, scan, sort::Order};
use crate::{ClientError, KeyRange, store::Keyspace};
use alloc::vec;
use bytes::Bytes;
use detcd_proto::{
    Message,
    etcdserverpb::{RangeRequest, RangeResponse, range_request::SortOrder},
    mvccpb::KeyValue,
};

/// A cursor that yields a range response piece by piece.
#[derive(Clone, Debug)]
pub struct Pieces {
    keyspace: Keyspace,
    request: RangeRequest,
    /// The key range that is still to be read. `None` once the last piece was returned.
    rest: Option<KeyRange>,
    /// For a range that had to be sorted as a whole: the remaining pairs, and the other fields of the last piece.
    sorted: Option<(vec::IntoIter<KeyValue>, RangeResponse)>,
    /// How many more key-value pairs the request's limit allows.
    wanted: usize,
    given: usize,
    /// The maximum number of key-value pairs in the next piece. Doubles while pieces stay under half the byte limit.
    pairs_max: usize,
    /// Soft byte limit of a piece: the key-value pair that reaches the limit is the piece's last.
    pub(super) bytes: usize,
}

/// Checks that results can be returned before the whole range is read. Fails with [`ClientError::StreamSorted`] or
/// [`ClientError::StreamFiltered`].
pub fn divisible(request: &RangeRequest) -> Result<(), ClientError> {
    if !Order::of(request).is_natural() {
        Err(ClientError::StreamSorted)
    } else if range::has_filters(request) {
        Err(ClientError::StreamFiltered)
    } else {
        Ok(())
    }
}

/// Checks that etcd would stream this range: it passes [`check_divisible`], or is unfiltered and has no sort order.
pub fn streamable(request: &RangeRequest) -> Result<(), ClientError> {
    let is_unordered = request.sort_order == SortOrder::None as i32;
    if is_unordered && !range::has_filters(request) { Ok(()) } else { divisible(request) }
}

impl Pieces {
    /// Splits a range into pieces of about `bytes` bytes, the first with at most `pairs_max` key-value pairs. The
    /// request must pass [`check_streamable`], and its revision must be readable.
    pub fn new(keyspace: Keyspace, request: RangeRequest, pairs_max: usize, bytes: usize) -> Pieces {
        let (rest, wanted) = (Some(range::interval(&request)), range::limit(&request).unwrap_or(usize::MAX));
        // A limit of zero would yield empty pieces, and only the last piece may be empty.
        let (pairs_max, bytes) = (pairs_max.max(1), bytes.max(1));
        Pieces { keyspace, request, rest, sorted: None, wanted, given: 0, pairs_max, bytes }
    }

    pub fn is_done(&self) -> bool {
        self.rest.is_none()
    }

    /// Returns the next piece of the response. Only the last piece has `header`, `count` and `more` set.
    pub async fn next_piece(&mut self, pace: &mut Pace) -> Option<RangeResponse> {
        self.rest.as_ref()?;
        if Order::of(&self.request).is_natural() && !self.request.count_only {
            return Some(self.read_next(pace).await);
        }
        let (mut pairs, last) = match self.sorted.take() {
            Some(sorted) => sorted,
            None => {
                let mut whole: RangeResponse = range::read(&self.keyspace, &self.request, pace).await;
                (core::mem::take(&mut whole.kvs).into_iter(), whole)
            }
        };
        let (mut kvs, mut bytes) = (vec![], 0);
        while bytes < self.bytes
            && let Some(kv) = pairs.next()
        {
            pace.spend(1, 0).await;
            bytes += kv.encoded_len();
            kvs.push(kv);
        }
        if pairs.len() == 0 {
            self.rest = None;
            return Some(RangeResponse { kvs, ..last });
        }
        self.sorted = Some((pairs, last));
        Some(RangeResponse { kvs, ..RangeResponse::default() })
    }

    /// Reads the next piece of a range that passes [`check_divisible`] and is not `count_only`.
    pub(super) async fn read_next<A: RangeAnswer>(&mut self, pace: &mut Pace) -> A {
        let mut piece = A::default();
        let Some(rest) = self.rest.take() else { return piece };
        let (at, mut room) = (self.request.revision, self.bytes);
        let wanted = (self.pairs_max.min(self.wanted), self.request.keys_only);
        let (taken, left) =
            scan::add_first(self.keyspace.range(&rest, at), wanted, &mut piece, &mut room, pace).await;
        self.given += taken;
        self.wanted -= taken;
        if room > self.bytes / 2 {
            self.pairs_max = self.pairs_max.saturating_mul(2);
        }
        let rest = left.map(|left| KeyRange { start: Bytes::copy_from_slice(left.key()), end: rest.end });
        if self.wanted > 0 && rest.is_some() {
            self.rest = rest;
            return piece;
        }
        let cut = match &rest {
            Some(rest) => scan::count(&self.keyspace, rest, at, pace).await,
            None => 0,
        };
        piece.end(rest.is_some(), (self.given + cut) as i64);
        piece.set_header(header(self.keyspace.revision()));
        piece
    }
}

#[cfg(test)]
#[path = "pieces_tests.rs"]
mod tests;
