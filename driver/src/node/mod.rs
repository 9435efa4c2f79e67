//! [`Node`], the handle to a running member, and the state that its requests share.
pub mod admission;
pub mod archiver;
pub mod credentials;
pub mod pool;
pub mod renewals;
pub mod sharing;
mod write_cost;

use crate::{
    Level, RequestStep, Runtime,
    budget::Budgets,
    load::Load,
    observe::{meters::Meters, size_probe::SizeProbe},
    peer::{incarnations::Incarnations, snapshot_transfer as transfer},
    sync::{latch::Latch, latest_state::LatestState, mailbox::Mailbox, pending_requests::PendingRequests},
    watch::hubs::WatchHubs,
};
use archiver::Archiver;
use credentials::{Caller, Credentials};
use detcd_core::{
    AdminRequest, ClientError, Config, Input, Line, MemberId, Moment, Outcome, Reply, Span, StateUpdate,
    auth::Principal, saved::CollectionSizes, seeded, state::counters,
};
use detcd_proto::etcdserverpb as pb;
use pool::WorkerPool;
use renewals::Renewals;
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, Ordering::Relaxed},
};

// Not in `Limits`: a simulated run outlasts it.
/// How long a removed member keeps running (at least two election timeouts), unless its peers confirm the removal
/// sooner. They may still need its vote.
const REMOVAL_GRACE_PERIOD: Span = Span::secs(1);

/// A cheap handle to a running member, on behalf of one caller. The methods in `front/` are the calls of etcd's API.
pub struct Node<R: Runtime> {
    pub(crate) inner: Arc<NodeInner<R>>,
    pub(crate) caller: Caller,
}

pub(crate) struct NodeInner<R: Runtime> {
    pub rt: R,
    pub config: Arc<Config>,
    pub pending_requests: PendingRequests,
    pub latest_state: LatestState,
    pub watch_hubs: WatchHubs,
    pub meters: Arc<Meters>,
    pub credentials: Arc<Credentials>,
    pub incarnations: Arc<Incarnations<R>>,
    pub inbox: Mailbox<Input>,
    /// Opened after the last commit to the backend.
    pub backend_closed: Latch,
    pub stopping: Latch,
    pub stopped: Latch,
    pub removed_from_cluster: Latch,
    pub removal_acknowledged: Latch,
    /// Opens when the initial corruption check has passed or has taken too long.
    pub initial_check_done: Latch,
    pub inbound_streams: transfer::InboundStreams,
    pub size_probe: SizeProbe,
    pub budgets: Arc<Budgets>,
    pub archiver: Option<Arc<Archiver>>,
    pub pool: WorkerPool,
    pub renewals: Renewals,
    pub load: OnceLock<Arc<Load>>,
    /// Until this [`Moment`], an election is expected to bring a leader.
    pub electing_until: AtomicU64,
}

impl<R: Runtime> NodeInner<R> {
    /// Call before publishing a state without a leader. With PreVote, a higher term shows that a quorum is voting.
    pub fn note_election(&self, term: u64) {
        let (before, config) = (self.latest_state.inspect(|update| update.raft_status), &self.config);
        if config.fast_failover && config.pre_vote && before.leader.is_some() && before.term < term {
            self.electing_until.store((self.rt.now() + config.heartbeat_interval.times(3)).0, Relaxed);
        }
    }
}

/// The lengths of a member's queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLengths {
    pub inbox: usize,
    /// The high-water mark of requests waiting for the core.
    pub pending_requests_peak: usize,
    /// Messages in the longest inbox of a watch hub.
    pub hub_inbox: usize,
}

impl<R: Runtime> Clone for Node<R> {
    fn clone(&self) -> Self {
        Node { inner: self.inner.clone(), caller: self.caller.clone() }
    }
}

impl<R: Runtime> Node<R> {
    pub fn config(&self) -> &Config {
        &self.inner.config
    }

    /// The latest committed state that this member has applied, and its Raft status.
    pub fn latest(&self) -> Arc<StateUpdate> {
        self.inner.latest_state.latest()
    }

    pub fn is_learner(&self) -> bool {
        self.inner.latest_state.is_learner()
    }

    /// Prefetches the tree paths of keys that are about to be read.
    pub fn prefetch_keys<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        self.latest().view.keyspace.prefetch_keys(keys);
    }

    pub fn meters(&self) -> &Meters {
        &self.inner.meters
    }

    /// The elapsed time of the WAL write in flight, or zero if there is none. A write that waits for disk space
    /// restarts every second.
    pub fn wal_write_elapsed(&self) -> Span {
        match self.inner.meters.wal_write_started_ns.get() {
            0 => Span::ZERO,
            started_at => self.inner.rt.now() - Moment(started_at),
        }
    }

    /// Whether a WAL write is waiting for disk space.
    pub fn is_disk_full(&self) -> bool {
        self.inner.meters.wal_full.get() > 0
    }

    /// The lengths of this member's queues.
    pub fn queue_lengths(&self) -> QueueLengths {
        QueueLengths {
            inbox: self.inner.inbox.len(),
            pending_requests_peak: self.inner.pending_requests.slots(),
            hub_inbox: self.inner.watch_hubs.longest_inbox(),
        }
    }

    /// How much of each budget and queue is taken. Without calls, all of it is free.
    pub fn capacity_in_use(&self) -> Vec<(&'static str, u64)> {
        let NodeInner { budgets, pool, renewals, load, .. } = &*self.inner;
        let mut used = vec![
            ("the budget of unread responses", budgets.unread.used_bytes()),
            (
                "the budget of incoming requests",
                budgets.incoming_request_bytes.iter().map(|bytes| bytes.load(Relaxed)).sum(),
            ),
            ("the memory for large responses", budgets.reserved_bytes.load(Relaxed)),
            ("the worker pool", pool.slots_in_use()),
            ("the slots for watch requests", self.inner.watch_hubs.slots_in_use()),
            ("the keep-alive streams", renewals.lock().streams.len() as u64),
        ];
        used.extend(load.get().into_iter().flat_map(|load| load.capacity_in_use()));
        used
    }

    /// Asks the core and the watch hubs to measure their collections after their next turn. That visits the whole
    /// state, so only tests do it.
    pub fn request_sizes(&self) {
        self.inner.size_probe.request();
        self.inner.watch_hubs.request_sizes();
    }

    /// The result of the last [`Node::request_sizes`], once the core and all watch hubs have reported.
    pub fn collection_sizes(&self) -> Option<CollectionSizes> {
        let mut sizes = self.inner.size_probe.sizes()?;
        // Not simulated: the core has reported its sizes, but a watch hub has not.
        sizes.extend(self.inner.watch_hubs.sizes()?);
        sizes.insert("pending_requests".into(), self.inner.pending_requests.in_flight());
        Some(sizes)
    }

    /// Waits until this member serves: it has published its name through the log, and has passed the initial
    /// corruption check, if that is enabled.
    pub async fn ready(&self) {
        self.inner.latest_state.wait_for(|update| update.raft_status.is_published).await;
        self.inner.initial_check_done.wait().await;
    }

    /// Waits until this member has been removed from the cluster, and its peers know that or had time to learn it. The
    /// caller should then stop the member.
    pub async fn wait_for_removal(&self) {
        self.inner.removed_from_cluster.wait().await;
        let delay = self.inner.config.election_timeout.times(2).max(REMOVAL_GRACE_PERIOD);
        let until = self.inner.rt.now() + delay;
        let grace_period = async {
            self.inner.rt.sleep_until(until).await;
            // Keep running while there is a leader: this member is then still in the cluster, whatever a single peer
            // claims.
            self.inner.latest_state.wait_for(|update| update.raft_status.leader.is_none()).await;
        };
        self.inner.removal_acknowledged.run_until_open(grace_period).await;
    }

    /// Closes all watch streams after the events published so far, so that their clients resume on another member. Lets
    /// a server drain its connections before it stops the member.
    pub fn close_watch_streams(&self) {
        self.inner.watch_hubs.stop();
    }

    /// Rejects new requests, completes pending requests, transfers leadership if this member is the leader, and returns
    /// when the last write is durable and `member/snap/db` has the state.
    ///
    /// A request that does not complete within the request timeout fails with an error that leaves its outcome unknown.
    pub async fn stop(&self) {
        let (rt, pending) = (&self.inner.rt, &self.inner.pending_requests);
        pending.close();
        seeded!(
            {
                let timeout = rt.sleep_until(rt.now() + self.config().request_timeout());
                // A removed member does not wait for its requests: its peers no longer respond to it.
                let drained = pending.drained();
                let waited =
                    self.inner.removed_from_cluster.run_until_open(drained.run_until_open(timeout)).await;
                if waited.flatten().is_some() {
                    self.warn_of_slow_stop("requests");
                }
            },
            self.config().bugs,
            StopRefusesProposed = ()
        );
        self.inner.archiver.iter().for_each(|archiver| archiver.close());
        self.transfer_leadership_at_stop().await;
        if let Some(archiver) = &self.inner.archiver {
            archiver.wait_for_exit(rt).await;
        }
        pending.stop(seeded!(
            &ClientError::Timeout,
            self.config().bugs,
            StopRefusesProposed = &ClientError::Stopped
        ));
        self.inner.stopping.open();
        self.inner.inbox.close();
        self.inner.stopped.wait().await;
        if crate::runtime::with_timeout(rt, self.config().request_timeout(), self.inner.backend_closed.wait())
            .await
            .is_none()
        {
            self.warn_of_slow_stop("the last commit to member/snap/db");
        }
    }

    pub(crate) fn warn_of_slow_stop(&self, unfinished: &str) {
        let line = Line::new("shutdown waited out the request timeout").with_text("unfinished", unfinished);
        self.inner.rt.log(Level::Warn, line);
    }

    async fn transfer_leadership_at_stop(&self) {
        let (rt, update, me) = (&self.inner.rt, self.latest(), self.inner.config.me.id);
        let has_other_voters = update.view.members.iter().any(|member| !member.is_learner && member.id != me);
        // Not simulated: a removed member that stops while it still leads other voters.
        if update.raft_status.leader != Some(me) {
            rt.announce(Line::new("skipped leadership transfer; local server is not leader"));
        } else if !has_other_voters {
            rt.announce(Line::new("skipped leadership transfer for single voting member cluster"));
        } else if !self.inner.removed_from_cluster.is_open() {
            // A removed member skips the transfer, because its peers would ignore it.
            let order = AdminRequest::TransferLeadership { to: None };
            match self
                .inner
                .pending_requests
                .request_during_shutdown(|ticket| Input::Admin { ticket, order })
                .await
            {
                Ok(_) => rt.announce(Line::new("leadership transfer finished")),
                Err(error) => {
                    rt.log(Level::Warn, Line::new("leadership transfer failed").with_text("error", error))
                }
            }
        }
    }

    /// Transfers leadership to `to`, or to the most up-to-date voter. Returns when another member leads. Fails if this
    /// member does not lead, or after a timeout.
    pub async fn transfer_leadership(&self, to: Option<MemberId>) -> Result<(), ClientError> {
        let order = AdminRequest::TransferLeadership { to };
        self.inner.pending_requests.request(|ticket| Input::Admin { ticket, order }).await.map(|_| ())
    }

    /// Proposes a request on behalf of the caller. Returns when this member has applied it.
    pub(crate) fn propose(
        &self,
        request: pb::InternalRaftRequest,
    ) -> impl Future<Output = Outcome> + Send + '_ {
        // Box the request outside the future, which would otherwise reserve space for several copies of it.
        let request = Box::new(request);
        async move {
            let (principal, _) = self.principal().await?;
            self.propose_as(principal, request).await
        }
    }

    fn propose_as(
        &self,
        principal: Principal,
        mut request: Box<pb::InternalRaftRequest>,
    ) -> impl Future<Output = Outcome> + Send + '_ {
        if !principal.is_anonymous() {
            let Principal { name, revision } = principal;
            request.header = Some(pb::RequestHeader { id: 0, username: name, auth_revision: revision });
        }
        self.propose_boxed(request)
    }

    /// Like [`Node::propose`], but attaches no user: for the member's own requests, and requests that need no
    /// authentication.
    pub(crate) fn propose_internal(
        &self,
        request: pb::InternalRaftRequest,
    ) -> impl Future<Output = Outcome> + Send + '_ {
        self.propose_boxed(Box::new(request))
    }

    async fn propose_boxed(&self, request: Box<pb::InternalRaftRequest>) -> Outcome {
        self.require_room()?;
        let (meters, rt, operation) = (&self.inner.meters, &self.inner.rt, counters::operation(&request));
        let started_at = rt.now();
        let pending = meters.track_pending_proposal();
        let (outcome, timing) =
            self.inner.pending_requests.request_timed(|ticket| Input::Propose { ticket, request }).await;
        pending.finish();
        let outcome = match outcome {
            // Boxed to keep the futures of writes small.
            Ok(Reply::Deferred(deferred)) => Box::pin(self.read_deferred(*deferred)).await,
            outcome => outcome,
        };
        rt.note_steps(&[
            (RequestStep::Receive, started_at),
            (RequestStep::Queue, timing.dequeued_at),
            (RequestStep::Replicate, timing.response_turn.started_at),
            (RequestStep::Apply, timing.response_turn.ended_at),
        ]);
        meters.record_proposal_outcome(operation, outcome.as_ref().map(|_| ()), rt.now() - started_at);
        outcome
    }

    /// Waits until [`Node::latest`] is linearizable: it reflects every request that completed before this call.
    pub(crate) async fn wait_for_read_index(&self) -> Result<(), ClientError> {
        self.require_room()?;
        let (outcome, timing) =
            self.inner.pending_requests.request_timed(|ticket| Input::ReadPoint { ticket }).await;
        self.inner.rt.note_steps(&[
            (RequestStep::Queue, timing.dequeued_at),
            (RequestStep::Confirm, timing.response_turn.started_at),
        ]);
        match outcome.inspect_err(|error| self.inner.meters.record_failed_read(error))? {
            Reply::ReadPoint => Ok(()),
            // Not simulated: another kind of reply; the core responds with `ReadPoint` or an error.
            other => unreachable!("a read point was answered with {other:?}"),
        }
    }

    /// Returns the caller's principal and this member's latest state. A linearizable read first waits for a ReadIndex
    /// round, unless this member has no peers.
    pub(crate) async fn state_for_read(
        &self,
        serializable: bool,
    ) -> Result<(Principal, Arc<StateUpdate>), ClientError> {
        let is_current = || {
            !self.inner.stopping.is_open()
                && self.inner.latest_state.inspect(|update| update.can_skip_read_index(self.config().me.id))
        };
        let may_be_stale = seeded!(
            serializable,
            self.config().bugs,
            LearnerReadsLocally = serializable || self.latest().raft_status.is_learner
        );
        let needs_quorum = !may_be_stale && !is_current();
        if needs_quorum {
            self.wait_for_read_index().await?;
        }
        let (principal, update) = self.principal().await?;
        if needs_quorum && self.is_diverged(&update) {
            return Err(ClientError::Corrupt);
        }
        Ok((principal, update))
    }

    /// Whether a CORRUPT alarm says that this member's data may differ from that of the members that serve reads. If
    /// it names no member, only the leader serves them.
    fn is_diverged(&self, update: &StateUpdate) -> bool {
        let me = self.config().me.id;
        let corrupt = update.view.alarms.iter().filter(|it| it.alarm() == pb::AlarmType::Corrupt);
        let mut named = corrupt.map(|alarm| alarm.member_id);
        match named.clone().max() {
            Some(0) => update.raft_status.leader != Some(me),
            _ => named.any(|id| id == me.0) && update.view.members.len() > 1,
        }
    }

    /// The header for a response that is served directly from `update`.
    pub(crate) fn header(&self, update: &StateUpdate) -> Option<pb::ResponseHeader> {
        Some(self.inner.config.header(update.view.keyspace.revision(), update.raft_status.term))
    }
}
