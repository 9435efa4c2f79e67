//! A large entry is applied over several turns, becomes visible atomically, and blocks neither Raft nor lease renewals.
use crate::one_member::ReplicaHarness;
use detcd_core::{ClientError, Input, Limits, Reply, SeededBugs, Span, Ticket};
use detcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, InternalRaftRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    TxnRequest, compare::TargetUnion,
};

const KEY_COUNT: usize = 200;
const RECORDS_PER_TURN: usize = 8;
/// The ID of the lease that all keys are attached to.
const LEASE_WITH_KEYS: i64 = 1;
const EMPTY_LEASE: i64 = 2;

fn member_with_leased_keys() -> ReplicaHarness {
    member_with_limits(Limits::default())
}

fn member_with_limits(limits: Limits) -> ReplicaHarness {
    let mut node = ReplicaHarness::boot_with_config(1, SeededBugs::NONE, |config| {
        config.limits = limits.with(|it| it.store.apply_slice_records = RECORDS_PER_TURN)
    });
    for id in [LEASE_WITH_KEYS, EMPTY_LEASE] {
        let lease_grant = Some(LeaseGrantRequest { id, ttl: 5 });
        node.propose(InternalRaftRequest { lease_grant, ..Default::default() }).unwrap();
    }
    for number in 0..KEY_COUNT {
        node.propose(put(&format!("k{number}"), LEASE_WITH_KEYS)).unwrap();
    }
    node.replies.clear();
    node
}

fn put(key: &str, lease: i64) -> InternalRaftRequest {
    let put = PutRequest { key: key.to_owned().into(), value: "v".into(), lease, ..Default::default() };
    InternalRaftRequest { put: Some(put), ..Default::default() }
}

fn delete_all() -> InternalRaftRequest {
    let delete = DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: true };
    InternalRaftRequest { delete_range: Some(delete), ..Default::default() }
}

fn revoke(id: i64) -> InternalRaftRequest {
    InternalRaftRequest { lease_revoke: Some(LeaseRevokeRequest { id }), ..Default::default() }
}

impl ReplicaHarness {
    fn start_applying(&mut self, requests: impl IntoIterator<Item = InternalRaftRequest>) {
        let propose = |request| Input::Propose { ticket: Ticket(1), request: Box::new(request) };
        self.turn(requests.into_iter().map(propose).collect());
        assert!(self.replica.is_entry_partly_applied());
    }

    /// Sends a keep-alive. Returns the response's TTL if the response comes in the same turn.
    fn renew_now(&mut self, lease: i64) -> Option<i64> {
        self.turn(vec![Input::KeepAlive { ticket: Ticket(2), lease }]);
        self.replies.pop().map(|reply| match reply {
            Reply::KeepAlive(response) => response.ttl,
            other => panic!("{other:?}"),
        })
    }
}

#[test]
fn no_view_shows_a_part_of_a_large_entry() {
    for request in [delete_all(), revoke(LEASE_WITH_KEYS)] {
        let mut node = member_with_leased_keys();
        let (revision, mut turns) = (node.keyspace().revision(), 1);
        node.start_applying([request, put("later", 0)]);
        while node.replica.is_entry_partly_applied() {
            let view = &node.replica.last_update().view;
            assert_eq!((view.keyspace.revision(), view.keyspace.len()), (revision, KEY_COUNT));
            assert_eq!(view.leases.get(LEASE_WITH_KEYS).unwrap().keys().len(), KEY_COUNT);
            assert_eq!(node.replies, []);
            node.turn(Vec::new());
            turns += 1;
        }
        assert!(turns >= KEY_COUNT / RECORDS_PER_TURN, "{turns}");
        node.turn(Vec::new());
        assert_eq!(
            (node.keyspace().revision(), node.keyspace().len(), node.replies.len()),
            (revision + 2, 1, 2)
        );
    }
}

#[test]
fn reading_prev_kvs_is_deferred_to_the_driver() {
    let mut node = member_with_leased_keys();
    node.start_applying([delete_all()]);
    while node.replies.is_empty() {
        node.turn(Vec::new());
    }
    let Some(Reply::Deferred(deferred)) = node.replies.pop() else { panic!("the core has read them") };
    let Reply::DeleteRange(response) = deferred.complete() else { panic!("it was a delete") };
    assert_eq!((response.deleted, response.prev_kvs.len()), (KEY_COUNT as i64, KEY_COUNT));
    assert_ne!(response.header.unwrap().member_id, 0);
}

#[test]
fn a_lease_survives_an_entry_that_takes_longer_than_its_ttl() {
    let mut node = member_with_leased_keys();
    node.start_applying([delete_all()]);
    for _ in 0..15 {
        assert_eq!(node.renew_now(EMPTY_LEASE), Some(5));
        node.now = node.now + Span::secs(1);
    }
    assert!(node.replica.is_entry_partly_applied());
    while node.replica.is_entry_partly_applied() {
        node.turn(Vec::new());
    }
    node.turn(Vec::new());
    assert!(node.replica.last_update().view.leases.exists(EMPTY_LEASE));
}

#[test]
fn a_transaction_that_reads_many_values_takes_several_turns() {
    let mut node = member_with_leased_keys();
    let target_union = Some(TargetUnion::Value("v".into()));
    let compare = vec![Compare { target: 3, key: "k1".into(), target_union, ..Default::default() }; 3];
    node.start_applying([InternalRaftRequest {
        txn: Some(TxnRequest { compare, ..Default::default() }),
        ..Default::default()
    }]);
}

#[test]
fn a_renewal_that_waits_for_its_grant_does_not_wait_for_a_later_entry() {
    let mut node = member_with_leased_keys();
    let grant =
        InternalRaftRequest { lease_grant: Some(LeaseGrantRequest { id: 3, ttl: 5 }), ..Default::default() };
    let first = DeleteRangeRequest { key: "k".into(), range_end: "k15".into(), prev_kv: false };
    node.start_applying([
        InternalRaftRequest { delete_range: Some(first), ..Default::default() },
        grant,
        delete_all(),
    ]);
    assert_eq!(node.renew_now(3), None);
    while !node.replies.iter().any(|reply| matches!(reply, Reply::KeepAlive(response) if response.ttl == 5)) {
        assert!(node.replica.applied().0 < node.replica.status().commit);
        node.turn(Vec::new());
    }
    assert!(node.replica.is_entry_partly_applied());
}

#[test]
fn a_renewal_waits_for_a_committed_revocation_of_its_lease() {
    for (requests, lease) in [
        (vec![revoke(LEASE_WITH_KEYS)], LEASE_WITH_KEYS),
        (vec![delete_all(), revoke(EMPTY_LEASE)], EMPTY_LEASE),
    ] {
        let mut node = member_with_leased_keys();
        node.start_applying(requests);
        assert_eq!(node.renew_now(lease), None);
        for _ in 0..KEY_COUNT {
            node.turn(Vec::new());
        }
        assert!(matches!(node.replies.last(), Some(Reply::KeepAlive(response)) if response.ttl == 0));
    }
}

#[test]
fn only_a_revocation_with_priority_passes_the_apply_gap() {
    for (revocation_gaps, request, errors) in [
        (1, revoke(EMPTY_LEASE), &[ClientError::TooManyRequests][..]),
        (2, put("c", 0), &[ClientError::TooManyRequests]),
        (2, revoke(EMPTY_LEASE), &[]),
    ] {
        let mut node = member_with_limits(Limits::default().with(|it| {
            it.requests.apply_gap = 2;
            it.requests.revocation_gaps = revocation_gaps;
        }));
        node.start_applying([delete_all(), put("a", 0), put("b", 0)]);
        node.start_applying([request]);
        assert_eq!(node.errors, errors);
    }
}
