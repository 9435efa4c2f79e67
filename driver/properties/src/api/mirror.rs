//! Random writes that go to a member and to the reference model alike.
use super::rig::{Check, Node, ensure_eq};
use detcd_proto::etcdserverpb::{self as pb, request_op::Request};
use detcd_runtime_sim::Rng;
use detcd_testkit::{
    reference::Model,
    requests::{compact, delete, entry, grant, put, txn},
};

pub const KEYS: u64 = 8;

pub struct Mirror {
    pub node: Node,
    pub model: Model,
    value_len_max: usize,
}

impl Mirror {
    pub fn new(node: &Node, value_len_max: usize) -> Mirror {
        Mirror { node: node.clone(), model: Model::new(1), value_len_max }
    }

    pub async fn write(&mut self, rng: &mut Rng) -> Check {
        let (node, mut request) = (&self.node, pb::InternalRaftRequest::default());
        let (kind, first, id) = (rng.below(8), rng.below(KEYS), rng.between(1, 3) as i64);
        let lease = if self.model.leases.contains_key(&id) { id } else { 0 };
        let mut put = |number| pb::PutRequest { lease, ..put(number, rng.index(self.value_len_max)) };
        let header = match kind {
            0 if lease == 0 => node.lease_grant(*request.lease_grant.insert(grant(id))).await?.header,
            0 => node.lease_revoke(*request.lease_revoke.insert(pb::LeaseRevokeRequest { id })).await?.header,
            1 => {
                node.delete_range(request.delete_range.insert(delete(first, KEYS, false)).clone())
                    .await?
                    .header
            }
            2..5 => node.put(request.put.insert(put(first)).clone()).await?.header,
            _ => {
                let puts = txn((first..KEYS).map(put).map(Request::RequestPut));
                node.txn(request.txn.insert(puts).clone()).await?.header
            }
        };
        self.apply(&request, header)
    }

    pub async fn compact(&mut self, rng: &mut Rng) -> Check {
        let (revision, mut request) =
            (rng.between(1, self.model.revision as u64) as i64, pb::InternalRaftRequest::default());
        if revision <= self.model.compacted {
            return Ok(());
        }
        let header = self.node.compact(*request.compaction.insert(compact(revision))).await?.header;
        self.apply(&request, header)
    }

    fn apply(&mut self, request: &pb::InternalRaftRequest, header: Option<pb::ResponseHeader>) -> Check {
        self.model.apply(&entry(1, request)).map_err(|_| "the model rejects a request")?;
        ensure_eq("the header of a write", header, self.header())
    }

    /// The header of a response about the newest revision.
    pub fn header(&self) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader {
            cluster_id: self.node.config().cluster_id.0,
            member_id: self.node.config().me.id.0,
            revision: self.model.revision,
            raft_term: self.node.latest().raft_status.term,
        })
    }
}
