//! Paths of etcd's JSON gateway.

use super::path;

/// The gateway's path for a unary method.
pub fn route(path: &str) -> Option<&'static str> {
    UNARY.iter().find(|(method, _)| *method == path).map(|(_, route)| *route)
}

/// The gRPC method behind a path of the gateway.
pub fn method(route: &str) -> Option<&'static str> {
    UNARY.iter().chain(STREAMING).chain(LEGACY).find(|(_, known)| *known == route).map(|(method, _)| *method)
}

const STREAMING: &[(&str, &str)] = &[
    (path::WATCH, "/v3/watch"),
    (path::LEASE_KEEP_ALIVE, "/v3/lease/keepalive"),
    (path::OBSERVE, "/v3/election/observe"),
    (path::SNAPSHOT, "/v3/maintenance/snapshot"),
];

const LEGACY: &[(&str, &str)] = &[
    (path::LEASE_REVOKE, "/v3/kv/lease/revoke"),
    (path::LEASE_TIME_TO_LIVE, "/v3/kv/lease/timetolive"),
    (path::LEASE_LEASES, "/v3/kv/lease/leases"),
];

const UNARY: &[(&str, &str)] = &[
    (path::RANGE, "/v3/kv/range"),
    (path::PUT, "/v3/kv/put"),
    (path::DELETE_RANGE, "/v3/kv/deleterange"),
    (path::TXN, "/v3/kv/txn"),
    (path::COMPACT, "/v3/kv/compaction"),
    (path::LEASE_GRANT, "/v3/lease/grant"),
    (path::LEASE_REVOKE, "/v3/lease/revoke"),
    (path::LEASE_TIME_TO_LIVE, "/v3/lease/timetolive"),
    (path::LEASE_LEASES, "/v3/lease/leases"),
    (path::MEMBER_ADD, "/v3/cluster/member/add"),
    (path::MEMBER_REMOVE, "/v3/cluster/member/remove"),
    (path::MEMBER_UPDATE, "/v3/cluster/member/update"),
    (path::MEMBER_LIST, "/v3/cluster/member/list"),
    (path::MEMBER_PROMOTE, "/v3/cluster/member/promote"),
    (path::ALARM, "/v3/maintenance/alarm"),
    (path::STATUS, "/v3/maintenance/status"),
    (path::DEFRAGMENT, "/v3/maintenance/defragment"),
    (path::HASH, "/v3/maintenance/hash"),
    (path::HASH_KV, "/v3/maintenance/hashkv"),
    (path::MOVE_LEADER, "/v3/maintenance/transfer-leadership"),
    (path::DOWNGRADE, "/v3/maintenance/downgrade"),
    (path::AUTH_ENABLE, "/v3/auth/enable"),
    (path::AUTH_DISABLE, "/v3/auth/disable"),
    (path::AUTH_STATUS, "/v3/auth/status"),
    (path::AUTHENTICATE, "/v3/auth/authenticate"),
    (path::USER_ADD, "/v3/auth/user/add"),
    (path::USER_GET, "/v3/auth/user/get"),
    (path::USER_LIST, "/v3/auth/user/list"),
    (path::USER_DELETE, "/v3/auth/user/delete"),
    (path::USER_CHANGE_PASSWORD, "/v3/auth/user/changepw"),
    (path::USER_GRANT_ROLE, "/v3/auth/user/grant"),
    (path::USER_REVOKE_ROLE, "/v3/auth/user/revoke"),
    (path::ROLE_ADD, "/v3/auth/role/add"),
    (path::ROLE_GET, "/v3/auth/role/get"),
    (path::ROLE_LIST, "/v3/auth/role/list"),
    (path::ROLE_DELETE, "/v3/auth/role/delete"),
    (path::ROLE_GRANT_PERMISSION, "/v3/auth/role/grant"),
    (path::ROLE_REVOKE_PERMISSION, "/v3/auth/role/revoke"),
    (path::LOCK, "/v3/lock/lock"),
    (path::UNLOCK, "/v3/lock/unlock"),
    (path::CAMPAIGN, "/v3/election/campaign"),
    (path::PROCLAIM, "/v3/election/proclaim"),
    (path::LEADER, "/v3/election/leader"),
    (path::RESIGN, "/v3/election/resign"),
];
