//! Encodes a range response directly as protobuf bytes, without building `KeyValue` messages first.
use super::{RangePieces, ReadBudget};
use crate::store::{EncodedKv, Keyspace, Record, field_len};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use detcd_proto::{
    Message as _,
    etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader},
    mvccpb::KeyValue,
};

// Not in `Limits` (3 constants): a scenario exceeds the real value.
/// The length of a full chunk: a multiple of the usual HTTP/2 frame.
const CHUNK_BYTES: usize = 4 * 16 * 1024;
/// Values of at least this length are referenced from their records instead of copied into a chunk.
pub(super) const ZERO_COPY_BYTES_MIN: usize = 16 * 1024;
/// Extra capacity for the key-value pair that overflows a chunk, including a value too small to be shared.
const CHUNK_OVERFLOW_BYTES: usize = ZERO_COPY_BYTES_MIN + 4096;

/// Collects the result of a range: as a protobuf message, as encoded bytes, or only as an encoded length.
pub trait RangeSink: Default + Send + 'static {
    const READS_VALUES: bool = true;
    /// Reserves memory for up to `pairs` key-value pairs of about the size of `first`.
    fn reserve_pairs(&mut self, _pairs: usize, _first: &Record, _keys_only: bool) {}
    /// Appends the record's key-value pair and returns its encoded length.
    fn add_pair(&mut self, record: &Record, keys_only: bool) -> usize;
    /// Sets the response's `more` and `count` fields. Call after the last key-value pair.
    fn finish(&mut self, more: bool, count: i64);
    fn set_header(&mut self, _header: Option<ResponseHeader>) {}
}

impl RangeSink for RangeResponse {
    fn reserve_pairs(&mut self, pairs: usize, _first: &Record, _keys_only: bool) {
        // Cap the reservation, because `pairs` is only an upper bound.
        self.kvs.reserve_exact(pairs.min(CHUNK_BYTES / size_of::<KeyValue>()));
    }

    fn add_pair(&mut self, record: &Record, keys_only: bool) -> usize {
        let kv = if keys_only { record.to_kv_without_value() } else { record.to_kv() };
        let len = kv.encoded_len();
        self.kvs.push(kv);
        len
    }

    fn finish(&mut self, more: bool, count: i64) {
        (self.more, self.count) = (more, count);
    }

    fn set_header(&mut self, header: Option<ResponseHeader>) {
        self.header = header;
    }
}

/// Measures the encoded length of a range response, excluding its header.
#[derive(Default)]
struct EncodedLength(usize);

impl RangeSink for EncodedLength {
    const READS_VALUES: bool = false;

    fn add_pair(&mut self, record: &Record, keys_only: bool) -> usize {
        let len = field_len(record.encoded_len(keys_only));
        self.0 += len;
        len
    }

    fn finish(&mut self, more: bool, count: i64) {
        self.0 += RangeResponse { more, count, ..RangeResponse::default() }.encoded_len();
    }
}

/// A `RangeResponse` that is already protobuf-encoded, except for its header.
#[derive(Debug, Default)]
pub struct EncodedRange {
    pub header: Option<ResponseHeader>,
    /// The finished parts of the encoding, in order: filled buffers and zero-copy references to large values.
    chunks: Vec<Bytes>,
    current_chunk: Vec<u8>,
    unread_tail: Option<UnreadTail>,
}

/// The remainder of a large range response, read lazily while the response is sent.
#[derive(Debug)]
pub struct UnreadTail {
    pieces: Box<RangePieces>,
    len: usize,
}

impl UnreadTail {
    /// Reads and encodes the next chunks. Also returns the remaining tail, if any.
    pub async fn read(mut self, budget: &mut ReadBudget) -> (Vec<Bytes>, Option<UnreadTail>) {
        let piece: EncodedRange = self.pieces.read_next(budget).await;
        self.len -= piece.encoded_len();
        (piece.into_chunks().0, (!self.pieces.is_done()).then_some(self))
    }
}

impl EncodedRange {
    /// Encodes about the first `buffered_bytes` of a range and only measures the rest, which is later read
    /// `piece_bytes` at a time. The request must pass [`check_divisible`](super::check_divisible) and must not be
    /// `count_only`.
    pub async fn read_prefix(
        keyspace: Keyspace,
        request: RangeRequest,
        (buffered_bytes, piece_bytes): (usize, usize),
        budget: &mut ReadBudget,
    ) -> EncodedRange {
        let mut pieces = RangePieces::new(keyspace, request, usize::MAX, buffered_bytes);
        let mut response: EncodedRange = pieces.read_next(budget).await;
        if !pieces.is_done() {
            pieces.piece_bytes = usize::MAX;
            let EncodedLength(len) = pieces.clone().read_next(budget).await;
            pieces.piece_bytes = piece_bytes;
            response.unread_tail = Some(UnreadTail { pieces: Box::new(pieces), len });
        }
        response
    }

    /// The response's encoded length in bytes, excluding the header.
    pub fn encoded_len(&self) -> usize {
        self.buffered_len() + self.unread_tail.as_ref().map_or(0, |unread_tail| unread_tail.len)
    }

    /// The number of encoded bytes that are already in memory.
    pub fn buffered_len(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum::<usize>() + self.current_chunk.len()
    }

    /// Splits the encoding, without the header, into the buffered chunks and the unread tail.
    pub fn into_chunks(mut self) -> (Vec<Bytes>, Option<UnreadTail>) {
        if !self.current_chunk.is_empty() {
            self.chunks.push(self.current_chunk.into());
        }
        (self.chunks, self.unread_tail)
    }
}

impl RangeSink for EncodedRange {
    fn reserve_pairs(&mut self, pairs: usize, first: &Record, keys_only: bool) {
        // Most pairs of a range have similar lengths.
        let expected = field_len(first.encoded_len(keys_only)).saturating_mul(pairs + 1);
        self.current_chunk.reserve(expected.min(CHUNK_BYTES + CHUNK_OVERFLOW_BYTES));
    }

    fn add_pair(&mut self, record: &Record, keys_only: bool) -> usize {
        let kv = EncodedKv::new(record, keys_only);
        let chunks = &mut self.chunks;
        kv.write(2, &mut self.current_chunk, |current_chunk, value| {
            if value.len() < ZERO_COPY_BYTES_MIN {
                current_chunk.extend_from_slice(value);
            } else {
                chunks.push(core::mem::take(current_chunk).into());
                chunks.push(record.share_value(value));
            }
        });
        // A long key can fill several chunks.
        let full_chunks_len = self.current_chunk.len() - self.current_chunk.len() % CHUNK_BYTES;
        if full_chunks_len > 0 {
            let mut next = Vec::with_capacity(CHUNK_BYTES + CHUNK_OVERFLOW_BYTES);
            next.extend_from_slice(self.current_chunk.get(full_chunks_len..).unwrap_or_default());
            self.current_chunk.truncate(full_chunks_len);
            self.chunks.push(core::mem::replace(&mut self.current_chunk, next).into());
        }
        kv.field_len()
    }

    fn finish(&mut self, more: bool, count: i64) {
        let end = RangeResponse { more, count, ..RangeResponse::default() };
        end.encode(&mut self.current_chunk).expect("a vector grows");
    }

    fn set_header(&mut self, header: Option<ResponseHeader>) {
        self.header = header;
    }
}

#[cfg(test)]
mod tests;
