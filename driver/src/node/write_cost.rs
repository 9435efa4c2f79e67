//! The price of a write. It depends on the stored data, so only an authorized write is priced.
use crate::{Node, Runtime, load::cost};
use detcd_core::{KeyRange, View, query, store::Keyspace};
use detcd_proto::etcdserverpb::{
    DeleteRangeRequest, InternalRaftRequest, PutRequest, TxnRequest, request_op::Request,
};

/// The work of adding and of deleting records, in the units of [`cost`]. Both branches of a transaction count.
#[derive(Default)]
pub struct WriteCost {
    pub added: u64,
    pub deleted: u64,
    /// Zero without a memory limit.
    pub response_bytes: u64,
}

impl WriteCost {
    pub fn of<R: Runtime>(node: &Node<R>, view: &View, write: &InternalRaftRequest) -> WriteCost {
        let (mut price, keyspace) = (WriteCost::default(), &view.keyspace);
        let samples = node.config().memory.map(|_| node.cost_samples());
        if let Some(put) = &write.put {
            price.add_put(keyspace, put);
        } else if let Some(txn) = &write.txn {
            price.add_txn(keyspace, txn);
            price.response_bytes =
                samples.map_or(0, |samples| query::cost::txn_memory(keyspace, txn, samples));
        } else if let Some(delete) = &write.delete_range {
            price.add_delete(keyspace, delete);
            price.response_bytes =
                samples.map_or(0, |samples| query::cost::delete_memory(keyspace, delete, samples));
        } else if let Some(revoke) = &write.lease_revoke {
            let lease = view.leases.get(revoke.id);
            lease.iter().flat_map(|lease| lease.keys().take(1)).for_each(|key| node.note_key(key));
            price.deleted = lease.map_or(0, |lease| lease.keys().len() as u64 * cost::RECORD_CHANGED);
        } else {
            price.added = cost::record_added(0, 1_000);
        }
        price
    }

    fn add_put(&mut self, keyspace: &Keyspace, put: &PutRequest) {
        let value_bytes = put.value.len() as u64 + query::cost::put_memory(keyspace, put);
        self.added += cost::record_added(put.key.len(), value_bytes);
    }

    fn add_delete(
        &mut self,
        keyspace: &Keyspace,
        DeleteRangeRequest { key, range_end, .. }: &DeleteRangeRequest,
    ) {
        let keys = match range_end.is_empty() {
            true => 1,
            false => keyspace.count(&KeyRange::new(key.clone(), range_end.clone()), 0),
        };
        self.deleted += keys as u64 * cost::RECORD_CHANGED;
    }

    fn add_txn(&mut self, keyspace: &Keyspace, txn: &TxnRequest) {
        for op in txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref()) {
            match op {
                Request::RequestPut(put) => self.add_put(keyspace, put),
                Request::RequestDeleteRange(delete) => self.add_delete(keyspace, delete),
                Request::RequestTxn(txn) => self.add_txn(keyspace, txn),
                Request::RequestRange(_) => {}
            }
        }
    }
}
