//! Packs guarded writes into one transaction.
//!
//! etcd applies `--max-txn-ops` to the sum of the widths along each path of nested transactions (`checkTxnRequest`), not
//! to the total. A tree with one guarded put per leaf counts as 33 operations for 65,536 keys, and makes one revision.
use crate::Write;
use bytes::Bytes;
use detcd_proto::etcdserverpb::{
    self as pb,
    compare::{CompareTarget, TargetUnion},
    request_op::Request,
    response_op::Response,
};

const FAN_OUT: usize = 4;
/// The tags, lengths, guard and lease of a leaf, with its share of the inner nodes.
const LEAF_BYTES: usize = 48;

pub(crate) fn size(write: &Write) -> usize {
    2 * write.record.key().len() + write.record.value_len() + LEAF_BYTES
}

/// The leading writes that fit the limits, at least one.
pub(crate) fn batch(writes: &[Write], bytes_max: usize, keys_max: usize) -> &[Write] {
    let mut bytes = 0;
    let fits = |write: &&Write| {
        bytes += size(write);
        bytes <= bytes_max
    };
    &writes[..writes.iter().take(keys_max).take_while(fits).count().max(1)]
}

pub(crate) fn request(writes: &[Write]) -> pb::TxnRequest {
    let operation = |request| pb::RequestOp { request: Some(request) };
    let [Write { record, guard, .. }] = writes else {
        let parts = writes.chunks(writes.len().div_ceil(FAN_OUT));
        let success = parts.map(|part| operation(Request::RequestTxn(request(part)))).collect();
        return pb::TxnRequest { success, ..Default::default() };
    };
    let (key, value) = (Bytes::copy_from_slice(record.key()), Bytes::copy_from_slice(record.value()));
    let is_unchanged = pb::Compare {
        key: key.clone(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(*guard)),
        ..Default::default()
    };
    let put = pb::PutRequest { key, value, lease: record.lease(), ..Default::default() };
    pb::TxnRequest {
        compare: vec![is_unchanged],
        success: vec![operation(Request::RequestPut(put))],
        failure: Vec::new(),
    }
}

/// Appends whether each leaf's guard held.
pub(crate) fn collect_guards(response: &pb::TxnResponse, held: &mut Vec<bool>) {
    let before = held.len();
    for operation in &response.responses {
        if let Some(Response::ResponseTxn(nested)) = &operation.response {
            collect_guards(nested, held);
        }
    }
    if held.len() == before {
        held.push(response.succeeded);
    }
}
