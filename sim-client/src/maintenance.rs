//! The Cluster and Maintenance services, as far as they do not change the members.
use crate::{ResponseHeader, channel::Channel, error::Result};
use detcd_proto::etcdserverpb as pb;

pub use detcd_proto::etcdserverpb::{AlarmType, alarm_request::AlarmAction};

#[derive(Clone)]
pub struct ClusterClient {
    channel: Channel,
}

impl ClusterClient {
    pub(crate) fn new(channel: Channel) -> ClusterClient {
        ClusterClient { channel: channel.without_token() }
    }

    pub async fn member_list(&mut self) -> Result<MemberListResponse> {
        // etcd-client leaves `linearizable` out.
        let request = pb::MemberListRequest { linearizable: false };
        let response = self.channel.call(move |node| async move { node.member_list(request).await }).await?;
        Ok(MemberListResponse {
            header: response.header.map(ResponseHeader::new),
            members: response.members.into_iter().map(Member).collect(),
        })
    }
}

responses! {
    MemberListResponse { borrowed members: Vec<Member> as &[Member] }
    StatusResponse { private status: pb::StatusResponse }
    AlarmResponse { borrowed alarms: Vec<AlarmMember> as &[AlarmMember] }
    HashResponse { copied hash: u32 }
    HashKvResponse {
        copied hash: u32,
        /// The revision of the last compaction.
        copied compact_version: i64,
    }
    MoveLeaderResponse {}
    DefragmentResponse {}
}

#[derive(Debug, Clone, PartialEq)]
pub struct Member(pb::Member);

impl Member {
    pub const fn id(&self) -> u64 {
        self.0.id
    }

    pub fn name(&self) -> &str {
        &self.0.name
    }

    pub fn peer_urls(&self) -> &[String] {
        &self.0.peer_urls
    }

    pub fn client_urls(&self) -> &[String] {
        &self.0.client_urls
    }

    pub const fn is_learner(&self) -> bool {
        self.0.is_learner
    }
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
        Ok(StatusResponse { header, status: response })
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
        })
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
