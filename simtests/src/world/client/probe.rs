//! One call of each kind that the history does not record, for clients that may lack permission.
//!
//! Calls that could change something name a member, key or revision that does not exist. If a member lets one through,
//! its error shows that, and no other checker is misled.
use bytes::Bytes;
use detcd_core::ClientError;
use detcd_driver::Node;
use detcd_proto::{
    etcdserverpb::{self as pb, alarm_request::AlarmAction, watch_request::RequestUnion},
    v3electionpb::{CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest},
    v3lockpb::{LockRequest, UnlockRequest},
};
use detcd_runtime_sim::{Sim, peer_url};

/// No member and no lease has this ID.
const UNUSED_ID: u64 = 0xbad;

/// The name of a lock and of an election. No role has a permission for its keys.
const CONTEST: Bytes = Bytes::from_static(b"admin");

#[derive(Clone, Debug, PartialEq)]
pub enum Probe {
    Watch { key: Bytes, range_end: Bytes },
    TimeToLive { lease: i64, keys: bool },
    Leases,
    UserGet(String),
    RoleGet(String),
    AuthStatus,
    Status,
    Alarms,
    MemberList,
    Admin(AdminCall),
}

/// A call that only root may make.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum AdminCall {
    Compact,
    UserList,
    RoleList,
    MemberAdd,
    MemberRemove,
    MemberUpdate,
    MemberPromote,
    RaiseAlarm,
    ClearAlarm,
    Defragment,
    Hash,
    HashKv,
    Snapshot,
    MoveLeader,
    Downgrade,
    Lock,
    Unlock,
    Campaign,
    Proclaim,
    Leader,
    Resign,
}

impl Probe {
    pub(super) async fn send(self, node: &Node<Sim>) -> Result<(), ClientError> {
        match self {
            Probe::Watch { key, range_end } => watch(node, key, range_end).await,
            Probe::TimeToLive { lease, keys } => {
                node.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: lease, keys }).await.map(drop)
            }
            Probe::Leases => node.lease_leases().await.map(drop),
            Probe::UserGet(name) => node.user_get(pb::AuthUserGetRequest { name }).await.map(drop),
            Probe::RoleGet(role) => node.role_get(pb::AuthRoleGetRequest { role }).await.map(drop),
            Probe::AuthStatus => node.auth_status(pb::AuthStatusRequest {}).await.map(drop),
            Probe::Status => node.status().await.map(drop),
            Probe::Alarms => alarm(node, AlarmAction::Get).await,
            Probe::MemberList => node.member_list(pb::MemberListRequest::default()).await.map(drop),
            Probe::Admin(call) => call.send(node).await,
        }
    }
}

impl AdminCall {
    pub const ALL: [AdminCall; 21] = [
        AdminCall::Compact,
        AdminCall::UserList,
        AdminCall::RoleList,
        AdminCall::MemberAdd,
        AdminCall::MemberRemove,
        AdminCall::MemberUpdate,
        AdminCall::MemberPromote,
        AdminCall::RaiseAlarm,
        AdminCall::ClearAlarm,
        AdminCall::Defragment,
        AdminCall::Hash,
        AdminCall::HashKv,
        AdminCall::Snapshot,
        AdminCall::MoveLeader,
        AdminCall::Downgrade,
        AdminCall::Lock,
        AdminCall::Unlock,
        AdminCall::Campaign,
        AdminCall::Proclaim,
        AdminCall::Leader,
        AdminCall::Resign,
    ];

    async fn send(self, node: &Node<Sim>) -> Result<(), ClientError> {
        let (id, lease, peer_urls) = (UNUSED_ID, UNUSED_ID as i64, vec![peer_url(0)]);
        let leader = Some(LeaderKey { name: CONTEST, key: CONTEST, rev: 1, lease });
        match self {
            AdminCall::Compact => {
                node.compact(pb::CompactionRequest { revision: i64::MAX, physical: false }).await.map(drop)
            }
            AdminCall::UserList => node.user_list(pb::AuthUserListRequest {}).await.map(drop),
            AdminCall::RoleList => node.role_list(pb::AuthRoleListRequest {}).await.map(drop),
            AdminCall::MemberAdd => {
                node.member_add(pb::MemberAddRequest { peer_urls, is_learner: true }).await.map(drop)
            }
            AdminCall::MemberRemove => node.member_remove(pb::MemberRemoveRequest { id }).await.map(drop),
            AdminCall::MemberUpdate => {
                node.member_update(pb::MemberUpdateRequest { id, peer_urls }).await.map(drop)
            }
            AdminCall::MemberPromote => node.member_promote(pb::MemberPromoteRequest { id }).await.map(drop),
            AdminCall::RaiseAlarm => alarm(node, AlarmAction::Activate).await,
            AdminCall::ClearAlarm => alarm(node, AlarmAction::Deactivate).await,
            AdminCall::Defragment => node.defragment().await.map(drop),
            AdminCall::Hash => node.hash().await.map(drop),
            AdminCall::HashKv => node.hash_kv(pb::HashKvRequest::default()).await.map(drop),
            AdminCall::Snapshot => node.snapshot().await.map(drop),
            AdminCall::MoveLeader => {
                node.move_leader(pb::MoveLeaderRequest { target_id: id }).await.map(drop)
            }
            AdminCall::Downgrade => {
                let action = pb::downgrade_request::DowngradeAction::Validate.into();
                node.downgrade(pb::DowngradeRequest { action, version: "3.6".into() }).await.map(drop)
            }
            AdminCall::Lock => node.lock(LockRequest { name: CONTEST, lease }).await.map(drop),
            AdminCall::Unlock => node.unlock(UnlockRequest { key: CONTEST }).await.map(drop),
            AdminCall::Campaign => {
                node.campaign(CampaignRequest { name: CONTEST, lease, value: Bytes::new() }).await.map(drop)
            }
            AdminCall::Proclaim => {
                node.proclaim(ProclaimRequest { leader, value: Bytes::new() }).await.map(drop)
            }
            AdminCall::Leader => node.leader(LeaderRequest { name: CONTEST }).await.map(drop),
            AdminCall::Resign => node.resign(ResignRequest { leader }).await.map(drop),
        }
    }
}

/// An alarm of no type changes nothing.
async fn alarm(node: &Node<Sim>, action: AlarmAction) -> Result<(), ClientError> {
    node.alarm(pb::AlarmRequest { action: action.into(), ..Default::default() }).await.map(drop)
}

/// Creates a watch on a dedicated stream, and closes the stream.
async fn watch(node: &Node<Sim>, key: Bytes, range_end: Bytes) -> Result<(), ClientError> {
    let (requests, mut replies) = node.watch(false)?;
    let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
    requests.send(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).await?;
    let reply = replies.next().await?;
    if !reply.canceled {
        return Ok(());
    }
    let reason = ClientError::FIXED.iter().find(|error| reply.cancel_reason.ends_with(error.text()));
    Err(reason.cloned().unwrap_or(ClientError::WatchCanceled))
}
