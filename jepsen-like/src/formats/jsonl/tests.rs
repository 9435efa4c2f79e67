use super::{ReadError, read, write};
use crate::history::{
    ClientError, Compare, CompareResult, CompareTarget, DeleteRequest, DeleteResponse, Event, History,
    KeyValue, Operation, Outcome, PutRequest, PutResponse, RangeRequest, RangeResponse, Request, Response,
    SortOrder, SortTarget, TxnRequest, TxnResponse, Watch, WatchPayload, WatchReply,
};

/// A history with every kind of request, response and outcome.
fn history_with_everything() -> History {
    let kv = KeyValue {
        key: b"k\\ \x00\xff\"".to_vec(),
        value: "ü\n".into(),
        create_revision: 2,
        mod_revision: 3,
        version: 2,
        lease: -7,
    };
    let range = RangeRequest {
        key: vec![0],
        range_end: vec![0],
        revision: 3,
        limit: 5,
        serializable: true,
        keys_only: true,
        count_only: true,
        sort_order: SortOrder::Descend,
        sort_target: SortTarget::Value,
        min_mod_revision: 1,
        max_mod_revision: 2,
        min_create_revision: 3,
        max_create_revision: -4,
    };
    let put = PutRequest {
        key: kv.key.clone(),
        value: kv.value.clone(),
        lease: -7,
        prev_kv: true,
        ignore_value: true,
        ignore_lease: true,
    };
    let delete = DeleteRequest { key: b"a".to_vec(), range_end: b"b".to_vec(), prev_kv: true };
    let targets = [
        CompareTarget::Version(1),
        CompareTarget::CreateRevision(2),
        CompareTarget::ModRevision(3),
        CompareTarget::Value(vec![1, 2]),
        CompareTarget::Lease(4),
    ];
    let results = [
        CompareResult::Equal,
        CompareResult::Greater,
        CompareResult::Less,
        CompareResult::NotEqual,
        CompareResult::Equal,
    ];
    let compares = targets.into_iter().zip(results).map(|(target, result)| Compare {
        key: b"c".to_vec(),
        range_end: Vec::new(),
        target,
        result,
    });
    let txn = TxnRequest {
        compares: compares.collect(),
        success: vec![Request::Put(put.clone())],
        failure: vec![Request::Txn(TxnRequest::default())],
    };
    let response = TxnResponse {
        revision: 9,
        succeeded: true,
        responses: vec![Response::Put(PutResponse { revision: 9, prev_kv: Some(kv.clone()) })],
    };
    let found = RangeResponse { revision: 9, kvs: vec![kv.clone()], more: true, count: 2 };
    let deleted = DeleteResponse { revision: 9, deleted: 1, prev_kvs: vec![kv] };
    let ok = Outcome::Ok;
    let failed = Outcome::Failed;
    let pairs = [
        (Request::Range(range), ok(Response::Range(found))),
        (Request::Put(put), failed(ClientError::KeyNotFound)),
        (Request::Delete(delete), ok(Response::Delete(deleted))),
        (Request::Txn(txn), ok(Response::Txn(response))),
        (Request::Compact { revision: 4 }, ok(Response::Compact { revision: 9 })),
        (Request::Compact { revision: 4 }, failed(ClientError::Compacted)),
        (Request::get("a"), failed(ClientError::FutureRevision)),
        (Request::LeaseGrant { id: 0, ttl: 5 }, ok(Response::LeaseGrant { revision: 9, id: 4, ttl: 5 })),
        (Request::LeaseRevoke { id: 4 }, ok(Response::LeaseRevoke { revision: 9 })),
        (Request::LeaseRevoke { id: 4 }, failed(ClientError::LeaseNotFound)),
        (Request::put("a", ""), failed(ClientError::Other("etcdserver: too many requests".into()))),
        (Request::delete("a"), Outcome::Unknown("etcdserver: request timed out".into())),
    ];
    let op = |(n, (request, outcome))| Operation { client: n, call: 10, ret: Some(20), request, outcome };
    let mut history: History = (0..).zip(pairs).map(op).collect();
    history.call(1, 5, Request::get("never answered"));
    history
}

#[test]
fn a_history_survives_a_round_trip() {
    let mut file = Vec::new();
    write(&history_with_everything(), &mut file).unwrap();
    assert_eq!(read(file.as_slice()).unwrap(), history_with_everything());
    assert_eq!(file.iter().filter(|&&byte| byte == b'\n').count(), history_with_everything().len());
    assert!(file.is_ascii(), "bytes are escaped");
}

#[test]
fn watches_and_missing_numbers_survive_a_round_trip() {
    let mut history = history_with_everything();
    let unsure = KeyValue {
        key: b"a".to_vec(),
        create_revision: KeyValue::NOT_RECORDED,
        lease: KeyValue::NOT_RECORDED,
        ..KeyValue::default()
    };
    let told = [
        WatchPayload::Created,
        WatchPayload::Events(vec![
            Event::put(unsure, None),
            Event::delete("b", 7, Some(KeyValue::default())),
        ]),
        WatchPayload::Progress,
        WatchPayload::Cancelled("compacted".into()),
    ];
    let replies = told.map(|told| WatchReply { at: 5, revision: 7, told }).to_vec();
    history.watch(Watch { client: 3, key: b"a".to_vec(), start_revision: 2, replies, ..Watch::default() });
    let mut file = Vec::new();
    write(&history, &mut file).unwrap();
    assert_eq!(read(file.as_slice()).unwrap(), history);
    let text = String::from_utf8(file).unwrap();
    assert!(text.contains(r#""create_revision":null"#) && !text.contains("-9223"));
    fails_at(r#"{ "watch": {"key": 5}}"#, 1, "invalid type");
}

fn fails_at(text: &str, at: usize, because: &str) {
    match read(text.as_bytes()) {
        Err(ReadError::Line { line, why }) => assert!(line == at && why.contains(because), "{line}: {why}"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_error_names_the_line() {
    let good = r#"{"client":1,"call":1,"ret":2,"request":{"put":{"key":"a","value":"1"}},"outcome":{"failed":"compacted"}}"#;
    assert_eq!(read(format!("{good}\n\n{good}").as_bytes()).unwrap().len(), 2);
    fails_at(&format!("{good}\nnonsense\n"), 2, "expected ident (column 2)");
    fails_at(&good.replace(r#""ret":2"#, r#""ret":0"#), 1, "answered before it is called");
    fails_at(&good.replace(r#""ret":2"#, r#""ret":null"#), 1, "no time when that was known");
    fails_at(&good.replace(r#""key":"a""#, r#""key":"\\q""#), 1, "not an escaped byte string");
}
