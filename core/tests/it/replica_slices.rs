//! A large entry is applied over several turns, becomes visible atomically, and blocks neither Raft nor lease renewals.
use crate::one_member::OneMember;
use detcd_core::{Input, Reply, SeededBugs, Span, Ticket};
use detcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, InternalRaftRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    TxnRequest, compare::TargetUnion,
};

const KEYS: usize = 200;
const SLICE: usize = 8;
/// The ID of the lease that all keys are attached to.
const FULL: i64 = 1;
const OTHER: i64 = 2;

fn filled() -> OneMember {
    let mut one = OneMember::with(1, SeededBugs::NONE, |config| config.limits.apply_slice_records = SLICE);
    for id in [FULL, OTHER] {
        let lease_grant = Some(LeaseGrantRequest { id, ttl: 5 });
        one.ask(InternalRaftRequest { lease_grant, ..Default::default() }).unwrap();
    }
    for number in 0..KEYS {
        one.ask(put(&format!("k{number}"), FULL)).unwrap();
    }
    one.replies.clear();
    one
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

impl OneMember {
    fn begin(&mut self, requests: impl IntoIterator<Item = InternalRaftRequest>) {
        let propose = |request| Input::Propose { ticket: Ticket(1), request: Box::new(request) };
        self.turn(requests.into_iter().map(propose).collect());
        assert!(self.replica.is_mid_entry());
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
    for request in [delete_all(), revoke(FULL)] {
        let mut one = filled();
        let (revision, mut turns) = (one.keyspace().revision(), 1);
        one.begin([request, put("later", 0)]);
        while one.replica.is_mid_entry() {
            let view = &one.replica.update().view;
            assert_eq!((view.keyspace.revision(), view.keyspace.len()), (revision, KEYS));
            assert_eq!(view.leases.get(FULL).unwrap().keys().len(), KEYS);
            assert_eq!(one.replies, []);
            one.turn(Vec::new());
            turns += 1;
        }
        assert!(turns >= KEYS / SLICE, "{turns}");
        one.turn(Vec::new());
        assert_eq!(
            (one.keyspace().revision(), one.keyspace().len(), one.replies.len()),
            (revision + 2, 1, 2)
        );
    }
}

#[test]
fn previous_pairs_are_read_after_the_reply() {
    let mut one = filled();
    one.begin([delete_all()]);
    while one.replies.is_empty() {
        one.turn(Vec::new());
    }
    let Some(Reply::Deferred(deferred)) = one.replies.pop() else { panic!("the core has read them") };
    let Reply::DeleteRange(response) = deferred.complete() else { panic!("it was a delete") };
    assert_eq!((response.deleted, response.prev_kvs.len()), (KEYS as i64, KEYS));
    assert_ne!(response.header.unwrap().member_id, 0);
}

#[test]
fn a_lease_survives_an_entry_that_takes_longer_than_its_ttl() {
    let mut one = filled();
    one.begin([delete_all()]);
    for _ in 0..15 {
        assert_eq!(one.renew_now(OTHER), Some(5));
        one.now = one.now + Span::secs(1);
    }
    assert!(one.replica.is_mid_entry());
    while one.replica.is_mid_entry() {
        one.turn(Vec::new());
    }
    one.turn(Vec::new());
    assert!(one.replica.update().view.leases.exists(OTHER));
}

#[test]
fn a_transaction_that_reads_many_values_is_sliced() {
    let mut one = filled();
    let target_union = Some(TargetUnion::Value("v".into()));
    let compare = vec![Compare { target: 3, key: "k1".into(), target_union, ..Default::default() }; 3];
    one.begin([InternalRaftRequest {
        txn: Some(TxnRequest { compare, ..Default::default() }),
        ..Default::default()
    }]);
}

#[test]
fn a_renewal_that_waits_for_its_grant_does_not_wait_for_a_later_entry() {
    let mut one = filled();
    let grant =
        InternalRaftRequest { lease_grant: Some(LeaseGrantRequest { id: 3, ttl: 5 }), ..Default::default() };
    let first = DeleteRangeRequest { key: "k".into(), range_end: "k15".into(), prev_kv: false };
    one.begin([InternalRaftRequest { delete_range: Some(first), ..Default::default() }, grant, delete_all()]);
    assert_eq!(one.renew_now(3), None);
    while !one.replies.iter().any(|reply| matches!(reply, Reply::KeepAlive(response) if response.ttl == 5)) {
        assert!(one.replica.applied().0 < one.replica.status().commit);
        one.turn(Vec::new());
    }
    assert!(one.replica.is_mid_entry());
}

#[test]
fn a_renewal_waits_for_a_committed_revocation_of_its_lease() {
    for (requests, lease) in [(vec![revoke(FULL)], FULL), (vec![delete_all(), revoke(OTHER)], OTHER)] {
        let mut one = filled();
        one.begin(requests);
        assert_eq!(one.renew_now(lease), None);
        for _ in 0..KEYS {
            one.turn(Vec::new());
        }
        assert!(matches!(one.replies.last(), Some(Reply::KeepAlive(response)) if response.ttl == 0));
    }
}
