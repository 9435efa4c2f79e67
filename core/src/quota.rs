//! The quota (`--quota-backend-bytes`) and the cost of requests, as etcd counts them. `crate::state` enforces it.
use detcd_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op::Request};

// Not in `Limits`: the default of a setting.
/// etcd's default quota, used when `--quota-backend-bytes` is 0.
const DEFAULT_QUOTA_BYTES: i64 = 2 * 1024 * 1024 * 1024;
// Not in `Limits` (2 constants): etcd's value, which clients or peers observe.
/// The quota cost of a put in addition to its key and value, in bytes.
const PUT_OVERHEAD: i64 = 256;
pub const LEASE_GRANT_COST: i64 = 64;
// Not in `Limits`: relative to a setting or a measurement.
const ALARM_CLEAR_PERCENT: i64 = 90;

/// The quota in bytes, with 0 resolved to the default. A negative quota means no limit.
pub fn effective_bytes(configured_quota: i64) -> i64 {
    if configured_quota == 0 { DEFAULT_QUOTA_BYTES } else { configured_quota }
}

/// The size in bytes that the keyspace would have as a bbolt file: `used` rounded up to whole pages, plus the four
/// pages of an empty file. Never zero, because etcdctl divides by it.
pub fn image_bytes(used: u64) -> i64 {
    // Not in `Limits` (2 constants): part of a format, or a unit.
    const PAGE_BYTES: u64 = 4096;
    const PAGES_MIN: u64 = 4;
    let pages = used.div_ceil(PAGE_BYTES).saturating_add(PAGES_MIN);
    i64::try_from(pages.saturating_mul(PAGE_BYTES)).unwrap_or(i64::MAX)
}

/// Whether a request of `cost` bytes fits within the quota. A cost of 0 always fits.
pub fn request_fits(used: u64, cost: i64, configured_quota: i64) -> bool {
    let quota = effective_bytes(configured_quota);
    cost == 0 || quota < 0 || image_bytes(used).saturating_add(cost) < quota
}

/// Whether usage is far enough below the quota to clear NOSPACE without the next few requests raising it again.
pub fn has_room(used: u64, configured_quota: i64) -> bool {
    used_percent(used, configured_quota) < ALARM_CLEAR_PERCENT
}

/// Used space in percent of the quota; 0 if there is no limit.
pub fn used_percent(used: u64, configured_quota: i64) -> i64 {
    match effective_bytes(configured_quota) {
        quota if quota < 0 => 0,
        quota => image_bytes(used).saturating_mul(100) / quota.max(1),
    }
}

pub fn put_cost(request: &PutRequest) -> i64 {
    PUT_OVERHEAD + request.key.len() as i64 + request.value.len() as i64
}

/// The quota cost of a transaction: the cost of its more expensive branch.
pub fn txn_cost(request: &TxnRequest) -> i64 {
    branch_cost(&request.success).max(branch_cost(&request.failure))
}

fn branch_cost(branch: &[RequestOp]) -> i64 {
    branch
        .iter()
        .map(|op| match &op.request {
            Some(Request::RequestPut(put)) => put_cost(put),
            Some(Request::RequestTxn(txn)) => txn_cost(txn),
            Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => 0,
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn put(key: &'static [u8], value: &'static [u8]) -> PutRequest {
        PutRequest { key: key.into(), value: value.into(), ..Default::default() }
    }

    #[test]
    fn a_txn_costs_its_more_expensive_branch_including_nested_txns() {
        let op = |request| RequestOp { request: Some(request) };
        let nested =
            TxnRequest { failure: vec![op(Request::RequestPut(put(b"a", b"bc")))], ..Default::default() };
        let txn = TxnRequest {
            success: vec![op(Request::RequestTxn(nested)), op(Request::RequestPut(put(b"k", b"")))],
            failure: vec![op(Request::RequestPut(put(b"key", b"value")))],
            ..Default::default()
        };
        assert_eq!(txn_cost(&txn), 259 + 257);
        assert_eq!(txn_cost(&TxnRequest::default()), 0);
    }

    #[test]
    fn a_request_that_would_reach_the_quota_does_not_fit() {
        assert!(request_fits(99, 0, 100), "what is free always fits");
        // An empty keyspace takes four pages, a non-empty keyspace at least five.
        assert!(request_fits(1, 10, 5 * 4096 + 11));
        assert!(!request_fits(1, 10, 5 * 4096 + 10));
        assert!(request_fits(1 << 40, 10, -1), "no limit");
        assert!(!request_fits(DEFAULT_QUOTA_BYTES as u64, 1, 0), "0 is the default limit");
    }

    #[test]
    fn the_alarm_can_clear_below_90_percent_of_the_quota() {
        assert_eq!((used_percent(0, 4 * 4096), used_percent(0, -1)), (100, 0));
        let used = |pages: u64| (pages - 4) * 4096;
        assert!(has_room(used(89), 100 * 4096) && !has_room(used(90), 100 * 4096));
        assert!(has_room(u64::MAX, -1), "no limit");
    }
}
