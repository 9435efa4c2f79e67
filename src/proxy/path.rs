//! The calls that the proxy does not only pass on, by their paths.

pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub const COMPACT: &str = "/etcdserverpb.KV/Compact";
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub const LEASE_GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub const LEASE_REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
pub const LEASE_KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub const LEASE_TIME_TO_LIVE: &str = "/etcdserverpb.Lease/LeaseTimeToLive";
pub const MEMBER_LIST: &str = "/etcdserverpb.Cluster/MemberList";
pub const LOCK: &str = "/v3lockpb.Lock/Lock";
pub const UNLOCK: &str = "/v3lockpb.Lock/Unlock";
pub const CAMPAIGN: &str = "/v3electionpb.Election/Campaign";
pub const PROCLAIM: &str = "/v3electionpb.Election/Proclaim";
pub const LEADER: &str = "/v3electionpb.Election/Leader";
pub const OBSERVE: &str = "/v3electionpb.Election/Observe";
pub const RESIGN: &str = "/v3electionpb.Election/Resign";
pub const TOP: &str = "/detcdpb.Load/Top";
pub const TERMINATE: &str = "/detcdpb.Load/Terminate";

/// The bytes before a gRPC message: a flag and the length.
pub const FRAME_HEAD_BYTES: usize = 5;

/// Calls that change nothing, and can be repeated.
const READS: [&str; 16] = [
    RANGE,
    RANGE_STREAM,
    LEASE_TIME_TO_LIVE,
    "/etcdserverpb.Lease/LeaseLeases",
    MEMBER_LIST,
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/Hash",
    "/etcdserverpb.Maintenance/HashKV",
    "/etcdserverpb.Maintenance/Snapshot",
    "/etcdserverpb.Auth/AuthStatus",
    "/etcdserverpb.Auth/UserGet",
    "/etcdserverpb.Auth/UserList",
    "/etcdserverpb.Auth/RoleGet",
    "/etcdserverpb.Auth/RoleList",
    LEADER,
    OBSERVE,
];

pub fn is_read(path: &str) -> bool {
    READS.contains(&path)
}

/// Whether a call outside the KV service can change keys.
pub fn changes_keys(path: &str) -> bool {
    [LEASE_REVOKE, LOCK, UNLOCK, CAMPAIGN, PROCLAIM, RESIGN].contains(&path)
}
