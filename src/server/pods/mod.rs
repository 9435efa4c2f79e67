//! `--pods-file`: carries out the decisions of the crate `pods` for one member of a StatefulSet.
//!
//! [`Pod::wait_for_start`] runs before the member, and [`Pod::manage`] beside it. To change its data, the process stops
//! the member and executes itself again, so the container does not restart.
mod serve;
mod volume;

use self::volume::{Pending, Record, Volume};
use super::{listen::Listeners, run};
use crate::{
    client::pods::Client,
    config::{Settings, pods::read_spec},
    urls::bootstrap,
};
use detcd_core::{ClusterId, MemberChange, MemberId};
use detcd_driver::Node;
use detcd_pods::{Action, Controller, Request, Retirement, Running, Spec, State, Status};
use detcd_runtime_tokio::{Tokio, disk::DataDir, peer, process::threads::Reactors};
use std::{
    hash::{BuildHasher as _, RandomState},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};

const IDLE_POLL: Duration = Duration::from_secs(1);
const BUSY_POLL: Duration = Duration::from_millis(400);
/// A cluster never accepts an ID that it has removed, so a pod that still waits offers a new ID.
const CANDIDATE_LIFETIME: Duration = Duration::from_secs(20);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// A wait is logged once it has lasted longer than an election, and then at intervals.
const FIRST_REPORT: Duration = Duration::from_secs(6);
const NEXT_REPORT: Duration = Duration::from_secs(30);

pub struct Pod {
    ordinal: u8,
    settings: Arc<Settings>,
    spec_file: PathBuf,
    client: Client,
    started: Instant,
    /// Its lock is held during file operations, on blocking threads only.
    volume: Mutex<Volume>,
    shared: Mutex<Shared>,
}

struct Shared {
    spec: Spec,
    controller: Controller,
    record: Record,
    /// The state while there is no `node`.
    state: State,
    node: Option<Node<Tokio>>,
    /// A restored state waits for the next start.
    is_restored: bool,
    /// The reason for the current wait, and the time of its next log line.
    wait: Option<(String, Instant)>,
}

/// The way in which a member of a pod starts.
#[derive(Default)]
pub struct Start {
    pub handler: Option<peer::pods::Handler>,
    /// The IDs of a learner without data.
    pub identity: Option<(MemberId, ClusterId)>,
}

fn random_id() -> u64 {
    RandomState::new().hash_one(0).max(1)
}

impl Pod {
    /// `None` without `--pods-file`.
    pub fn new(settings: &Settings, listeners: &Listeners) -> Result<Option<Arc<Pod>>, String> {
        let Some(spec_file) = settings.pods_file.clone() else { return Ok(None) };
        let (spec, ordinal) = read_spec(&spec_file, settings)?;
        let client = Client { urls: spec.peer_url.clone(), dialer: run::dialer(settings, listeners) };
        let shared = Shared {
            spec,
            controller: Controller::new(ordinal),
            record: Record::default(),
            state: State::Starting,
            node: None,
            is_restored: false,
            wait: None,
        };
        let (volume, shared) = (Mutex::new(Volume(settings.data_dir.clone())), Mutex::new(shared));
        let (settings, started) = (Arc::new(settings.clone()), Instant::now());
        Ok(Some(Arc::new(Pod { ordinal, settings, spec_file, client, started, volume, shared })))
    }

    /// Waits until the member can start safely, and returns its settings.
    pub async fn wait_for_start(
        self: &Arc<Pod>,
        listeners: &Listeners,
        reactors: &Reactors,
    ) -> Result<(Settings, Start), String> {
        self.open_volume().await?;
        let (mut settings, mut start) =
            (Settings::clone(&self.settings), Start { handler: Some(self.handler()), identity: None });
        if self.shared().state == State::Starting {
            return Ok((settings, start));
        }
        let stop = self.serve_without_member(listeners, reactors)?;
        let mut offered = Instant::now();
        loop {
            match self.decide().await {
                _ if self.shared().is_restored => self.open_volume().await?,
                Action::Found => {
                    self.record(Record::default()).await?;
                    settings = self.founder();
                    break;
                }
                Action::Join { id, cluster, generation } => {
                    self.record(Record { generation, pending: None }).await?;
                    start.identity = Some((MemberId(id), ClusterId(cluster)));
                    break;
                }
                Action::Start => {
                    settings.force_new_cluster =
                        self.shared().record.pending == Some(Pending::Seed { forces_new_cluster: true });
                    break;
                }
                Action::Retire(retirement) => {
                    self.retire(retirement).await?;
                    self.open_volume().await?;
                }
                Action::Wait(reason) => self.note_wait(Some(reason)),
                action => unreachable!("{action:?} needs a running member"),
            }
            if let State::Empty { candidate, .. } = &mut self.shared().state
                && offered.elapsed() > CANDIDATE_LIFETIME
            {
                (*candidate, offered) = (random_id(), Instant::now());
            }
            sleep(BUSY_POLL).await;
        }
        self.shared().state = State::Starting;
        self.note_wait(None);
        stop.close_connections();
        Ok((settings, start))
    }

    /// Records what the next start does with the data. The stopping member must not count for the record's generation.
    async fn leave(self: &Arc<Pod>, generation: u64, pending: Pending) -> Result<(), String> {
        self.shared().node = None;
        self.record(Record { generation, pending: Some(pending) }).await
    }

    /// Returns when the member must stop and start again, which includes its removal.
    pub async fn manage(self: &Arc<Pod>, node: &Node<Tokio>) -> Result<(), String> {
        self.shared().node = Some(node.clone());
        let record = self.shared().record;
        if record.pending.is_some() {
            // Before any member is added: a second forced start would remove that member.
            node.ready().await;
            self.record(Record { pending: None, ..record }).await?;
        }
        tokio::select! {
            () = node.wait_for_removal() => self.retire(Retirement::Removed).await,
            result = self.reconcile(node) => result,
        }
    }

    async fn reconcile(self: &Arc<Pod>, node: &Node<Tokio>) -> Result<(), String> {
        let mut has_settled = false;
        while !self.shared().is_restored {
            let action = self.decide().await;
            let pause = if action == Action::Idle { IDLE_POLL } else { BUSY_POLL };
            let reason = match action {
                Action::Idle => None,
                Action::Wait(reason) => Some(reason),
                Action::Retire(retirement) => return self.retire(retirement).await,
                Action::Survive => {
                    let generation = self.shared().spec.generation;
                    return self.leave(generation, Pending::Seed { forces_new_cluster: true }).await;
                }
                change => self.change_members(node, change).await.err(),
            };
            self.note_wait(reason);
            let status = node.latest().raft_status;
            if !has_settled && status.is_published && !status.is_learner {
                has_settled = self.with_volume(|_, volume| volume.discard_removed()).await.is_ok();
            }
            sleep(pause).await;
        }
        Ok(())
    }

    async fn change_members(&self, node: &Node<Tokio>, action: Action) -> Result<(), String> {
        let (verb, change) = match action {
            Action::AddLearner { id, ordinal } => (
                "add",
                MemberChange::Add {
                    id: MemberId(id),
                    peer_urls: vec![self.client.urls.url(ordinal)],
                    is_learner: true,
                },
            ),
            Action::Promote(id) => ("promote", MemberChange::Promote(MemberId(id))),
            Action::Remove(id) => ("remove", MemberChange::Remove(MemberId(id))),
            Action::TransferLeadership(id) => {
                let transferred = node.transfer_leadership(Some(MemberId(id))).await;
                return transferred
                    .map_err(|error| format!("cannot transfer the leadership: {}", error.text()));
            }
            action => unreachable!("{action:?} is for a pod without a member"),
        };
        let changed = timeout(CHANGE_TIMEOUT, node.change_members_as_server(change)).await;
        let changed = changed.unwrap_or(Err(detcd_core::ClientError::Timeout));
        changed.map(drop).map_err(|error| format!("cannot {verb} a member yet: {}", error.text()))
    }

    async fn decide(&self) -> Action {
        let (path, settings) = (self.spec_file.clone(), self.settings.clone());
        let spec = match tokio::task::spawn_blocking(move || read_spec(&path, &settings)).await {
            Ok(Ok((spec, _))) => spec,
            Ok(Err(reason)) => return Action::Wait(reason),
            Err(error) => return Action::Wait(error.to_string()),
        };
        self.shared().spec = spec.clone();
        let me = self.status();
        let count = self.shared().controller.pods_to_poll(&spec, &me, self.now());
        let mut pods =
            self.client.poll((0..count).filter(|other| *other != self.ordinal), Request::Status).await;
        pods.insert(self.ordinal, me);
        self.shared().controller.decide(&spec, &pods, self.now())
    }

    fn status(&self) -> Status {
        let shared = self.shared();
        let running = shared.node.as_ref().map(|node| {
            let (config, update) = (node.config(), node.latest());
            State::Running(Running {
                id: config.me.id.0,
                cluster: config.cluster_id.0,
                leader: update.raft_status.leader.map(|leader| leader.0),
                revision: update.view.keyspace.revision(),
                members: self.client.members(&update.view.members),
            })
        });
        Status {
            state: running.unwrap_or_else(|| shared.state.clone()),
            generation: shared.record.generation,
            wanted_generation: shared.spec.generation,
            waits_for: shared.wait.as_ref().map(|(reason, _)| reason.clone()),
        }
    }

    fn note_wait(&self, reason: Option<String>) {
        let (mut shared, now) = (self.shared(), Instant::now());
        let report_at = shared
            .wait
            .take()
            .filter(|(before, _)| Some(before) == reason.as_ref())
            .map_or(now + FIRST_REPORT, |(_, at)| at);
        shared.wait = reason.map(|reason| (reason, report_at));
        if let Some((reason, at)) = shared.wait.as_mut().filter(|(_, at)| *at <= now) {
            tracing::warn!(reason = reason.as_str(), "this pod waits");
            *at = now + NEXT_REPORT;
        }
    }

    /// The settings of a new cluster of this pod alone. The random token keeps the data of old claims out of it.
    fn founder(&self) -> Settings {
        let Settings { name, advertise_peer_urls, .. } = &*self.settings;
        Settings {
            initial_cluster: bootstrap::named_urls(name, advertise_peer_urls),
            initial_cluster_token: format!("{:016x}", random_id()),
            initial_cluster_is_new: true,
            ..Settings::clone(&self.settings)
        }
    }

    async fn open_volume(self: &Arc<Pod>) -> Result<(), String> {
        // A pod that was deleted by force may still run on this volume.
        super::host::FILES.create_dir_all(&self.settings.data_dir)?;
        let _lock =
            DataDir::open_when_free(&self.settings.data_dir).await.map_err(|error| error.to_string())?;
        self.with_volume(|pod, volume| {
            let record = volume.open()?;
            let state = match record {
                None => State::Empty { candidate: random_id(), has_retired_data: volume.has_retired_data() },
                Some(Record { pending: Some(_), .. }) => State::Seed,
                Some(_) => State::Starting,
            };
            let mut shared = pod.shared();
            (shared.state, shared.record, shared.is_restored) = (state, record.unwrap_or_default(), false);
            Ok(())
        })
        .await
    }

    async fn retire(self: &Arc<Pod>, retirement: Retirement) -> Result<(), String> {
        let Shared { record: Record { generation, .. }, spec: Spec { generation: wanted, .. }, .. } =
            *self.shared();
        // A survivor removes members that may have newer writes than its own.
        let retirement = if wanted > generation { Retirement::Replaced } else { retirement };
        self.leave(generation, Pending::Retire(retirement)).await
    }

    async fn record(self: &Arc<Pod>, record: Record) -> Result<(), String> {
        self.with_volume(move |pod, volume| volume.write(record).map(|()| pod.shared().record = record)).await
    }

    async fn with_volume(
        self: &Arc<Pod>,
        work: impl FnOnce(&Pod, &Volume) -> Result<(), String> + Send + 'static,
    ) -> Result<(), String> {
        let pod = self.clone();
        let work = move || work(&pod, &pod.volume.lock().expect("a panic ends the process"));
        tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("a panic ends the process")
    }

    fn now(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}
