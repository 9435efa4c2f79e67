//! The dispatch table that maps each gRPC path to its handler.
use super::{
    admitted::{AdmittedCall, CallResponse, hot, node},
    election, health, kv, lease, lock, maintenance, watch,
};
use tonic::Status;

/// Defines `serve` as a `match` on the path. Function pointers would need a box for the future of every call.
macro_rules! table {
    (match $call:ident { $($path:literal => $handler:expr,)* }) => {
        pub async fn serve($call: AdmittedCall<'_>) -> Result<CallResponse, Status> {
            match $call.path() {
                $($path => $handler.await,)*
                // Unreachable: admission rejects methods that are not in the protobuf descriptors.
                _ => Err(Status::unimplemented("")),
            }
        }

        #[cfg(test)]
        const ROWS: &[(&str, &str)] = &[$(($path, stringify!($handler))),*];
    };
}

table!(match call {
    "/etcdserverpb.KV/Range" => kv::range(call),
    "/etcdserverpb.KV/Put" => call.direct(hot!(put)),
    "/etcdserverpb.KV/Txn" => call.direct(hot!(txn)),
    "/etcdserverpb.KV/DeleteRange" => call.direct(hot!(delete_range)),
    "/etcdserverpb.KV/RangeStream" => call.server_streaming(kv::range_stream),
    "/etcdserverpb.KV/Compact" => call.unary(node!(compact)),

    "/etcdserverpb.Watch/Watch" => watch::watch(call),

    "/etcdserverpb.Lease/LeaseGrant" => call.unary(node!(lease_grant)),
    "/etcdserverpb.Lease/LeaseRevoke" => call.unary(node!(lease_revoke)),
    "/etcdserverpb.Lease/LeaseKeepAlive" => call.streaming(lease::keep_alive),
    "/etcdserverpb.Lease/LeaseTimeToLive" => call.unary(node!(lease_time_to_live)),
    "/etcdserverpb.Lease/LeaseLeases" => call.unary(lease::leases),

    "/etcdserverpb.Cluster/MemberAdd" => call.unary(node!(member_add)),
    "/etcdserverpb.Cluster/MemberRemove" => call.unary(node!(member_remove)),
    "/etcdserverpb.Cluster/MemberUpdate" => call.unary(node!(member_update)),
    "/etcdserverpb.Cluster/MemberList" => call.unary(node!(member_list)),
    "/etcdserverpb.Cluster/MemberPromote" => call.unary(node!(member_promote)),

    "/etcdserverpb.Maintenance/Alarm" => call.unary(node!(alarm)),
    "/etcdserverpb.Maintenance/Status" => call.unary(maintenance::status),
    "/etcdserverpb.Maintenance/Defragment" => call.unary(maintenance::defragment),
    "/etcdserverpb.Maintenance/Hash" => call.unary(maintenance::hash),
    "/etcdserverpb.Maintenance/HashKV" => call.unary(node!(hash_kv)),
    "/etcdserverpb.Maintenance/Snapshot" => call.server_streaming(maintenance::snapshot),
    "/etcdserverpb.Maintenance/MoveLeader" => call.unary(node!(move_leader)),
    "/etcdserverpb.Maintenance/Downgrade" => call.unary(node!(downgrade)),

    "/etcdserverpb.Auth/AuthEnable" => call.unary(node!(auth_enable)),
    "/etcdserverpb.Auth/AuthDisable" => call.unary(node!(auth_disable)),
    "/etcdserverpb.Auth/AuthStatus" => call.unary(node!(auth_status)),
    "/etcdserverpb.Auth/Authenticate" => call.unary(node!(authenticate)),
    "/etcdserverpb.Auth/UserAdd" => call.unary(node!(user_add)),
    "/etcdserverpb.Auth/UserGet" => call.unary(node!(user_get)),
    "/etcdserverpb.Auth/UserList" => call.unary(node!(user_list)),
    "/etcdserverpb.Auth/UserDelete" => call.unary(node!(user_delete)),
    "/etcdserverpb.Auth/UserChangePassword" => call.unary(node!(user_change_password)),
    "/etcdserverpb.Auth/UserGrantRole" => call.unary(node!(user_grant_role)),
    "/etcdserverpb.Auth/UserRevokeRole" => call.unary(node!(user_revoke_role)),
    "/etcdserverpb.Auth/RoleAdd" => call.unary(node!(role_add)),
    "/etcdserverpb.Auth/RoleGet" => call.unary(node!(role_get)),
    "/etcdserverpb.Auth/RoleList" => call.unary(node!(role_list)),
    "/etcdserverpb.Auth/RoleDelete" => call.unary(node!(role_delete)),
    "/etcdserverpb.Auth/RoleGrantPermission" => call.unary(node!(role_grant_permission)),
    "/etcdserverpb.Auth/RoleRevokePermission" => call.unary(node!(role_revoke_permission)),

    "/v3lockpb.Lock/Lock" => call.unary(lock::lock),
    "/v3lockpb.Lock/Unlock" => call.unary(node!(unlock)),

    "/v3electionpb.Election/Campaign" => call.unary(election::campaign),
    "/v3electionpb.Election/Proclaim" => call.unary(node!(proclaim)),
    "/v3electionpb.Election/Leader" => call.unary(node!(leader)),
    "/v3electionpb.Election/Observe" => call.server_streaming(election::observe),
    "/v3electionpb.Election/Resign" => call.unary(node!(resign)),

    "/detcdpb.Load/Top" => call.unary(node!(top)),
    "/detcdpb.Load/Terminate" => call.unary(node!(terminate)),

    "/grpc.health.v1.Health/Check" => call.unary(health::check),
    "/grpc.health.v1.Health/Watch" => call.server_streaming(health::watch),
    "/grpc.health.v1.Health/List" => call.unary(health::list),
});

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::descriptors;

    #[test]
    fn the_table_has_every_method_of_the_descriptors_and_no_other() {
        let mut listed: Vec<_> = ROWS.iter().map(|(path, _)| *path).collect();
        let mut declared: Vec<_> = descriptors::methods().map(|method| descriptors::path(&method)).collect();
        listed.sort_unstable();
        declared.sort_unstable();
        assert_eq!(listed, declared);
    }

    /// Message types are inferred from the handler, so the compiler cannot catch a path that is mapped to the wrong
    /// handler.
    #[test]
    fn each_handler_has_the_name_and_the_streams_of_its_method() {
        for method in descriptors::methods() {
            let (path, handler) = ROWS.iter().find(|(path, _)| *path == descriptors::path(&method)).unwrap();
            let normalized_handler = handler.replace(['_', ':', ' '], "");
            let name = method.name().to_lowercase();
            let service = method.parent_service().name().to_lowercase();
            let call_kind = match (method.is_client_streaming(), method.is_server_streaming()) {
                (false, false) => "unary",
                (false, true) => "serverstreaming",
                (true, _) => "streaming",
            };
            let expected = [
                format!("call.{call_kind}(node!({name}))"),
                format!("call.{call_kind}({service}{})", name.strip_prefix("lease").unwrap_or(&name)),
                format!("call.direct(hot!({name}))"),
                format!("{service}{name}(call)"),
            ];
            assert!(expected.contains(&normalized_handler), "{path} => {handler}");
        }
    }
}
