//! The names and attributes of etcd's operation spans, such as `range` and `txn`.
use super::otlp::{KeyValue, attribute};
use bytes::Bytes;
use detcd_core::command::check;
use detcd_proto::{
    Message as _,
    etcdserverpb::{
        CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest,
        PutRequest, RangeRequest, RequestOp, TxnRequest, request_op::Request,
    },
};

/// The name and attributes of a call's operation span, or `None` if it has no such span. `path` is `service/method`.
/// `response` is the start of the response message, or empty.
pub fn span_for_call(path: &str, request: Bytes, response: &[u8]) -> Option<(&'static str, Vec<KeyValue>)> {
    Some(match path {
        "etcdserverpb.KV/Range" => {
            let request = RangeRequest::decode(request).ok()?;
            let mut attributes = range(&request);
            attributes.push(attribute("keys_only", request.keys_only));
            ("range", attributes)
        }
        "etcdserverpb.KV/RangeStream" => ("range_streaming", range(&RangeRequest::decode(request).ok()?)),
        "etcdserverpb.KV/Put" => {
            let request = PutRequest::decode(request).ok()?;
            ("put", vec![attribute("key", text(&request.key))])
        }
        "etcdserverpb.KV/DeleteRange" => {
            let request = DeleteRangeRequest::decode(request).ok()?;
            let begin = attribute("range_begin", text(&request.key));
            ("delete_range", vec![begin, attribute("range_end", text(&request.range_end))])
        }
        "etcdserverpb.KV/Txn" => ("txn", txn_attributes(&TxnRequest::decode(request).ok()?)),
        "etcdserverpb.KV/Compact" => {
            let request = CompactionRequest::decode(request).ok()?;
            ("compact", vec![attribute("is_physical", request.physical), attribute("rev", request.revision)])
        }
        "etcdserverpb.Lease/LeaseGrant" => {
            let request = LeaseGrantRequest::decode(request).ok()?;
            let granted = LeaseGrantResponse::decode(response).unwrap_or_default();
            // An ID of 0 means that the server chooses the lease ID.
            let id = if request.id == 0 { granted.id } else { request.id };
            ("lease_grant", vec![attribute("id", id), attribute("ttl", request.ttl)])
        }
        "etcdserverpb.Lease/LeaseRevoke" => {
            ("lease_revoke", vec![attribute("id", LeaseRevokeRequest::decode(request).ok()?.id)])
        }
        _ => return None,
    })
}

/// Maximum length of a client-controlled string in a span. A collector rejects an oversized batch as a whole.
const STRING_BYTES_MAX: usize = 1024;

/// Truncates a string to at most `STRING_BYTES_MAX` bytes, at a character boundary.
pub fn truncate(text: &str) -> String {
    (0..=STRING_BYTES_MAX).rev().find_map(|end| text.get(..end)).unwrap_or_default().to_string()
}

fn text(key: &[u8]) -> String {
    truncate(&String::from_utf8_lossy(key.get(..=STRING_BYTES_MAX).unwrap_or(key)))
}

fn range(request: &RangeRequest) -> Vec<KeyValue> {
    vec![
        attribute("range_begin", text(&request.key)),
        attribute("range_end", text(&request.range_end)),
        attribute("rev", request.revision),
        attribute("limit", request.limit),
        attribute("count_only", request.count_only),
    ]
}

fn txn_attributes(request: &TxnRequest) -> Vec<KeyValue> {
    let first_compare = request.compare.iter().find(|compare| !compare.key.is_empty());
    let success = request.success.iter().filter_map(|operation| operation.request.as_ref());
    let lease = success.clone().find_map(|operation| match operation {
        Request::RequestPut(put) => Some(put.lease),
        _ => None,
    });
    let count = |list: usize| i64::try_from(list).unwrap_or(i64::MAX);
    vec![
        attribute("compare_first_key", first_compare.map_or_else(String::new, |compare| text(&compare.key))),
        attribute("success_first_key", first_key(&request.success)),
        attribute("success_first_type", success.clone().next().map_or("", operation_name)),
        attribute("success_first_lease", lease.unwrap_or(-1)),
        attribute("compare_len", count(request.compare.len())),
        attribute("success_len", count(request.success.len())),
        attribute("failure_len", count(request.failure.len())),
        attribute("read_only", check::is_read_only(request)),
    ]
}

fn first_key(operations: &[RequestOp]) -> String {
    let keys = operations.iter().filter_map(|operation| match operation.request.as_ref()? {
        Request::RequestPut(put) => Some(&put.key),
        Request::RequestRange(range) => Some(&range.key),
        Request::RequestDeleteRange(delete) => Some(&delete.key),
        Request::RequestTxn(_) => None,
    });
    keys.into_iter().find(|key| !key.is_empty()).map_or_else(String::new, |key| text(key))
}

fn operation_name(operation: &Request) -> &'static str {
    match operation {
        Request::RequestPut(_) => "put",
        Request::RequestRange(_) => "range",
        Request::RequestDeleteRange(_) => "delete_range",
        Request::RequestTxn(_) => "txn",
    }
}
