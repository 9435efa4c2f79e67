//! The calls that send one request and return its response. [`super::retry`] has the rules for reads and writes.

use detcd_proto::authpb::Permission;
use detcd_proto::detcdpb as load;
use detcd_proto::etcdserverpb as pb;
use detcd_proto::v3electionpb as election;
use detcd_proto::v3lockpb as lock;
use tonic::Streaming;

use super::{CallError, Client, KeySpan, Retry};

/// Makes a method of [`Client`] from each row: `retry service.method(arguments) -> response = request;`.
macro_rules! calls {
    ($($retry:ident $service:ident.$method:ident($($name:ident: $type:ty),*) -> $response:ty = $request:expr;)*) => {
        impl Client {
            $(pub async fn $method(&mut self $(, $name: $type)*) -> Result<$response, CallError> {
                self.unary(Retry::$retry, $request, async |link, request| link.$service().$method(request).await).await
            })*
        }
    };
}

calls! {
    Read kv.range(request: pb::RangeRequest) -> pb::RangeResponse = request;
    Write kv.put(request: pb::PutRequest) -> pb::PutResponse = request;
    Write kv.delete_range(request: pb::DeleteRangeRequest) -> pb::DeleteRangeResponse = request;
    Write kv.txn(request: pb::TxnRequest) -> pb::TxnResponse = request;
    Write kv.compact(request: pb::CompactionRequest) -> pb::CompactionResponse = request;

    // A grant can be repeated: the server chooses the ID, and a duplicate lease expires.
    Read lease.lease_grant(ttl: i64) -> pb::LeaseGrantResponse = pb::LeaseGrantRequest { ttl, id: 0 };
    Read lease.lease_revoke(id: i64) -> pb::LeaseRevokeResponse = pb::LeaseRevokeRequest { id };
    Read lease.lease_time_to_live(request: pb::LeaseTimeToLiveRequest) -> pb::LeaseTimeToLiveResponse = request;
    Read lease.lease_leases() -> pb::LeaseLeasesResponse = pb::LeaseLeasesRequest {};

    Read cluster.member_list(request: pb::MemberListRequest) -> pb::MemberListResponse = request;
    Write cluster.member_add(request: pb::MemberAddRequest) -> pb::MemberAddResponse = request;

    Read maintenance.status() -> pb::StatusResponse = pb::StatusRequest {};
    Read maintenance.hash_kv(request: pb::HashKvRequest) -> pb::HashKvResponse = request;
    Read maintenance.alarm(request: pb::AlarmRequest) -> pb::AlarmResponse = request;
    Write maintenance.defragment() -> pb::DefragmentResponse = pb::DefragmentRequest {};
    Read maintenance.move_leader(target_id: u64) -> pb::MoveLeaderResponse = pb::MoveLeaderRequest { target_id };
    Write maintenance.downgrade(request: pb::DowngradeRequest) -> pb::DowngradeResponse = request;

    Read load.top(request: load::TopRequest) -> load::TopResponse = request;
    Write load.terminate(request: load::TerminateRequest) -> load::TerminateResponse = request;

    // A repeated lock or campaign has the same lease, and finds the key that the first attempt created.
    Read lock.lock(request: lock::LockRequest) -> lock::LockResponse = request;
    Read election.campaign(request: election::CampaignRequest) -> election::CampaignResponse = request;
    Write election.resign(request: election::ResignRequest) -> election::ResignResponse = request;
    Read election.observe(request: election::LeaderRequest) -> Streaming<election::LeaderResponse> = request;

    Read auth.authenticate(request: pb::AuthenticateRequest) -> pb::AuthenticateResponse = request;
    Write auth.auth_enable() -> pb::AuthEnableResponse = pb::AuthEnableRequest {};
    Write auth.auth_disable() -> pb::AuthDisableResponse = pb::AuthDisableRequest {};
    Write auth.auth_status() -> pb::AuthStatusResponse = pb::AuthStatusRequest {};
    Write auth.user_add(request: pb::AuthUserAddRequest) -> pb::AuthUserAddResponse = request;
    Write auth.user_change_password(request: pb::AuthUserChangePasswordRequest)
        -> pb::AuthUserChangePasswordResponse = request;
    Write auth.user_delete(name: &str) -> pb::AuthUserDeleteResponse =
        pb::AuthUserDeleteRequest { name: name.to_owned() };
    Write auth.user_grant_role(user: &str, role: &str) -> pb::AuthUserGrantRoleResponse =
        pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
    Write auth.user_revoke_role(name: &str, role: &str) -> pb::AuthUserRevokeRoleResponse =
        pb::AuthUserRevokeRoleRequest { name: name.to_owned(), role: role.to_owned() };
    Read auth.user_get(name: &str) -> pb::AuthUserGetResponse = pb::AuthUserGetRequest { name: name.to_owned() };
    Read auth.user_list() -> pb::AuthUserListResponse = pb::AuthUserListRequest {};
    Write auth.role_add(name: &str) -> pb::AuthRoleAddResponse = pb::AuthRoleAddRequest { name: name.to_owned() };
    Write auth.role_delete(role: &str) -> pb::AuthRoleDeleteResponse =
        pb::AuthRoleDeleteRequest { role: role.to_owned() };
    Read auth.role_get(role: &str) -> pb::AuthRoleGetResponse = pb::AuthRoleGetRequest { role: role.to_owned() };
    Read auth.role_list() -> pb::AuthRoleListResponse = pb::AuthRoleListRequest {};
    Write auth.role_grant_permission(role: &str, permission: Permission) -> pb::AuthRoleGrantPermissionResponse =
        pb::AuthRoleGrantPermissionRequest { name: role.to_owned(), perm: Some(permission) };
    Write auth.role_revoke_permission(role: &str, span: &KeySpan) -> pb::AuthRoleRevokePermissionResponse =
        pb::AuthRoleRevokePermissionRequest {
            role: role.to_owned(),
            key: span.key.clone(),
            range_end: span.end.clone(),
        };
}

impl Client {
    /// Unlike [`Client::txn`], is not repeated after a deadline or a cancellation on the server.
    pub async fn txn_once(&mut self, request: pb::TxnRequest) -> Result<pb::TxnResponse, CallError> {
        self.unary(Retry::Never, request, async |link, request| link.kv().txn(request).await).await
    }

    /// A repeated attempt may find that the lease exists.
    pub async fn lease_grant_with_id(
        &mut self,
        request: pb::LeaseGrantRequest,
    ) -> Result<pb::LeaseGrantResponse, CallError> {
        self.unary(Retry::Read, request, async |link, request| link.lease().lease_grant(request).await).await
    }
}
