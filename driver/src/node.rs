//! Assembles a member from the core and a runtime. [`Node`] is the handle to it.
use crate::{
    Fault, Level, Runtime, Step,
    archiver::{self, Archiver, Feeder},
    backend_file,
    budget::{Budgets, governor::Governor, monitor},
    checkpoint_writer::{self, CheckpointWriter},
    corruption,
    credentials::{Authentication, Caller, Credentials},
    effect_executor::EffectExecutor,
    front::{renewal_dispatch, renewals::Renewals},
    incarnations::{self, Incarnations, Known},
    latch::Latch,
    latest_state::LatestState,
    log_writer::{self, LogWriter},
    mailbox::Mailbox,
    meters::Meters,
    peers,
    pending_requests::{PendingRequests, Turn},
    polled::PolledNode,
    pool::Pool,
    recorder::Recorder,
    recovery,
    retired::Retired,
    size_probe::SizeProbe,
    snapshot_transfer as transfer,
    spill_writer::SpillWriter,
    turn::{self, Turns},
    versions,
    watch_hubs::{self, HubTurns, WatchHubs},
};
use detcd_core::{
    ClientError, Config, Effect, Effects, Input, Line, MemberId, Moment, Order, Outcome, Replica, Reply, Rng,
    SeededBug, Span, StateUpdate, View, auth::Principal, checkpoint::LogPosition, saved::Sizes, state::tally,
    watch::HubConfig,
};
use detcd_proto::etcdserverpb as pb;
use std::sync::Arc;

/// A removed member keeps running for this long, or for two election timeouts, unless the others know of the removal
/// before: they may need its vote once more.
const EXPELLED_DELAY: Span = Span::secs(1);

/// A cheap handle to a running member, on behalf of one caller. The methods in `front/` are the calls of etcd's API.
pub struct Node<R: Runtime>(pub(crate) Arc<Inner<R>>, pub(crate) Caller);

pub(crate) struct Inner<R: Runtime> {
    pub rt: R,
    pub config: Arc<Config>,
    pub pending: PendingRequests,
    pub latest_state: LatestState,
    pub watch_hubs: WatchHubs,
    pub meters: Arc<Meters>,
    pub credentials: Arc<Credentials>,
    pub incarnations: Arc<Incarnations<R>>,
    inbox: Mailbox<Input>,
    final_state: Mailbox<(View, LogPosition)>,
    pub stopping: Latch,
    stopped: Latch,
    expelled: Latch,
    released: Latch,
    /// Opens when the initial corruption check has passed or has taken too long.
    pub trusted: Latch,
    pub inbound_streams: transfer::InboundStreams,
    size_probe: SizeProbe,
    pub budgets: Arc<Budgets>,
    pub archiver: Option<Arc<Archiver>>,
    pub pool: Pool,
    pub renewals: Renewals,
}

/// The lengths of a member's queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loads {
    pub inbox: usize,
    /// The highest number of requests that ever waited for the core at once.
    pub pending: usize,
    /// Messages in the longest inbox of a watch hub.
    pub hub_inbox: usize,
}

impl<R: Runtime> Clone for Node<R> {
    fn clone(&self) -> Self {
        Node(self.0.clone(), self.1.clone())
    }
}

/// Starts a member from its data directory, or as part of a new cluster if that is empty.
///
/// Returns when the log has been read. Fails if the log is damaged, belongs to another member, or the disk does not
/// work.
pub async fn start<R: Runtime>(rt: R, config: Config) -> Result<Node<R>, Fault> {
    start_with(rt, config, Authentication::default()).await
}

/// Like [`start`], with another authentication.
pub async fn start_with<R: Runtime>(
    rt: R,
    config: Config,
    authentication: Authentication,
) -> Result<Node<R>, Fault> {
    let (node, turns, hubs) = assemble(&rt, config, authentication).await?;
    for hub in hubs {
        rt.spawn("watch-hub", watch_hubs::run(hub));
    }
    rt.spawn_consensus(
        "peers",
        peers::listen(rt.clone(), node.0.incarnations.clone(), node.0.stopping.clone()),
    );
    if node.config().bugs.has(SeededBug::CoreSharesServingThread) {
        rt.spawn("turns", turn::run(turns));
    } else {
        rt.spawn_turns(turn::run(turns));
    }
    Ok(node)
}

/// Like [`start`], for a host that polls the member instead of running its loops as tasks.
pub async fn start_polled<R: Runtime>(rt: R, config: Config) -> Result<(Node<R>, PolledNode<R>), Fault> {
    start_polled_with(rt, config, Authentication::default()).await
}

/// Like [`start_polled`], with another authentication.
pub async fn start_polled_with<R: Runtime>(
    rt: R,
    config: Config,
    authentication: Authentication,
) -> Result<(Node<R>, PolledNode<R>), Fault> {
    let (node, turns, hubs) = assemble(&rt, config, authentication).await?;
    let polled = PolledNode::new(rt, node.0.incarnations.clone(), turns, hubs);
    Ok((node, polled))
}

/// The member and its loops, which do not run yet. The tasks that write to its disk do.
type Assembled<R> = (Node<R>, Turns<R>, Vec<HubTurns<R>>);

async fn assemble<R: Runtime>(
    rt: &R,
    config: Config,
    authentication: Authentication,
) -> Result<Assembled<R>, Fault> {
    let limits = config.limits;
    limits.check().map_err(Fault)?;
    let (config, meters, stopping) = (Arc::new(config), Arc::new(Meters::default()), Latch::default());
    let budgets = Arc::new(Budgets::new(&config));
    let found = recovery::recover(rt, &config).await?;
    let (recovered, open) = match found {
        Some((recovered, open)) => {
            let metadata = &recovered.log.metadata;
            let id = (metadata.node_id, metadata.cluster_id);
            if id != (config.me.id.0, config.cluster_id.0) {
                return Err(Fault(format!(
                    "the log belongs to member {:x} of cluster {:x}, not to {} of {}",
                    id.0, id.1, config.me.id, config.cluster_id
                )));
            }
            (Some(recovered), Some(open))
        }
        None => (None, None),
    };
    let log = recovered.as_ref().map(|recovered| &recovered.log);
    let known = (Known::open(rt, config.me.id, log).await?, incarnations::is_blank(log));
    let mut effects = Effects::default();
    let spills = SpillWriter {
        rt: rt.clone(),
        config: config.clone(),
        meters: meters.clone(),
        stopping: stopping.clone(),
    };
    let now = rt.now();
    let mut replica = Replica::begin_boot(Config::clone(&config), recovered, rt.entropy(), now, &mut effects);
    while let Some(keyspace) = replica.replay(now, &mut effects) {
        replica.replayed_spill(now, spills.spill(keyspace).await);
    }
    if rt.traces_raft() {
        replica.trace_raft();
    }

    if let Some(why) = effects.iter().find_map(|effect| match effect {
        Effect::Halt { why } => Some(why.clone()),
        _ => None,
    }) {
        return Err(Fault(why));
    }
    let first = replica.update();
    versions::check(rt, config.me.id, &first.view).await?;
    let (feeder, archiver) = rt
        .archiving()
        .map(|archiving| {
            let feeder = Feeder::new(rt, &mut replica, archiving.settings);
            let archiver = Arc::new(Archiver::new(archiving, feeder.feed()));
            (feeder, archiver)
        })
        .unzip();
    let hub_config = HubConfig {
        progress_interval: config.watch_progress_interval,
        election_timeout: config.election_timeout,
        slice_changes_max: config.watch_slice_changes,
        limits,
        bugs: config.bugs,
    };
    let replies_max = config.watch_replies_max;
    // No note reports a version that comes from a checkpoint.
    if let Some(version) = &first.view.cluster_version {
        meters.cluster_versions.note(version.to_string());
    }
    let rng = &mut Rng::from_seed(rt.entropy());
    let (watch_hubs, hubs) =
        WatchHubs::new(rt, &first, hub_config, replies_max, &meters, &budgets.unread, rng);
    let inbox = Mailbox::bounded(limits.inbox);
    let latest_state = LatestState::new(first);
    let incarnations =
        Arc::new(Incarnations::new(rt.clone(), config.clone(), known, latest_state.clone(), inbox.clone()));
    rt.spawn_pinned("incarnations", incarnations.clone().keep_saved(stopping.clone()));
    let inner = Arc::new(Inner {
        rt: rt.clone(),
        config,
        pending: PendingRequests::new(inbox.clone(), R::wake_after_batch),
        latest_state,
        incarnations,
        final_state: Mailbox::bounded(1),
        watch_hubs,
        meters: meters.clone(),
        credentials: Arc::new(Credentials::new(authentication)),
        inbox: inbox.clone(),
        stopping,
        stopped: Latch::default(),
        expelled: Latch::default(),
        released: Latch::default(),
        trusted: Latch::default(),
        inbound_streams: transfer::InboundStreams::default(),
        size_probe: SizeProbe::default(),
        budgets: budgets.clone(),
        archiver,
        pool: Pool::new(&limits),
        renewals: Renewals::default(),
    });
    let node = Node(inner, Caller::default());
    let executor = EffectExecutor {
        rt: rt.clone(),
        me: node.0.config.me.id,
        log: Mailbox::bounded(1),
        checkpoints: Mailbox::bounded(1),
        spills: Mailbox::bounded(1),
        outgoing: Mailbox::bounded(1),
        decisions: Mailbox::bounded(1),
        final_state: node.0.final_state.clone(),
        incarnations: node.0.incarnations.clone(),
        latest_state: node.0.latest_state.clone(),
        watch_hubs: node.0.watch_hubs.clone(),
        pending: node.0.pending.clone(),
        meters: meters.clone(),
        heartbeat_interval: node.0.config.heartbeat_interval,
        slow_apply: node.0.config.slow_apply,
        retired: Retired::new(&limits),
        credentials: node.0.credentials.clone(),
        expelled: node.0.expelled.clone(),
        released: node.0.released.clone(),
        versions: Mailbox::bounded(1),
        led: 0,
        feeder,
        turn: Turn::default(),
        wakers: Vec::new(),
    };
    let ended = node.0.stopped.clone();
    let bugs = node.0.config.bugs;
    let checkpoints = CheckpointWriter {
        rt: rt.clone(),
        work: executor.checkpoints.clone(),
        inbox: inbox.clone(),
        stopping: node.0.stopping.clone(),
        meters: meters.clone(),
        config: node.0.config.clone(),
        budgets: budgets.clone(),
    };
    start_snapshot_transfer(&node, &executor, &checkpoints);
    rt.spawn_background("checkpoint-writer", checkpoint_writer::run(checkpoints));
    rt.spawn_pinned("spill-writer", spills.run(executor.spills.clone(), inbox.clone()));
    if node.config().memory.is_some() {
        rt.spawn_pinned("memory-watch", monitor::watch_memory(node.clone(), inbox.clone()));
    }
    if node.config().disk.is_some() {
        rt.spawn_pinned("disk-watch", monitor::watch_disk(node.clone()));
    }
    let governor = Governor::new(rt, &node.0.config, &budgets, &meters);
    let stopping = node.0.stopping.clone();
    let (work, inbox_of_log) = (executor.log.clone(), inbox.clone());
    let writer = LogWriter { rt: rt.clone(), work, inbox: inbox_of_log, stopping, ended, meters, bugs };
    rt.spawn_wal_writer(log_writer::run(writer, open));
    rt.spawn("renewals", renewal_dispatch::run(node.clone()));
    rt.spawn("versions", versions::run(node.clone(), executor.versions.clone()));
    if corruption::is_wanted(node.config()) {
        rt.spawn("corruption", corruption::run(node.clone()));
    } else {
        node.0.trusted.open();
    }
    archiver::start(&node);
    let recorder = rt.recording().map(|recording| Box::new(Recorder::new(recording, rt.wall_nanos())));
    node.0.meters.recording.set(u64::from(recorder.is_some()));
    let size_probe = node.0.size_probe.clone();
    let turns = Turns::new(replica, effects, inbox, governor, executor, recorder, size_probe);
    Ok((node, turns, hubs))
}

fn start_snapshot_transfer<R: Runtime>(
    node: &Node<R>,
    executor: &EffectExecutor<R>,
    writer: &CheckpointWriter<R>,
) {
    let CheckpointWriter { rt, inbox, stopping, meters, .. } = writer;
    let (rt, received_snapshots, config) =
        (rt.clone(), transfer::ReceivedSnapshots::default(), node.config());
    let sender = transfer::Sender {
        rt: rt.clone(),
        work: executor.outgoing.clone(),
        inbox: inbox.clone(),
        stopping: stopping.clone(),
        meters: meters.clone(),
        limits: config.limits,
        budgets: node.0.budgets.clone(),
    };
    let receiver = transfer::Receiver {
        rt: rt.clone(),
        inbox: inbox.clone(),
        stopping: stopping.clone(),
        meters: meters.clone(),
        received_snapshots: received_snapshots.clone(),
        me: config.me.id,
        bytes_max: transfer::bytes_max(config.quota_backend_bytes),
        synced_bytes: config.limits.snapshot_synced_bytes as u64,
        inbound_streams: node.0.inbound_streams.clone(),
    };
    let installer = transfer::Installer {
        rt: rt.clone(),
        work: executor.decisions.clone(),
        inbox: inbox.clone(),
        received_snapshots,
        latest_state: node.0.latest_state.clone(),
        writer: writer.with_work(Mailbox::bounded(1)),
    };
    rt.spawn("snapshot-sender", sender.run());
    rt.spawn("snapshot-receiver", receiver.run());
    rt.spawn_pinned("snapshot-installer", installer.run());
}

impl<R: Runtime> Node<R> {
    pub fn config(&self) -> &Config {
        &self.0.config
    }

    /// The latest committed state that this member has applied, and its Raft status.
    pub fn latest(&self) -> Arc<StateUpdate> {
        self.0.latest_state.latest()
    }

    pub fn meters(&self) -> &Meters {
        &self.0.meters
    }

    /// How long the write to the log that is under way has taken so far; zero if there is none. A write that waits
    /// for space begins again every second.
    pub fn log_write_time(&self) -> Span {
        match self.0.meters.wal_begun_ns.get() {
            0 => Span::ZERO,
            begun => self.0.rt.now() - Moment(begun),
        }
    }

    /// Whether the log waits for space on its disk.
    pub fn is_disk_full(&self) -> bool {
        self.0.meters.wal_full.get() > 0
    }

    /// The lengths of this member's queues.
    pub fn loads(&self) -> Loads {
        Loads {
            inbox: self.0.inbox.len(),
            pending: self.0.pending.slots(),
            hub_inbox: self.0.watch_hubs.longest_inbox(),
        }
    }

    /// Asks the core and the watch hubs to measure their collections after their next turn. That visits the whole
    /// state, so only tests do it.
    pub fn ask_for_sizes(&self) {
        self.0.size_probe.ask();
        self.0.watch_hubs.ask_for_sizes();
    }

    /// The answer to the last [`Node::ask_for_sizes`], once it is complete.
    pub fn sizes(&self) -> Option<Sizes> {
        let mut sizes = self.0.size_probe.sizes()?;
        sizes.extend(self.0.watch_hubs.sizes()?);
        sizes.insert("pending_requests".into(), self.0.pending.waiting());
        Some(sizes)
    }

    /// Waits until this member serves: it has published its name through the log, and has passed the initial
    /// corruption check, if that is enabled.
    pub async fn ready(&self) {
        self.0.latest_state.wait_for(|update| update.raft_status.is_published).await;
        self.0.trusted.wait().await;
    }

    /// Waits until this member has been removed from the cluster and the others know it or had time to learn of it. Stop it
    /// then.
    pub async fn expelled(&self) {
        self.0.expelled.wait().await;
        let delay = self.0.config.election_timeout.times(2).max(EXPELLED_DELAY);
        let until = self.0.rt.now() + delay;
        let others_had_time = async {
            self.0.rt.sleep_until(until).await;
            // A member that hears a leader is part of the cluster, whatever a single peer says.
            self.0.latest_state.wait_for(|update| update.raft_status.leader.is_none()).await;
        };
        self.0.released.or_open(others_had_time).await;
    }

    /// Ends all watch streams behind the events published so far. Their clients continue at another member. For a server that
    /// lets its connections end before it stops the member.
    pub fn end_watches(&self) {
        self.0.watch_hubs.stop();
    }

    /// Refuses new requests, answers those that wait, transfers leadership if this member leads, and returns when the last
    /// write is durable and `member/snap/db` has the state.
    ///
    /// A request that gets no answer within the request timeout ends with an error that leaves its outcome open.
    pub async fn stop(&self) {
        let (rt, pending) = (&self.0.rt, &self.0.pending);
        pending.close();
        let refuses_proposed = self.config().bugs.has(SeededBug::StopRefusesProposed);
        if !refuses_proposed {
            let timeout = rt.sleep_until(rt.now() + self.config().request_timeout());
            // The other members answer a removed one no more.
            self.0.expelled.or_open(pending.drained().or_open(timeout)).await;
        }
        self.0.archiver.iter().for_each(|archiver| archiver.close());
        self.transfer_leadership_at_stop().await;
        if let Some(archiver) = &self.0.archiver {
            archiver.wait_for_end(rt).await;
        }
        pending.stop(if refuses_proposed { &ClientError::Stopped } else { &ClientError::Timeout });
        self.0.stopping.open();
        self.0.inbox.close();
        self.0.stopped.wait().await;
        let mut states = Vec::new();
        self.0.final_state.recv_batch(&mut states, 1).await;
        if let Some((view, position)) = states.pop() {
            backend_file::write_at_stop(rt, &self.0.config, view, position).await;
        }
    }

    async fn transfer_leadership_at_stop(&self) {
        let (rt, update, me) = (&self.0.rt, self.latest(), self.0.config.me.id);
        let others = update.view.members.iter().any(|member| !member.is_learner && member.id != me);
        if update.raft_status.leader != Some(me) {
            rt.announce(Line::new("skipped leadership transfer; local server is not leader"));
        } else if !others {
            rt.announce(Line::new("skipped leadership transfer for single voting member cluster"));
        } else if !self.0.expelled.is_open() {
            // The other members would ignore a removed member.
            let order = Order::TransferLeadership { to: None };
            match self.0.pending.ask_closed(|ticket| Input::Admin { ticket, order }).await {
                Ok(_) => rt.announce(Line::new("leadership transfer finished")),
                Err(error) => {
                    rt.log(Level::Warn, Line::new("leadership transfer failed").text("error", error))
                }
            }
        }
    }

    /// Transfers leadership to `to`, or to the most up-to-date voter. Returns when another member leads. Fails if this
    /// member does not lead, or after a timeout.
    pub async fn transfer_leadership(&self, to: Option<MemberId>) -> Result<(), ClientError> {
        let order = Order::TransferLeadership { to };
        self.0.pending.ask(|ticket| Input::Admin { ticket, order }).await.map(|_| ())
    }

    /// Proposes a request on behalf of the caller. Returns when this member has applied it.
    pub(crate) fn propose(
        &self,
        request: pb::InternalRaftRequest,
    ) -> impl Future<Output = Outcome> + Send + '_ {
        // Boxed before the future begins, which would else have room for several copies.
        let mut request = Box::new(request);
        async move {
            let (who, _) = self.principal().await?;
            if !who.is_anonymous() {
                let Principal { name, revision } = who;
                request.header = Some(pb::RequestHeader { id: 0, username: name, auth_revision: revision });
            }
            self.propose_boxed(request).await
        }
    }

    /// Like [`Node::propose`], for requests of the member itself and for those that need no user.
    pub(crate) fn propose_internal(
        &self,
        request: pb::InternalRaftRequest,
    ) -> impl Future<Output = Outcome> + Send + '_ {
        self.propose_boxed(Box::new(request))
    }

    async fn propose_boxed(&self, request: Box<pb::InternalRaftRequest>) -> Outcome {
        let (meters, rt, operation) = (&self.0.meters, &self.0.rt, tally::operation(&request));
        let begun = rt.now();
        let pending = meters.proposal();
        let (outcome, timing) = self.0.pending.ask_timed(|ticket| Input::Propose { ticket, request }).await;
        drop(pending);
        let outcome = match outcome {
            // The box keeps the futures of writes small.
            Ok(Reply::Deferred(deferred)) => Box::pin(self.read_deferred(*deferred)).await,
            outcome => outcome,
        };
        rt.note_steps(&[
            (Step::Receive, begun),
            (Step::Queue, timing.taken),
            (Step::Replicate, timing.answered.begun),
            (Step::Apply, timing.answered.ended),
        ]);
        meters.answered(operation, outcome.as_ref().map(|_| ()), rt.now() - begun);
        outcome
    }

    /// Waits until [`Node::latest`] is linearizable: at least as new as every request that was answered before this
    /// call.
    pub(crate) async fn read_point(&self) -> Result<(), ClientError> {
        let (outcome, timing) = self.0.pending.ask_timed(|ticket| Input::ReadPoint { ticket }).await;
        self.0.rt.note_steps(&[(Step::Queue, timing.taken), (Step::Confirm, timing.answered.begun)]);
        match outcome.inspect_err(|error| self.0.meters.read_failed(error))? {
            Reply::ReadPoint => Ok(()),
            other => unreachable!("a read point was answered with {other:?}"),
        }
    }

    /// The header of a response that is made from `update` without the core.
    pub(crate) fn header(&self, update: &StateUpdate) -> Option<pb::ResponseHeader> {
        Some(self.0.config.header(update.view.keyspace.revision(), update.raft_status.term))
    }
}
