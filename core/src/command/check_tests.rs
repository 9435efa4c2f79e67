use super::check::*;
use crate::ClientError;
use alloc::{vec, vec::Vec};
use detcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op::Request,
};

fn get(key: &'static str) -> Request {
    Request::RequestRange(RangeRequest { key: key.into(), ..Default::default() })
}

fn puts(key: &'static str) -> Request {
    Request::RequestPut(PutRequest { key: key.into(), ..Default::default() })
}

fn del(key: &'static str, end: &'static str) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest {
        key: key.into(),
        range_end: end.into(),
        ..Default::default()
    })
}

fn nested(success: Vec<Request>, failure: Vec<Request>) -> Request {
    Request::RequestTxn(both(success, failure))
}

fn both(success: Vec<Request>, failure: Vec<Request>) -> TxnRequest {
    let ops = |branch: Vec<Request>| {
        branch.into_iter().map(|request| RequestOp { request: Some(request) }).collect()
    };
    TxnRequest { compare: vec![], success: ops(success), failure: ops(failure) }
}

fn rejected(request: &TxnRequest) -> Option<ClientError> {
    txn(request, 128).err()
}

#[test]
fn an_empty_key_is_the_first_error() {
    let bad_order = RangeRequest { sort_order: 9, ..Default::default() };
    assert_eq!(range(&bad_order), Err(ClientError::EmptyKey));
    assert_eq!(range(&RangeRequest { key: "k".into(), ..bad_order }), Err(ClientError::InvalidSortOption));
    let bad_target = RangeRequest { key: "k".into(), sort_target: -1, ..Default::default() };
    assert_eq!(range(&bad_target), Err(ClientError::InvalidSortOption));

    let touch = PutRequest {
        value: "v".into(),
        lease: 1,
        ignore_value: true,
        ignore_lease: true,
        ..Default::default()
    };
    assert_eq!(put(&touch), Err(ClientError::EmptyKey));
    let touch = PutRequest { key: "k".into(), ..touch };
    assert_eq!(put(&touch), Err(ClientError::ValueProvided));
    let touch = PutRequest { value: Default::default(), ..touch };
    assert_eq!(put(&touch), Err(ClientError::LeaseProvided));
    assert_eq!(put(&PutRequest { lease: 0, ..touch }), Ok(()));
    assert_eq!(delete_range(&DeleteRangeRequest::default()), Err(ClientError::EmptyKey));
}

#[test]
fn the_longest_list_counts_and_nesting_takes_the_rest() {
    let many = |n| both((0..n).map(|_| get("k")).collect(), vec![get("k")]);
    assert_eq!(txn(&many(128), 128), Ok(()));
    assert_eq!(txn(&many(129), 128), Err(ClientError::TooManyOps));
    let within = |inner| both(vec![nested(vec![], (0..inner).map(|_| get("k")).collect())], vec![]);
    assert_eq!(txn(&within(2), 3), Ok(()));
    assert_eq!(txn(&within(3), 3), Err(ClientError::TooManyOps));
    // The outer transaction uses up the operation limit, so a nested transaction must be empty.
    let full = |inner: Vec<Request>| both(vec![nested(inner, vec![]), get("k"), get("k")], vec![]);
    assert_eq!(txn(&full(vec![]), 3), Ok(()));
    assert_eq!(txn(&full(vec![get("k")]), 3), Err(ClientError::TooManyOps));
}

#[test]
fn compares_are_checked_before_operations_and_success_before_failure() {
    let guard = Compare::default();
    let bad_put = || {
        Request::RequestPut(PutRequest {
            key: "k".into(),
            ignore_value: true,
            value: "v".into(),
            ..Default::default()
        })
    };
    let mut request = both(vec![get("")], vec![bad_put()]);
    request.success[0].request = None;
    assert_eq!(rejected(&request), Some(ClientError::KeyNotFound));
    request.compare.push(guard);
    assert_eq!(rejected(&request), Some(ClientError::EmptyKey));
    assert_eq!(rejected(&both(vec![bad_put()], vec![get("")])), Some(ClientError::ValueProvided));
    assert_eq!(rejected(&both(vec![get("")], vec![bad_put()])), Some(ClientError::EmptyKey));
    // Both branches are validated before the duplicate-key check runs.
    assert_eq!(rejected(&both(vec![puts("a"), puts("a")], vec![get("")])), Some(ClientError::EmptyKey));
}

#[test]
fn a_transaction_writes_no_key_twice_as_far_as_etcd_checks() {
    let duplicate = |branch: Vec<Request>| {
        let in_success = rejected(&both(branch.clone(), vec![]));
        assert_eq!(in_success, rejected(&both(vec![], branch)));
        assert!(matches!(in_success, None | Some(ClientError::DuplicateKey)));
        in_success.is_some()
    };
    assert!(duplicate(vec![puts("a"), puts("a")]));
    assert!(duplicate(vec![puts("a"), del("a", "")]));
    assert!(duplicate(vec![del("a", "c"), puts("b")]));
    assert!(!duplicate(vec![del("a", "c"), puts("c")]));
    assert!(!duplicate(vec![del("a", "c"), del("b", "d"), get("b")]));
    // Deleted ranges that touch or overlap are merged; keys outside them do not conflict.
    assert!(!duplicate(vec![del("a", "c"), del("e", "f"), del("b", "f"), puts("f")]));
    assert!(duplicate(vec![del("a", "c"), del("e", "g"), del("b", "f"), puts("d")]));
    assert!(duplicate(vec![del("e", "g"), del("a", "c"), del("c", "e"), puts("f")]));
    // Inverted ranges never conflict, and etcd treats open-ended ranges as inverted.
    assert!(!duplicate(vec![del("c", "a"), puts("b")]));
    assert!(!duplicate(vec![puts("b"), del("a", "\0")]));
    // The two branches of a transaction may put the same key, as only one runs. Two sibling transactions may not.
    assert!(!duplicate(vec![nested(vec![puts("a")], vec![puts("a")])]));
    assert!(duplicate(vec![nested(vec![puts("a")], vec![]), nested(vec![], vec![puts("a")])]));
    assert!(duplicate(vec![nested(vec![puts("a")], vec![puts("a")]), puts("a")]));
    // A nested put conflicts with a delete in the parent or an earlier sibling, but not with a delete in a later
    // sibling.
    assert!(duplicate(vec![nested(vec![puts("a")], vec![]), del("a", "")]));
    assert!(duplicate(vec![nested(vec![del("a", "")], vec![]), nested(vec![puts("a")], vec![])]));
    assert!(!duplicate(vec![nested(vec![puts("a")], vec![]), nested(vec![del("a", "")], vec![])]));
    assert!(!duplicate(vec![nested(vec![puts("a")], vec![del("a", "")])]));
    assert!(duplicate(vec![puts("a"), nested(vec![], vec![del("a", "b")])]));
}

#[test]
fn only_plain_ranges_are_read_only() {
    let serializable = || Request::RequestRange(RangeRequest { serializable: true, ..Default::default() });
    let cases = [
        (both(vec![], vec![]), true, true),
        (both(vec![get("a")], vec![serializable()]), true, false),
        (both(vec![serializable()], vec![serializable()]), true, true),
        (both(vec![get("a")], vec![puts("a")]), false, false),
        (both(vec![nested(vec![], vec![])], vec![]), false, true),
    ];
    for (request, read_only, local) in cases {
        assert_eq!(is_read_only(&request), read_only, "{request:?}");
        assert_eq!(is_serializable(&request), local, "{request:?}");
    }
}
