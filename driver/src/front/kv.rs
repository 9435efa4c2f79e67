//! The KV service: Range, RangeStream, Put, DeleteRange, Txn and Compact.
//!
//! Write path: these methods check the shape of a request and the quota, then propose it. Serializable reads use the
//! latest state of this member; linearizable ones wait for a read index first, except on the only voter.
use super::answer;
use crate::{Node, Runtime, Step};
use detcd_core::{
    ClientError, SeededBug, StateUpdate,
    auth::Principal,
    command::check,
    query::{self, EncodedRange, Pieces, RangeAnswer, cost},
    quota,
    state::Tally,
};
use detcd_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, CompactionRequest, CompactionResponse, DeleteRangeRequest,
    DeleteRangeResponse, InternalRaftRequest, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RangeStreamResponse, TxnRequest, TxnResponse, alarm_request::AlarmAction,
};
use std::sync::Arc;

/// Without a memory limit, an answer of so many slices is not worth a second walk to learn its length.
const HELD_SLICES: usize = 8;

/// The rest of a streamed range.
pub struct RangePieces<R: Runtime> {
    node: Node<R>,
    update: Arc<StateUpdate>,
    pieces: Pieces,
}

impl<R: Runtime> RangePieces<R> {
    /// The next piece. Only the last one has a header, the count and `more`.
    pub fn next_piece(&mut self) -> Option<RangeStreamResponse> {
        let mut piece = self.pieces.next_piece()?;
        if piece.header.is_some() {
            piece.header = self.node.header(&self.update);
        }
        Some(RangeStreamResponse { range_response: Some(piece) })
    }
}

/// Whether the range may have more than `pairs` pairs, and can be read in slices.
fn is_large(request: &RangeRequest, pairs: usize) -> bool {
    let is_short = request.range_end.is_empty() || (1..=pairs as i64).contains(&request.limit);
    !is_short && !request.count_only && query::divisible(request).is_ok()
}

/// Reads slice by slice. The result equals that of one read. An encoded answer that has more than `held` bytes leaves the
/// rest to be read while it is sent.
async fn gather<R: Runtime, A: RangeAnswer>(rt: &R, mut slices: Pieces, held: usize) -> A {
    let mut whole = A::default();
    loop {
        whole.add_piece(&mut slices);
        if slices.is_done() {
            return whole;
        }
        rt.yield_now().await;
        if let Some(encoded) = whole.as_encoded().filter(|encoded| encoded.encoded_len() >= held) {
            let mut measured = slices.clone();
            let mut len = measured.measure_next();
            while !measured.is_done() {
                rt.yield_now().await;
                len += measured.measure_next();
            }
            encoded.end_with(slices, len);
            return whole;
        }
    }
}

impl<R: Runtime> Node<R> {
    pub fn range(
        &self,
        request: RangeRequest,
    ) -> impl Future<Output = Result<RangeResponse, ClientError>> + Send {
        self.answer_range(request)
    }

    /// Like [`Node::range`], with the response in its encoding.
    pub fn range_encoded(
        &self,
        request: RangeRequest,
    ) -> impl Future<Output = Result<EncodedRange, ClientError>> + Send {
        self.answer_range(request)
    }

    async fn answer_range<A: RangeAnswer>(&self, request: RangeRequest) -> Result<A, ClientError> {
        if !request.serializable {
            self.require_reader()?;
        }
        check::range(&request)?;
        let asked = self.0.rt.now();
        self.0.rt.note_steps(&[(Step::Receive, asked)]);
        let outcome = self.read_range(&request).await;
        self.0.meters.range_requests.of(outcome.is_ok()).observe(self.0.rt.now() - asked);
        outcome
    }

    async fn read_range<A: RangeAnswer>(&self, request: &RangeRequest) -> Result<A, ClientError> {
        let (who, update) = self.state_for_read(request.serializable).await?;
        update.view.auth.permit_range(&who, request)?;
        update.view.auth.permit_current(&who)?;
        let begun = self.0.rt.now();
        let limits = &self.config().limits;
        // Short ranges can have long values.
        let is_limited = self.config().memory.is_some();
        let is_sliced = is_large(request, if is_limited { 1 } else { limits.range_slice_pairs });
        let is_streamed = is_sliced && A::default().as_encoded().is_some();
        let cost = |keyspace: &_| if is_streamed { 0 } else { cost::of_range(keyspace, request) };
        let _reserved = self.reserve(cost)?;
        let answer = if is_sliced {
            let held = limits.range_slice_bytes * if is_limited { 1 } else { HELD_SLICES };
            let (pairs, bytes) = (limits.range_slice_pairs, limits.range_slice_bytes);
            let pieces = Pieces::new(&update.view, request.clone(), pairs, bytes);
            // In a box, the pieces do not enlarge the future of every small read.
            match pieces.map(|pieces| Box::pin(gather(&self.0.rt, pieces, held))) {
                Ok(gathered) => Ok(gathered.await),
                Err(error) => Err(error),
            }
        } else {
            A::read(&update.view, request)
        };
        self.0.meters.ranges.add(1);
        let read = self.0.rt.now();
        self.0.rt.note_steps(&[(Step::Read, read)]);
        self.0.meters.range.of(answer.is_ok()).observe(read - begun);
        let mut answer = answer?;
        answer.set_header(self.header(&update));
        Ok(answer)
    }

    /// Evaluates a range of a write transaction on the keyspace that its apply captured. The write has taken effect, so
    /// this is never refused.
    #[allow(dead_code)]
    pub(crate) async fn read_deferred(
        &self,
        keyspace: detcd_core::store::Keyspace,
        request: RangeRequest,
    ) -> Result<RangeResponse, ClientError> {
        self.offload_admitted(async move { query::range_in(&keyspace, &request) }).await
    }

    /// A range in pieces of about the maximum request size, all from the same revision.
    pub async fn range_stream(&self, request: RangeRequest) -> Result<RangePieces<R>, ClientError> {
        self.require_reader()?;
        check::range(&request)?;
        query::streamable(&request)?;
        let (who, update) = self.state_for_read(request.serializable).await?;
        update.view.auth.permit_range(&who, &request)?;
        update.view.auth.permit_current(&who)?;
        let is_whole = query::divisible(&request).is_err();
        let _reserved =
            self.reserve(|keyspace| if is_whole { cost::of_range(keyspace, &request) } else { 0 })?;
        let (pairs, bytes) = (self.config().limits.range_first_pairs, self.config().max_request_bytes);
        let pieces = Pieces::new(&update.view, request, pairs, bytes)?;
        Ok(RangePieces { node: self.clone(), update, pieces })
    }

    pub async fn put(&self, request: PutRequest) -> Result<PutResponse, ClientError> {
        self.require_non_learner()?;
        self.check_quota(quota::put_cost(&request)).await?;
        check::put(&request)?;
        answer!(self.propose(InternalRaftRequest { put: Some(request), ..Default::default() }).await, Put)
    }

    pub async fn delete_range(
        &self,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, ClientError> {
        self.require_non_learner()?;
        check::delete_range(&request)?;
        let _reserved = self.reserve(|keyspace| cost::of_delete(keyspace, &request))?;
        let request = InternalRaftRequest { delete_range: Some(request), ..Default::default() };
        answer!(self.propose(request).await, DeleteRange)
    }

    pub async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, ClientError> {
        let is_read_only = check::is_read_only(&request);
        if is_read_only { self.require_reader() } else { self.require_non_learner() }?;
        self.check_quota(quota::txn_cost(&request)).await?;
        check::txn(&request, self.config().max_txn_ops)?;
        let _reserved = self.reserve(|keyspace| cost::of_txn(keyspace, &request))?;
        if is_read_only {
            let (who, update) = self.state_for_read(check::is_serializable(&request)).await?;
            let begun = self.0.rt.now();
            let auth = &update.view.auth;
            let permitted = auth.permit_txn(&who, &update.view.leases, &request);
            let permitted = permitted.and_then(|()| auth.permit_current(&who));
            let outcome = permitted.and_then(|()| query::txn(&update.view, &request));
            let read = self.0.rt.now();
            self.0.rt.note_steps(&[(Step::Read, read)]);
            self.0.meters.read_only_txns.of(outcome.is_ok()).observe(read - begun);
            let mut response = outcome?;
            let mut tally = Tally::default();
            tally.txn(&request, &response);
            self.0.meters.ranges.add(tally.ranges);
            self.0.meters.txns.add(u64::from(tally.ranges > 1));
            response.header = self.header(&update);
            return Ok(response);
        }
        answer!(self.propose(InternalRaftRequest { txn: Some(request), ..Default::default() }).await, Txn)
    }

    pub async fn compact(&self, request: CompactionRequest) -> Result<CompactionResponse, ClientError> {
        self.require_non_learner()?;
        self.require_admin().await?;
        let request = InternalRaftRequest { compaction: Some(request), ..Default::default() };
        answer!(self.propose(request).await, Compaction)
    }

    /// The user behind the caller, and the state to read: the latest one here, after a read index if the read is
    /// linearizable and there are other voters.
    async fn state_for_read(&self, serializable: bool) -> Result<(Principal, Arc<StateUpdate>), ClientError> {
        let is_current =
            || !self.0.stopping.is_open() && self.latest().is_linearizable_alone(self.config().me.id);
        let is_careless =
            self.config().bugs.has(SeededBug::LearnerReadsLocally) && self.latest().raft_status.is_learner;
        if !serializable && !is_current() && !is_careless {
            self.read_point().await?;
        }
        self.principal().await
    }

    /// Fails with NOSPACE, and raises the alarm, if a request of this cost exceeds the quota.
    pub(crate) async fn check_quota(&self, cost: i64) -> Result<(), ClientError> {
        let update = self.latest();
        let view = &update.view;
        let (member_id, alarm) = (self.config().me.id.0, AlarmType::Nospace.into());
        if quota::available(view.keyspace.bytes_total(), cost, self.config().quota_backend_bytes) {
            // The core raises the alarm for the memory. The entry would be rejected, and take memory until then.
            let is_full = cost > 0
                && self.config().memory.is_some_and(|budget| budget.is_index_full(&view.keyspace))
                && view.alarms.contains(&AlarmMember { member_id, alarm });
            return if is_full { Err(ClientError::NoSpace) } else { Ok(()) };
        }
        if view.alarms.contains(&AlarmMember { member_id, alarm }) {
            // The alarm is active. Another proposal would only take space in the log.
            return Err(ClientError::NoSpace);
        }
        let alarm = AlarmRequest { action: AlarmAction::Activate.into(), member_id, alarm };
        // The caller gets NOSPACE even if the alarm could not be raised.
        let request = InternalRaftRequest { alarm: Some(alarm), ..Default::default() };
        // The box keeps the futures of writes small.
        Box::pin(self.propose_internal(request)).await.ok();
        Err(ClientError::NoSpace)
    }
}
