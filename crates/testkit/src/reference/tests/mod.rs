mod auth;

use super::{Lease, Model, backend::Backend};
use crate::wal::{Record, records};
use bytes::Bytes;
use detcd_proto::{
    Message as _,
    etcdserverpb::{
        AlarmRequest, CompactionRequest, Compare, DeleteRangeRequest, InternalRaftRequest, LeaseCheckpoint,
        LeaseCheckpointRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp,
        TxnRequest, request_op::Request,
    },
    raftpb::Entry,
};

type Raft = InternalRaftRequest;

fn apply(model: &mut Model, request: Raft) {
    let data = Some(request.encode_to_vec().into());
    model.apply(&Entry { data, ..Entry::default() }).expect("there are no users");
}

fn put(key: &'static str, value: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

fn delete(key: &'static str, range_end: &'static str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: false }
}

fn all_of(requests: Vec<Request>) -> TxnRequest {
    let success = requests.into_iter().map(|request| RequestOp { request: Some(request) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

fn putting(request: PutRequest) -> Raft {
    Raft { put: Some(request), ..Raft::default() }
}

fn deleting(key: &'static str, range_end: &'static str) -> Raft {
    Raft { delete_range: Some(delete(key, range_end)), ..Raft::default() }
}

fn running(txn: TxnRequest) -> Raft {
    Raft { txn: Some(txn), ..Raft::default() }
}

fn compacting(revision: i64) -> Raft {
    Raft { compaction: Some(CompactionRequest { revision, physical: true }), ..Raft::default() }
}

fn granting(id: i64, ttl: i64) -> Raft {
    Raft { lease_grant: Some(LeaseGrantRequest { id, ttl }), ..Raft::default() }
}

fn revoking(id: i64) -> Raft {
    Raft { lease_revoke: Some(LeaseRevokeRequest { id }), ..Raft::default() }
}

fn after(requests: impl IntoIterator<Item = Raft>) -> Model {
    let mut model = Model::new(1);
    requests.into_iter().for_each(|request| apply(&mut model, request));
    model
}

/// All pairs at a revision, as `key=value/version`.
fn pairs(model: &Model, at: i64) -> String {
    let zero = Bytes::from_static(b"\0");
    let pairs = model.range(&zero, &zero, at).into_iter().map(|pair| {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        format!("{}={}/{}", text(&pair.key), text(&pair.value), pair.version)
    });
    pairs.collect::<Vec<_>>().join(" ")
}

#[test]
fn old_revisions_keep_their_pairs() {
    let model = after([
        putting(put("a", "1")),
        putting(put("b", "2")),
        putting(put("a", "3")),
        deleting("a", "c"),
        putting(put("a", "4")),
        deleting("x", ""),
    ]);
    let states = [1, 2, 3, 4, 5, 6].map(|at| pairs(&model, at));
    assert_eq!(states, ["", "a=1/1", "a=1/1 b=2/1", "a=3/2 b=2/1", "", "a=4/1"]);
    assert_eq!(model.revision, 6, "a delete of nothing takes no revision");
    assert_eq!(model.range(&"a".into(), &"b".into(), 4).len(), 1, "the end is excluded");
    assert_eq!(model.range(&"b".into(), &Bytes::new(), 4).len(), 1);
}

#[test]
fn a_transaction_changes_everything_in_one_revision_or_nothing() {
    let mut model = after([putting(put("a", "1"))]);
    // A missing key has version 0, and both comparisons see the state before the transaction.
    let guard = Compare { key: "b".into(), ..Compare::default() };
    let nested =
        TxnRequest { compare: vec![guard.clone()], ..all_of(vec![Request::RequestPut(put("c", "2"))]) };
    let txn = all_of(vec![Request::RequestPut(put("b", "3")), Request::RequestTxn(nested)]);
    apply(&mut model, running(TxnRequest { compare: vec![guard], ..txn.clone() }));
    assert_eq!((model.revision, pairs(&model, 3)), (3, "a=1/1 b=3/1 c=2/1".into()));

    let read =
        |revision| Request::RequestRange(RangeRequest { key: "a".into(), revision, ..Default::default() });
    let keeping = |key| Request::RequestPut(PutRequest { ignore_value: true, ..put(key, "") });
    for impossible in
        [read(4), read(-2), keeping("z"), Request::RequestPut(PutRequest { lease: 9, ..put("a", "") })]
    {
        apply(&mut model, running(all_of(vec![Request::RequestPut(put("d", "")), impossible])));
        assert_eq!(model.revision, 3);
    }
    apply(&mut model, running(all_of(vec![keeping("a"), read(2)])));
    assert_eq!(pairs(&model, 4), "a=1/2 b=3/1 c=2/1");
}

#[test]
fn a_lease_takes_the_keys_of_its_last_puts_along() {
    let under = |lease, key| putting(PutRequest { lease, ..put(key, "v") });
    let noted = LeaseCheckpointRequest { checkpoints: vec![LeaseCheckpoint { id: 7, remaining_ttl: 3 }] };
    let mut model = after([
        granting(7, 10),
        granting(8, 0),
        granting(7, 99),
        under(7, "a"),
        under(7, "b"),
        under(8, "b"),
        under(9, "c"),
        Raft { lease_checkpoint: Some(noted), ..Raft::default() },
    ]);
    assert_eq!(model.leases[&7], Lease { ttl: 10, remaining_ttl: 3 });
    assert_eq!(model.leases[&8], Lease { ttl: 1, remaining_ttl: 0 }, "the shortest there is");
    assert_eq!((model.keys_of(7), model.keys_of(8)), (vec![&Bytes::from("a")], vec![&Bytes::from("b")]));
    apply(&mut model, revoking(7));
    assert_eq!((model.revision, pairs(&model, 5)), (5, "b=v/2".into()));
}

#[test]
fn alarms_reject_writes() {
    let alarm = |action, alarm| {
        let request = AlarmRequest { action, member_id: 1, alarm };
        Raft { alarm: Some(request), ..Raft::default() }
    };
    let (no_space, corrupt) = (1, 2);
    let mut model =
        after([putting(put("a", "1")), alarm(1, no_space), putting(put("a", "2")), granting(7, 10)]);
    assert_eq!((model.revision, model.leases.len()), (2, 0));
    apply(&mut model, deleting("a", ""));
    assert_eq!(model.revision, 3, "a delete frees space");
    [alarm(2, no_space), putting(put("a", "3")), alarm(1, corrupt), deleting("a", "")]
        .into_iter()
        .for_each(|request| apply(&mut model, request));
    assert_eq!(pairs(&model, model.revision), "a=3/1");
}

/// The hashes are the answers of an etcd 3.7.1 to HashKV after the same requests.
#[test]
fn hashes_are_those_of_a_real_member() {
    let mut model = after([
        putting(put("a", "1")),
        putting(put("b", "2")),
        putting(put("a", "3")),
        deleting("b", ""),
        granting(7, 100),
        running(all_of(vec![
            Request::RequestPut(PutRequest { lease: 7, ..put("c", "4") }),
            Request::RequestDeleteRange(delete("a", "")),
        ])),
        putting(put("b", "5")),
    ]);
    assert_eq!(
        [2, 3, 4, 5, 6, 7].map(|at| model.hash(-1, at)),
        [2_587_454_935, 1_827_592_406, 2_069_675_932, 1_125_682_900, 2_376_635_722, 3_681_246_984]
    );
    apply(&mut model, compacting(5));
    assert_eq!(model.compaction_hash(-1, 5), 1_125_682_900);
    assert_eq!([6, 7].map(|at| model.hash(5, at)), [3_391_594_457, 3_832_174_965]);

    [revoking(7), putting(put("d", "6"))].into_iter().for_each(|request| apply(&mut model, request));
    assert_eq!([7, 8, 9].map(|at| model.hash(5, at)), [3_832_174_965, 1_039_324_566, 1_775_781_936]);
    apply(&mut model, compacting(8));
    assert_eq!(model.compaction_hash(5, 8), 1_039_324_566);
    // The member forgot the hash of the compaction when it restarted.
    assert_eq!([8, 9].map(|at| model.hash(8, at)), [436_175_207, 1_672_711_481]);

    // No key has a value any more.
    apply(&mut model, deleting("\0", "\0"));
    assert_eq!(model.hash(8, 10), 535_268_382);
    apply(&mut model, compacting(10));
    assert_eq!((model.hash(10, 10), model.compaction_hash(8, 10)), (1_084_519_789, 4_134_846_154));
    [putting(put("e", "7")), deleting("e", "")].into_iter().for_each(|request| apply(&mut model, request));
    assert_eq!([11, 12].map(|at| model.hash(10, at)), [2_896_593_845, 3_708_966_383]);
}

/// The log has puts, deletes, a transaction, leases and a compaction.
#[test]
fn the_log_of_a_real_member_leads_to_its_snapshot() {
    let log = include_bytes!("../../../../../core/tests/data/wal/3.7.1.wal");
    let file = include_bytes!("../../../../../core/tests/data/bolt/3.7.1.snapshot");
    let mut model = Model::new(1);
    for entry in records(log).iter().filter_map(Record::entry) {
        model.apply(&entry).expect("there are no users");
    }
    assert_eq!((model.revision, model.compacted, model.hash(45, 56)), (56, 45, 1_470_819_234));

    let backend = Backend::read(file).expect("a whole file");
    assert_eq!(backend.compacted, Some(45));
    assert!(model.rows().eq(backend.rows.iter().map(|(revision, row)| (*revision, row))));
    assert_eq!(model.leases, backend.leases);
    let loaded = backend.into_model(1);
    assert_eq!((loaded.revision, pairs(&loaded, 50)), (56, pairs(&model, 50)));
    assert_eq!(loaded.hash(45, 56), 1_470_819_234);

    assert_eq!(Backend::read(&file[..5000]), None);
    assert_eq!(Backend::read(b""), None);
}
