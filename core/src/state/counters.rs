//! Metrics counters for the entries that a member has applied since it started. They affect no decision, are not
//! persisted, and may differ between members.
use detcd_proto::etcdserverpb::{
    DeleteRangeRequest, InternalRaftRequest, PutRequest, TxnRequest, TxnResponse, request_op::Request,
    response_op::Response,
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ApplyCounters {
    /// Reads done by write requests: previous key-value lookups, compares, and ranges in transactions.
    pub ranges: u64,
    pub puts: u64,
    /// The total size of the keys and values of all puts, in bytes.
    pub put_bytes: u64,
    /// Delete requests, and keys deleted with their leases.
    pub deletes: u64,
    /// Requests that executed more than one operation.
    pub txns: u64,
    pub leases_granted: u64,
    pub leases_revoked: u64,
    /// Leases that were revoked because they expired; counted by the leader.
    pub leases_expired: u64,
    /// Histogram of granted TTLs. Bucket n has an upper bound of 2^n seconds; the last bucket is unbounded.
    pub lease_ttls: [u64; LEASE_TTL_BUCKETS + 1],
    pub lease_ttl_secs: u64,
    /// `[failed, succeeded]` counts of applied entries, indexed like [`OPERATIONS`].
    pub applied: [[u64; 2]; OPERATIONS.len()],
    /// Records removed by compactions.
    pub compacted_records: u64,
    /// Finished compactions.
    pub compactions: u64,
}

impl ApplyCounters {
    /// The applied puts, transactions and deletes.
    pub fn key_writes(&self) -> u64 {
        let counts = OPERATIONS.iter().zip(&self.applied);
        counts.filter(|(name, _)| matches!(**name, "Put" | "Txn" | "DeleteRange")).flat_map(|it| it.1).sum()
    }
}

// Not in `Limits`: etcd's value, which clients or peers observe.
/// The number of finite buckets in the lease TTL histogram: 1, 2, 4 … seconds.
pub const LEASE_TTL_BUCKETS: usize = 24;

macro_rules! operations {
    ($($field:ident $name:literal)*) => {
        /// etcd's metric label for each request type.
        pub const OPERATIONS: &[&str] = &[$($name),*];

        /// The index of a request in [`OPERATIONS`].
        pub fn operation(request: &InternalRaftRequest) -> Option<usize> {
            [$(request.$field.is_some()),*].iter().position(|is_set| *is_set)
        }
    };
}

operations! {
    put "Put"
    txn "Txn"
    delete_range "DeleteRange"
    compaction "Compaction"
    lease_grant "LeaseGrant"
    lease_revoke "LeaseRevoke"
    lease_checkpoint "LeaseCheckpoint"
    alarm "Alarm"
    authenticate "Authenticate"
    auth_enable "AuthEnable"
    auth_disable "AuthDisable"
    auth_status "unknown"
    auth_user_add "AuthUserAdd"
    auth_user_delete "AuthUserDelete"
    auth_user_get "AuthUserGet"
    auth_user_change_password "AuthUserChangePassword"
    auth_user_grant_role "AuthUserGrantRole"
    auth_user_revoke_role "AuthUserRevokeRole"
    auth_user_list "AuthUserList"
    auth_role_list "AuthRoleList"
    auth_role_add "AuthRoleAdd"
    auth_role_delete "AuthRoleDelete"
    auth_role_get "AuthRoleGet"
    auth_role_grant_permission "AuthRoleGrantPermission"
    auth_role_revoke_permission "AuthRoleRevokePermission"
    cluster_version_set "ClusterVersionSet"
    cluster_member_attr_set "ClusterMemberAttrSet"
    downgrade_info_set "DowngradeInfoSet"
}

/// Counter state captured before an entry is applied, to tell how many operations the entry executed.
#[derive(Clone, Copy, Debug)]
pub struct CounterBaseline {
    operation: Option<usize>,
    operations_before: u64,
}

impl ApplyCounters {
    pub fn begin_request(&self, request: &InternalRaftRequest) -> CounterBaseline {
        CounterBaseline { operation: operation(request), operations_before: self.operation_count() }
    }

    pub fn finish_request(&mut self, baseline: &CounterBaseline, is_ok: bool) {
        if let Some(counts) = baseline.operation.and_then(|operation| self.applied.get_mut(operation)) {
            let [failed, succeeded] = counts;
            *(if is_ok { succeeded } else { failed }) += 1;
        }
        if self.operation_count() - baseline.operations_before > 1 {
            self.txns += 1;
        }
    }

    fn operation_count(&self) -> u64 {
        self.ranges + self.puts + self.deletes
    }

    pub fn count_put(&mut self, request: &PutRequest) {
        self.puts += 1;
        self.put_bytes += (request.key.len() + request.value.len()) as u64;
        self.ranges += u64::from(request.prev_kv || request.ignore_value || request.ignore_lease);
    }

    pub fn count_delete(&mut self, request: &DeleteRangeRequest) {
        self.deletes += 1;
        self.ranges += u64::from(request.prev_kv);
    }

    pub fn count_txn(&mut self, request: &TxnRequest, response: &TxnResponse) {
        self.ranges += request.compare.len() as u64;
        let branch = if response.succeeded { &request.success } else { &request.failure };
        for (op_request, op_response) in branch.iter().zip(&response.responses) {
            match (&op_request.request, &op_response.response) {
                (Some(Request::RequestRange(_)), _) => self.ranges += 1,
                (Some(Request::RequestPut(put)), _) => self.count_put(put),
                (Some(Request::RequestDeleteRange(delete)), _) => self.count_delete(delete),
                (Some(Request::RequestTxn(op_request)), Some(Response::ResponseTxn(op_response))) => {
                    self.count_txn(op_request, op_response);
                }
                (Some(Request::RequestTxn(_)) | None, _) => {}
            }
        }
    }

    pub fn count_lease_grant(&mut self, ttl: i64) {
        self.leases_granted += 1;
        let ttl = ttl.max(0).unsigned_abs();
        self.lease_ttl_secs += ttl;
        let bucket = (0..LEASE_TTL_BUCKETS).position(|at| ttl <= 1 << at).unwrap_or(LEASE_TTL_BUCKETS);
        // Not simulated: a missing bucket; the array has an extra bucket for the longest TTLs.
        if let Some(count) = self.lease_ttls.get_mut(bucket) {
            *count += 1;
        }
    }

    /// Counts a lease revocation. `deleted` is the number of keys deleted with the lease.
    pub fn count_lease_revoke(&mut self, deleted: usize) {
        self.leases_revoked += 1;
        self.deletes += deleted as u64;
    }
}

crate::saved::saved!(struct ApplyCounters {
    ranges, puts, put_bytes, deletes, txns, leases_granted, leases_revoked, leases_expired, lease_ttls,
    lease_ttl_secs, applied, compacted_records, compactions
});

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use detcd_proto::etcdserverpb::{Compare, RangeRequest, RequestOp, ResponseOp};

    #[test]
    fn a_transaction_counts_the_operations_of_its_chosen_branch() {
        let op = |request| RequestOp { request: Some(request) };
        let put =
            PutRequest { key: b"ab"[..].into(), value: b"c"[..].into(), prev_kv: true, ..Default::default() };
        let inner = TxnRequest {
            failure: vec![op(Request::RequestDeleteRange(DeleteRangeRequest::default()))],
            ..Default::default()
        };
        let request = TxnRequest {
            compare: vec![Compare::default()],
            success: vec![
                op(Request::RequestPut(put)),
                op(Request::RequestRange(RangeRequest::default())),
                op(Request::RequestTxn(inner)),
            ],
            failure: vec![op(Request::RequestRange(RangeRequest::default()))],
        };
        let deleted = TxnResponse { responses: vec![ResponseOp::default()], ..Default::default() };
        let nested = ResponseOp { response: Some(Response::ResponseTxn(deleted)) };
        let response = TxnResponse {
            succeeded: true,
            responses: vec![ResponseOp::default(), ResponseOp::default(), nested],
            ..Default::default()
        };
        let mut tally = ApplyCounters::default();
        let entry = InternalRaftRequest { txn: Some(request.clone()), ..Default::default() };
        let baseline = tally.begin_request(&entry);
        tally.count_txn(&request, &response);
        tally.finish_request(&baseline, true);
        // The three ranges are the compare, the put's `prev_kv`, and the explicit range.
        assert_eq!((tally.ranges, tally.puts, tally.put_bytes, tally.deletes, tally.txns), (3, 1, 3, 1, 1));
        assert_eq!(tally.applied.iter().flatten().sum::<u64>(), 1);
    }

    #[test]
    fn leases_are_bucketed_by_ttl() {
        let mut tally = ApplyCounters::default();
        for ttl in [1, 2, 3, 9_000_000_000] {
            tally.count_lease_grant(ttl);
        }
        assert_eq!((tally.lease_ttls[0], tally.lease_ttls[1], tally.lease_ttls[2]), (1, 1, 1));
        assert_eq!((tally.lease_ttls[LEASE_TTL_BUCKETS], tally.leases_granted), (1, 4));
    }
}
