use crate::ClientError;
use crate::command::check::*;
use alloc::{vec, vec::Vec};
use detcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, request_op::Request,
};

fn get(key: &'static str) -> Request {
    Request::RequestRange(RangeRequest { key: key.into(), ..Default::default() })
}

fn put_op(key: &'static str) -> Request {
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
    Request::RequestTxn(txn_with_branches(success, failure))
}

fn txn_with_branches(success: Vec<Request>, failure: Vec<Request>) -> TxnRequest {
    let ops = |branch: Vec<Request>| {
        branch.into_iter().map(|request| RequestOp { request: Some(request) }).collect()
    };
    TxnRequest { compare: vec![], success: ops(success), failure: ops(failure) }
}

fn validation_error(request: &TxnRequest) -> Option<ClientError> {
    txn(request, 128).err()
}

#[test]
fn an_empty_key_is_the_first_error() {
    let bad_order = RangeRequest { sort_order: 9, ..Default::default() };
    assert_eq!(range(&bad_order), Err(ClientError::EmptyKey));
    assert_eq!(range(&RangeRequest { key: "k".into(), ..bad_order }), Err(ClientError::InvalidSortOption));
    let bad_target = RangeRequest { key: "k".into(), sort_target: -1, ..Default::default() };
    assert_eq!(range(&bad_target), Err(ClientError::InvalidSortOption));

    let put_request = PutRequest {
        value: "v".into(),
        lease: 1,
        ignore_value: true,
        ignore_lease: true,
        ..Default::default()
    };
    assert_eq!(put(&put_request), Err(ClientError::EmptyKey));
    let put_request = PutRequest { key: "k".into(), ..put_request };
    assert_eq!(put(&put_request), Err(ClientError::ValueProvided));
    let put_request = PutRequest { value: Default::default(), ..put_request };
    assert_eq!(put(&put_request), Err(ClientError::LeaseProvided));
    assert_eq!(put(&PutRequest { lease: 0, ..put_request }), Ok(()));
    assert_eq!(delete_range(&DeleteRangeRequest::default()), Err(ClientError::EmptyKey));
}

#[test]
fn nested_txns_share_the_operation_limit() {
    let txn_with_ops = |n| txn_with_branches((0..n).map(|_| get("k")).collect(), vec![get("k")]);
    assert_eq!(txn(&txn_with_ops(128), 128), Ok(()));
    assert_eq!(txn(&txn_with_ops(129), 128), Err(ClientError::TooManyOps));
    let txn_with_nested_ops =
        |inner| txn_with_branches(vec![nested(vec![], (0..inner).map(|_| get("k")).collect())], vec![]);
    assert_eq!(txn(&txn_with_nested_ops(2), 3), Ok(()));
    assert_eq!(txn(&txn_with_nested_ops(3), 3), Err(ClientError::TooManyOps));
    // The outer transaction uses up the operation limit, so a nested transaction must be empty.
    let full =
        |inner: Vec<Request>| txn_with_branches(vec![nested(inner, vec![]), get("k"), get("k")], vec![]);
    assert_eq!(txn(&full(vec![]), 3), Ok(()));
    assert_eq!(txn(&full(vec![get("k")]), 3), Err(ClientError::TooManyOps));
}

#[test]
fn compares_are_checked_before_operations_and_success_before_failure() {
    let compare = Compare::default();
    let bad_put = || {
        Request::RequestPut(PutRequest {
            key: "k".into(),
            ignore_value: true,
            value: "v".into(),
            ..Default::default()
        })
    };
    let mut request = txn_with_branches(vec![get("")], vec![bad_put()]);
    request.success[0].request = None;
    assert_eq!(validation_error(&request), Some(ClientError::KeyNotFound));
    request.compare.push(compare);
    assert_eq!(validation_error(&request), Some(ClientError::EmptyKey));
    assert_eq!(
        validation_error(&txn_with_branches(vec![bad_put()], vec![get("")])),
        Some(ClientError::ValueProvided)
    );
    assert_eq!(
        validation_error(&txn_with_branches(vec![get("")], vec![bad_put()])),
        Some(ClientError::EmptyKey)
    );
    // Both branches are validated before the duplicate-key check runs.
    assert_eq!(
        validation_error(&txn_with_branches(vec![put_op("a"), put_op("a")], vec![get("")])),
        Some(ClientError::EmptyKey)
    );
}

#[test]
fn duplicate_keys_are_rejected_as_in_etcd() {
    let duplicate = |branch: Vec<Request>| {
        let in_success = validation_error(&txn_with_branches(branch.clone(), vec![]));
        assert_eq!(in_success, validation_error(&txn_with_branches(vec![], branch)));
        assert!(matches!(in_success, None | Some(ClientError::DuplicateKey)));
        in_success.is_some()
    };
    assert!(duplicate(vec![put_op("a"), put_op("a")]));
    assert!(duplicate(vec![put_op("a"), del("a", "")]));
    assert!(duplicate(vec![del("a", "c"), put_op("b")]));
    assert!(!duplicate(vec![del("a", "c"), put_op("c")]));
    assert!(!duplicate(vec![del("a", "c"), del("b", "d"), get("b")]));
    // Deleted ranges that touch or overlap are merged; keys outside them do not conflict.
    assert!(!duplicate(vec![del("a", "c"), del("e", "f"), del("b", "f"), put_op("f")]));
    assert!(duplicate(vec![del("a", "c"), del("e", "g"), del("b", "f"), put_op("d")]));
    assert!(duplicate(vec![del("e", "g"), del("a", "c"), del("c", "e"), put_op("f")]));
    // Inverted ranges never conflict, and etcd treats open-ended ranges as inverted.
    assert!(!duplicate(vec![del("c", "a"), put_op("b")]));
    assert!(!duplicate(vec![put_op("b"), del("a", "\0")]));
    // The two branches of a transaction may put the same key, as only one runs. Two sibling transactions may not.
    assert!(!duplicate(vec![nested(vec![put_op("a")], vec![put_op("a")])]));
    assert!(duplicate(vec![nested(vec![put_op("a")], vec![]), nested(vec![], vec![put_op("a")])]));
    assert!(duplicate(vec![nested(vec![put_op("a")], vec![put_op("a")]), put_op("a")]));
    // A nested put conflicts with a delete in the parent or an earlier sibling, but not with a delete in a later
    // sibling.
    assert!(duplicate(vec![nested(vec![put_op("a")], vec![]), del("a", "")]));
    assert!(duplicate(vec![nested(vec![del("a", "")], vec![]), nested(vec![put_op("a")], vec![])]));
    assert!(!duplicate(vec![nested(vec![put_op("a")], vec![]), nested(vec![del("a", "")], vec![])]));
    assert!(!duplicate(vec![nested(vec![put_op("a")], vec![del("a", "")])]));
    assert!(duplicate(vec![put_op("a"), nested(vec![], vec![del("a", "b")])]));
}

#[test]
fn only_plain_ranges_are_read_only() {
    let serializable = || Request::RequestRange(RangeRequest { serializable: true, ..Default::default() });
    let cases = [
        (txn_with_branches(vec![], vec![]), true, true),
        (txn_with_branches(vec![get("a")], vec![serializable()]), true, false),
        (txn_with_branches(vec![serializable()], vec![serializable()]), true, true),
        (txn_with_branches(vec![get("a")], vec![put_op("a")]), false, false),
        (txn_with_branches(vec![nested(vec![], vec![])], vec![]), false, true),
    ];
    for (request, read_only, local) in cases {
        assert_eq!(is_read_only(&request), read_only, "{request:?}");
        assert_eq!(is_serializable(&request), local, "{request:?}");
    }
}
