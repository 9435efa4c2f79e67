//! The Maintenance service: status, alarms, hashes, downgrade and leadership transfer.
use super::{expect_reply, run_in_time_slices};
use crate::{Node, Runtime, storage::wal_writer::DISK_FULL};
use detcd_core::{
    ClientError, MemberId, StateUpdate, View, checkpoint, query, quota,
    state::Alarms,
    version::{self, Version},
};
use detcd_proto::{
    etcdserverpb::{
        AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentResponse, DowngradeInfo,
        DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, HashResponse,
        InternalRaftRequest, MoveLeaderRequest, MoveLeaderResponse, StatusResponse,
        alarm_request::AlarmAction, downgrade_request::DowngradeAction,
    },
    membershippb::DowngradeInfoSetRequest,
};

impl<R: Runtime> Node<R> {
    pub async fn status(&self) -> Result<StatusResponse, ClientError> {
        let (principal, update) = self.principal().await?;
        update.view.auth.require_authenticated(&principal)?;
        let (view, raft_status) = (&update.view, update.raft_status);
        let size = quota::image_bytes(view.keyspace.bytes_total());
        let no_leader = raft_status.leader.is_none().then(|| ClientError::NoLeader.to_string());
        Ok(StatusResponse {
            header: self.header(&update),
            version: version::SERVER_VERSION.to_string(),
            db_size: size,
            leader: raft_status.leader.unwrap_or_default().0,
            raft_index: raft_status.commit,
            raft_term: raft_status.term,
            raft_applied_index: raft_status.applied,
            errors: no_leader
                .into_iter()
                .chain(self.is_disk_full().then(|| DISK_FULL.to_string()))
                .chain(self.is_outgrown().then(|| ClientError::Outgrown.to_string()))
                .chain(self.inner.incarnations.status_errors(&view.members))
                .chain(view.alarms.iter().map(alarm_text))
                .collect(),
            db_size_in_use: size,
            is_learner: raft_status.is_learner,
            storage_version: self.storage_version().unwrap_or_default(),
            db_size_quota: quota::effective_bytes(self.config().quota_backend_bytes),
            downgrade_info: Some(downgrade_info(view)),
        })
    }

    /// Gets, raises or clears alarms through the log, which needs a quorum. A member with a full disk serves `Get` from
    /// its local state and adds a local NOSPACE alarm: a replicated alarm would stop writes on the whole cluster.
    pub async fn alarm(&self, request: AlarmRequest) -> Result<AlarmResponse, ClientError> {
        self.require_non_learner()?;
        match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => {
                self.require_authenticated().await?;
                if self.is_disk_full() {
                    return Ok(self.local_alarms(&request));
                }
            }
            Ok(AlarmAction::Activate | AlarmAction::Deactivate) => self.require_admin().await?,
            Err(_) => return Err(ClientError::NotBuilt("an alarm action of this number")),
        }
        expect_reply!(
            self.propose(InternalRaftRequest { alarm: Some(request), ..Default::default() }).await,
            Alarm
        )
    }

    fn local_alarms(&self, request: &AlarmRequest) -> AlarmResponse {
        let update = self.latest();
        let own = AlarmMember { member_id: self.config().me.id.0, alarm: AlarmType::Nospace.into() };
        let mut alarms = Alarms::from(update.view.alarms.clone());
        let raise =
            AlarmRequest { action: AlarmAction::Activate.into(), member_id: own.member_id, alarm: own.alarm };
        alarms.apply(&raise);
        let (response, _) = alarms.apply(request).unwrap_or_default();
        AlarmResponse { header: self.header(&update), ..response }
    }

    /// Has the backend return all its free space in the background. It returns most of it unasked.
    pub async fn defragment(&self) -> Result<DefragmentResponse, ClientError> {
        self.require_non_learner()?;
        self.require_admin().await?;
        self.inner.budgets.defragments.store(true, std::sync::atomic::Ordering::Relaxed);
        // etcd leaves the header out.
        Ok(DefragmentResponse { header: None })
    }

    /// Transfers leadership, and returns when the target is the leader. Fails if this member is not the leader.
    pub async fn move_leader(&self, request: MoveLeaderRequest) -> Result<MoveLeaderResponse, ClientError> {
        self.require_non_learner()?;
        self.require_admin().await?;
        self.transfer_leadership(Some(MemberId(request.target_id))).await?;
        // etcd leaves the header out.
        Ok(MoveLeaderResponse { header: None })
    }

    /// Validates, enables or cancels a downgrade to the previous minor version.
    pub async fn downgrade(&self, request: DowngradeRequest) -> Result<DowngradeResponse, ClientError> {
        self.require_non_learner()?;
        self.require_admin().await?;
        let action = DowngradeAction::try_from(request.action).map_err(|_| ClientError::UnknownMethod)?;
        let target = match action {
            DowngradeAction::Cancel => None,
            DowngradeAction::Validate | DowngradeAction::Enable => {
                let target = Version::parse_downgrade_target(&request.version);
                Some(target.ok_or(ClientError::WrongDowngradeVersionFormat)?)
            }
        };
        self.cluster_version().ok_or(ClientError::ClusterVersionUnavailable)?;
        let read_index_result = self.wait_for_read_index().await;
        let update = self.latest();
        // Not simulated: a missing cluster version at this point.
        // This cannot fail after the check above: the cluster version is never unset.
        let current = self.cluster_version().ok_or(ClientError::ClusterVersionUnavailable)?;
        let is_downgrading = update.view.downgrade.is_some();
        let outcome = match target {
            // As in etcd, cancelling succeeds even if no downgrade is in progress.
            None if read_index_result.is_err() || !is_downgrading => Ok(()),
            None => self.set_downgrade(DowngradeInfoSetRequest::default()).await.or(Ok(())),
            Some(target) => {
                read_index_result?;
                if current.previous_minor() != Some(target) {
                    return Err(ClientError::InvalidDowngradeTargetVersion);
                }
                if is_downgrading {
                    return Err(ClientError::DowngradeInProcess);
                }
                match action {
                    DowngradeAction::Enable => {
                        let ver = target.to_string();
                        self.set_downgrade(DowngradeInfoSetRequest { enabled: true, ver }).await
                    }
                    DowngradeAction::Validate | DowngradeAction::Cancel => Ok(()),
                }
            }
        };
        outcome?;
        let update = self.latest();
        let version = format!("{}.{}", current.major, current.minor);
        let header = self.header(&update);
        Ok(DowngradeResponse { header, version })
    }

    async fn set_downgrade(&self, request: DowngradeInfoSetRequest) -> Result<(), ClientError> {
        let downgrade_info_set = Some(Box::new(request));
        self.propose(InternalRaftRequest { downgrade_info_set, ..Default::default() }).await.map(|_| ())
    }

    fn cluster_version(&self) -> Option<Version> {
        let version = self.latest().view.cluster_version.clone()?;
        Version::parse(&version)
    }

    /// The hash of this member's keyspace at a revision; 0 is the newest.
    pub async fn hash_kv(&self, request: HashKvRequest) -> Result<HashKvResponse, ClientError> {
        self.require_non_learner()?;
        self.require_admin().await?;
        self.hash_at_revision(&self.latest(), request.revision).await
    }

    pub(crate) async fn hash_at_revision(
        &self,
        update: &StateUpdate,
        revision: i64,
    ) -> Result<HashKvResponse, ClientError> {
        let started_at = self.inner.rt.now();
        let view = update.view.clone();
        // Offload the constructor too: for a past revision, it counts the keys.
        let mut hasher = self.offload(async move { query::HashKvJob::new(&view, revision) }).await??;
        let changes = self.config().limits.pool.hash_step;
        // Not simulated: the pool refuses or drops this job after it ran the constructor.
        let mut response = run_in_time_slices(self, move || hasher.step(changes)).await?;
        self.inner.meters.hash_kv_duration.observe(self.inner.rt.now() - started_at);
        response.header = self.header(update);
        Ok(response)
    }

    /// The hash of the whole state. It is equal on members that have applied the same entries.
    pub async fn hash(&self) -> Result<HashResponse, ClientError> {
        self.require_non_learner()?;
        self.require_admin().await?;
        let update = self.latest();
        let started_at = self.inner.rt.now();
        let mut hasher = checkpoint::BackendHasher::new(update.view.clone(), &update.log_position);
        let changes = self.config().limits.pool.hash_step;
        let hash = run_in_time_slices(self, move || hasher.step(changes)).await?;
        self.inner.meters.hash_duration.observe(self.inner.rt.now() - started_at);
        let header = self.header(&update);
        Ok(HashResponse { header, hash })
    }

    /// The minimum server version that can read the stored data. It follows the cluster version, but after a downgrade
    /// only once a checkpoint of the lower version is durable.
    pub(super) fn storage_version(&self) -> Option<String> {
        let update = self.latest();
        if let Some(version) = update.raft_status.storage_above_cluster {
            return Some(version.to_string());
        }
        let version = update.view.cluster_version.clone()?;
        (*version != version::CLUSTER_VERSION_MIN.to_string()).then(|| version.to_string())
    }
}

fn downgrade_info(view: &View) -> DowngradeInfo {
    let target_version = view.downgrade.as_ref().map(|target| target.to_string());
    DowngradeInfo { enabled: target_version.is_some(), target_version: target_version.unwrap_or_default() }
}

/// An alarm in protobuf's text format.
fn alarm_text(alarm: &AlarmMember) -> String {
    let member = (alarm.member_id != 0).then(|| format!("memberID:{}", alarm.member_id));
    let kind = match AlarmType::try_from(alarm.alarm) {
        // Not simulated: an alarm of type `None`; the state machine stores no such alarm.
        Ok(AlarmType::None) => None,
        Ok(kind) => Some(format!("alarm:{}", kind.as_str_name())),
        Err(_) => Some(format!("alarm:{}", alarm.alarm)),
    };
    [member, kind].into_iter().flatten().collect::<Vec<_>>().join(" ")
}
