//! Ranges, puts, deletes, transactions and compactions.

use bytes::Bytes;
use detcd_proto::etcdserverpb as pb;
use pb::compare::TargetUnion;
use pb::request_op::Request as Op;

use super::WorkloadRng;
use crate::diff::relative_revision::newest;
use crate::diff::step::Step;
use crate::etcd::path;

/// The deepest nesting of transactions.
const DEPTH_MAX: u32 = 3;

pub fn step(rng: &mut WorkloadRng, leases: &[i64]) -> Vec<Step> {
    match rng.weighted(&[30, 34, 12, 18, 1, 3, 1, 1]) {
        0 => vec![Step::unary(path::RANGE, &range(rng, Nesting::Alone))],
        1 => vec![Step::unary(path::PUT, &put(rng, leases))],
        2 => vec![Step::unary(path::DELETE_RANGE, &delete(rng))],
        3 => vec![Step::unary(path::TXN, &txn(rng, leases, 0))],
        4 => vec![Step::unary(path::TXN, &txn_of_maximum_size(rng))],
        5 => compact(rng),
        6 => vec![Step::unary(path::PUT, &put_of_maximum_size(rng))],
        _ => {
            let request = range(rng, Nesting::Alone);
            vec![Step::unary(path::RANGE, &request), Step::stream_one(path::RANGE_STREAM, &request)]
        }
    }
}

/// Whether a range stands alone or in a transaction. Before 3.6, etcd handles sort options differently in transactions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Nesting {
    Alone,
    Txn,
}

fn range(rng: &mut WorkloadRng, nesting: Nesting) -> pb::RangeRequest {
    let (key, range_end) = rng.interval();
    let mut request = pb::RangeRequest { key, range_end, revision: rng.revision(), ..Default::default() };
    request.serializable = rng.percent(30);
    if rng.percent(40) {
        request.limit = rng.pick(&[1, 2, 3, 5, 100, -1, i64::MIN, i64::MAX]);
    }
    if rng.percent(40) {
        // Before 3.6 etcd crashes on an unknown sort target, and executes a transaction with an unknown sort order.
        if nesting == Nesting::Alone || rng.is_modern() {
            request.sort_order = rng.number_of(3);
        } else {
            request.sort_order = rng.below(3) as i32;
        }
        if rng.is_modern() {
            request.sort_target = rng.number_of(5);
        } else if nesting == Nesting::Alone {
            request.sort_target = rng.below(5) as i32;
        }
    }
    request.keys_only = rng.percent(15);
    request.count_only = rng.percent(10);
    if rng.percent(25) {
        request.min_mod_revision = rng.bound();
        request.max_mod_revision = rng.bound();
        request.min_create_revision = rng.bound();
        request.max_create_revision = rng.bound();
    }
    request
}

fn put(rng: &mut WorkloadRng, leases: &[i64]) -> pb::PutRequest {
    let mut request = pb::PutRequest { key: rng.key(), value: rng.value(), ..Default::default() };
    request.prev_kv = rng.percent(25);
    if rng.percent(8) {
        request.ignore_value = true;
        if rng.percent(80) {
            request.value = Bytes::new();
        }
    }
    if rng.percent(15) {
        request.lease = if leases.is_empty() || rng.percent(10) {
            rng.pick(&[404, -404, i64::MAX])
        } else {
            rng.pick(leases)
        };
    }
    if rng.percent(8) {
        request.ignore_lease = true;
        if rng.percent(80) {
            request.lease = 0;
        }
    }
    request
}

/// A put of about the maximum request size.
fn put_of_maximum_size(rng: &mut WorkloadRng) -> pb::PutRequest {
    let length = rng.pick(&[1_500_000, 1_572_800, 1_572_864, 1_600_000, 2_097_100, 2_097_152, 2_100_000]);
    pb::PutRequest {
        key: Bytes::from_static(b"huge"),
        value: vec![b'h'; length].into(),
        ..Default::default()
    }
}

fn delete(rng: &mut WorkloadRng) -> pb::DeleteRangeRequest {
    let (key, range_end) = rng.interval();
    pb::DeleteRangeRequest { key, range_end, prev_kv: rng.percent(40) }
}

fn txn(rng: &mut WorkloadRng, leases: &[i64], depth: u32) -> pb::TxnRequest {
    let mut txn = pb::TxnRequest::default();
    for _ in 0..rng.below(4) {
        txn.compare.push(compare(rng));
    }
    // etcd executes read-only transactions differently.
    let reads_only = rng.percent(20);
    for _ in 0..rng.below(5) {
        txn.success.push(op(rng, leases, depth, reads_only));
    }
    for _ in 0..rng.below(4) {
        txn.failure.push(op(rng, leases, depth, reads_only));
    }
    if depth == 0 && deletes_open_ended(&txn) {
        // A later put in the same transaction must not need a key that such a delete removed: etcd crashes. Since
        // 3.5.16 it must not put the key again either: a compaction at that revision then removes the key for good, and
        // etcd crashes when it is read.
        restrict_puts(&mut txn, rng.is_modern());
    }
    txn
}

fn op(rng: &mut WorkloadRng, leases: &[i64], depth: u32, reads_only: bool) -> pb::RequestOp {
    let request = if reads_only {
        Some(Op::RequestRange(range(rng, Nesting::Txn)))
    } else {
        match rng.below(100) {
            0..=34 => Some(Op::RequestRange(range(rng, Nesting::Txn))),
            35..=64 => Some(Op::RequestPut(put(rng, leases))),
            65..=84 => Some(Op::RequestDeleteRange(delete(rng))),
            85..=98 if depth < DEPTH_MAX => Some(Op::RequestTxn(txn(rng, leases, depth + 1))),
            99 => None,
            _ => Some(Op::RequestPut(put(rng, leases))),
        }
    };
    pb::RequestOp { request }
}

fn compare(rng: &mut WorkloadRng) -> pb::Compare {
    let (key, range_end) = rng.interval();
    let target = rng.number_of(5);
    let arm = if rng.percent(90) { target } else { rng.below(6) as i32 };
    let target_union = match arm {
        0 => Some(TargetUnion::Version(rng.within(-1, 4))),
        1 => Some(TargetUnion::CreateRevision(rng.pick(&[0, -1, 5, newest(0), newest(-3), newest(-9)]))),
        2 => Some(TargetUnion::ModRevision(rng.pick(&[
            0,
            -1,
            5,
            newest(0),
            newest(-1),
            newest(-2),
            newest(-5),
        ]))),
        3 => Some(TargetUnion::Value(rng.value())),
        4 => Some(TargetUnion::Lease(rng.pick(&[0, 1, 2, 3, -7]))),
        _ => None,
    };
    pb::Compare { result: rng.number_of(4), target, key, range_end, target_union }
}

fn deletes_open_ended(txn: &pb::TxnRequest) -> bool {
    ops(txn).any(|op| match &op.request {
        Some(Op::RequestDeleteRange(delete)) => delete.range_end == b"\0"[..],
        Some(Op::RequestTxn(txn)) => deletes_open_ended(txn),
        _ => false,
    })
}

fn restrict_puts(txn: &mut pb::TxnRequest, are_forbidden: bool) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            Some(Op::RequestPut(put)) if are_forbidden => {
                let read = pb::RangeRequest { key: put.key.clone(), ..Default::default() };
                op.request = Some(Op::RequestRange(read));
            }
            Some(Op::RequestPut(put)) => (put.ignore_value, put.ignore_lease) = (false, false),
            Some(Op::RequestTxn(txn)) => restrict_puts(txn, are_forbidden),
            _ => {}
        }
    }
}

fn ops(txn: &pb::TxnRequest) -> impl Iterator<Item = &pb::RequestOp> {
    txn.success.iter().chain(&txn.failure)
}

/// A transaction with about the maximum number of operations.
fn txn_of_maximum_size(rng: &mut WorkloadRng) -> pb::TxnRequest {
    let count = rng.pick(&[126, 127, 128, 129, 200]);
    let read = pb::RangeRequest { key: Bytes::from_static(b"a"), ..Default::default() };
    let read = pb::RequestOp { request: Some(Op::RequestRange(read)) };
    let inner = vec![read.clone(); rng.pick(&[0, 1, 2, 3])];
    let inner = pb::TxnRequest { success: inner, ..Default::default() };
    let mut success = vec![read; count - 1];
    success.push(pb::RequestOp { request: Some(Op::RequestTxn(inner)) });
    let txn = pb::TxnRequest { success, ..Default::default() };
    match rng.below(3) {
        0 => txn,
        1 => pb::TxnRequest { failure: txn.success, ..Default::default() },
        _ => pb::TxnRequest { compare: vec![compare(rng); count], ..Default::default() },
    }
}

/// Watchers are synchronised first: the compaction would cancel an unsynced one, or not, depending on timing.
fn compact(rng: &mut WorkloadRng) -> Vec<Step> {
    let revision = match rng.below(10) {
        // The newest revision is the one that the synchronisation wrote.
        0..=5 => newest(0),
        6 => newest(-rng.within(1, 10)),
        7 => newest(rng.within(1, 3)),
        _ => rng.pick(&[0, -1, 1, i64::MAX, crate::diff::relative_revision::compacted(0)]),
    };
    let request = pb::CompactionRequest { revision, physical: rng.percent(60) };
    let hash = pb::HashKvRequest::default();
    vec![Step::sync_watches(), Step::unary(path::HASH_KV, &hash), Step::unary(path::COMPACT, &request)]
}
