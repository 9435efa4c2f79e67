//! Response headers. Commands and queries set only the revision ([`query::header`](crate::query)); the responding
//! member adds the other fields here.
use crate::Config;
use detcd_proto::etcdserverpb::ResponseHeader;

impl Config {
    pub fn header(&self, revision: i64, raft_term: u64) -> ResponseHeader {
        ResponseHeader { cluster_id: self.cluster_id.0, member_id: self.me.id.0, revision, raft_term }
    }
}
