//! Answers a range in pieces (RangeStream), so that a large one neither fills the memory nor blocks the caller's
//! thread.
//!
//! All pieces come from one frozen state. Together they are the response of [`range`](super::range).
use super::{ahead::ahead, encoded::EncodedRange, header, range};
use crate::{
    ClientError, KeyRange, View,
    store::{Keyspace, Record, field_len},
};
use alloc::vec::Vec;
use bytes::Bytes;
use detcd_proto::{
    Message,
    etcdserverpb::{RangeRequest, RangeResponse, range_request::SortOrder},
};

/// The remaining pieces of one range.
#[derive(Clone, Debug)]
pub struct Pieces {
    keyspace: Keyspace,
    request: RangeRequest,
    /// The remaining interval; none once the last piece was returned.
    rest: Option<KeyRange>,
    /// The rest of a range that had to be sorted as a whole.
    sorted: Option<RangeResponse>,
    /// The number of pairs still to return.
    wanted: usize,
    given: usize,
    /// The maximum of pairs in the next piece. Grows while pieces are small.
    pairs_max: usize,
    /// A piece ends once its pairs have this many bytes.
    bytes: usize,
}

/// Whether the first pairs are known before the whole range was read. [`ClientError::StreamSorted`] or
/// [`ClientError::StreamFiltered`] if not.
pub fn divisible(request: &RangeRequest) -> Result<(), ClientError> {
    if !range::Order::of(request).is_natural() {
        Err(ClientError::StreamSorted)
    } else if range::has_filters(request) {
        Err(ClientError::StreamFiltered)
    } else {
        Ok(())
    }
}

/// Whether etcd streams this range: [`divisible`] ones, and those with a sort target but no sort order.
pub fn streamable(request: &RangeRequest) -> Result<(), ClientError> {
    let is_unordered = request.sort_order == SortOrder::None as i32;
    if is_unordered && !range::has_filters(request) { Ok(()) } else { divisible(request) }
}

impl Pieces {
    /// Pieces of about `bytes` bytes for a [`streamable`] range; the first has at most `pairs_max` pairs.
    /// [`ClientError::FutureRev`] or [`ClientError::Compacted`] as for every range.
    pub fn new(
        view: &View,
        request: RangeRequest,
        pairs_max: usize,
        bytes: usize,
    ) -> Result<Pieces, ClientError> {
        view.keyspace.readable(request.revision)?;
        let rest = Some(KeyRange::new(request.key.clone(), request.range_end.clone()));
        let wanted = range::limit(&request).unwrap_or(usize::MAX);
        // Only the last piece may be empty.
        let (pairs_max, bytes) = (pairs_max.max(1), bytes.max(1));
        let is_natural = range::Order::of(&request).is_natural();
        let sorted = (!is_natural).then(|| range::range_in(&view.keyspace, &request));
        Ok(Pieces {
            keyspace: view.keyspace.clone(),
            request,
            rest,
            sorted,
            wanted,
            given: 0,
            pairs_max,
            bytes,
        })
    }

    pub fn is_done(&self) -> bool {
        self.rest.is_none()
    }

    /// Only the last piece has a header, the count, and whether the limit left pairs out.
    pub fn next_piece(&mut self) -> Option<RangeResponse> {
        let rest = self.rest.take()?;
        if self.request.count_only {
            return Some(range::range_in(&self.keyspace, &self.request));
        }
        if let Some(mut whole) = self.sorted.take() {
            let mut bytes = 0;
            let full = whole.kvs.iter().position(|kv| {
                bytes += kv.encoded_len();
                bytes >= self.bytes
            });
            let len = full.map_or(whole.kvs.len(), |last| last + 1);
            if len == whole.kvs.len() {
                return Some(whole);
            }
            let behind = whole.kvs.split_off(len);
            let kvs = core::mem::replace(&mut whole.kvs, behind);
            (self.rest, self.sorted) = (Some(rest), Some(whole));
            return Some(RangeResponse { kvs, ..RangeResponse::default() });
        }
        let mut kvs = Vec::new();
        let pair = if self.request.keys_only { Record::to_kv_without_value } else { Record::to_kv };
        let end = self.visit(rest, true, |record| {
            let kv = pair(record);
            let len = kv.encoded_len();
            kvs.push(kv);
            len
        });
        Some(match end {
            None => RangeResponse { kvs, ..RangeResponse::default() },
            Some(Summary { more, count }) => {
                RangeResponse { header: header(self.keyspace.revision()), kvs, more, count }
            }
        })
    }

    /// Adds the next piece of a [`divisible`] range.
    pub(super) fn encode_next(&mut self, into: &mut EncodedRange) {
        let Some(rest) = self.rest.take() else { return };
        if self.request.count_only {
            let RangeResponse { more, count, .. } = range::range_in(&self.keyspace, &self.request);
            return into.end(more, count);
        }
        let keys_only = self.request.keys_only;
        if let Some(Summary { more, count }) = self.visit(rest, true, |record| into.pair(record, keys_only)) {
            into.end(more, count);
        }
    }

    /// Skips the next piece of a [`divisible`] range that is not only counted, and returns the length of its encoding.
    pub fn measure_next(&mut self) -> usize {
        let Some(rest) = self.rest.take() else { return 0 };
        let (keys_only, mut len) = (self.request.keys_only, 0);
        let end = self.visit(rest, false, |record| {
            let pair = field_len(record.encoded_len(keys_only));
            len += pair;
            pair
        });
        let end =
            end.map(|Summary { more, count }| RangeResponse { more, count, ..RangeResponse::default() });
        len + end.map_or(0, |end| end.encoded_len())
    }

    /// Passes the next pairs to `take`, which returns their lengths. `reads`: it reads their values.
    fn visit(
        &mut self,
        rest: KeyRange,
        reads: bool,
        mut take: impl FnMut(&Record) -> usize,
    ) -> Option<Summary> {
        let most = self.pairs_max.min(self.wanted);
        let (mut taken, mut bytes) = (0, 0);
        let records = self.keyspace.range(&rest, self.request.revision);
        let mut records = ahead(records, reads && !self.request.keys_only);
        let mut next = records.next();
        while taken < most
            && bytes < self.bytes
            && let Some(record) = next
        {
            bytes += take(record);
            taken += 1;
            next = records.next();
        }
        let behind = next.map(|record| Bytes::copy_from_slice(record.key()));
        self.given += taken;
        self.wanted -= taken;
        if bytes < self.bytes / 2 {
            self.pairs_max = self.pairs_max.saturating_mul(2);
        }
        let rest = behind.map(|start| KeyRange { start, end: rest.end });
        if self.wanted > 0 && rest.is_some() {
            self.rest = rest;
            return None;
        }
        let more = rest.is_some();
        let cut = rest.map_or(0, |rest| self.keyspace.count(&rest, self.request.revision));
        Some(Summary { more, count: (self.given + cut) as i64 })
    }
}

/// The fields of a response that are known only after its last pair.
struct Summary {
    more: bool,
    count: i64,
}

#[cfg(test)]
#[path = "pieces_tests.rs"]
mod tests;
