//! Transactions with an open-ended delete, which the duplicate-key check ignores.
use crate::command::{check, compact, txn};
use crate::{ClientError, SeededBugs, lease, store::Store};
use alloc::{format, string::String, vec, vec::Vec};
use detcd_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, request_op::Request,
};

fn put(key: &'static str, value: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..Default::default() }
}

fn delete_from(key: &'static str) -> Request {
    let range_end = b"\0"[..].into();
    Request::RequestDeleteRange(DeleteRangeRequest { key: key.into(), range_end, prev_kv: false })
}

fn unconditional_txn(ops: Vec<Request>) -> TxnRequest {
    let success = ops.into_iter().map(|request| RequestOp { request: Some(request) }).collect();
    let request = TxnRequest { success, ..Default::default() };
    check::txn(&request, 128).expect("the rule does not see the conflict");
    request
}

/// A store in which `b` was put at revision 2.
fn store_with_key_b() -> (Store, lease::Table) {
    let (mut store, mut leases) = (Store::new(SeededBugs::NONE), lease::Table::new());
    let request = unconditional_txn(vec![Request::RequestPut(put("b", "old"))]);
    txn::apply(&mut store, &mut leases, &request).expect("a valid transaction");
    (store, leases)
}

fn debug_strings(changes: impl IntoIterator<Item = impl core::fmt::Debug>) -> Vec<String> {
    changes.into_iter().map(|change| format!("{change:?}")).collect()
}

#[test]
fn a_key_changed_twice_in_one_revision_has_its_last_state() {
    let (mut store, mut leases) = store_with_key_b();
    let request = unconditional_txn(vec![Request::RequestPut(put("b", "new")), delete_from("a")]);
    let (response, changes) = txn::apply(&mut store, &mut leases, &request).expect("it is legal");
    assert_eq!(response.header.map(|header| header.revision), Some(3));
    let records = changes.iter().map(|change| &change.record);
    assert_eq!(debug_strings(records), ["3.0 put b=new created=2 version=2 lease=0", "3.1 delete b"]);
    // In both events, `prev` is the key's state before the revision.
    assert!(changes.iter().all(|change| change.prev.as_ref().is_some_and(|prev| prev.value() == b"old")));
    assert_eq!(store.keyspace().current(b"b"), None);
    assert_eq!(store.keyspace().get(b"b", 2).as_ref().map(|record| record.value()), Some(&b"old"[..]));

    // Compacting at this revision leaves only the tombstone visible, even before physical compaction.
    let request = CompactionRequest { revision: 3, physical: false };
    compact::apply(&mut store, &request).expect("it is legal");
    let hashes = |store: &Store| (store.keyspace().hash_kv(0), store.keyspace().hash_kv(3));
    let before = hashes(&store);
    loop {
        assert_eq!(debug_strings(store.keyspace().changes(3)), ["3.1 delete b"]);
        let last = store.keyspace().changes(3).next().expect("the tombstone is left");
        assert_eq!(store.keyspace().prev(&last), None, "revision 2 is compacted");
        assert_eq!(hashes(&store), before);
        if !store.is_compacting() {
            break;
        }
        store.compact_step(1);
    }
    assert_eq!(debug_strings(store.keyspace().changes(0)), ["3.1 delete b"]);
}

#[test]
fn a_put_cannot_keep_the_value_of_a_key_deleted_before_it() {
    let (mut store, mut leases) = store_with_key_b();
    for (ignore_value, ignore_lease) in [(true, false), (false, true), (true, true)] {
        let put_request = PutRequest { ignore_value, ignore_lease, ..put("b", "") };
        let request = unconditional_txn(vec![delete_from("a"), Request::RequestPut(put_request.clone())]);
        let error = txn::apply(&mut store, &mut leases, &request).err();
        assert_eq!(error, Some(ClientError::KeyNotFound));
        assert_eq!(store.keyspace().revision(), 2, "nothing was written");

        let disjoint_txn = unconditional_txn(vec![delete_from("c"), Request::RequestPut(put_request)]);
        let mut copy = store.clone();
        txn::apply(&mut copy, &mut leases, &disjoint_txn).expect("b still exists");
        assert_eq!(copy.keyspace().revision(), 3);
    }
}

#[cfg(feature = "seeded-bugs")]
mod seeded {
    use super::*;
    use crate::SeededBug;
    use detcd_proto::etcdserverpb::RangeRequest;

    #[test]
    fn an_event_appears_twice() {
        let events = |bugs| {
            let (mut store, mut leases) = (Store::new(bugs), lease::Table::new());
            let request = unconditional_txn(vec![Request::RequestPut(put("b", "new")), delete_from("a")]);
            let (_, changes) = txn::apply(&mut store, &mut leases, &request).expect("it is legal");
            debug_strings(changes.iter().map(|change| &change.record))
        };
        let expected = ["2.0 put b=new created=2 version=1 lease=0", "2.1 delete b"];
        assert_eq!(events(SeededBugs::NONE), expected);
        assert_eq!(
            events(SeededBugs::only(SeededBug::DupOrGhostEvent)),
            [expected[0], expected[1], expected[1]]
        );
    }

    #[test]
    fn a_transaction_reads_compacted_revisions_until_they_are_removed() {
        // The errors of a transaction that reads below compact revision 3, before and after physical compaction.
        let error = |bugs| {
            let (mut store, mut leases) = (Store::new(bugs), lease::Table::new());
            for value in ["1", "2"] {
                let request = unconditional_txn(vec![Request::RequestPut(put("b", value))]);
                txn::apply(&mut store, &mut leases, &request).expect("it is legal");
            }
            store.compact(3).expect("it is legal");
            let range = RangeRequest { key: "b".into(), revision: 2, ..Default::default() };
            let request =
                unconditional_txn(vec![Request::RequestRange(range), Request::RequestPut(put("c", "1"))]);
            let before = txn::apply(&mut store.clone(), &mut leases, &request).err();
            while !store.compact_step(1) {}
            [before, txn::apply(&mut store, &mut leases, &request).err()]
        };
        assert_eq!(error(SeededBugs::NONE), [Some(ClientError::Compacted), Some(ClientError::Compacted)]);
        let seeded = SeededBugs::only(SeededBug::TxnRangeAtCompactedRev);
        assert_eq!(error(seeded), [None, Some(ClientError::Compacted)]);
    }

    #[test]
    fn a_compaction_removes_the_tombstone_at_the_compact_revision() {
        let remaining_changes = |bugs| {
            let mut store = Store::new(bugs);
            let mut write = store.begin();
            write.put(b"b", b"1", 0);
            write.finish();
            let mut write = store.begin();
            write.delete(b"b");
            write.finish();
            store.compact(3).expect("it is legal");
            while !store.compact_step(1) {}
            debug_strings(store.keyspace().changes(3))
        };
        assert_eq!(remaining_changes(SeededBugs::NONE), ["3.0 delete b"]);
        assert_eq!(remaining_changes(SeededBugs::only(SeededBug::TombstoneAtCompactRev)), [""; 0]);
    }
}
