//! One wrong response of each kind in a short history, and the violation that the checker reports.

use crate::{
    check::{
        Verdict, ViolationKind,
        etcd::{Internal, Options, check, report},
    },
    history::{
        ClientError, Compare, DeleteRequest, DeleteResponse, History, KeyValue, OpId, Outcome, PutRequest,
        PutResponse, RangeRequest, RangeResponse, Request, Response, SortOrder, SortTarget, TxnRequest,
        TxnResponse,
    },
};

/// A history whose operations follow each other, unless they have explicit times.
#[derive(Clone, Default)]
struct Scenario {
    history: History,
    now: u64,
}

impl Scenario {
    fn at(&mut self, call: u64, ret: u64, request: Request, outcome: Outcome) -> OpId {
        let id = self.history.call(0, call, request);
        self.history.ret(id, ret, outcome);
        self.now = self.now.max(ret);
        id
    }

    fn then(&mut self, request: Request, outcome: Outcome) -> OpId {
        let now = self.now;
        self.at(now + 1, now + 2, request, outcome)
    }

    fn lost(&mut self, request: Request) -> OpId {
        self.now += 1;
        self.history.call(0, self.now, request)
    }

    fn put(&mut self, key: &str, value: &str, revision: i64) -> OpId {
        self.then(Request::put(key, value), put_done(revision))
    }

    fn get(&mut self, key: &str, revision: i64, kvs: &[KeyValue]) -> OpId {
        self.then(Request::get(key), found(revision, kvs))
    }

    fn delete(&mut self, key: &str, revision: i64, deleted: i64) -> OpId {
        self.then(Request::delete(key), deleted_some(revision, deleted))
    }

    fn verdict(&self) -> Verdict {
        check(&self.history, &Options::default())
    }

    fn passes(&self) {
        let verdict = self.verdict();
        assert!(verdict.is_ok(), "{verdict:?}");
    }

    fn fails(&self, kind: ViolationKind, op: OpId, text: &str) {
        self.fails_with(&Options::default(), kind, op, text);
    }

    fn fails_with(&self, options: &Options, kind: ViolationKind, op: OpId, text: &str) {
        match check(&self.history, options) {
            Verdict::Illegal(violation) => {
                assert_eq!(violation.kind, kind, "{violation}");
                assert_eq!(violation.ops.first(), Some(&op), "{violation}");
                assert!(violation.text.contains(text), "{violation}");
            }
            verdict => panic!("{verdict:?}"),
        }
    }
}

fn kv(key: &str, value: &str, create: i64, modified: i64, version: i64) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: value.into(),
        create_revision: create,
        mod_revision: modified,
        version,
        lease: 0,
    }
}

fn put_done(revision: i64) -> Outcome {
    Outcome::Ok(Response::Put(PutResponse { revision, prev_kv: None }))
}

fn found(revision: i64, kvs: &[KeyValue]) -> Outcome {
    Outcome::Ok(Response::Range(RangeResponse {
        revision,
        kvs: kvs.to_vec(),
        more: false,
        count: kvs.len() as i64,
    }))
}

fn deleted_some(revision: i64, deleted: i64) -> Outcome {
    Outcome::Ok(Response::Delete(DeleteResponse { revision, deleted, prev_kvs: Vec::new() }))
}

fn everything() -> RangeRequest {
    RangeRequest { key: vec![0], range_end: vec![0], ..RangeRequest::default() }
}

fn at_revision(key: &str, revision: i64) -> Request {
    Request::Range(RangeRequest { key: key.into(), revision, ..RangeRequest::default() })
}

fn lagging(key: &str) -> Request {
    Request::Range(RangeRequest { key: key.into(), serializable: true, ..RangeRequest::default() })
}

#[test]
fn an_empty_history_is_fine() {
    Scenario::default().passes();
}

#[test]
fn a_key_is_created_updated_and_deleted() {
    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    scenario.get("a", 2, &[kv("a", "1", 2, 2, 1)]);
    scenario.put("a", "2", 3);
    scenario.then(Request::Range(everything()), found(3, &[kv("a", "2", 2, 3, 2)]));
    scenario.delete("a", 4, 1);
    scenario.delete("a", 4, 0);
    scenario.get("a", 4, &[]);
    scenario.put("a", "3", 5);
    scenario.get("a", 5, &[kv("a", "3", 5, 5, 1)]);
    scenario.then(at_revision("a", 3), found(5, &[kv("a", "2", 2, 3, 2)]));
    scenario.passes();
}

#[test]
fn a_lost_acknowledged_write() {
    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    scenario.put("a", "2", 3);
    scenario.put("b", "1", 4);
    let read = scenario.get("a", 4, &[kv("a", "1", 2, 2, 1)]);
    scenario.fails(ViolationKind::ReadMismatch, read, "where a=\"2\" (create 2, mod 3, version 2) belongs");
}

#[test]
fn a_revision_given_twice() {
    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    let second = scenario.put("b", "1", 2);
    scenario.fails(ViolationKind::DuplicateRevision, second, "both say that they made revision 2");
}

#[test]
fn a_stale_linearizable_read() {
    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    scenario.put("a", "2", 3);
    let read = scenario.get("a", 2, &[kv("a", "1", 2, 2, 1)]);
    scenario.fails(ViolationKind::RealTimeOrder, read, "had shown revision 3 before it started");
}

#[test]
fn a_stale_serializable_read_is_fine() {
    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    scenario.put("a", "2", 3);
    scenario.then(lagging("a"), found(2, &[kv("a", "1", 2, 2, 1)]));
    scenario.then(lagging("a"), found(3, &[kv("a", "2", 2, 3, 2)]));
    scenario.then(lagging("a"), found(1, &[]));
    scenario.passes();
}

#[test]
fn a_serializable_read_shows_one_revision_only() {
    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    scenario.put("a", "2", 3);
    let read = scenario.then(lagging("a"), found(3, &[kv("a", "1", 2, 2, 1)]));
    scenario.fails(ViolationKind::ReadMismatch, read, "where a=\"2\"");
}

#[test]
fn a_read_from_the_future() {
    let mut scenario = Scenario::default();
    scenario.then(lagging("a"), found(2, &[kv("a", "1", 2, 2, 1)]));
    let put = scenario.put("a", "1", 2);
    scenario.fails(ViolationKind::RealTimeOrder, put, "had shown revision 2 before it started");
}

#[test]
fn reads_that_go_backward() {
    let mut scenario = Scenario::default();
    let put = scenario.at(1, 100, Request::put("a", "1"), put_done(2));
    scenario.at(2, 3, Request::get("a"), found(2, &[kv("a", "1", 2, 2, 1)]));
    let read = scenario.at(4, 5, Request::get("a"), found(1, &[]));
    scenario.fails(ViolationKind::RealTimeOrder, read, "had shown revision 2");
    assert_ne!(put, read);
}

#[test]
fn concurrent_reads_may_see_either_side() {
    let mut scenario = Scenario::default();
    scenario.at(1, 100, Request::put("a", "1"), put_done(2));
    scenario.at(2, 30, Request::get("a"), found(2, &[kv("a", "1", 2, 2, 1)]));
    scenario.at(4, 35, Request::get("a"), found(1, &[]));
    scenario.passes();
}

#[test]
fn equal_times_are_concurrent() {
    let mut scenario = Scenario::default();
    scenario.at(1, 5, Request::put("a", "1"), put_done(2));
    scenario.at(5, 6, Request::get("a"), found(1, &[]));
    scenario.passes();
}

#[test]
fn writes_in_the_wrong_order() {
    let mut scenario = Scenario::default();
    scenario.put("a", "1", 3);
    let second = scenario.put("a", "2", 2);
    scenario.fails(ViolationKind::RealTimeOrder, second, "is at revision 2");
}

#[test]
fn a_revision_that_no_write_made() {
    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    let put = scenario.put("a", "2", 4);
    scenario.fails(ViolationKind::UnexplainedRevision, put, "went past revision 3");
}

#[test]
fn a_value_that_was_never_written() {
    let mut scenario = Scenario::default();
    scenario.lost(Request::put("a", "1"));
    let read = scenario.get("a", 2, &[kv("a", "other", 2, 2, 1)]);
    scenario.fails(ViolationKind::ReadMismatch, read, "no write of this history can have done that");
}

#[test]
fn a_refused_write_that_took_effect() {
    let mut scenario = Scenario::default();
    scenario.then(
        Request::put("a", "1"),
        Outcome::Failed(ClientError::Other("etcdserver: too many requests".into())),
    );
    let read = scenario.get("a", 2, &[kv("a", "1", 2, 2, 1)]);
    scenario.fails(ViolationKind::ReadMismatch, read, "#0 would have, and it was refused");
}

#[test]
fn a_write_of_unknown_fate_may_have_happened() {
    let mut scenario = Scenario::default();
    scenario.lost(Request::put("a", "1"));
    scenario.get("a", 2, &[kv("a", "1", 2, 2, 1)]);
    scenario.passes();
}

#[test]
fn a_write_of_unknown_fate_may_not_have_happened() {
    let mut scenario = Scenario::default();
    scenario.lost(Request::put("a", "1"));
    scenario.get("a", 1, &[]);
    scenario.passes();
}

#[test]
fn a_timed_out_write_may_happen_long_after_its_answer() {
    let mut scenario = Scenario::default();
    scenario.then(Request::put("a", "1"), Outcome::Unknown("etcdserver: request timed out".into()));
    scenario.get("a", 1, &[]);
    scenario.put("b", "1", 2);
    scenario.get("a", 2, &[]);
    scenario.get("a", 3, &[kv("a", "1", 3, 3, 1)]);
    scenario.passes();
}

#[test]
fn a_write_of_unknown_fate_happens_once() {
    let mut scenario = Scenario::default();
    let lost = scenario.lost(Request::put("a", "1"));
    scenario.get("a", 2, &[kv("a", "1", 2, 2, 1)]);
    let read = scenario.get("a", 3, &[kv("a", "1", 2, 3, 2)]);
    scenario.fails(ViolationKind::ReadMismatch, read, "1 were used up before it");
    assert_ne!(lost, read);
}

#[test]
fn a_write_does_not_happen_before_its_call() {
    let mut scenario = Scenario::default();
    let read = scenario.get("a", 2, &[kv("a", "1", 2, 2, 1)]);
    scenario.lost(Request::put("a", "1"));
    scenario.fails(ViolationKind::ReadMismatch, read, "no write of this history can have done that");
}

#[test]
fn unknown_writes_are_told_apart_by_what_came_of_them() {
    let mut scenario = Scenario::default();
    scenario.lost(Request::put("a", "1"));
    scenario.lost(Request::delete("a"));
    scenario.lost(Request::put("a", "2"));
    // The writes of unknown outcome fill revisions 2 to 4. Version 1 at revision 4 forces the delete to revision 3.
    scenario.get("a", 4, &[kv("a", "1", 4, 4, 1)]);
    scenario.passes();
    scenario.then(at_revision("a", 3), found(4, &[]));
    scenario.then(at_revision("a", 2), found(4, &[kv("a", "2", 2, 2, 1)]));
    scenario.passes();
    let read = scenario.then(at_revision("a", 2), found(4, &[]));
    scenario.fails(ViolationKind::ReadMismatch, read, "it does not show a=\"2\"");
}

#[test]
fn one_delete_of_unknown_fate_cannot_delete_twice() {
    let mut scenario = Scenario::default();
    scenario.lost(Request::delete("a"));
    scenario.put("a", "1", 2);
    scenario.get("a", 3, &[]);
    scenario.put("a", "2", 4);
    let read = scenario.get("a", 5, &[]);
    scenario.fails(ViolationKind::UnexplainedRevision, read, "went past revision 5");
}

#[test]
fn wrong_answers_of_writes() {
    let previous = |value| {
        let mut scenario = Scenario::default();
        scenario.put("a", "1", 2);
        let request =
            PutRequest { key: "a".into(), value: "2".into(), prev_kv: true, ..PutRequest::default() };
        let response = PutResponse { revision: 3, prev_kv: Some(kv("a", value, 2, 2, 1)) };
        scenario.then(Request::Put(request), Outcome::Ok(Response::Put(response)));
        scenario
    };
    previous("1").passes();
    previous("0").fails(ViolationKind::WriteMismatch, 1, "as previous pair it shows a=\"0\"");

    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    let interval = DeleteRequest { key: "a".into(), range_end: "z".into(), prev_kv: false };
    let delete = scenario.then(Request::Delete(interval), deleted_some(3, 2));
    scenario.fails(ViolationKind::WriteMismatch, delete, "it says that it deleted 2");

    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    let delete = scenario.delete("a", 2, 0);
    scenario.fails(ViolationKind::WriteMismatch, delete, "it says that it deleted 0");
}

fn create_if_absent(key: &str, value: &str) -> Request {
    Request::Txn(TxnRequest {
        compares: vec![Compare::created(key, 0)],
        success: vec![Request::put(key, value)],
        failure: vec![Request::get(key)],
    })
}

fn txn_done(revision: i64, succeeded: bool, inner: Outcome) -> Outcome {
    let Outcome::Ok(inner) = inner else { panic!("a transaction's operations are answered") };
    Outcome::Ok(Response::Txn(TxnResponse { revision, succeeded, responses: vec![inner] }))
}

#[test]
fn a_transaction_that_wins_twice() {
    let mut scenario = Scenario::default();
    scenario.then(create_if_absent("a", "1"), txn_done(2, true, put_done(2)));
    scenario.then(create_if_absent("a", "2"), txn_done(2, false, found(2, &[kv("a", "1", 2, 2, 1)])));
    scenario.passes();
    let txn = scenario.then(create_if_absent("a", "3"), txn_done(3, true, put_done(3)));
    scenario.fails(
        ViolationKind::WriteMismatch,
        txn,
        "succeeded=true, and its comparisons do not hold at revision 2",
    );
}

#[test]
fn a_transaction_of_unknown_fate_depends_on_what_came_before() {
    let mut scenario = Scenario::default();
    scenario.lost(create_if_absent("a", "1"));
    scenario.put("a", "2", 2);
    scenario.get("a", 2, &[kv("a", "2", 2, 2, 1)]);
    scenario.passes();
    let read = scenario.get("a", 3, &[kv("a", "1", 2, 3, 2)]);
    scenario.fails(ViolationKind::ReadMismatch, read, "no write of this history can have done that");
}

#[test]
fn inner_headers_count_unless_they_are_0() {
    let with_header = |inner| {
        let mut scenario = Scenario::default();
        scenario.then(create_if_absent("a", "1"), txn_done(2, true, put_done(inner)));
        scenario
    };
    with_header(2).passes();
    with_header(0).passes();
    with_header(1).fails(ViolationKind::WriteMismatch, 0, "its put says revision 1");
}

#[test]
fn compaction() {
    let compacted = |revision| Outcome::Ok(Response::Compact { revision });
    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    scenario.put("a", "2", 3);
    scenario.put("a", "3", 4);
    scenario.then(at_revision("a", 2), found(4, &[kv("a", "1", 2, 2, 1)]));
    scenario.then(Request::Compact { revision: 3 }, compacted(4));
    scenario.then(at_revision("a", 3), found(4, &[kv("a", "2", 2, 3, 2)]));
    scenario.then(at_revision("a", 2), Outcome::Failed(ClientError::Compacted));
    scenario.then(Request::Compact { revision: 3 }, Outcome::Failed(ClientError::Compacted));
    scenario.then(at_revision("a", 9), Outcome::Failed(ClientError::FutureRevision));
    scenario.passes();

    let mut answered = Scenario { history: scenario.history.clone(), now: scenario.now };
    let read = answered.then(at_revision("a", 2), found(4, &[kv("a", "1", 2, 2, 1)]));
    answered.fails(ViolationKind::Compaction, read, "everything below 3 was compacted before it started");

    let mut again = Scenario { history: scenario.history.clone(), now: scenario.now };
    let compact = again.then(Request::Compact { revision: 2 }, compacted(4));
    again.fails(ViolationKind::Compaction, compact, "revision 3 was compacted before it started");

    let mut refused = Scenario { history: scenario.history.clone(), now: scenario.now };
    let read = refused.then(at_revision("a", 3), Outcome::Failed(ClientError::Compacted));
    refused.fails(ViolationKind::Compaction, read, "no compaction that far had been asked for");
    let lenient = Options { auto_compaction: true, ..Options::default() };
    assert!(check(&refused.history, &lenient).is_ok());

    let mut future = Scenario { history: scenario.history.clone(), now: scenario.now };
    let read = future.then(at_revision("a", 4), Outcome::Failed(ClientError::FutureRevision));
    future.fails(ViolationKind::Refusal, read, "revision 4 had been seen before it started");
}

#[test]
fn a_compaction_of_unknown_fate_allows_both() {
    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    scenario.put("a", "2", 3);
    scenario.lost(Request::Compact { revision: 3 });
    scenario.then(at_revision("a", 2), found(3, &[kv("a", "1", 2, 2, 1)]));
    scenario.then(at_revision("a", 2), Outcome::Failed(ClientError::Compacted));
    scenario.passes();
}

#[test]
fn a_key_that_was_there_is_no_reason() {
    let touch = || Request::Put(PutRequest { key: "a".into(), ignore_value: true, ..PutRequest::default() });
    let mut scenario = Scenario::default();
    scenario.then(touch(), Outcome::Failed(ClientError::KeyNotFound));
    scenario.put("a", "1", 2);
    scenario.passes();
    let refused = scenario.then(touch(), Outcome::Failed(ClientError::KeyNotFound));
    scenario.fails(ViolationKind::Refusal, refused, "the key was there at every revision from 2 to 2");
}

fn leased_put(key: &str, lease: i64) -> Request {
    Request::Put(PutRequest { key: key.into(), value: "1".into(), lease, ..PutRequest::default() })
}

fn grant(scenario: &mut Scenario, lease: i64) {
    scenario.then(
        Request::LeaseGrant { id: lease, ttl: 5 },
        Outcome::Ok(Response::LeaseGrant { revision: 1, id: lease, ttl: 5 }),
    );
}

#[test]
fn a_lease_takes_its_keys_with_it() {
    let mut scenario = Scenario::default();
    grant(&mut scenario, 7);
    scenario.then(leased_put("a", 7), put_done(2));
    scenario.then(leased_put("b", 7), put_done(3));
    let read = scenario.then(Request::Range(everything()), found(4, &[]));
    // The lease was not revoked, and these options allow no expiry.
    scenario.fails(ViolationKind::UnexplainedRevision, read, "went past revision 4");
    let expiring = Options { lease_expiry: true, ..Options::default() };
    assert!(check(&scenario.history, &expiring).is_ok());
    let known =
        Options { internal: vec![Internal::LeaseExpired { revision: 4, lease: 7 }], ..Options::default() };
    assert!(check(&scenario.history, &known).is_ok());
    // An expiry must delete all of the lease's keys in one revision.
    let read =
        scenario.then(at_revision("b", 4), found(4, &[KeyValue { lease: 7, ..kv("b", "1", 3, 3, 1) }]));
    assert!(!check(&scenario.history, &expiring).is_ok());
    scenario.fails_with(&known, ViolationKind::ReadMismatch, read, "there is no such key");
}

#[test]
fn a_revoked_lease_takes_its_keys_with_it() {
    let revoked = |revision| Outcome::Ok(Response::LeaseRevoke { revision });
    let mut scenario = Scenario::default();
    grant(&mut scenario, 7);
    scenario.then(Request::LeaseRevoke { id: 7 }, revoked(1));
    grant(&mut scenario, 8);
    scenario.then(leased_put("a", 8), put_done(2));
    scenario.then(Request::LeaseRevoke { id: 8 }, revoked(3));
    scenario.get("a", 3, &[]);
    scenario.passes();

    let mut scenario = Scenario::default();
    grant(&mut scenario, 8);
    scenario.then(leased_put("a", 8), put_done(2));
    let revoke = scenario.then(Request::LeaseRevoke { id: 8 }, revoked(2));
    scenario.fails(ViolationKind::WriteMismatch, revoke, "it revoked lease 8, and its revision still has a");
}

/// A lease's key is gone at revision 8, which changed nothing else. No response names the writes of 3 to 8. `more` may
/// be among them.
fn deleted_at_8(more: &[Request]) -> (Scenario, Options) {
    let mut scenario = Scenario::default();
    grant(&mut scenario, 7);
    scenario.then(leased_put("a", 7), put_done(2));
    for key in ["b", "c", "d", "e", "f", "g", "h", "i"] {
        scenario.lost(Request::put(key, "1"));
    }
    let all = DeleteRequest { key: vec![0], range_end: vec![0], prev_kv: false };
    scenario.lost(Request::Delete(all));
    for request in more {
        scenario.lost(request.clone());
    }
    scenario.then(at_revision("a", 8), found(8, &[]));
    let changed = [(8, vec![b"a".to_vec()])].into();
    (scenario, Options { lease_expiry: true, changed, budget: 200, ..Options::default() })
}

#[test]
fn a_key_is_there_until_it_is_deleted() {
    let (mut scenario, options) = deleted_at_8(&[]);
    let report = report(&scenario.history, &options);
    assert!(report.verdict.is_ok() && report.stats.backtracks == 0, "{report:?}");
    let gone = scenario.history.len() - 1;
    scenario.then(at_revision("a", 5), found(8, &[]));
    let patient = Options { budget: 1_000_000, ..options };
    scenario.fails_with(&patient, ViolationKind::UnexplainedRevision, gone, "went past revision 8");

    let (mut scenario, options) = deleted_at_8(&[leased_put("a", 7)]);
    scenario.then(at_revision("a", 5), found(8, &[]));
    let verdict = check(&scenario.history, &options);
    assert!(verdict.is_ok(), "{verdict:?}");
}

#[test]
fn a_key_can_be_put_and_deleted_in_one_revision() {
    let nested = |request| Request::Txn(TxnRequest { success: vec![request], ..TxnRequest::default() });
    let success = vec![nested(Request::put("a", "1")), nested(Request::delete("a"))];
    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    scenario.lost(Request::delete("a"));
    scenario.lost(Request::Txn(TxnRequest { success, ..TxnRequest::default() }));
    scenario.get("a", 4, &[]);
    let options = Options { changed: [(4, vec![b"a".to_vec()])].into(), ..Options::default() };
    let verdict = check(&scenario.history, &options);
    assert!(verdict.is_ok(), "{verdict:?}");
}

#[test]
fn a_lease_that_was_granted_is_no_reason() {
    let mut scenario = Scenario::default();
    grant(&mut scenario, 7);
    let put = scenario.then(leased_put("a", 7), Outcome::Failed(ClientError::LeaseNotFound));
    scenario.fails(ViolationKind::Refusal, put, "granted and never revoked");
}

#[test]
fn answers_that_fit_no_store() {
    let mut scenario = Scenario::default();
    let read = scenario.get("a", 1, &[kv("a", "1", 2, 2, 1)]);
    scenario.fails(ViolationKind::Malformed, read, "its answer says revision 1");

    let mut scenario = Scenario::default();
    let put = scenario.then(Request::put("a", "1"), found(2, &[]));
    scenario.fails(ViolationKind::Malformed, put, "another kind of request");

    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    let limited = RangeRequest { limit: 1, ..everything() };
    let cut = RangeResponse { revision: 2, kvs: vec![kv("a", "1", 2, 2, 1)], more: true, count: 1 };
    let read = scenario.then(Request::Range(limited), Outcome::Ok(Response::Range(cut)));
    scenario.fails(ViolationKind::ReadMismatch, read, "it says more=true");
}

#[test]
fn ranges_filter_and_sort() {
    let mut scenario = Scenario::default();
    scenario.put("a", "3", 2);
    scenario.put("b", "1", 3);
    scenario.put("c", "2", 4);
    let pairs = [kv("a", "3", 2, 2, 1), kv("b", "1", 3, 3, 1), kv("c", "2", 4, 4, 1)];
    let answer = |order: &[usize], more| {
        let kvs = order.iter().map(|&n| pairs[n].clone()).collect();
        Outcome::Ok(Response::Range(RangeResponse { revision: 4, kvs, more, count: 3 }))
    };
    let by_value = RangeRequest { sort_target: SortTarget::Value, ..everything() };
    let down = RangeRequest { sort_order: SortOrder::Descend, limit: 2, ..by_value.clone() };
    let by_version = RangeRequest { sort_target: SortTarget::Version, limit: 2, ..down.clone() };
    let recent = RangeRequest { min_mod_revision: 3, max_create_revision: 3, ..everything() };
    // Without an order, the limit comes before the sort: c is not among the first two.
    let first = RangeRequest { limit: 1, ..by_value.clone() };
    for (request, right, wrong) in [
        (by_value, answer(&[1, 2, 0], false), answer(&[0, 1, 2], false)),
        (down, answer(&[0, 2], true), answer(&[2, 0], true)),
        (by_version, answer(&[2, 1], true), answer(&[2, 2], true)),
        (recent, answer(&[1], false), answer(&[1, 2], false)),
        (first, answer(&[1], true), answer(&[2], true)),
    ] {
        let mut legal = scenario.clone();
        legal.then(Request::Range(request.clone()), right);
        legal.passes();
        let mut illegal = scenario.clone();
        let read = illegal.then(Request::Range(request), wrong);
        illegal.fails(ViolationKind::ReadMismatch, read, "it shows");
    }
}

#[test]
fn a_store_that_was_not_empty() {
    let options = Options { initial_revision: 9, initial: vec![kv("a", "1", 3, 8, 4)], ..Options::default() };
    let mut scenario = Scenario::default();
    scenario.get("a", 9, &[kv("a", "1", 3, 8, 4)]);
    scenario.put("a", "2", 10);
    scenario.get("a", 10, &[kv("a", "2", 3, 10, 5)]);
    assert!(check(&scenario.history, &options).is_ok());
    let read = scenario.get("b", 8, &[]);
    scenario.fails_with(&options, ViolationKind::Malformed, read, "the store began at 9");
}

#[test]
fn an_absurd_revision_is_found_at_once() {
    let mut scenario = Scenario::default();
    scenario.put("a", "1", 2);
    let put = scenario.put("a", "2", i64::MAX);
    scenario.fails(ViolationKind::UnexplainedRevision, put, "went past revision 3");
}

#[test]
fn gives_up_when_it_costs_too_much() {
    let mut scenario = Scenario::default();
    for n in 0..24 {
        scenario.lost(Request::put("a", format!("{n}")));
    }
    scenario.get("a", 25, &[kv("a", "0", 2, 25, 24)]);
    scenario.passes();
    let verdict = check(&scenario.history, &Options { budget: 3, ..Options::default() });
    assert!(matches!(verdict, Verdict::Unknown(_)), "{verdict:?}");
}
