//! Produces a range response in pieces, so that a large response is never in memory as a whole.
//!
//! All pieces come from one immutable state. Concatenated, they equal the response of [`range`](super::range).
use super::{RangeSink, ReadBudget, header, range, scan, sort::Order};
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
pub struct RangePieces {
    keyspace: Keyspace,
    request: RangeRequest,
    /// The key range that is still to be read. `None` once the last piece was returned.
    remaining_range: Option<KeyRange>,
    /// For a range that had to be sorted as a whole: the remaining pairs, and the other fields of the last piece.
    sorted_remainder: Option<(vec::IntoIter<KeyValue>, RangeResponse)>,
    /// How many more key-value pairs the request's limit allows.
    limit_left: usize,
    pairs_returned: usize,
    /// The maximum number of key-value pairs in the next piece. Doubles while pieces stay under half the byte limit.
    pairs_max: usize,
    /// Soft byte limit of a piece: the key-value pair that reaches the limit is the piece's last.
    pub(super) piece_bytes: usize,
}

/// Checks that results can be returned before the whole range is read. Fails with [`ClientError::StreamSorted`] or
/// [`ClientError::StreamFiltered`].
pub fn check_divisible(request: &RangeRequest) -> Result<(), ClientError> {
    if !Order::from_request(request).is_ascending_by_key() {
        Err(ClientError::StreamSorted)
    } else if range::has_filters(request) {
        Err(ClientError::StreamFiltered)
    } else {
        Ok(())
    }
}

/// Checks that etcd would stream this range: it passes [`check_divisible`], or is unfiltered and has no sort order.
pub fn check_streamable(request: &RangeRequest) -> Result<(), ClientError> {
    let is_unordered = request.sort_order == SortOrder::None as i32;
    if is_unordered && !range::has_filters(request) { Ok(()) } else { check_divisible(request) }
}

impl RangePieces {
    /// Splits a range into pieces of about `bytes` bytes, the first with at most `pairs_max` key-value pairs. The
    /// request must pass [`check_streamable`], and its revision must be readable.
    pub fn new(
        keyspace: Keyspace,
        request: RangeRequest,
        pairs_max: usize,
        piece_bytes: usize,
    ) -> RangePieces {
        let (remaining_range, limit_left) =
            (Some(range::key_range(&request)), range::limit(&request).unwrap_or(usize::MAX));
        // A limit of zero would yield empty pieces, and only the last piece may be empty.
        let (pairs_max, piece_bytes) = (pairs_max.max(1), piece_bytes.max(1));
        RangePieces {
            keyspace,
            request,
            remaining_range,
            sorted_remainder: None,
            limit_left,
            pairs_returned: 0,
            pairs_max,
            piece_bytes,
        }
    }

    pub fn is_done(&self) -> bool {
        self.remaining_range.is_none()
    }

    /// Returns the next piece of the response. Only the last piece has `header`, `count` and `more` set.
    pub async fn next_piece(&mut self, budget: &mut ReadBudget) -> Option<RangeResponse> {
        self.remaining_range.as_ref()?;
        if Order::from_request(&self.request).is_ascending_by_key() && !self.request.count_only {
            return Some(self.read_next(budget).await);
        }
        let (mut pairs, last) = match self.sorted_remainder.take() {
            Some(sorted) => sorted,
            None => {
                let mut whole: RangeResponse = range::read(&self.keyspace, &self.request, budget).await;
                (core::mem::take(&mut whole.kvs).into_iter(), whole)
            }
        };
        let (mut kvs, mut bytes) = (vec![], 0);
        while bytes < self.piece_bytes
            && let Some(kv) = pairs.next()
        {
            budget.spend(1, 0).await;
            bytes += kv.encoded_len();
            kvs.push(kv);
        }
        if pairs.len() == 0 {
            self.remaining_range = None;
            return Some(RangeResponse { kvs, ..last });
        }
        self.sorted_remainder = Some((pairs, last));
        Some(RangeResponse { kvs, ..RangeResponse::default() })
    }

    /// Reads the next piece of a range that passes [`check_divisible`] and is not `count_only`.
    pub(super) async fn read_next<A: RangeSink>(&mut self, budget: &mut ReadBudget) -> A {
        let mut piece = A::default();
        // Not simulated: a read after the last piece; the callers stop there.
        let Some(rest) = self.remaining_range.take() else { return piece };
        let (revision, mut bytes_left) = (self.request.revision, self.piece_bytes);
        let wanted = (self.pairs_max.min(self.limit_left), self.request.keys_only);
        let (pairs_added, next_record) = scan::add_leading_pairs(
            self.keyspace.range(&rest, revision),
            wanted,
            &mut piece,
            &mut bytes_left,
            budget,
        )
        .await;
        self.pairs_returned += pairs_added;
        self.limit_left -= pairs_added;
        if bytes_left > self.piece_bytes / 2 {
            self.pairs_max = self.pairs_max.saturating_mul(2);
        }
        let rest = next_record
            .map(|next_record| KeyRange { start: Bytes::copy_from_slice(next_record.key()), end: rest.end });
        if self.limit_left > 0 && rest.is_some() {
            self.remaining_range = rest;
            return piece;
        }
        let omitted_count = match &rest {
            Some(rest) => scan::count(&self.keyspace, rest, revision, budget).await,
            None => 0,
        };
        piece.finish(rest.is_some(), (self.pairs_returned + omitted_count) as i64);
        piece.set_header(header(self.keyspace.revision()));
        piece
    }
}

#[cfg(test)]
mod tests;
