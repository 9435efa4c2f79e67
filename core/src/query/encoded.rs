//! Encodes a range response directly as protobuf bytes, without building `KeyValue` messages first.
use super::{Pace, Pieces};
use crate::store::{EncodedKv, Keyspace, Record, field_len};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use detcd_proto::{
    Message as _,
    etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader},
    mvccpb::KeyValue,
};

/// The length of a full chunk: a multiple of the usual HTTP/2 frame.
const CHUNK_BYTES: usize = 4 * 16 * 1024;
/// Values of at least this length are referenced from their records instead of copied into a chunk.
pub(super) const SHARED_BYTES: usize = 16 * 1024;
/// Extra capacity for the key-value pair that overflows a chunk, including a value too small to be shared.
const SPARE_BYTES: usize = SHARED_BYTES + 4096;

/// Collects the result of a range: as a protobuf message, as encoded bytes, or only as an encoded length.
pub trait RangeAnswer: Default + Send + 'static {
    const READS_VALUES: bool = true;
    /// Reserves memory for up to `pairs` key-value pairs of about the size of `first`.
    fn expect(&mut self, _pairs: usize, _first: &Record, _keys_only: bool) {}
    /// Appends the record's key-value pair and returns its encoded length.
    fn add_pair(&mut self, record: &Record, keys_only: bool) -> usize;
    /// Sets the response's `more` and `count` fields. Call after the last key-value pair.
    fn end(&mut self, more: bool, count: i64);
    fn set_header(&mut self, _header: Option<ResponseHeader>) {}
}

impl RangeAnswer for RangeResponse {
    fn expect(&mut self, pairs: usize, _first: &Record, _keys_only: bool) {
        // Cap the reservation, because `pairs` is only an upper bound.
        self.kvs.reserve_exact(pairs.min(CHUNK_BYTES / size_of::<KeyValue>()));
    }

    fn add_pair(&mut self, record: &Record, keys_only: bool) -> usize {
        let kv = if keys_only { record.to_kv_without_value() } else { record.to_kv() };
        let len = kv.encoded_len();
        self.kvs.push(kv);
        len
    }

    fn end(&mut self, more: bool, count: i64) {
        (self.more, self.count) = (more, count);
    }

    fn set_header(&mut self, header: Option<ResponseHeader>) {
        self.header = header;
    }
}

/// Measures the encoded length of a range response, excluding its header.
#[derive(Default)]
struct Length(usize);

impl RangeAnswer for Length {
    const READS_VALUES: bool = false;

    fn add_pair(&mut self, record: &Record, keys_only: bool) -> usize {
        let len = field_len(record.encoded_len(keys_only));
        self.0 += len;
        len
    }

    fn end(&mut self, more: bool, count: i64) {
        self.0 += RangeResponse { more, count, ..RangeResponse::default() }.encoded_len();
    }
}

/// A `RangeResponse` that is already protobuf-encoded, except for its header.
#[derive(Debug, Default)]
pub struct EncodedRange {
    pub header: Option<ResponseHeader>,
    /// The finished parts of the encoding, in order: filled buffers and zero-copy references to large values.
    chunks: Vec<Bytes>,
    open: Vec<u8>,
    unread: Option<Unread>,
}

/// The remainder of a large range response, read lazily while the response is sent.
#[derive(Debug)]
pub struct Unread {
    pieces: Box<Pieces>,
    len: usize,
}

impl Unread {
    /// Reads and encodes the next chunks. Also returns the remaining tail, if any.
    pub async fn read(mut self, pace: &mut Pace) -> (Vec<Bytes>, Option<Unread>) {
        let piece: EncodedRange = self.pieces.read_next(pace).await;
        self.len -= piece.encoded_len();
        (piece.into_chunks().0, (!self.pieces.is_done()).then_some(self))
    }
}

impl EncodedRange {
    /// Encodes about the first `buffered_bytes` of a range and only measures the rest, which is later read
    /// `piece_bytes` at a time. The request must pass [`check_divisible`](super::check_divisible) and must not be
    /// `count_only`.
    pub async fn begin(
        keyspace: Keyspace,
        request: RangeRequest,
        (held, piece_bytes): (usize, usize),
        pace: &mut Pace,
    ) -> EncodedRange {
        let mut pieces = Pieces::new(keyspace, request, usize::MAX, held);
        let mut answer: EncodedRange = pieces.read_next(pace).await;
        if !pieces.is_done() {
            pieces.bytes = usize::MAX;
            let Length(len) = pieces.clone().read_next(pace).await;
            pieces.bytes = piece_bytes;
            answer.unread = Some(Unread { pieces: Box::new(pieces), len });
        }
        answer
    }

    /// The response's encoded length in bytes, excluding the header.
    pub fn encoded_len(&self) -> usize {
        self.held_len() + self.unread.as_ref().map_or(0, |unread| unread.len)
    }

    /// The number of encoded bytes that are already in memory.
    pub fn held_len(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum::<usize>() + self.open.len()
    }

    /// Splits the encoding, without the header, into the buffered chunks and the unread tail.
    pub fn into_chunks(mut self) -> (Vec<Bytes>, Option<Unread>) {
        if !self.open.is_empty() {
            self.chunks.push(self.open.into());
        }
        (self.chunks, self.unread)
    }
}

impl RangeAnswer for EncodedRange {
    fn expect(&mut self, pairs: usize, first: &Record, keys_only: bool) {
        // Most pairs of a range have similar lengths.
        let expected = field_len(first.encoded_len(keys_only)).saturating_mul(pairs + 1);
        self.open.reserve(expected.min(CHUNK_BYTES + SPARE_BYTES));
    }

    fn add_pair(&mut self, record: &Record, keys_only: bool) -> usize {
        let kv = EncodedKv::new(record, keys_only);
        let chunks = &mut self.chunks;
        kv.write(2, &mut self.open, |open, value| {
            if value.len() < SHARED_BYTES {
                open.extend_from_slice(value);
            } else {
                chunks.push(core::mem::take(open).into());
                chunks.push(record.share(value));
            }
        });
        // A long key can fill several chunks.
        let full = self.open.len() - self.open.len() % CHUNK_BYTES;
        if full > 0 {
            let mut next = Vec::with_capacity(CHUNK_BYTES + SPARE_BYTES);
            next.extend_from_slice(self.open.get(full..).unwrap_or_default());
            self.open.truncate(full);
            self.chunks.push(core::mem::replace(&mut self.open, next).into());
        }
        kv.field_len()
    }

    fn end(&mut self, more: bool, count: i64) {
        let end = RangeResponse { more, count, ..RangeResponse::default() };
        end.encode(&mut self.open).expect("a vector grows");
    }

    fn set_header(&mut self, header: Option<ResponseHeader>) {
        self.header = header;
    }
}

#[cfg(test)]
#[path = "encoded_tests.rs"]
mod tests;
