//! `--pods-file`: this process as the host of a pod. To begin again, it executes itself, so the container does not restart.
use super::{
    host::FILES,
    listen::{Listeners, asynchronous},
    run,
};
use crate::{
    client::pods::PeerNetwork,
    config::{Settings, pods::read_spec},
    urls::bootstrap,
};
use bytes::Bytes;
use detcd_core::{ClusterId, MemberId};
use detcd_driver::startup::Files;
use detcd_pods::{Host, Network, ROLLBACK_WINDOW_MS, Reply, Spec};
use detcd_runtime_tokio::{
    Tokio,
    api::http::ReadinessCheck,
    disk::DataDir,
    peer,
    process::{clock, stop, threads::Reactors},
    serve_peers,
    transport::socket::PortKind,
};
use futures_util::future::BoxFuture;
use std::{
    hash::{BuildHasher as _, RandomState},
    path::PathBuf,
    sync::Arc,
    time::Instant,
};
use tokio::runtime::Handle;

type Pod = Arc<detcd_pods::Pod<Process>>;

#[derive(Clone)]
pub struct Process {
    network: PeerNetwork,
    settings: Arc<Settings>,
    spec_file: PathBuf,
}

/// The way in which a member of a pod starts.
#[derive(Default)]
pub struct Start {
    pub handler: Option<peer::pods::Handler>,
    pub readiness: Option<ReadinessCheck>,
    /// The IDs of a learner without data.
    pub identity: Option<(MemberId, ClusterId)>,
}

/// `None` without `--pods-file`.
pub fn new(settings: &Settings, listeners: &Listeners) -> Result<Option<Pod>, String> {
    let Some(spec_file) = settings.pods_file.clone() else { return Ok(None) };
    let (spec, ordinal) = read_spec(&spec_file, settings)?;
    let archive =
        settings.archive.as_ref().map(|archive| archive.store(false).map(|store| (store, archive.settings)));
    let pod = detcd_pods::Settings {
        ordinal,
        name: settings.name.clone(),
        peer_urls: settings.advertise_peer_urls.clone(),
        data_dir: settings.data_dir.clone(),
        archive: archive.transpose()?,
        rollback_window_ms: ROLLBACK_WINDOW_MS,
    };
    let network =
        PeerNetwork { dialer: run::dialer(settings, listeners), started: Instant::now(), known_host: None };
    Ok(Some(detcd_pods::Pod::new(
        Process { network, settings: Arc::new(settings.clone()), spec_file },
        spec,
        pod,
    )))
}

/// Waits until the member can start safely, and returns its settings.
pub async fn wait_for_start(
    pod: &Pod,
    settings: &Settings,
    listeners: &Listeners,
    reactors: &Reactors,
) -> Result<(Settings, Start), String> {
    let stop =
        pod.open_volume().await?.then(|| serve_without_member(pod, listeners, reactors)).transpose()?;
    let (mut settings, mut identity) = (settings.clone(), None);
    match pod.wait_for_start().await? {
        detcd_pods::Start::OnData => {}
        detcd_pods::Start::AsLearner(member, cluster) => identity = Some((member, cluster)),
        detcd_pods::Start::AsFounder => {
            settings.initial_cluster = bootstrap::named_urls(&settings.name, &settings.advertise_peer_urls);
            (settings.initial_cluster_token, settings.initial_cluster_is_new) =
                (pod.founder().id.to_string(), true);
        }
    }
    stop.iter().for_each(stop::Stop::close_connections);
    let (handler, pod) = (Some(handler(pod)), pod.clone());
    Ok((settings, Start { handler, readiness: Some(Arc::new(move || pod.readiness())), identity }))
}

fn handler(pod: &Pod) -> peer::pods::Handler {
    let pod = pod.clone();
    Arc::new(move |addressee, body| {
        let pod = pod.clone();
        // A restore outlives its caller, so that it cleans up after itself.
        let response = tokio::spawn(async move { pod.respond(&addressee, body).await });
        Box::pin(async { response.await.map_err(|error| error.to_string())? })
    })
}

fn serve_without_member(pod: &Pod, listeners: &Listeners, reactors: &Reactors) -> Result<stop::Stop, String> {
    let ((stop, stopping), reactor) = (stop::stop(), reactors.first());
    // Without its opener, the gate refuses the requests that need a member.
    let gate = peer::startup_gate().1.with_pods(Some(handler(pod)));
    let threads = peer::Threads { consensus: reactors.consensus().clone(), serving: reactor.clone() };
    for (listener, security) in asynchronous(&listeners.peer, PortKind::Peer, reactor)? {
        reactor.spawn(serve_peers(listener, security, gate.clone(), threads.clone(), stopping.clone()));
    }
    for (sockets, kind) in [(&listeners.metrics, PortKind::Metrics), (&listeners.client, PortKind::Client)] {
        for (listener, security) in asynchronous(sockets, kind, reactor)? {
            reactor.spawn(peer::pods::serve_waiting(listener, security, stopping.clone()));
        }
    }
    Ok(stop)
}

impl Network for Process {
    fn now(&self) -> u64 {
        self.network.now()
    }

    async fn sleep(&self, ms: u64) {
        self.network.sleep(ms).await;
    }

    async fn post(&self, url: &str, body: Bytes, wait_ms: u64) -> Result<Reply, String> {
        self.network.post(url, body, wait_ms).await
    }

    async fn is_unknown(&self, url: &str) -> bool {
        self.network.is_unknown(url).await
    }
}

impl Host for Process {
    type Runtime = Tokio;

    fn wall_ms(&self) -> u64 {
        clock::wall_nanos() / 1_000_000
    }

    fn random(&self) -> u64 {
        RandomState::new().hash_one(0)
    }

    async fn offload<T: Send + 'static>(&self, work: BoxFuture<'static, T>) -> T {
        tokio::task::spawn_blocking(|| Handle::current().block_on(work))
            .await
            .expect("a panic ends the process")
    }

    fn read_spec(&self) -> Result<Spec, String> {
        read_spec(&self.spec_file, &self.settings).map(|(spec, _)| spec)
    }

    fn files(&self) -> Files<'_> {
        Files { memory_budget: crate::data_dir::files::FILES.memory_budget, ..FILES }
    }

    async fn lock_volume(&self) -> Result<Box<dyn Send>, String> {
        FILES.create_dir_all(&self.settings.data_dir)?;
        Ok(Box::new(
            DataDir::open_when_free(&self.settings.data_dir).await.map_err(|error| error.to_string())?,
        ))
    }
}
