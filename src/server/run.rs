//! Starts and stops a member.
use super::{
    client_limits::LimitsFile,
    host::{self, FILES, Machine, Ports, ended},
    listen::{Listeners, asynchronous, sockets},
    notices, pods,
};
use crate::{
    config::{self, Settings},
    discovery::{self, DiscoveredCluster},
    go::format_duration,
    process::notify::Notifier,
};
use detcd_core::{Config, Retention, quota, version};
use detcd_driver::{
    Node, shut_down,
    startup::{self, PreparedDataDir, ResolvedIdentity},
};
use detcd_runtime_tokio::{
    BoxedFuture, Tokio,
    api::{
        grpc::Services,
        http::{self, ClientListener, Handler, ListenerKind, TrafficKind},
        metrics::Metrics,
        v2,
    },
    disk::DataDir,
    observe::Observers,
    peer::{self, Dialer, Net},
    process::{
        recorder::Recorder,
        reload::{Reload, Reloader},
        stop,
        threads::Reactors,
    },
    serve_peers,
    transport::socket::PortKind,
};
use std::{
    future::poll_fn,
    net::SocketAddr,
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
    task::Poll,
    thread,
    time::Duration,
};
use tokio::{sync::OnceCell, task::JoinHandle, time::timeout};

/// Time for the peers' connections to close when the member has stopped.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The wait for the data directory after which systemd is told.
const LOCK_NOTICE: Duration = Duration::from_millis(500);

pub struct Member {
    pub node: Node<Tokio>,
    /// TCP addresses of the client port.
    pub client_addresses: Vec<SocketAddr>,
    net: Net,
    ports: Ports,
    reactors: Arc<Reactors>,
    observers: Option<Arc<Observers>>,
    recorder: Option<Recorder>,
    peers: Vec<JoinHandle<()>>,
    reloader: Reloader,
    data_dir: PathBuf,
}

/// Starts a member. It serves peers at once, and clients when it has published its attributes to the cluster. The error is for
/// the operator. `notifier` tells systemd the phases of the start.
pub async fn start(
    settings: &Settings,
    listeners: &Listeners,
    reactors: Arc<Reactors>,
    notifier: &Notifier,
    pod: pods::Start,
) -> Result<Member, String> {
    let folder = &settings.data_dir;
    let certificates = &listeners.certificates;
    let (client_tls, peer_tls) = (certificates.client.as_ref(), certificates.peer.as_ref());
    let mut machine = Machine(dialer(settings, listeners));
    let archive_store = settings.archive.as_ref().map(|archive| archive.store(false)).transpose()?;
    let archive_restore = host::archive_restore(settings)?;
    let flags = host::flags(settings, archive_restore.as_ref());
    let (mut working, mut observers) = (None, None);
    let [mut peer_sockets, mut client_sockets, mut client_http_sockets, mut metrics_sockets] =
        Default::default();
    let lock = async {
        let mut disk = open(folder, notifier).await?;
        working = Some(notifier.working("Reading the data directory", reactors.first()).await);
        if settings.unsafe_no_fsync {
            tracing::warn!("--unsafe-no-fsync disables fsync: a failure of the machine will cause data loss");
            disk = disk.without_fsync();
        }
        observers = settings.observation.observers(reactors.first())?;
        // Needs the directory's lock: binding replaces the sockets of a running member.
        peer_sockets = sockets(&settings.listen_peer_urls, peer_tls, PortKind::Peer, reactors.consensus())?;
        client_sockets =
            sockets(&settings.listen_client_urls, client_tls, PortKind::Client, reactors.first())?;
        client_http_sockets =
            sockets(&settings.listen_client_http_urls, client_tls, PortKind::Client, reactors.first())?;
        metrics_sockets =
            sockets(&settings.listen_metrics_urls, client_tls, PortKind::Metrics, reactors.first())?;
        // The import needs the lock of this file, which the member takes over afterwards.
        disk.release_backend();
        Ok(disk)
    };
    let budget = settings.memory_limit.map(detcd_core::MemoryBudget::from_limit);
    if let Some(budget) = budget {
        detcd_runtime_tokio::process::memory::apply_limit(budget.limit);
    }
    let files = startup::Files { memory_budget: &move || budget, ..FILES };
    let PreparedDataDir { disk, owner, backend } = startup::prepare(files, &machine, flags, lock).await?;
    let (stop, stopping) = stop::stop();
    let (opener, opening) = peer::startup_gate();
    let opening = opening.with_pods(pod.handler);
    let peer_threads =
        peer::Threads { consensus: reactors.consensus().clone(), serving: reactors.first().clone() };
    let mut peers = Vec::new();
    for (listener, security) in
        asynchronous(&listeners.peer, PortKind::Peer, reactors.consensus())?.into_iter().chain(peer_sockets)
    {
        let address = listener.to_string();
        peers.push((
            address,
            serve_peers(listener, security, opening.clone(), peer_threads.clone(), stopping.clone()),
        ));
    }
    let found = find_cluster(settings, owner.is_some(), notifier).await?;
    let settings = found.as_ref().map_or(settings, |found| &found.settings);
    machine.0.server_name = found.as_ref().and_then(|found| found.server_name.clone());
    // The other founders that discovery names are starting too, and do not answer yet.
    let asks = owner.or(pod.identity).is_none() && !found.as_ref().is_some_and(|found| found.is_founder);
    let joining = asks.then(|| host::joining(settings)).transpose()?;
    if asks && !settings.initial_cluster_is_new {
        notifier.status("Joining the cluster").await;
    }
    // Members that start together ask each other.
    let ResolvedIdentity { identity, forcing } = tokio::select! {
        biased;
        admitted = startup::resolve_identity(FILES, &machine, flags, owner, joining.as_ref()) => admitted?,
        () = serve_all(&mut peers) => return Err("the peer port was closed".to_string()),
    };
    let mut config = settings.core_config(identity.or(pod.identity))?;
    config.force_new_cluster = forcing.is_due;
    let (authentication, signer) = settings.authentication()?;
    log_settings(settings, &config, owner.is_some());
    let identity = peer::Identity {
        member: config.me.id,
        cluster: config.cluster_id,
        peer_urls: settings.advertise_peer_urls.clone(),
    };
    tracing::info!(
        "local-member-id" = %identity.member,
        "cluster-id" = %identity.cluster,
        "{}",
        if owner.is_some() { "restarting local member" } else { "starting local member" }
    );
    if forcing.is_due {
        tracing::warn!("forced a new one-member cluster from the existing data");
    }
    let net = Net::new(identity, machine.0.clone(), peer_threads);
    let recorder = config::recording::start(settings.observation.recording.as_ref())?;
    let archiving = host::archive_target(settings, archive_store)?;
    let runtime = Tokio::for_server(disk, net.clone(), reactors.clone(), recorder.clone(), archiving);
    notices::log_memory_limit(settings);
    drop(backend);
    let node = detcd_runtime_tokio::start(runtime, config, authentication)
        .await
        .map_err(|fault| flags.format_fault(&fault))?;
    drop(working);
    notices::log_limits(settings);
    notices::log_skipped_defragmentation(&node, settings);

    detcd_platform::disable_huge_pages();
    let marking = Arc::new((forcing, machine, OnceCell::new()));

    let mut reloads = certificates.reloads();
    reloads
        .extend(settings.archive.as_ref().and_then(|archive| Some(archive.keys.clone()? as Arc<dyn Reload>)));
    reloads.extend(signer.map(|signer| signer as Arc<dyn Reload>));
    let limited_node = node.clone();
    let limits_file = LimitsFile::open(settings, move |limits| limited_node.set_client_limits(limits));
    reloads.extend(limits_file.map(|file| Arc::new(file) as Arc<dyn Reload>));
    opener.open(net.clone(), node.clone());
    let serve = |(address, serving)| {
        tracing::info!(address, "serving peer traffic");
        reactors.consensus().spawn(serving)
    };
    let peers = peers.into_iter().map(serve).collect();
    tracing::info!(
        "local-member-id" = %node.config().me.id,
        "initial-advertise-peer-urls" = ?settings.advertise_peer_urls,
        "listen-peer-urls" = ?settings.listen_peer_urls,
        "advertise-client-urls" = ?settings.advertise_client_urls,
        "listen-client-urls" = ?settings.listen_client_urls,
        "listen-metrics-urls" = ?settings.listen_metrics_urls,
        "now serving peer/client/metrics"
    );
    let mut services = Services::new(node.clone(), stopping.clone(), settings.extensive_metrics)
        .with_slow_threshold(settings.slow_request);
    if let Some(observers) = &observers {
        services = services.with_observers(observers.clone());
    }
    let metrics = Metrics::new(&services, net.clone(), reloads.clone(), settings.gates.states())
        .map_err(|error| error.to_string())?;
    let metrics = Arc::new(metrics);
    let v2 = settings.enable_v2.then(|| v2::Api::start(node.clone(), net.clone(), reactors.first()));
    let handler = |kind| {
        let handler = Handler::new(services.clone(), settings.access.clone(), metrics.clone(), kind);
        handler.with_options(v2.clone(), pod.readiness.clone())
    };
    let client_listeners = asynchronous(&listeners.client, PortKind::Client, reactors.first())?
        .into_iter()
        .chain(client_sockets);
    let http_listeners = asynchronous(&listeners.client_http, PortKind::Client, reactors.first())?
        .into_iter()
        .chain(client_http_sockets);
    let is_split = !settings.listen_client_http_urls.is_empty();
    let for_clients = if is_split { TrafficKind::Grpc } else { TrafficKind::All };
    let all = client_listeners.map(|listener| (listener, for_clients));
    let all = all.chain(http_listeners.map(|listener| (listener, TrafficKind::Http)));
    let (mut clients, mut client_addresses) = (Vec::new(), Vec::new());
    for ((listener, security), traffic) in all {
        let address = listener.to_string();
        client_addresses.extend(listener.address());
        let is_first = clients.is_empty();
        let kind = ClientListener {
            traffic,
            gateway: settings.enable_grpc_gateway,
            client_cert_auth: settings.tls.client.client_cert_auth,
        };
        let (node, handler) = (node.clone(), handler(ListenerKind::ClientListener(kind)));
        let (connection_reactors, mut stopping) = (reactors.clone(), stopping.clone());
        let (limits, marking) = (settings.transport, marking.clone());
        clients.push(reactors.first().spawn(async move {
            let (forcing, machine, marked) = &*marking;
            tokio::select! {
                _ = async { node.ready().await; marked.get_or_init(|| forcing.persist_marker(FILES, machine)).await } => {}
                () = stopping.wait_for_drain() => return,
            }
            if is_first {
                let Config { me, cluster_id, .. } = node.config();
                tracing::info!(
                    "local-member-id" = %me.id,
                    "local-member-attributes" =
                        format!("{{Name:{} ClientURLs:[{}]}}", me.name, me.client_urls.join(" ")),
                    "cluster-id" = %cluster_id,
                    "published local member to cluster through raft"
                );
            }
            tracing::info!("ready to serve client requests");
            let traffic = traffic.name();
            match security.tls() {
                Some(_) => tracing::info!(traffic, address, "serving client traffic securely"),
                None => tracing::info!(
                    traffic,
                    address,
                    "serving client traffic insecurely; this is strongly discouraged!"
                ),
            }
            http::serve(listener, security, handler, connection_reactors, stopping, limits).await;
        }));
    }
    for (listener, security) in asynchronous(&listeners.metrics, PortKind::Metrics, reactors.first())?
        .into_iter()
        .chain(metrics_sockets)
    {
        tracing::info!(address = %listener, "serving metrics");
        let (handler, connection_reactors) = (handler(ListenerKind::Metrics), reactors.clone());
        let limits = settings.transport;
        let pages = http::serve(listener, security, handler, connection_reactors, stopping.clone(), limits);
        clients.push(reactors.first().spawn(pages));
    }
    let reloader = Reloader::start(reloads).map_err(|error| error.to_string())?;
    let data_dir = folder.clone();
    Ok(Member {
        node,
        client_addresses,
        net,
        ports: Ports { stop, clients },
        reactors,
        observers,
        recorder,
        peers,
        reloader,
        data_dir,
    })
}

pub(super) fn dialer(settings: &Settings, listeners: &Listeners) -> Dialer {
    // etcd has the same timeout for requests to peers.
    let wait_max = Duration::from_secs(1) + Duration::from_millis(settings.election_ms);
    Dialer {
        tls: listeners.certificates.peer.clone(),
        read_timeout: settings.raft_read_timeout,
        write_timeout: settings.raft_write_timeout,
        source: host::source_address(settings),
        ..Dialer::from(wait_max)
    }
}

/// Serves the peer sockets on this task until one is closed.
async fn serve_all(peers: &mut [(String, BoxedFuture<()>)]) {
    poll_fn(|context| {
        let is_closed = peers.iter_mut().any(|(_, serving)| serving.as_mut().poll(context).is_ready());
        if is_closed { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Finds the members of a new cluster, if DNS or the discovery service has them.
async fn find_cluster(
    settings: &Settings,
    has_data: bool,
    notifier: &Notifier,
) -> Result<Option<DiscoveredCluster>, String> {
    if !settings.discovery.is_given() {
        return Ok(None);
    }
    if has_data {
        if !settings.discovery.endpoints.is_empty() {
            tracing::warn!(
                "discovery token is ignored since cluster already initialized; valid logs are found"
            );
        }
        return Ok(None);
    }
    notifier.status("Looking for the other members of the new cluster").await;
    discovery::find_cluster(settings).await
}

/// Locks the data directory. Waits while another process holds it.
async fn open(folder: &Path, notifier: &Notifier) -> Result<DataDir, String> {
    let mut opened = pin!(DataDir::open_when_free(folder));
    let soon = timeout(LOCK_NOTICE, &mut opened).await;
    let disk = match soon {
        Ok(disk) => disk,
        Err(_) => {
            tracing::info!(path = %folder.display(), "waiting for another process to release the data directory");
            notifier.status("Waiting for another process to release the data directory").await;
            opened.await
        }
    };
    disk.map_err(|error| error.to_string())
}

/// Logs the line that tools read the settings from, with etcd's fields in etcd's order.
fn log_settings(settings: &Settings, config: &Config, is_initialized: bool) {
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    let retention = match config.auto_compaction {
        None => 0,
        Some(Retention::Period(span)) => span.0,
        // As in etcd, a number of revisions is shown as nanoseconds.
        Some(Retention::Revisions { kept, .. }) => kept.unsigned_abs(),
    };
    let retention = format_duration(Duration::from_nanos(retention));
    let discovery = &settings.discovery;
    tracing::info!(
        "etcd-version" = %version::SERVER_VERSION,
        "detcd-version" = env!("CARGO_PKG_VERSION"),
        "git-sha" = detcd_build_info::COMMIT,
        "go-version" = config::GO_VERSION,
        "go-os" = config::go_os(),
        "go-arch" = config::go_arch(),
        "max-cpu-set" = cpus,
        "max-cpu-available" = cpus,
        "member-initialized" = is_initialized,
        name = settings.name,
        "data-dir" = %settings.data_dir.display(),
        "wal-dir" = %settings.wal_dir.as_deref().unwrap_or(Path::new("")).display(),
        "member-dir" = %settings.data_dir.join("member").display(),
        "force-new-cluster" = settings.force_new_cluster,
        "heartbeat-interval" = format_duration(Duration::from_millis(settings.heartbeat_ms)),
        "election-timeout" = format_duration(Duration::from_millis(settings.election_ms)),
        "snapshot-count" = config.snapshot_count,
        "snapshot-catchup-entries" = config.snapshot_catchup_entries,
        "initial-advertise-peer-urls" = ?settings.advertise_peer_urls,
        "listen-peer-urls" = ?settings.listen_peer_urls,
        "advertise-client-urls" = ?settings.advertise_client_urls,
        "listen-client-urls" = ?settings.listen_client_urls,
        "listen-metrics-urls" = ?settings.listen_metrics_urls,
        cors = ?settings.access.origins,
        "host-whitelist" = ?settings.access.hosts,
        "initial-cluster" = settings.initial_cluster,
        "initial-cluster-state" = if settings.initial_cluster_is_new { "new" } else { "existing" },
        "initial-cluster-token" = settings.initial_cluster_token,
        "quota-backend-bytes" = quota::effective_bytes(settings.quota_backend_bytes),
        "max-request-bytes" = settings.max_request_bytes,
        "max-concurrent-streams" = settings.transport.concurrent_streams,
        "pre-vote" = settings.pre_vote,
        "initial-corrupt-check" = config.initial_corrupt_check,
        "corrupt-check-time-interval" = format_duration(settings.corrupt_check_interval),
        "compact-check-time-interval" = format_duration(settings.compact_hash_check_interval),
        "auto-compaction-mode" = settings.auto_compaction_mode,
        "auto-compaction-retention" = retention,
        "auto-compaction-interval" = retention,
        "discovery-token" = discovery.token,
        "discovery-endpoints" = discovery.endpoints.join(","),
        "discovery-dial-timeout" = format_duration(discovery.dial_timeout),
        "discovery-request-timeout" = format_duration(discovery.request_timeout),
        "discovery-keepalive-time" = format_duration(discovery.keepalive_time),
        "discovery-keepalive-timeout" = format_duration(discovery.keepalive_timeout),
        "discovery-insecure-transport" = discovery.insecure_transport,
        "discovery-insecure-skip-tls-verify" = discovery.files.skip_verify,
        "discovery-cert" = discovery.files.cert,
        "discovery-key" = discovery.files.key,
        "discovery-cacert" = discovery.files.cacert,
        // The flag can have a password after a colon.
        "discovery-user" = discovery.user.split(':').next(),
        "max-learners" = settings.max_learners,
        "enable-v2" = settings.enable_v2,
        "enable-pprof" = settings.observation.enable_pprof,
        "enable-distributed-tracing" = settings.observation.tracing.is_some(),
        "audit-log" = settings.observation.audit_log,
        "v2-deprecation" = "write-only",
        "starting an etcd server"
    );
}

impl Member {
    /// Reads certificates, keys and client limits again, even if their files look unchanged.
    pub async fn reload(&self) {
        self.reloader.reload_all().await;
    }

    /// Waits until the member has published its attributes to the cluster and serves clients.
    pub async fn ready(&self) {
        self.node.ready().await;
    }

    /// Finishes pending calls, transfers the leadership, and returns when the log is synced and all connections are closed.
    pub async fn stop(mut self) {
        let me = self.node.config().me.clone();
        let log = |text| {
            tracing::info!(
                name = me.name,
                "data-dir" = %self.data_dir.display(),
                "advertise-peer-urls" = ?me.peer_urls,
                "advertise-client-urls" = ?me.client_urls,
                "{text}"
            );
        };
        log("closing etcd server");
        shut_down(&self.node, &mut self.ports).await;
        // These tasks remove the files of Unix sockets.
        timeout(CLOSE_TIMEOUT, ended(&mut self.peers)).await.ok();
        if let Some(observers) = self.observers {
            observers.flush().await;
        }
        if let Some(recorder) = &self.recorder {
            recorder.finish();
        }
        self.net.shutdown();
        log("closed etcd server");
        drop(self.reactors);
    }
}
