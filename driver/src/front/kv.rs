//! The KV service: Range, RangeStream, Put, DeleteRange, Txn and Compact.
//!
//! Writes are validated, checked against the quota, and proposed. Serializable reads use this member's latest state.
//! Linearizable reads first wait for a ReadIndex round, unless this member has no peers.
use super::{expect_reply, reads::ReadPlacement};
use crate::{Node, RequestStep, Runtime, node::admission::AdmittedRead};
use detcd_core::{
    ClientError, Moment, Span,
    command::check,
    query::{self, EncodedRange, RangePieces, RangeSink, cost},
    quota,
    store::Keyspace,
};
use detcd_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, CompactionRequest, CompactionResponse, DeleteRangeRequest,
    DeleteRangeResponse, InternalRaftRequest, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RangeStreamResponse, ResponseHeader, TxnRequest, TxnResponse, alarm_request::AlarmAction,
    request_op::Request,
};
use std::sync::atomic::Ordering::Relaxed;

/// The remaining responses of a RangeStream call.
pub struct RangeStream<R: Runtime> {
    node: Node<R>,
    header: Option<ResponseHeader>,
    /// The first response, which `range_stream` reads before it returns.
    first_response: Option<RangeResponse>,
    /// The cursor over the range. `None` during a read, and permanently if that read was cancelled.
    pieces: Option<RangePieces>,
}

impl<R: Runtime> RangeStream<R> {
    /// The next response of the stream. Only the last response has a header, `count` and `more`.
    pub async fn next_piece(&mut self) -> Result<Option<RangeStreamResponse>, ClientError> {
        let piece = match self.first_response.take() {
            Some(first_response) => Some(first_response),
            None if self.pieces.as_ref().is_some_and(RangePieces::is_done) => None,
            None => self.read_piece(ReadPlacement::BriefPoolJob, true).await?,
        };
        let piece = piece.map(|piece| RangeResponse { header: piece.header.and(self.header), ..piece });
        Ok(piece.map(|piece| RangeStreamResponse { range_response: Some(piece) }))
    }

    async fn read_piece(
        &mut self,
        start: ReadPlacement,
        is_admitted: bool,
    ) -> Result<Option<RangeResponse>, ClientError> {
        let mut pieces = self.pieces.take().ok_or(ClientError::Timeout)?;
        let read = |mut pace| async move { (pieces.next_piece(&mut pace).await, pieces) };
        let (piece, pieces) = self.node.run_read(start, is_admitted, read).await?;
        self.pieces = Some(pieces);
        Ok(piece)
    }
}

impl<R: Runtime> Node<R> {
    pub fn range(
        &self,
        request: RangeRequest,
    ) -> impl Future<Output = Result<RangeResponse, ClientError>> + Send {
        self.serve_range(request, Node::read_buffered)
    }

    /// Like [`Node::range`], but returns the response protobuf-encoded. The tail of a large response is read later with
    /// [`Node::read_chunks`].
    pub fn range_encoded(
        &self,
        request: RangeRequest,
    ) -> impl Future<Output = Result<EncodedRange, ClientError>> + Send {
        self.serve_range(request, Node::read_encoded)
    }

    async fn serve_range<'a, A: RangeSink, F: Future<Output = Result<A, ClientError>>>(
        &'a self,
        request: RangeRequest,
        read_sliced: impl FnOnce(&'a Node<R>, Keyspace, RangeRequest) -> F,
    ) -> Result<A, ClientError> {
        if !request.serializable {
            self.require_may_serve_reads()?;
        }
        check::range(&request)?;
        self.note_key(&request.key);
        let received_at = self.inner.rt.now();
        self.inner.rt.note_steps(&[(RequestStep::Receive, received_at)]);
        let outcome = self.read_range(&request, read_sliced).await;
        let ended_at = outcome.as_ref().map_or_else(|_| self.inner.rt.now(), |(_, read_at)| *read_at);
        self.inner.meters.range_requests.for_outcome(outcome.is_ok()).observe(ended_at - received_at);
        outcome.map(|(response, _)| response)
    }

    async fn read_range<'a, A: RangeSink, F: Future<Output = Result<A, ClientError>>>(
        &'a self,
        request: &RangeRequest,
        read_sliced: impl FnOnce(&'a Node<R>, Keyspace, RangeRequest) -> F,
    ) -> Result<(A, Moment), ClientError> {
        let (update, _permit) = self.admit_range(request).await?;
        let (started_at, header, keyspace) =
            (self.inner.rt.now(), self.header(&update), &update.view.keyspace);
        let is_get = request.range_end.is_empty() && self.trusts_page_cache(keyspace);
        let response = match keyspace.check_readable(request.revision) {
            Ok(()) if is_get => Ok(query::get(keyspace, request)),
            Ok(()) => {
                // Boxed to keep the future of a single-key get small.
                let read = Box::pin(read_sliced(self, keyspace.clone(), request.clone()));
                // Drop this reference, so that a worker frees the state if a long read is its last owner.
                drop(update);
                read.await
            }
            Err(error) => Err(error),
        };
        self.inner.meters.ranges.add(1);
        let read = self.inner.rt.now();
        if is_get {
            self.note_inline_read(read - started_at);
        }
        self.inner.rt.note_steps(&[(RequestStep::Read, read)]);
        self.inner.meters.range_duration.for_outcome(response.is_ok()).observe(read - started_at);
        let mut response = response?;
        response.set_header(header);
        Ok((response, read))
    }

    fn admit_range(&self, request: &RangeRequest) -> impl Future<Output = Result<AdmittedRead, ClientError>> {
        // A get is not worth a lookup while nothing is unread.
        let bytes = |keyspace: &Keyspace| match request.range_end.is_empty()
            && self.unread_budget().used_bytes() == 0
        {
            true => 0,
            false => cost::range_memory(keyspace, request, 1),
        };
        self.admit_read(request.serializable, |view, caller| view.auth.permit_range(caller, request), bytes)
    }

    /// Streams a range from one revision, in responses of about the maximum request size.
    pub async fn range_stream(&self, request: RangeRequest) -> Result<RangeStream<R>, ClientError> {
        self.require_may_serve_reads()?;
        check::range(&request)?;
        self.note_key(&request.key);
        query::check_streamable(&request)?;
        let (update, _permit) = self.admit_range(&request).await?;
        let (keyspace, is_fully_buffered) =
            (&update.view.keyspace, query::check_divisible(&request).is_err());
        let _reserved = self.reserve_memory(|keyspace, samples| {
            if is_fully_buffered { cost::range_memory(keyspace, &request, samples) } else { 0 }
        })?;
        keyspace.check_readable(request.revision)?;
        let start = self.place_range(keyspace, &request);
        let (pairs, bytes) = (self.config().limits.reads.first_pairs, self.config().max_request_bytes);
        let pieces = Some(RangePieces::new(keyspace.clone(), request, pairs, bytes));
        let mut stream =
            RangeStream { node: self.clone(), header: self.header(&update), first_response: None, pieces };
        stream.first_response = stream.read_piece(start, false).await?;
        Ok(stream)
    }

    pub async fn put(&self, request: PutRequest) -> Result<PutResponse, ClientError> {
        self.require_non_learner()?;
        self.note_key(&request.key);
        self.check_quota(quota::put_cost(&request)).await?;
        check::put(&request)?;
        // Build the request in a separate statement, or the future would reserve space for the unused default fields.
        let request = InternalRaftRequest { put: Some(request), ..Default::default() };
        expect_reply!(self.write(request).await, Put)
    }

    pub async fn delete_range(
        &self,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, ClientError> {
        self.require_non_learner()?;
        check::delete_range(&request)?;
        self.note_key(&request.key);
        let request = InternalRaftRequest { delete_range: Some(request), ..Default::default() };
        expect_reply!(self.write(request).await, DeleteRange)
    }

    pub async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, ClientError> {
        let is_read_only = check::is_read_only(&request);
        if is_read_only { self.require_may_serve_reads() } else { self.require_non_learner() }?;
        self.check_quota(quota::txn_cost(&request)).await?;
        check::txn(&request, self.config().max_txn_ops)?;
        if self.caller.call().is_some() {
            self.note_txn(&request);
        }
        if is_read_only {
            // Boxed to keep the future of a write txn small.
            return Box::pin(self.read_txn(request)).await;
        }
        let request = InternalRaftRequest { txn: Some(request), ..Default::default() };
        expect_reply!(self.write(request).await, Txn)
    }

    /// Notes the keys of a transaction for the accounting.
    fn note_txn(&self, request: &TxnRequest) {
        for op in request.success.iter().chain(&request.failure).filter_map(|op| op.request.as_ref()) {
            match op {
                Request::RequestRange(range) => self.note_key(&range.key),
                Request::RequestPut(put) => self.note_key(&put.key),
                Request::RequestTxn(txn) => self.note_txn(txn),
                Request::RequestDeleteRange(delete) => self.note_key(&delete.key),
            }
        }
        if request.success.is_empty() && request.failure.is_empty() {
            // Not simulated: an accounted transaction with comparisons but no operations.
            request.compare.iter().for_each(|compare| self.note_key(&compare.key));
        }
    }

    async fn read_txn(&self, request: TxnRequest) -> Result<TxnResponse, ClientError> {
        let count_denial = |_: &_| self.inner.meters.read_only_txns.for_outcome(false).observe(Span(0));
        let (update, _permit) = self
            .admit_read(
                check::is_serializable(&request),
                |view, caller| view.auth.permit_txn(caller, &view.leases, &request).inspect_err(count_denial),
                |keyspace| cost::txn_memory(keyspace, &request, 1),
            )
            .await?;
        let (started_at, header) = (self.inner.rt.now(), self.header(&update));
        let (compares, keyspace) = (request.compare.len(), update.view.keyspace.clone());
        drop(update);
        let outcome = async {
            let _reserved =
                self.reserve_memory(|keyspace, samples| cost::txn_memory(keyspace, &request, samples))?;
            let is_light =
                cost::txn_fits_budget(&keyspace, &request, self.config().limits.reads.inline_records);
            let read = |mut pace| async move { query::read_txn(&keyspace, &request, &mut pace).await };
            self.run_read(self.place_read(is_light, false), false, read).await?
        };
        let outcome = outcome.await;
        let read = self.inner.rt.now();
        self.inner.rt.note_steps(&[(RequestStep::Read, read)]);
        self.inner.meters.read_only_txns.for_outcome(outcome.is_ok()).observe(read - started_at);
        let response = outcome?;
        let ranges = (compares + response.responses.len()) as u64;
        self.inner.meters.ranges.add(ranges);
        self.inner.meters.txns.add(u64::from(ranges > 1));
        Ok(TxnResponse { header, ..response })
    }

    pub async fn compact(&self, request: CompactionRequest) -> Result<CompactionResponse, ClientError> {
        self.require_non_learner()?;
        self.require_admin().await?;
        let request = InternalRaftRequest { compaction: Some(request), ..Default::default() };
        expect_reply!(self.propose(request).await, Compaction)
    }

    /// Fails with NOSPACE, and raises the alarm, if a request of this cost exceeds the quota.
    pub(crate) async fn check_quota(&self, cost: i64) -> Result<(), ClientError> {
        let update = self.latest();
        let view = &update.view;
        let (member_id, alarm) = (self.config().me.id.0, AlarmType::Nospace.into());
        if quota::request_fits(view.keyspace.bytes_total(), cost, self.config().quota_backend_bytes) {
            // The governor raises NOSPACE for the memory and disk budgets. Fail early then: the entry would use memory
            // and disk only to be rejected on apply.
            let is_full = cost > 0
                && self.inner.budgets.is_full.load(Relaxed)
                && view.alarms.iter().any(|active| active.alarm == alarm);
            return if is_full { Err(ClientError::NoSpace) } else { Ok(()) };
        }
        if view.alarms.contains(&AlarmMember { member_id, alarm }) {
            // The alarm is active. Another proposal would only take space in the log.
            return Err(ClientError::NoSpace);
        }
        let alarm = AlarmRequest { action: AlarmAction::Activate.into(), member_id, alarm };
        // The caller gets NOSPACE even if the alarm could not be raised.
        let request = InternalRaftRequest { alarm: Some(alarm), ..Default::default() };
        // Boxed to keep the futures of writes small.
        Box::pin(self.propose_internal(request)).await.ok();
        Err(ClientError::NoSpace)
    }
}
