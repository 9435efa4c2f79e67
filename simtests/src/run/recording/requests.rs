//! Converts the core's requests and responses into history operations and display strings.
use super::recorder::asked_text;
use detcd_core::{
    Outcome as Answer, Reply,
    state::counters::{OPERATIONS, operation},
};
use detcd_jepsen_like::history::{
    Compare, CompareResult, CompareTarget, DeleteRequest, Outcome, PutRequest, RangeRequest, Request,
    TxnRequest, messages,
};
use detcd_proto::etcdserverpb::{
    self as pb, InternalRaftRequest,
    compare::{self, TargetUnion},
    request_op,
};

/// Converts a proposed request. None for kinds that histories omit, such as auth requests.
pub fn request(request: &InternalRaftRequest) -> Option<Request> {
    let InternalRaftRequest { put, delete_range, txn, compaction, lease_grant, lease_revoke, .. } = request;
    let put = put.as_ref().map(put_request);
    put.or_else(|| delete_range.as_ref().map(delete_request))
        .or_else(|| txn.as_ref().map(txn_request))
        .or_else(|| compaction.as_ref().map(|request| Request::Compact { revision: request.revision }))
        .or_else(|| lease_grant.as_ref().map(|lease| Request::LeaseGrant { id: lease.id, ttl: lease.ttl }))
        .or_else(|| lease_revoke.as_ref().map(|lease| Request::LeaseRevoke { id: lease.id }))
}

/// The request in a few words.
pub fn text(of: &InternalRaftRequest) -> String {
    match request(of) {
        Some(request) => asked_text(&request),
        None => {
            let name = operation(of).and_then(|which| OPERATIONS.get(which));
            name.copied().unwrap_or("nothing").to_owned()
        }
    }
}

fn put_request(put: &pb::PutRequest) -> Request {
    Request::Put(PutRequest {
        key: put.key.to_vec(),
        value: put.value.to_vec(),
        lease: put.lease,
        prev_kv: put.prev_kv,
        ignore_value: put.ignore_value,
        ignore_lease: put.ignore_lease,
    })
}

fn delete_request(delete: &pb::DeleteRangeRequest) -> Request {
    let (key, range_end) = (delete.key.to_vec(), delete.range_end.to_vec());
    Request::Delete(DeleteRequest { key, range_end, prev_kv: delete.prev_kv })
}

fn range_request(range: &pb::RangeRequest) -> Request {
    Request::Range(RangeRequest {
        key: range.key.to_vec(),
        range_end: range.range_end.to_vec(),
        limit: range.limit,
        revision: range.revision,
        serializable: range.serializable,
        keys_only: range.keys_only,
        count_only: range.count_only,
        ..RangeRequest::default()
    })
}

fn txn_request(txn: &pb::TxnRequest) -> Request {
    let ops = |ops: &[pb::RequestOp]| {
        let request = |op: &pb::RequestOp| match op.request.as_ref()? {
            request_op::Request::RequestRange(range) => Some(range_request(range)),
            request_op::Request::RequestPut(put) => Some(put_request(put)),
            request_op::Request::RequestDeleteRange(delete) => Some(delete_request(delete)),
            request_op::Request::RequestTxn(txn) => Some(txn_request(txn)),
        };
        ops.iter().filter_map(request).collect()
    };
    let compares = txn.compare.iter().map(compare).collect();
    Request::Txn(TxnRequest { compares, success: ops(&txn.success), failure: ops(&txn.failure) })
}

fn compare(compare: &pb::Compare) -> Compare {
    let target = match compare.target_union.as_ref() {
        Some(TargetUnion::CreateRevision(revision)) => CompareTarget::CreateRevision(*revision),
        Some(TargetUnion::ModRevision(revision)) => CompareTarget::ModRevision(*revision),
        Some(TargetUnion::Value(value)) => CompareTarget::Value(value.to_vec()),
        Some(TargetUnion::Lease(lease)) => CompareTarget::Lease(*lease),
        Some(TargetUnion::Version(version)) => CompareTarget::Version(*version),
        None => CompareTarget::Version(0),
    };
    let result = match compare::CompareResult::try_from(compare.result) {
        Ok(compare::CompareResult::Greater) => CompareResult::Greater,
        Ok(compare::CompareResult::Less) => CompareResult::Less,
        Ok(compare::CompareResult::NotEqual) => CompareResult::NotEqual,
        Ok(compare::CompareResult::Equal) | Err(_) => CompareResult::Equal,
    };
    Compare { key: compare.key.to_vec(), range_end: compare.range_end.to_vec(), target, result }
}

/// Converts the core's response. None for kinds that histories omit.
pub fn outcome(answer: &Answer) -> Option<Outcome> {
    let response = match answer {
        Err(error) => return Some(Outcome::from_error(&error.message())),
        Ok(deferred @ Reply::Deferred(_)) => return outcome(&Ok(deferred.clone().complete())),
        Ok(Reply::Put(response)) => messages::put_response(response.clone()),
        Ok(Reply::DeleteRange(response)) => messages::delete_response(response.clone()),
        Ok(Reply::Txn(response)) => messages::txn_response(response.clone()),
        Ok(Reply::Compaction(response)) => messages::compact_response(response),
        Ok(Reply::LeaseGrant(response)) => messages::lease_grant_response(response),
        Ok(Reply::LeaseRevoke(response)) => messages::lease_revoke_response(response),
        Ok(_) => return None,
    };
    Some(Outcome::Ok(response))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_the_same_after_both_conversions() {
        let txn = TxnRequest {
            compares: vec![
                Compare::created("a", 0),
                Compare {
                    key: b"b".to_vec(),
                    range_end: b"c".to_vec(),
                    target: CompareTarget::Value(b"v".to_vec()),
                    result: CompareResult::NotEqual,
                },
            ],
            success: vec![Request::put("a", "1"), Request::get("b")],
            failure: vec![Request::delete("a"), Request::Txn(TxnRequest::default())],
        };
        let message = InternalRaftRequest { txn: Some(messages::txn(&txn)), ..Default::default() };
        assert_eq!(request(&message), Some(Request::Txn(txn)));
        let other = InternalRaftRequest { auth_enable: Some(Default::default()), ..Default::default() };
        assert_eq!((request(&other), text(&other).as_str()), (None, "AuthEnable"));
    }
}
