//! The JSON of `/members/hashkv`, as Go's encoder writes it: 64-bit integers are not quoted, and zero values are
//! omitted.
use detcd_proto::etcdserverpb as pb;
use serde::{Deserialize, Serialize};

/// etcd's error messages for a revision that cannot be hashed.
pub const COMPACTED: &str = "mvcc: required revision has been compacted";
pub const FUTURE_REVISION: &str = "mvcc: required revision is a future revision";
/// detcd's suffix for the [`FUTURE_REVISION`] message. etcd still recognizes the error, since it matches only the first
/// part.
pub const REVISION_LOST_SUFFIX: &str = "though all committed entries are applied";

#[derive(Debug, Serialize, Deserialize)]
pub struct HashKvRequest {
    #[serde(default)]
    pub revision: i64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct HashKvJson {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    header: Option<HeaderJson>,
    #[serde(default, skip_serializing_if = "is_zero")]
    hash: u32,
    #[serde(default, skip_serializing_if = "is_zero")]
    compact_revision: i64,
    /// etcd omits this field before version 3.6.
    #[serde(default, skip_serializing_if = "is_zero")]
    hash_revision: i64,
}

#[derive(Debug, Serialize, Deserialize)]
struct HeaderJson {
    #[serde(default, skip_serializing_if = "is_zero")]
    cluster_id: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    member_id: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    revision: i64,
    #[serde(default, skip_serializing_if = "is_zero")]
    raft_term: u64,
}

fn is_zero<N: Default + PartialEq>(number: &N) -> bool {
    *number == N::default()
}

impl From<pb::HashKvResponse> for HashKvJson {
    fn from(response: pb::HashKvResponse) -> HashKvJson {
        let pb::HashKvResponse { header, hash, compact_revision, hash_revision } = response;
        let header = header.map(|pb::ResponseHeader { cluster_id, member_id, revision, raft_term }| {
            HeaderJson { cluster_id, member_id, revision, raft_term }
        });
        HashKvJson { header, hash, compact_revision, hash_revision }
    }
}

impl From<HashKvJson> for pb::HashKvResponse {
    fn from(json: HashKvJson) -> pb::HashKvResponse {
        let HashKvJson { header, hash, compact_revision, hash_revision } = json;
        let header = header.map(|HeaderJson { cluster_id, member_id, revision, raft_term }| {
            pb::ResponseHeader { cluster_id, member_id, revision, raft_term }
        });
        pb::HashKvResponse { header, hash, compact_revision, hash_revision }
    }
}
