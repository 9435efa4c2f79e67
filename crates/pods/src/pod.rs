//! One process of a pod: it polls, lets the controller decide, and acts.
//!
//! [`Pod::wait_for_start`] runs before the member, and [`Pod::manage`] beside it. To change the member's data, the process
//! stops the member and begins again.
use crate::{
    Client, Host, Origin, Pods, Request, Running, Spec, State, Status, advice,
    controller::{Action, Controller},
    host::{race, within},
    order::{self, Orders},
    restore::Data,
    volume::{Pending, Record, Retirement, Volume},
};
use bytes::Bytes;
use detcd_archive::Store;
use detcd_core::{ClusterId, Line, Member, MemberChange, MemberId};
use detcd_driver::{ArchiveSettings, Level, Node, startup::FailStop};
use std::{
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard},
};

const IDLE_POLL_MS: u64 = 1_000;
const BUSY_POLL_MS: u64 = 400;
/// A cluster never accepts an ID that it has removed, so a pod that still waits offers a new ID.
const CANDIDATE_LIFETIME_MS: u64 = 20_000;
const CHANGE_TIMEOUT_MS: u64 = 10_000;
/// A wait is logged once it has lasted longer than an election, and then at intervals.
const FIRST_REPORT_MS: u64 = 6_000;
const NEXT_REPORT_MS: u64 = 30_000;

pub struct Settings {
    pub ordinal: u8,
    pub name: String,
    pub peer_urls: Vec<String>,
    pub data_dir: PathBuf,
    pub archive: Option<(Arc<dyn Store>, ArchiveSettings)>,
    /// See [`ROLLBACK_WINDOW_MS`](crate::ROLLBACK_WINDOW_MS).
    pub rollback_window_ms: u64,
}

/// The way in which a pod's member starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    OnData,
    /// As a new cluster of this pod alone, with random IDs that keep the data of old claims out of it.
    AsFounder,
    AsLearner(MemberId, ClusterId),
}

pub struct Pod<H: Host> {
    pub(crate) settings: Settings,
    pub(crate) client: Client<H>,
    /// Held during file operations, on blocking threads only.
    volume: Mutex<()>,
    /// Each read of the archive holds a clone, also after its caller has timed out.
    pub(crate) archive_reads: Arc<()>,
    shared: Mutex<Shared<H>>,
}

pub(crate) struct Shared<H: Host> {
    pub spec: Spec,
    pub record: Record,
    /// The volume has a step that needs a stopped member.
    pub must_reopen: bool,
    /// The last costly refusal, its spec, and the time of the next attempt.
    pub refusal: Option<(String, Spec, u64)>,
    /// The last generation that was logged as used up.
    pub reported_order: u64,
    controller: Controller,
    orders: Orders,
    /// The state while there is no `node`.
    state: State,
    node: Option<Node<H::Runtime>>,
    has_polled_as_member: bool,
    /// The reason for the current wait, and the time of its next log line.
    wait: Option<(String, u64)>,
}

impl<H: Host> Pod<H> {
    pub fn new(host: H, spec: Spec, settings: Settings) -> Arc<Pod<H>> {
        let client = Client { urls: spec.peer_url.clone(), network: host };
        let shared = Shared {
            controller: Controller::new(settings.ordinal),
            orders: Orders::new(&spec, settings.rollback_window_ms),
            spec,
            record: Record::default(),
            must_reopen: false,
            refusal: None,
            reported_order: 0,
            state: State::Starting,
            node: None,
            has_polled_as_member: false,
            wait: None,
        };
        Arc::new(Pod {
            settings,
            client,
            volume: Mutex::new(()),
            archive_reads: Arc::new(()),
            shared: Mutex::new(shared),
        })
    }

    /// The first step of a process. Returns whether the pod must [respond](Pod::respond) before its member starts.
    pub async fn open_volume(self: &Arc<Self>) -> Result<bool, String> {
        // A pod that was deleted by force may still run on this volume.
        let _lock = self.host().lock_volume().await?;
        self.with_volume(|pod, volume| {
            let (state, record) = volume
                .open(&pod.client.urls, pod.settings.ordinal)?
                .unwrap_or_else(|| (volume.empty_state(pod.random_id()), Record::default()));
            let mut shared = pod.shared();
            (shared.state, shared.record, shared.must_reopen) = (state, record, false);
            Ok(shared.state != State::Starting)
        })
        .await
    }

    /// Waits until the member can start safely.
    pub async fn wait_for_start(self: &Arc<Self>) -> Result<Start, String> {
        let mut offered_at = self.host().now();
        let start = loop {
            if self.shared().must_reopen {
                self.open_volume().await?;
            }
            if self.shared().state == State::Starting {
                break Start::OnData;
            }
            let action = self.decide().await;
            let is_seed = self.shared().state == State::Seed;
            match action {
                _ if self.shared().must_reopen => continue,
                Action::Found => {
                    self.save(self.new_record(0, Origin { founded_at: self.host().wall_ms(), spent: 0 }))
                        .await?;
                    break Start::AsFounder;
                }
                Action::Join { id, cluster, generation, origin } => {
                    self.save(self.new_record(generation, origin)).await?;
                    break Start::AsLearner(MemberId(id), ClusterId(cluster));
                }
                Action::Start | Action::CallOff if is_seed => self.end_seed(action == Action::Start).await?,
                Action::Start => break Start::OnData,
                Action::Retire(retirement) => self.leave(Pending::Retire(retirement)).await?,
                Action::Wait(reason) => {
                    self.note_wait(Some(reason));
                    self.host().sleep(BUSY_POLL_MS).await;
                }
                action => unreachable!("{action:?} needs a running member"),
            }
            if let State::Empty { candidate, .. } = &mut self.shared().state
                && self.host().now() > offered_at + CANDIDATE_LIFETIME_MS
            {
                (*candidate, offered_at) = (self.random_id(), self.host().now());
            }
        };
        self.shared().state = State::Starting;
        self.note_wait(None);
        Ok(start)
    }

    async fn end_seed(self: &Arc<Self>, may_start: bool) -> Result<(), String> {
        let seed = self.shared().record.clone();
        // While this pod was down, the old cluster may have outlived the order and then lost its volumes.
        let starts =
            may_start && !self.archived().await.is_ok_and(|archived| archived.last_order >= seed.generation);
        if !starts {
            self.warn("the restore is called off", "its order was withdrawn, or the cluster has outlived it");
        }
        self.with_volume(move |pod, volume| {
            let has_newer_seed = std::mem::replace(&mut pod.shared().must_reopen, true);
            match starts {
                _ if has_newer_seed => Ok(()),
                true => volume.commit_seed(seed),
                false => volume.discard_seed(),
            }
        })
        .await
    }

    /// Returns when the member must stop and the process begin again, which includes the member's removal.
    pub async fn manage(self: &Arc<Self>, node: &Node<H::Runtime>) -> Result<(), String> {
        self.shared().node = Some(node.clone());
        let removal = async {
            node.wait_for_removal().await;
            self.leave(Pending::Retire(Retirement::Removed)).await
        };
        let result = race(
            race(removal, self.reconcile(node)),
            race(self.record_lineage(), self.expire_former_clusters()),
        )
        .await;
        self.shared().node = None;
        result
    }

    async fn reconcile(self: &Arc<Self>, node: &Node<H::Runtime>) -> Result<(), String> {
        let (mut saved, mut has_settled) = (self.shared().record.clone(), false);
        let url = Some(self.client.urls.url(self.settings.ordinal));
        self.shared().record = Record { url, pending: None, replaced_by: 0, ..saved.clone() };
        loop {
            let action = self.decide().await;
            if self.shared().must_reopen {
                return Ok(());
            }
            let record = self.shared().record.clone();
            // A full disk must not stop the member, so the next round tries again.
            let failure = if record == saved {
                None
            } else {
                self.save(record.clone()).await.map(|()| saved = record).err()
            };
            let pause = if action == Action::Idle { IDLE_POLL_MS } else { BUSY_POLL_MS };
            let reason = match action {
                Action::Idle => None,
                Action::Wait(reason) => Some(reason),
                Action::Retire(retirement) => return self.leave(Pending::Retire(retirement)).await,
                change => self.change_members(node, change).await.err(),
            };
            self.note_wait(failure.or(reason).or(self.readiness().err()));
            let status = node.latest().raft_status;
            if !has_settled && status.is_published && !status.is_learner {
                has_settled = self.with_volume(|_, volume| volume.discard_removed()).await.is_ok();
            }
            self.host().sleep(pause).await;
        }
    }

    async fn change_members(&self, node: &Node<H::Runtime>, action: Action) -> Result<(), String> {
        let (verb, change) = match action {
            Action::AddLearner { id, ordinal } => {
                let peer_urls = vec![self.client.urls.url(ordinal)];
                ("add", MemberChange::Add { id: MemberId(id), peer_urls, is_learner: true })
            }
            Action::Promote(id) => ("promote", MemberChange::Promote(MemberId(id))),
            Action::Remove(id) => ("remove", MemberChange::Remove(MemberId(id))),
            Action::TransferLeadership(id) => {
                let transferred = node.transfer_leadership(Some(MemberId(id))).await;
                return transferred
                    .map_err(|error| format!("cannot transfer the leadership: {}", error.text()));
            }
            action => unreachable!("{action:?} is for a pod without a member"),
        };
        let change =
            async { node.change_members_as_server(change).await.map_err(|error| error.text().to_owned()) };
        let changed = within(self.host(), CHANGE_TIMEOUT_MS, change).await;
        changed.map(drop).map_err(|reason| format!("cannot {verb} a member yet: {reason}"))
    }

    pub(crate) async fn poll(&self) -> Result<(Spec, Pods), String> {
        let host = self.host().clone();
        let spec = self.host().offload(Box::pin(async move { host.read_spec() })).await?;
        let (me, ordinal) = (self.status(), self.settings.ordinal);
        let count = self.shared().controller.pods_to_poll(&spec, &me, self.host().now());
        let others = Vec::from_iter((0..count).filter(|other| *other != ordinal));
        let mut pods = self.client.poll(others, Request::Status).await;
        pods.insert(ordinal, me);
        Ok((spec, pods))
    }

    async fn decide(self: &Arc<Self>) -> Action {
        let (spec, mut pods) = match self.poll().await {
            Ok(polled) => polled,
            Err(reason) => return Action::Wait(reason),
        };
        let action = self.shared().decide(self.settings.ordinal, &spec, &mut pods, self.host().now());
        let is_stopped = matches!(self.shared().state, State::Stopped(_));
        let checked = match action {
            Action::Found => {
                self.with_backoff(&spec, async { order::check_founding(&spec, self.archived().await) }).await
            }
            Action::Idle | Action::Wait(_) => self.restore_own_data(&spec, &pods).await,
            // A stopped survivor starts again after a refusal, because its vote may count.
            Action::Start if is_stopped => {
                let failure = self.restore_own_data(&spec, &pods).await.err();
                failure.iter().for_each(|reason| self.warn("the restore has failed", reason));
                Ok(())
            }
            _ => Ok(()),
        };
        checked.map_or_else(Action::Wait, |()| action)
    }

    /// Serves `POST /pods`. `addressee` is the host and port that the sender meant to reach.
    pub async fn respond(self: Arc<Self>, addressee: &str, mut body: Bytes) -> Result<String, String> {
        if !self.client.urls.is_address_of(addressee, self.settings.ordinal) {
            return Err(format!(
                "this pod is {}, not {addressee:?}",
                self.client.urls.url(self.settings.ordinal)
            ));
        }
        let line = body.split_to(body.iter().position(|byte| *byte == b'\n').map_or(body.len(), |at| at + 1));
        match serde_json::from_slice(&line).map_err(|error| error.to_string())? {
            Request::Status | Request::Resize { replicas: 0, .. } => {}
            Request::Resize { replicas, cluster } => {
                if cluster.zip(self.status().running()).is_none_or(|(cluster, me)| cluster == me.cluster) {
                    self.shared().controller.announce(replicas, self.host().now());
                }
            }
            Request::Upload { generation, offset } => {
                self.expect_upload(generation)?;
                self.clean_up_after(self.with_volume(move |_, volume| volume.upload(offset, &body)).await)
                    .await?;
            }
            Request::Restore { generation, revision_min, source } => {
                self.expect_upload(generation)?;
                self.restore(generation, Data::Upload(source), revision_min).await?;
            }
        }
        Ok(serde_json::to_string(&self.status()).expect("a status has plain fields"))
    }

    /// The pod's conditions for `/readyz`, beside those of its member.
    pub fn readiness(&self) -> Result<(), String> {
        let shared = self.shared();
        let node = shared.node.as_ref().filter(|_| shared.has_polled_as_member);
        let has_auth =
            node.ok_or("this pod has not polled the other pods yet")?.latest().view.auth.is_enabled();
        match shared.record.yields_to {
            Some(other) => Err(advice::two_clusters(other)),
            None if shared.spec.auth && !has_auth => Err(advice::WITHOUT_AUTH.to_owned()),
            None => Ok(()),
        }
    }

    pub fn status(&self) -> Status {
        let shared = self.shared();
        let running = shared.node.as_ref().map(|node| {
            let (config, update) = (node.config(), node.latest());
            State::Running(Running {
                id: config.me.id.0,
                cluster: config.cluster_id.0,
                leader: update.raft_status.leader.map(|leader| leader.0),
                revision: update.view.keyspace.revision(),
                applied: update.log_position.index,
                members: self.client.members(&update.view.members),
            })
        });
        Status {
            state: running.unwrap_or_else(|| shared.state.clone()),
            generation: shared.record.generation,
            origin: shared.record.origin,
            wanted_generation: shared.orders.wanted,
            rollback_ms: shared.orders.rollback_ms(self.host().now()),
            waits_for: shared.wait.as_ref().map(|(reason, _)| reason.clone()),
        }
    }

    fn note_wait(&self, reason: Option<String>) {
        let (mut shared, now) = (self.shared(), self.host().now());
        let same = shared.wait.take().filter(|(before, _)| Some(before) == reason.as_ref());
        shared.wait = same.or(reason.map(|reason| (reason, now + FIRST_REPORT_MS)));
        if let Some((reason, at)) = shared.wait.as_mut().filter(|(_, at)| *at <= now) {
            self.warn("this pod waits", reason);
            *at = now + NEXT_REPORT_MS;
        }
    }

    pub(crate) fn warn(&self, message: &'static str, reason: &str) {
        self.host().files().log(Level::Warn, Line::new(message).with_text("reason", reason));
    }

    fn random_id(&self) -> u64 {
        self.host().random().max(1)
    }

    /// This pod as the first member of a new cluster.
    pub fn founder(&self) -> Member {
        let (name, peer_urls) = (self.settings.name.clone(), self.settings.peer_urls.clone());
        Member { id: MemberId(self.random_id()), name, peer_urls, client_urls: Vec::new(), is_learner: false }
    }

    pub(crate) fn new_record(&self, generation: u64, origin: Origin) -> Record {
        Record {
            generation,
            origin,
            url: Some(self.client.urls.url(self.settings.ordinal)),
            ..Record::default()
        }
    }

    /// Records what the next start does with the data.
    pub(crate) async fn leave(self: &Arc<Self>, pending: Pending) -> Result<(), String> {
        let replaced_by = self.shared().spec.generation;
        let record = Record { pending: Some(pending), replaced_by, ..self.shared().record.clone() };
        self.save(record).await.map(|()| self.shared().must_reopen = true)
    }

    async fn save(self: &Arc<Self>, record: Record) -> Result<(), String> {
        self.with_volume(move |pod, volume| volume.write(&record).map(|()| pod.shared().record = record))
            .await
    }

    pub(crate) async fn with_volume<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self, &Volume<'_>) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let pod = self.clone();
        let work = async move {
            let (_lock, guard) = (pod.volume.lock(), FailStop::new(pod.host().files()));
            guard.confirm(work(&pod, &Volume { fs: guard.files(), root: &pod.settings.data_dir }))
        };
        self.host().offload(Box::pin(work)).await
    }

    pub(crate) fn shared(&self) -> MutexGuard<'_, Shared<H>> {
        self.shared.lock().expect("a panic ends the process")
    }

    pub(crate) fn host(&self) -> &H {
        &self.client.network
    }
}

impl<H: Host> Shared<H> {
    /// Updates this pod's record and its status in `pods` by what the poll has shown, and then decides.
    fn decide(&mut self, ordinal: u8, spec: &Spec, pods: &mut Pods, now: u64) -> Action {
        let (me, origin) = (&pods[&ordinal], &mut self.record.origin);
        origin.spent = self.orders.observe(spec, me, pods, now);
        // A member that has joined under an earlier release does not know the age of its cluster.
        let peers = pods.values().filter(|pod| pod.is_peer_of(me));
        origin.founded_at = peers.map(|pod| pod.origin.founded_at).fold(origin.founded_at, u64::max);
        let (wanted_generation, rollback_ms) = (self.orders.wanted, self.orders.rollback_ms(now));
        pods.insert(ordinal, Status { origin: *origin, wanted_generation, rollback_ms, ..me.clone() });
        if self.node.is_some() {
            self.record.yields_to = self.controller.yields_to(self.record.yields_to, spec, pods);
            self.has_polled_as_member = true;
        }
        self.spec.clone_from(spec);
        match (self.controller.decide(spec, pods, now), self.record.yields_to) {
            // A new member would not know of a silent rival.
            (Action::AddLearner { .. }, Some(other)) => Action::Wait(advice::two_clusters(other)),
            (action, _) => action,
        }
    }
}
