//! The Maintenance service.
use crate::{
    ResponseHeader,
    channel::{Channel, Incoming},
    error::Result,
};
use detcd_proto::etcdserverpb as pb;

pub use detcd_proto::etcdserverpb::{AlarmType, alarm_request::AlarmAction};

responses! {
    StatusResponse {
        private status: pb::StatusResponse,
        borrowed downgrade_info: Option<DowngradeInfo> as Option<&DowngradeInfo>,
    }
    AlarmResponse { borrowed alarms: Vec<AlarmMember> as &[AlarmMember] }
    HashResponse { copied hash: u32 }
    HashKvResponse {
        copied hash: u32,
        /// The revision of the last compaction.
        copied compact_version: i64,
        /// The revision up to which the keys are hashed.
        copied hash_revision: i64,
    }
    SnapshotResponse {
        copied remaining_bytes: u64,
        private blob: bytes::Bytes,
        borrowed version: String as &str,
    }
    DowngradeResponse {
        /// The version of the cluster.
        borrowed version: String as &str,
    }
    MoveLeaderResponse {}
    DefragmentResponse {}
}

#[derive(Clone)]
pub struct MaintenanceClient {
    pub(crate) channel: Channel,
}

impl MaintenanceClient {
    /// The state of the member that answers.
    pub async fn status(&mut self) -> Result<StatusResponse> {
        let response = self.channel.call(|node| async move { node.status().await }).await?;
        let header = response.header.map(ResponseHeader::new);
        let downgrade_info = response.downgrade_info.clone().map(DowngradeInfo);
        Ok(StatusResponse { header, status: response, downgrade_info })
    }

    /// Transfers the leadership. Only the leader does so; other members answer with an error.
    pub async fn move_leader(&mut self, target_id: u64) -> Result<MoveLeaderResponse> {
        let request = pb::MoveLeaderRequest { target_id };
        acknowledged!(self.move_leader(request) -> MoveLeaderResponse)
    }

    /// Lists, raises or ends alarms.
    pub async fn alarm(
        &mut self,
        alarm_action: AlarmAction,
        alarm_type: AlarmType,
        options: Option<AlarmOptions>,
    ) -> Result<AlarmResponse> {
        let member_id = options.unwrap_or_default().member_id;
        let request = pb::AlarmRequest { action: alarm_action.into(), member_id, alarm: alarm_type.into() };
        let response = self.channel.call(move |node| async move { node.alarm(request).await }).await?;
        let alarms = response.alarms.iter();
        Ok(AlarmResponse {
            header: response.header.map(ResponseHeader::new),
            alarms: alarms.map(|it| AlarmMember { member_id: it.member_id, alarm: it.alarm() }).collect(),
        })
    }

    /// The hash of a member's whole state.
    pub async fn hash(&mut self) -> Result<HashResponse> {
        let response = self.channel.call(|node| async move { node.hash().await }).await?;
        Ok(HashResponse { header: response.header.map(ResponseHeader::new), hash: response.hash })
    }

    /// The hash of a member's keys at a revision; 0 for the latest.
    pub async fn hash_kv(&mut self, revision: i64) -> Result<HashKvResponse> {
        let request = pb::HashKvRequest { revision };
        let response = self.channel.call(move |node| async move { node.hash_kv(request).await }).await?;
        Ok(HashKvResponse {
            header: response.header.map(ResponseHeader::new),
            hash: response.hash,
            compact_version: response.compact_revision,
            hash_revision: response.hash_revision,
        })
    }

    /// The keyspace of the member that answers, as a file in pieces.
    pub async fn snapshot(&mut self) -> Result<SnapshotStreaming> {
        let pieces = self.channel.pieces(|node| async move {
            let mut pieces = node.snapshot().await?;
            Ok(std::iter::from_fn(move || pieces.next_piece()))
        });
        Ok(SnapshotStreaming(pieces.await?))
    }

    pub async fn downgrade(&mut self, options: DowngradeOptions) -> Result<DowngradeResponse> {
        use pb::downgrade_request::DowngradeAction;
        let (action, version) = match options {
            DowngradeOptions::Validate(version) => (DowngradeAction::Validate, version),
            DowngradeOptions::Enable(version) => (DowngradeAction::Enable, version),
            DowngradeOptions::Cancel => (DowngradeAction::Cancel, String::new()),
        };
        let request = pb::DowngradeRequest { action: action.into(), version };
        let response = self.channel.call(|node| async move { node.downgrade(request).await }).await?;
        Ok(DowngradeResponse { header: response.header.map(ResponseHeader::new), version: response.version })
    }

    pub async fn defragment(&mut self) -> Result<DefragmentResponse> {
        let response = self.channel.call(|node| async move { node.defragment().await }).await?;
        Ok(DefragmentResponse { header: response.header.map(ResponseHeader::new) })
    }
}

impl StatusResponse {
    pub fn version(&self) -> &str {
        &self.status.version
    }

    pub fn db_size(&self) -> i64 {
        self.status.db_size
    }

    /// The id of the leader that the member knows; 0 for none.
    pub fn leader(&self) -> u64 {
        self.status.leader
    }

    pub fn raft_index(&self) -> u64 {
        self.status.raft_index
    }

    pub fn raft_term(&self) -> u64 {
        self.status.raft_term
    }

    pub fn raft_applied_index(&self) -> u64 {
        self.status.raft_applied_index
    }

    pub fn errors(&self) -> &[String] {
        &self.status.errors
    }

    pub fn raft_used_db_size(&self) -> i64 {
        self.status.db_size_in_use
    }

    pub fn is_learner(&self) -> bool {
        self.status.is_learner
    }

    pub fn storage_version(&self) -> &str {
        &self.status.storage_version
    }

    pub fn db_size_quota(&self) -> i64 {
        self.status.db_size_quota
    }
}

/// A step of a downgrade, with the version that it leads to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum DowngradeOptions {
    Validate(String),
    Enable(String),
    Cancel,
}

#[derive(Debug, Clone, PartialEq)]
pub struct DowngradeInfo(pb::DowngradeInfo);

impl DowngradeInfo {
    pub fn enabled(&self) -> bool {
        self.0.enabled
    }

    pub fn target_version(&self) -> &str {
        &self.0.target_version
    }
}

impl SnapshotResponse {
    pub fn blob(&self) -> &[u8] {
        &self.blob
    }
}

#[derive(Debug)]
pub struct SnapshotStreaming(Incoming<pb::SnapshotResponse>);

impl SnapshotStreaming {
    /// The next piece; None after the last one.
    pub async fn message(&mut self) -> Result<Option<SnapshotResponse>> {
        Ok(self.0.message().await?.map(|pb::SnapshotResponse { header, remaining_bytes, blob, version }| {
            SnapshotResponse { header: header.map(ResponseHeader::new), remaining_bytes, blob, version }
        }))
    }
}

#[derive(Debug, Default, Clone)]
pub struct AlarmOptions {
    member_id: u64,
}

impl AlarmOptions {
    pub const fn new() -> Self {
        AlarmOptions { member_id: 0 }
    }

    pub fn with_member(&mut self, member: u64) {
        self.member_id = member;
    }
}

/// An alarm, with the member that raised it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmMember {
    member_id: u64,
    alarm: AlarmType,
}

impl AlarmMember {
    pub fn member_id(&self) -> u64 {
        self.member_id
    }

    pub fn alarm(&self) -> AlarmType {
        self.alarm
    }
}
