//! The answer to a range in its encoding, written once and without messages in between.
use super::{Pieces, ahead::ahead, range};
use crate::{
    ClientError, View,
    store::{EncodedKv, Record, field_len},
};
use alloc::{boxed::Box, vec, vec::Vec};
use bytes::Bytes;
use detcd_proto::{
    Message as _,
    etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader},
};

/// The length of a full chunk: a multiple of the usual HTTP/2 frame.
const CHUNK_BYTES: usize = 4 * 16 * 1024;
/// Values from this length on are shared with their records instead of copied.
pub(super) const SHARED_BYTES: usize = 16 * 1024;
/// The room for what ends a full chunk: a pair without its value, or with a small one.
const SPARE_BYTES: usize = SHARED_BYTES + 4096;

/// A form of the answer to a range.
pub trait RangeAnswer: Default + Send {
    /// [`ClientError::FutureRev`] or [`ClientError::Compacted`] if the revision cannot be read.
    fn read(view: &View, request: &RangeRequest) -> Result<Self, ClientError>;
    /// Adds the next piece of a [`divisible`](super::divisible) range.
    fn add_piece(&mut self, pieces: &mut Pieces);
    fn set_header(&mut self, header: Option<ResponseHeader>);
    /// This answer, if it can leave pieces to be read while it is sent.
    fn as_encoded(&mut self) -> Option<&mut EncodedRange> {
        None
    }
}

impl RangeAnswer for RangeResponse {
    fn read(view: &View, request: &RangeRequest) -> Result<RangeResponse, ClientError> {
        range::range(view, request)
    }

    fn add_piece(&mut self, pieces: &mut Pieces) {
        let Some(piece) = pieces.next_piece() else { return };
        let mut kvs = core::mem::take(&mut self.kvs);
        kvs.extend(piece.kvs);
        *self = RangeResponse { kvs, ..piece };
    }

    fn set_header(&mut self, header: Option<ResponseHeader>) {
        self.header = header;
    }
}

/// A `RangeResponse` of which only the header is still a message.
#[derive(Debug, Default)]
pub struct EncodedRange {
    pub header: Option<ResponseHeader>,
    /// Full chunks, and shared values.
    chunks: Vec<Bytes>,
    open: Vec<u8>,
    /// The pieces that are read when their turn comes to be sent, and the length of their encoding.
    rest: Option<Box<(Pieces, usize)>>,
}

/// The encoding of a range behind its header.
#[derive(Debug)]
pub struct Chunks {
    ready: vec::IntoIter<Bytes>,
    range: EncodedRange,
}

impl Iterator for Chunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(chunk) = self.ready.next() {
                return Some(chunk);
            }
            let Some(mut rest) = self.range.rest.take() else {
                return Some(core::mem::take(&mut self.range.open))
                    .filter(|open| !open.is_empty())
                    .map(Bytes::from);
            };
            rest.0.encode_next(&mut self.range);
            self.range.rest = (!rest.0.is_done()).then_some(rest);
            self.ready = core::mem::take(&mut self.range.chunks).into_iter();
        }
    }
}

impl EncodedRange {
    /// Returns the length of the pair.
    pub(super) fn pair(&mut self, record: &Record, keys_only: bool) -> usize {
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

    pub(super) fn end(&mut self, more: bool, count: i64) {
        // The header stays a message for now.
        let end = RangeResponse { more, count, ..RangeResponse::default() };
        end.encode(&mut self.open).expect("a vector grows");
    }

    /// Ends the answer with these pieces, whose encoding has this length. They are read when they are sent.
    pub fn end_with(&mut self, pieces: Pieces, len: usize) {
        self.rest = Some(Box::new((pieces, len)));
    }

    /// The length of the encoding behind the header.
    pub fn encoded_len(&self) -> usize {
        let rest = self.rest.as_ref().map_or(0, |rest| rest.1);
        self.chunks.iter().map(Bytes::len).sum::<usize>() + self.open.len() + rest
    }

    pub fn into_chunks(mut self) -> Chunks {
        Chunks { ready: core::mem::take(&mut self.chunks).into_iter(), range: self }
    }

    pub fn into_message(mut self) -> RangeResponse {
        let header = self.header.take();
        let len = self.encoded_len();
        let whole = self.into_chunks().collect::<Vec<Bytes>>().concat();
        assert_eq!(whole.len(), len, "the length is sent before the pairs");
        let response = RangeResponse::decode(Bytes::from(whole)).expect("it was encoded here");
        RangeResponse { header, ..response }
    }
}

impl RangeAnswer for EncodedRange {
    fn read(view: &View, request: &RangeRequest) -> Result<EncodedRange, ClientError> {
        view.keyspace.readable(request.revision)?;
        let found = range::find(&view.keyspace, request);
        let mut answer = EncodedRange::default();
        if let Some(first) = found.records.first() {
            // Most pairs of a range have similar lengths.
            let expected = field_len(first.encoded_len(request.keys_only)) * (found.records.len() + 1);
            answer.open.reserve(expected.min(CHUNK_BYTES + SPARE_BYTES));
        }
        for record in ahead(found.records.into_iter(), !request.keys_only) {
            answer.pair(record, request.keys_only);
        }
        answer.end(found.more, found.count);
        Ok(answer)
    }

    fn add_piece(&mut self, pieces: &mut Pieces) {
        if self.open.capacity() == 0 {
            self.open.reserve(CHUNK_BYTES + SPARE_BYTES);
        }
        pieces.encode_next(self);
    }

    fn as_encoded(&mut self) -> Option<&mut EncodedRange> {
        Some(self)
    }

    fn set_header(&mut self, header: Option<ResponseHeader>) {
        self.header = header;
    }
}

#[cfg(test)]
#[path = "encoded_tests.rs"]
mod tests;
