//! Assembles a member from the core and a runtime, and spawns its tasks.
use crate::{
    Fault, Runtime,
    budget::Budgets,
    front::renewal_dispatch,
    member::{
        committer::Committer,
        corruption,
        effect_executor::EffectExecutor,
        event_loop::{self, EventLoop},
        governor::Governor,
        monitor,
        observers::Observers,
        polled::PolledNode,
        versions,
    },
    node::{
        Node, NodeInner,
        archiver::{self, Archiver, FeedWriter},
        credentials::{AuthSettings, Caller, Credentials},
        pool::WorkerPool,
        renewals::Renewals,
    },
    observe::{meters::Meters, size_probe::SizeProbe},
    peer::{
        arrivals,
        incarnations::{self, Incarnations, KnownIncarnations},
        snapshot_transfer as transfer,
    },
    storage::{
        backend_writer::BackendWriter,
        recovery,
        wal_writer::{self, WalWriter},
    },
    sync::{
        latch::Latch,
        latest_state::LatestState,
        mailbox::Mailbox,
        pending_requests::{PendingRequests, TurnTimes},
        retired_updates::RetiredUpdates,
    },
    watch::hubs::{self, HubLoop, WatchHubs},
};
use detcd_core::{Config, Effect, Effects, Replica, Rng, seeded, watch::HubConfig};
use std::sync::Arc;

/// Starts a member from its data directory, or as part of a new cluster if the directory is empty.
///
/// Returns when the WAL has been replayed. Fails if the WAL is damaged or belongs to another member, or on a disk
/// error.
pub async fn start<R: Runtime>(rt: R, config: Config) -> Result<Node<R>, Fault> {
    start_with(rt, config, AuthSettings::default()).await
}

/// Like [`start`], with custom authentication settings.
pub async fn start_with<R: Runtime>(
    rt: R,
    config: Config,
    authentication: AuthSettings,
) -> Result<Node<R>, Fault> {
    let (node, turns, hubs) = assemble(&rt, config, authentication).await?;
    for hub in hubs {
        rt.spawn("watch-hub", hubs::run(hub));
    }
    rt.spawn_consensus(
        "peers",
        arrivals::listen(rt.clone(), node.inner.incarnations.clone(), node.inner.stopping.clone()),
    );
    seeded!(
        rt.spawn_turns(event_loop::run(turns)),
        node.config().bugs,
        CoreSharesServingThread = rt.spawn("turns", event_loop::run(turns))
    );
    Ok(node)
}

/// Like [`start`], for a host that polls the member instead of running its loops as tasks.
pub async fn start_polled<R: Runtime>(rt: R, config: Config) -> Result<(Node<R>, PolledNode<R>), Fault> {
    start_polled_with(rt, config, AuthSettings::default()).await
}

/// Like [`start_polled`], with custom authentication settings.
pub async fn start_polled_with<R: Runtime>(
    rt: R,
    config: Config,
    authentication: AuthSettings,
) -> Result<(Node<R>, PolledNode<R>), Fault> {
    let (node, turns, hubs) = assemble(&rt, config, authentication).await?;
    let polled = PolledNode::new(rt, node.inner.incarnations.clone(), turns, hubs);
    Ok((node, polled))
}

/// A member with its event loop and watch hubs, which are not spawned yet. Its disk writers are already running.
type AssembledMember<R> = (Node<R>, EventLoop<R>, Vec<HubLoop<R>>);

async fn assemble<R: Runtime>(
    rt: &R,
    config: Config,
    authentication: AuthSettings,
) -> Result<AssembledMember<R>, Fault> {
    let limits = config.limits;
    limits.check().map_err(Fault)?;
    let (config, meters, stopping) = (Arc::new(config), Arc::new(Meters::default()), Latch::default());
    let budgets = Arc::new(Budgets::new(&config));
    let (recovered, open_segment, backend) = match recovery::recover(rt, &config).await? {
        Some((recovered, open_segment, backend)) => (Some(recovered), Some(open_segment), backend),
        None => (None, None, None),
    };
    let replayed_wal = recovered.as_ref().map(|recovered| &recovered.wal);
    let known_incarnations = (
        KnownIncarnations::open(rt, config.me.id, replayed_wal).await?,
        incarnations::is_blank(replayed_wal),
    );
    let mut effects = Effects::default();
    let mut backend_writer = BackendWriter::new(rt, &config, &meters, backend);
    let mut committer = Committer::new(&config, &budgets, &meters);
    let commit_index = replayed_wal.map_or(0, |wal| wal.hard_state.commit.min(wal.last_index()));
    let now = rt.now();
    let mut replica = Replica::begin_boot(Config::clone(&config), recovered, rt.entropy(), now, &mut effects);
    committer.replay(now, &mut replica, &mut effects, &mut backend_writer, commit_index).await;
    let mut checker = rt.checker();
    checker.iter_mut().for_each(|checker| checker.booted(&mut replica));

    if let Some(reason) = effects.iter().find_map(|effect| match effect {
        Effect::Halt { why: reason } => Some(reason.clone()),
        _ => None,
    }) {
        return Err(Fault(reason));
    }
    let initial_state = replica.last_update();
    versions::check_compatibility(rt, config.me.id, &initial_state.view).await?;
    let (archive_feeder, archiver) = rt
        .archiving()
        .map(|archiving| {
            let archive_feeder = FeedWriter::new(rt, &mut replica, archiving.settings);
            let archiver = Arc::new(Archiver::new(archiving, archive_feeder.feed()));
            (archive_feeder, archiver)
        })
        .unzip();
    let hub_config = HubConfig {
        progress_interval: config.watch_progress_interval,
        election_timeout: config.election_timeout,
        catch_up_changes_max: config.watch_slice_changes,
        limits,
        bugs: config.bugs,
    };
    let replies_max = config.watch_replies_max;
    // The core emits no `Note::ClusterVersion` for a version loaded from a checkpoint, so record the metric here.
    if let Some(version) = &initial_state.view.cluster_version {
        meters.cluster_versions.record(version.to_string());
    }
    let rng = &mut Rng::from_seed(rt.entropy());
    let (watch_hubs, hubs) =
        WatchHubs::new(rt, &initial_state, hub_config, replies_max, &meters, &budgets.unread, rng);
    let inbox = Mailbox::bounded(limits.requests.inbox);
    let latest_state = LatestState::new(initial_state);
    let incarnations = Arc::new(Incarnations::new(
        rt.clone(),
        config.clone(),
        known_incarnations,
        latest_state.clone(),
        inbox.clone(),
    ));
    rt.spawn_pinned("incarnations", incarnations.clone().save_on_change(stopping.clone()));
    let inner = Arc::new(NodeInner {
        rt: rt.clone(),
        config,
        pending_requests: PendingRequests::new(inbox.clone(), R::wake_after_batch),
        latest_state,
        incarnations,
        backend_closed: Latch::default(),
        watch_hubs,
        meters: meters.clone(),
        credentials: Arc::new(Credentials::new(authentication)),
        inbox: inbox.clone(),
        stopping,
        stopped: Latch::default(),
        removed_from_cluster: Latch::default(),
        removal_acknowledged: Latch::default(),
        initial_check_done: Latch::default(),
        inbound_streams: transfer::InboundStreams::default(),
        size_probe: SizeProbe::default(),
        budgets: budgets.clone(),
        archiver,
        pool: WorkerPool::new(&limits, rt.cpus()),
        renewals: Renewals::default(),
        load: Default::default(),
        electing_until: Default::default(),
    });
    let node = Node { inner, caller: Caller::default() };
    let executor = EffectExecutor {
        node: node.inner.clone(),
        wal_writes: Mailbox::bounded(1),
        wal_reads: None,
        backend: committer.commands.clone(),
        outgoing_snapshots: Mailbox::bounded(1),
        snapshot_decisions: Mailbox::bounded(1),
        retired_states: RetiredUpdates::new(&limits),
        version_check_wakeup: Mailbox::bounded(1),
        last_term_as_leader: 0,
        archive_feeder,
        turn: TurnTimes::default(),
        wakers: Vec::new(),
    };
    let exited = node.inner.stopped.clone();
    let bugs = node.inner.config.bugs;
    start_snapshot_transfer(&node, &executor);
    let writing = backend_writer.run(
        committer.commands.clone(),
        committer.results.clone(),
        inbox.clone(),
        node.inner.stopping.clone(),
        node.inner.latest_state.clone(),
    );
    let closed = node.inner.backend_closed.clone();
    rt.spawn_pinned("backend-writer", async move {
        writing.await;
        closed.open();
    });
    if node.config().memory.is_some() {
        rt.spawn_pinned("memory-watch", monitor::monitor_memory(node.clone()));
    }
    if node.config().disk.is_some() {
        rt.spawn_pinned("disk-watch", monitor::monitor_disk(node.clone()));
    }
    let governor = Governor::new(rt, &node.inner.config, &budgets, &meters);
    let stopping = node.inner.stopping.clone();
    let (work, wal_inbox) = (executor.wal_writes.clone(), inbox.clone());
    let writer = WalWriter { rt: rt.clone(), work, inbox: wal_inbox, stopping, exited, meters, bugs };
    rt.spawn_wal_writer(wal_writer::run(writer, open_segment));
    rt.spawn("renewals", renewal_dispatch::run(node.clone()));
    rt.spawn("versions", versions::run(node.clone(), executor.version_check_wakeup.clone()));
    if corruption::is_enabled(node.config()) {
        rt.spawn("corruption", corruption::run(node.clone()));
    } else {
        node.inner.initial_check_done.open();
    }
    archiver::start(&node);
    let observers = Observers::new(&node, &replica, checker);
    let turns = EventLoop::new(replica, effects, committer, governor, executor, observers);
    Ok((node, turns, hubs))
}

fn start_snapshot_transfer<R: Runtime>(node: &Node<R>, executor: &EffectExecutor<R>) {
    let NodeInner { rt, inbox, stopping, meters, budgets, .. } = &*node.inner;
    let (rt, received_snapshots, config) =
        (rt.clone(), transfer::ReceivedSnapshots::default(), node.config());
    let sender = transfer::Sender {
        rt: rt.clone(),
        work: executor.outgoing_snapshots.clone(),
        inbox: inbox.clone(),
        stopping: stopping.clone(),
        meters: meters.clone(),
        limits: config.limits,
        budgets: budgets.clone(),
    };
    let receiver = transfer::Receiver {
        rt: rt.clone(),
        inbox: inbox.clone(),
        stopping: stopping.clone(),
        meters: meters.clone(),
        budgets: budgets.clone(),
        received_snapshots: received_snapshots.clone(),
        me: config.me.id,
        bytes_max: transfer::bytes_max(config.quota_backend_bytes),
        limits: config.limits,
        inbound_streams: node.inner.inbound_streams.clone(),
    };
    let installer = transfer::SnapshotInstaller {
        rt: rt.clone(),
        decisions: executor.snapshot_decisions.clone(),
        inbox: inbox.clone(),
        received_snapshots,
        latest_state: node.inner.latest_state.clone(),
        backend: executor.backend.clone(),
        meters: meters.clone(),
        budgets: budgets.clone(),
        memory: config.memory,
        stopping: stopping.clone(),
    };
    rt.spawn("snapshot-sender", sender.run());
    rt.spawn("snapshot-receiver", receiver.run());
    rt.spawn_pinned("snapshot-installer", installer.run());
}
