//! A job gives the same result wherever it pauses.
use crate::command::{Command, Job, check, txn};
use crate::{
    KeyRange, Rng, SeededBugs,
    deferred::DeferredReads,
    lease,
    store::{Record, Store},
};
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use core::task::Poll;
use detcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, compare::TargetUnion,
    request_op::Request,
};

const KEY_COUNT: u64 = 40;
const LEASE: i64 = 7;

fn key(rng: &mut Rng) -> Bytes {
    vec![1 + rng.below(KEY_COUNT) as u8].into()
}

fn interval(rng: &mut Rng) -> (Bytes, Bytes) {
    let ends = [Bytes::new(), key(rng), Bytes::from_static(&[0])];
    (key(rng), ends[rng.below(3) as usize].clone())
}

fn put(rng: &mut Rng) -> PutRequest {
    let (lease, prev_kv) = (LEASE * rng.below(2) as i64, rng.below(2) == 0);
    PutRequest { key: key(rng), value: key(rng), lease, prev_kv, ..Default::default() }
}

fn delete(rng: &mut Rng) -> DeleteRangeRequest {
    let (key, range_end) = interval(rng);
    DeleteRangeRequest { key, range_end, prev_kv: rng.below(2) == 0 }
}

fn transaction(rng: &mut Rng, depth: u64) -> TxnRequest {
    let compare = |rng: &mut Rng| {
        let (key, range_end) = interval(rng);
        let target_union = Some(TargetUnion::Version(1 + rng.below(6) as i64));
        Compare { result: 2, target: 0, key, range_end, target_union }
    };
    let op = |rng: &mut Rng| {
        let (key, range_end) = interval(rng);
        let request = match rng.below(4 + depth) {
            0 => Request::RequestPut(put(rng)),
            1 => Request::RequestDeleteRange(delete(rng)),
            2 | 3 => Request::RequestRange(RangeRequest { key, range_end, ..Default::default() }),
            _ => Request::RequestTxn(transaction(rng, depth - 1)),
        };
        RequestOp { request: Some(request) }
    };
    TxnRequest {
        compare: (0..rng.below(3)).map(|_| compare(rng)).collect(),
        success: (0..rng.below(5)).map(|_| op(rng)).collect(),
        failure: (0..rng.below(5)).map(|_| op(rng)).collect(),
    }
}

fn populated_store(rng: &mut Rng) -> (Store, lease::Table) {
    let (mut store, mut leases) = (Store::new(SeededBugs::NONE), lease::Table::new());
    leases.grant(LEASE, 60);
    for _ in 0..2 * KEY_COUNT {
        let success = vec![RequestOp { request: Some(Request::RequestPut(put(rng))) }];
        txn::apply(&mut store, &mut leases, &TxnRequest { success, ..Default::default() }).unwrap();
    }
    store.take_write_stats();
    (store, leases)
}

fn contents(store: &Store, leases: &lease::Table) -> (Vec<Record>, Option<Vec<Bytes>>) {
    let pairs = store.keyspace().range(&KeyRange::all(), 0).map(|it| it.into_owned()).collect();
    (pairs, leases.get(LEASE).map(|lease| lease.keys().map(bytes::Bytes::copy_from_slice).collect()))
}

#[test]
fn pausing_preserves_the_result_and_respects_the_budget() {
    let mut pauses = 0;
    for seed in 0..1500 {
        let rng = &mut Rng::from_seed(seed);
        let (mut store, mut leases) = populated_store(rng);
        let command = match rng.below(8) {
            0 => Command::Delete(delete(rng)),
            1 => Command::Revoke(LEASE),
            _ => Command::Txn(transaction(rng, 2)),
        };
        if matches!(&command, Command::Txn(request) if check::txn(request, 128).is_err()) {
            continue;
        }
        let (mut expected_store, mut expected_leases) = (store.clone(), leases.clone());
        let expected = Job::run(command.clone(), &mut expected_store, &mut expected_leases);

        let mut job = Job::new(command, DeferredReads::new(true));
        let reply = loop {
            let budget = 1 + rng.below(4) as usize;
            let step = job.step(&mut store, &mut leases, &mut { budget });
            assert!(store.take_write_stats().records <= budget, "seed {seed}");
            match step {
                Poll::Ready(reply) => break reply,
                Poll::Pending => pauses += 1,
            }
        };
        let (_, changes, reads) = job.finish();
        assert_eq!(reply.map(|reply| (reads.attach_to(reply).complete(), changes)), expected, "seed {seed}");
        assert_eq!(contents(&store, &leases), contents(&expected_store, &expected_leases), "seed {seed}");
    }
    assert!(pauses > 5_000, "{pauses}");
}
