use super::{Etcd, Keyspace, calls};
use crate::{
    check::wgl,
    history::{
        ClientError, Compare, CompareResult, CompareTarget, DeleteRequest, History, KeyValue, Outcome,
        PutRequest, RangeRequest, RangeResponse, Request, Response, TxnRequest, TxnResponse,
    },
};

fn succeed(store: &mut Keyspace, request: Request) -> Response {
    match store.execute(&request) {
        Outcome::Ok(response) => response,
        outcome => panic!("{request:?}: {outcome:?}"),
    }
}

fn fail(store: &mut Keyspace, request: Request) -> ClientError {
    let before = store.clone();
    match store.execute(&request) {
        Outcome::Failed(error) => {
            assert_eq!(*store, before, "a refusal changes nothing");
            error
        }
        outcome => panic!("{request:?}: {outcome:?}"),
    }
}

fn range(store: &mut Keyspace, request: RangeRequest) -> RangeResponse {
    match succeed(store, Request::Range(request)) {
        Response::Range(response) => response,
        response => panic!("{response:?}"),
    }
}

fn all() -> RangeRequest {
    RangeRequest { key: vec![0], range_end: vec![0], ..RangeRequest::default() }
}

fn delete(key: &str, range_end: &[u8]) -> Request {
    Request::Delete(DeleteRequest { key: key.into(), range_end: range_end.into(), prev_kv: true })
}

fn names(kvs: &[KeyValue]) -> String {
    kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned()).collect::<Vec<_>>().join(" ")
}

/// The keys a to d, with revisions 2 to 5.
fn four_keys() -> Keyspace {
    let mut store = Keyspace::new();
    for key in ["a", "b", "c", "d"] {
        succeed(&mut store, Request::put(key, key));
    }
    store
}

#[test]
fn puts_and_deletes_set_revisions_and_versions() {
    let mut store = Keyspace::new();
    assert_eq!(store.revision(), 1);
    assert_eq!(succeed(&mut store, Request::delete("a")).revision(), 1);
    succeed(&mut store, Request::put("a", "1"));
    succeed(&mut store, Request::put("a", "2"));
    let kv = &store.contents()[&b"a"[..]];
    assert_eq!((kv.create_revision, kv.mod_revision, kv.version), (2, 3, 2));
    assert_eq!(succeed(&mut store, Request::delete("a")).revision(), 4);
    succeed(&mut store, Request::put("a", "3"));
    let kv = &store.contents()[&b"a"[..]];
    assert_eq!((kv.create_revision, kv.mod_revision, kv.version), (5, 5, 1));
}

#[test]
fn a_range_end_selects_keys() {
    let mut store = four_keys();
    let mut shown = |key: &str, range_end: &[u8]| {
        names(&range(&mut store, RangeRequest { key: key.into(), range_end: range_end.into(), ..all() }).kvs)
    };
    assert_eq!(shown("b", b""), "b");
    assert_eq!(shown("b", b"d"), "b c");
    assert_eq!(shown("b", b"\0"), "b c d");
    assert_eq!(shown("\0", b"\0"), "a b c d");
    assert_eq!(shown("c", b"b"), "");
}

#[test]
fn a_limit_does_not_change_the_count() {
    let mut store = four_keys();
    let cut = range(&mut store, RangeRequest { limit: 2, ..all() });
    assert_eq!((names(&cut.kvs).as_str(), cut.more, cut.count), ("a b", true, 4));
    let whole = range(&mut store, RangeRequest { limit: 4, ..all() });
    assert_eq!((whole.kvs.len(), whole.more, whole.count), (4, false, 4));
    let counted = range(&mut store, RangeRequest { limit: 2, count_only: true, ..all() });
    assert_eq!((counted.kvs.len(), counted.more, counted.count), (0, false, 4));
    let keys = range(&mut store, RangeRequest { keys_only: true, ..all() });
    assert!(keys.kvs.iter().all(|kv| kv.value.is_empty() && kv.version == 1));
}

#[test]
fn old_revisions_are_readable_until_compaction() {
    let mut store = four_keys();
    succeed(&mut store, delete("a", b"c"));
    let at = |revision| RangeRequest { revision, ..all() };
    assert_eq!(names(&range(&mut store, at(3)).kvs), "a b");
    assert_eq!(range(&mut store, at(3)).revision, 6);
    assert_eq!(fail(&mut store, Request::Range(at(7))), ClientError::FutureRevision);
    assert_eq!(fail(&mut store, Request::Compact { revision: 7 }), ClientError::FutureRevision);
    succeed(&mut store, Request::Compact { revision: 5 });
    assert_eq!(names(&range(&mut store, at(5)).kvs), "a b c d");
    assert_eq!(fail(&mut store, Request::Range(at(4))), ClientError::Compacted);
    assert_eq!(fail(&mut store, Request::Compact { revision: 5 }), ClientError::Compacted);
    // A negative revision is the newest one.
    assert_eq!(names(&range(&mut store, at(-3)).kvs), "c d");
}

#[test]
fn a_delete_returns_the_deleted_pairs() {
    let mut store = four_keys();
    let Response::Delete(response) = succeed(&mut store, delete("b", b"d")) else { panic!() };
    assert_eq!((response.revision, response.deleted, names(&response.prev_kvs).as_str()), (6, 2, "b c"));
}

fn put_with_ignored(key: &str, value: bool, lease: bool) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: if value { Vec::new() } else { "new".into() },
        ignore_value: value,
        ignore_lease: lease,
        prev_kv: true,
        ..PutRequest::default()
    }
}

#[test]
fn a_put_can_keep_value_or_lease() {
    let mut store = Keyspace::new();
    assert_eq!(fail(&mut store, Request::Put(put_with_ignored("a", true, false))), ClientError::KeyNotFound);
    succeed(&mut store, Request::LeaseGrant { id: 7, ttl: 5 });
    let leased = PutRequest { key: "a".into(), value: "old".into(), lease: 7, ..PutRequest::default() };
    assert_eq!(
        fail(&mut store, Request::Put(PutRequest { lease: 8, ..leased.clone() })),
        ClientError::LeaseNotFound
    );
    succeed(&mut store, Request::Put(leased));
    succeed(&mut store, Request::Put(put_with_ignored("a", false, true)));
    let now = |store: &Keyspace| {
        let kv = &store.contents()[&b"a"[..]];
        (String::from_utf8_lossy(&kv.value).into_owned(), kv.lease, kv.version)
    };
    assert_eq!(now(&store), ("new".into(), 7, 2));
    succeed(&mut store, Request::Put(put_with_ignored("a", true, false)));
    assert_eq!(now(&store), ("new".into(), 0, 3));
}

#[test]
fn an_expired_lease_deletes_its_keys() {
    let mut store = Keyspace::new();
    succeed(&mut store, Request::LeaseGrant { id: 7, ttl: 5 });
    for key in ["a", "b"] {
        succeed(&mut store, Request::Put(PutRequest { key: key.into(), lease: 7, ..PutRequest::default() }));
    }
    succeed(&mut store, Request::put("b", "free"));
    assert_eq!(succeed(&mut store, Request::LeaseRevoke { id: 7 }), Response::LeaseRevoke { revision: 5 });
    assert_eq!(names(&range(&mut store, all()).kvs), "b");
    assert_eq!(fail(&mut store, Request::LeaseRevoke { id: 7 }), ClientError::LeaseNotFound);
}

fn compare(key: &str, range_end: &[u8], target: CompareTarget, result: CompareResult) -> Compare {
    Compare { key: key.into(), range_end: range_end.into(), target, result }
}

fn holds(store: &mut Keyspace, compare: Compare) -> bool {
    let txn = TxnRequest { compares: vec![compare], ..TxnRequest::default() };
    match succeed(store, Request::Txn(txn)) {
        Response::Txn(response) => response.succeeded,
        response => panic!("{response:?}"),
    }
}

#[test]
fn comparisons_follow_etcd() {
    use {CompareResult::*, CompareTarget::*};
    let mut store = four_keys();
    let mut check = |key, end: &[u8], target, result| holds(&mut store, compare(key, end, target, result));
    assert!(check("a", b"", Version(1), Equal) && !check("a", b"", Version(1), NotEqual));
    assert!(check("b", b"", CreateRevision(3), Equal) && check("b", b"", ModRevision(2), Greater));
    assert!(check("b", b"", Value("c".into()), Less) && check("b", b"", Lease(0), Equal));
    // The comparison has to hold for every key of the range.
    assert!(check("a", b"d", ModRevision(5), Less) && !check("a", b"e", ModRevision(5), Less));
    // A missing key has 0 for every number, and no value to compare.
    assert!(check("x", b"", Version(0), Equal) && check("x", b"", CreateRevision(1), Less));
    assert!(!check("x", b"", Value("".into()), Equal) && !check("x", b"", Value("".into()), NotEqual));
}

fn txn(success: Vec<Request>) -> Request {
    Request::Txn(TxnRequest { success, ..TxnRequest::default() })
}

fn answers(store: &mut Keyspace, request: Request) -> TxnResponse {
    match succeed(store, request) {
        Response::Txn(response) => response,
        response => panic!("{response:?}"),
    }
}

#[test]
fn a_transaction_has_one_revision_and_sees_its_own_writes() {
    let mut store = four_keys();
    let old = RangeRequest { revision: 5, ..all() };
    let inner = TxnRequest {
        compares: vec![compare("x", b"", CompareTarget::Version(0), CompareResult::Equal)],
        success: vec![Request::put("y", "2")],
        failure: Vec::new(),
    };
    let response = answers(
        &mut store,
        txn(vec![
            Request::Range(all()),
            delete("z", b""),
            Request::put("x", "1"),
            Request::Txn(inner),
            Request::Range(all()),
            Request::Range(old),
        ]),
    );
    let revisions: Vec<_> = response.responses.iter().map(Response::revision).collect();
    assert_eq!((response.revision, revisions), (6, vec![5, 5, 6, 0, 6, 6]));
    let Response::Range(new) = &response.responses[4] else { panic!() };
    let Response::Range(old) = &response.responses[5] else { panic!() };
    // The nested comparison sees the state before the whole transaction.
    assert_eq!((names(&new.kvs).as_str(), names(&old.kvs).as_str()), ("a b c d x y", "a b c d"));
    assert_eq!(answers(&mut store, txn(vec![Request::get("a")])).revision, 6);
    assert_eq!(answers(&mut store, txn(vec![delete("z", b"")])).revision, 6);
}

#[test]
fn a_failed_transaction_changes_nothing() {
    let mut store = four_keys();
    let keeping = |key| Request::Put(put_with_ignored(key, true, false));
    assert_eq!(fail(&mut store, txn(vec![Request::put("x", "1"), keeping("x")])), ClientError::KeyNotFound);
    let leased = PutRequest { key: "a".into(), lease: 7, ..PutRequest::default() };
    assert_eq!(
        fail(&mut store, txn(vec![Request::put("x", "1"), Request::Put(leased)])),
        ClientError::LeaseNotFound
    );
    let future = RangeRequest { revision: 6, ..all() };
    assert_eq!(
        fail(&mut store, txn(vec![Request::put("x", "1"), Request::Range(future)])),
        ClientError::FutureRevision
    );
    let past = RangeRequest { revision: -1, ..all() };
    assert_eq!(answers(&mut store, txn(vec![Request::Range(past.clone())])).responses.len(), 1);
    succeed(&mut store, Request::Compact { revision: 2 });
    assert_eq!(fail(&mut store, txn(vec![Request::Range(past)])), ClientError::Compacted);
}

#[test]
fn the_general_checker_accepts_the_model() {
    let mut history = History::new();
    let mut store = Keyspace::new();
    for (n, request) in
        [Request::put("a", "1"), Request::get("a"), Request::delete("a")].into_iter().enumerate()
    {
        let id = history.call(1, 10 * n as u64, request.clone());
        history.ret(id, 10 * n as u64 + 5, store.execute(&request));
    }
    history.call(2, 0, Request::put("b", "never seen"));
    assert!(wgl::check(&Etcd, &calls(&history), &wgl::Options::default()).is_ok());
    let late = history.call(3, 100, Request::get("a"));
    history.ret(
        late,
        101,
        Outcome::Ok(Response::Range(RangeResponse { revision: 2, ..RangeResponse::default() })),
    );
    assert!(wgl::check(&Etcd, &calls(&history), &wgl::Options::default()).violation().is_some());
}
