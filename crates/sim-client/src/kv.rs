//! The KV service: get, put, delete, compact.
use crate::{
    ResponseHeader,
    channel::{Channel, Incoming},
    error::Result,
    txn::{Txn, TxnResponse},
    types::{KeyRange, KeyValue, bytes, pairs},
    witness::Witness,
};
use bytes::Bytes;
use detcd_client_lints::messages::KnownRequest;
use detcd_proto::etcdserverpb as pb;
use futures_util::{Stream, StreamExt as _};
use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll, ready},
};

pub use detcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};

#[derive(Clone)]
pub struct KvClient {
    pub(crate) channel: Channel,
}

impl KvClient {
    /// Has no effect: the simulated network has no limit of its own.
    pub fn max_decoding_message_size(self, _limit: usize) -> Self {
        self
    }

    /// Has no effect: the simulated network has no limit of its own.
    pub fn max_encoding_message_size(self, _limit: usize) -> Self {
        self
    }

    pub async fn put(
        &mut self,
        key: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
        options: Option<PutOptions>,
    ) -> Result<PutResponse> {
        Ok(PutResponse::new(recorded!(self.put(options.unwrap_or_default().build(key, value)) as Put)))
    }

    pub async fn get(&mut self, key: impl Into<Vec<u8>>, options: Option<GetOptions>) -> Result<GetResponse> {
        Ok(GetResponse::new(recorded!(self.range(options.unwrap_or_default().build(key)) as Range)))
    }

    /// Reads a range in pieces of one revision. Only the last piece has a header and the count.
    pub async fn get_stream(
        &mut self,
        key: impl Into<Vec<u8>>,
        options: Option<GetOptions>,
    ) -> Result<GetStreamResponse> {
        let (request, witness) = (options.unwrap_or_default().build(key), self.channel.witness.clone());
        let asked = KnownRequest::Range(request.clone());
        let call = witness.called(&asked);
        let pieces = self.channel.pieces(|node| async move {
            let mut pieces = node.range_stream(request).await?;
            let mut read = Vec::new();
            while let Some(piece) = pieces.next_piece().await? {
                read.extend(piece.range_response);
            }
            Ok(read.into_iter())
        });
        let pieces = pieces.await.inspect_err(|error| witness.told(call, Some(error)))?;
        Ok(GetStreamResponse { pieces, witness, asked, call })
    }

    pub async fn delete(
        &mut self,
        key: impl Into<Vec<u8>>,
        options: Option<DeleteOptions>,
    ) -> Result<DeleteResponse> {
        Ok(DeleteResponse::new(
            recorded!(self.delete_range(options.unwrap_or_default().build(key)) as Delete),
        ))
    }

    /// Makes the revisions before this one unreadable.
    pub async fn compact(
        &mut self,
        revision: i64,
        options: Option<CompactionOptions>,
    ) -> Result<CompactionResponse> {
        let physical = options.unwrap_or_default().physical;
        let request = pb::CompactionRequest { revision, physical };
        acknowledged!(self.compact(request) -> CompactionResponse)
    }

    pub async fn txn(&mut self, txn: Txn) -> Result<TxnResponse> {
        Ok(TxnResponse::new(recorded!(self.txn(txn.build()) as Txn)))
    }
}

/// The pieces of a range.
pub struct GetStreamResponse {
    pieces: Incoming<pb::RangeResponse>,
    witness: Witness,
    asked: KnownRequest,
    call: usize,
}

impl GetStreamResponse {
    /// The next piece; None after the last one.
    pub async fn message(&mut self) -> Result<Option<GetResponse>> {
        self.next().await.transpose()
    }
}

impl Stream for GetStreamResponse {
    type Item = Result<GetResponse>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(piece) = ready!(self.pieces.poll_next(cx)) else { return Poll::Ready(None) };
        if let Ok(piece) = &piece {
            self.witness.answered(self.call, &self.asked, piece);
        }
        if !piece.as_ref().is_ok_and(|piece| piece.header.is_none()) {
            self.witness.told(self.call, piece.as_ref().err());
        }
        Poll::Ready(Some(piece.map(GetResponse::new).map_err(Into::into)))
    }
}

impl fmt::Debug for GetStreamResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GetStreamResponse").finish_non_exhaustive()
    }
}

responses! {
    PutResponse { borrowed prev_key: Option<KeyValue> as Option<&KeyValue> }
    GetResponse {
        borrowed kvs: Vec<KeyValue> as &[KeyValue],
        /// Whether the limit left pairs out.
        copied more: bool,
        /// The number of keys in the range, whatever the limit.
        copied count: i64,
    }
    DeleteResponse {
        /// The number of deleted keys.
        copied deleted: i64,
        borrowed prev_kvs: Vec<KeyValue> as &[KeyValue],
    }
    CompactionResponse {}
}

#[derive(Debug, Default, Clone)]
pub struct PutOptions(pb::PutRequest);

impl PutOptions {
    pub const fn new() -> Self {
        PutOptions(pb::PutRequest {
            key: Bytes::new(),
            value: Bytes::new(),
            lease: 0,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        })
    }

    setters! {
        /// The key ends with this lease.
        with_lease(lease: i64): 0.lease = lease;
        /// Returns the pair as it was before.
        with_prev_key(): 0.prev_kv = true;
        /// Keeps the value. The value of the request must be empty.
        with_ignore_value(): 0.ignore_value = true;
        /// Keeps the lease.
        with_ignore_lease(): 0.ignore_lease = true;
    }

    pub(crate) fn build(self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> pb::PutRequest {
        pb::PutRequest { key: bytes(key), value: bytes(value), ..self.0 }
    }
}

impl PutResponse {
    pub(crate) fn new(response: pb::PutResponse) -> PutResponse {
        PutResponse {
            header: response.header.map(ResponseHeader::new),
            prev_key: response.prev_kv.map(KeyValue::new),
        }
    }

    pub fn take_prev_key(&mut self) -> Option<KeyValue> {
        self.prev_key.take()
    }
}

#[derive(Debug, Default, Clone)]
pub struct GetOptions {
    request: pb::RangeRequest,
    pub(crate) key_range: KeyRange,
}

impl GetOptions {
    pub const fn new() -> Self {
        GetOptions {
            request: pb::RangeRequest {
                key: Bytes::new(),
                range_end: Bytes::new(),
                limit: 0,
                revision: 0,
                sort_order: 0,
                sort_target: 0,
                serializable: false,
                keys_only: false,
                count_only: false,
                min_mod_revision: 0,
                max_mod_revision: 0,
                min_create_revision: 0,
                max_create_revision: 0,
            },
            key_range: KeyRange::new(),
        }
    }

    setters! {
        /// The maximum number of pairs; 0 for all.
        with_limit(limit: i64): request.limit = limit;
        /// Reads the keys as of this revision; 0 for the latest.
        with_revision(revision: i64): request.revision = revision;
    }

    pub fn with_sort(mut self, target: SortTarget, order: SortOrder) -> Self {
        // Members return keys in ascending order anyway, and are faster if not asked to.
        let is_natural = target == SortTarget::Key && order == SortOrder::Ascend;
        self.request.sort_order = if is_natural { SortOrder::None } else { order }.into();
        self.request.sort_target = target.into();
        self
    }

    setters! {
        /// The member answers from its own state, which may be old.
        with_serializable(): request.serializable = true;
        with_keys_only(): request.keys_only = true;
        with_count_only(): request.count_only = true;
        with_min_mod_revision(revision: i64): request.min_mod_revision = revision;
        with_max_mod_revision(revision: i64): request.max_mod_revision = revision;
        with_min_create_revision(revision: i64): request.min_create_revision = revision;
        with_max_create_revision(revision: i64): request.max_create_revision = revision;
    }

    pub(crate) fn build(mut self, key: impl Into<Vec<u8>>) -> pb::RangeRequest {
        self.key_range.key = key.into();
        let (key, range_end) = self.key_range.build();
        pb::RangeRequest { key, range_end, ..self.request }
    }
}

impl GetResponse {
    pub(crate) fn new(response: pb::RangeResponse) -> GetResponse {
        GetResponse {
            header: response.header.map(ResponseHeader::new),
            kvs: pairs(response.kvs),
            more: response.more,
            count: response.count,
        }
    }

    pub fn take_kvs(&mut self) -> Vec<KeyValue> {
        std::mem::take(&mut self.kvs)
    }
}

#[derive(Debug, Default, Clone)]
pub struct DeleteOptions {
    prev_kv: bool,
    pub(crate) key_range: KeyRange,
}

impl DeleteOptions {
    pub const fn new() -> Self {
        DeleteOptions { prev_kv: false, key_range: KeyRange::new() }
    }

    setters! {
        /// Returns the deleted pairs.
        with_prev_key(): prev_kv = true;
    }

    pub(crate) fn build(mut self, key: impl Into<Vec<u8>>) -> pb::DeleteRangeRequest {
        self.key_range.key = key.into();
        let (key, range_end) = self.key_range.build();
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.prev_kv }
    }
}

impl DeleteResponse {
    pub(crate) fn new(response: pb::DeleteRangeResponse) -> DeleteResponse {
        DeleteResponse {
            header: response.header.map(ResponseHeader::new),
            deleted: response.deleted,
            prev_kvs: pairs(response.prev_kvs),
        }
    }

    pub fn take_prev_kvs(&mut self) -> Vec<KeyValue> {
        std::mem::take(&mut self.prev_kvs)
    }
}

#[derive(Debug, Default, Clone)]
pub struct CompactionOptions {
    physical: bool,
}

impl CompactionOptions {
    pub const fn new() -> Self {
        CompactionOptions { physical: false }
    }

    setters! {
        /// Waits until the old revisions are removed.
        with_physical(): physical = true;
    }
}

key_ranges!(GetOptions, DeleteOptions);
