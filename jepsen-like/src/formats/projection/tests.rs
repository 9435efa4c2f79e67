use super::of;
use crate::{
    check::wgl::Options,
    formats::{
        Value, jepsen,
        writer::{Form, write},
    },
    history::{
        Compare, CompareResult, CompareTarget, DeleteRequest, History, Outcome, PutRequest, RangeRequest,
        Request, TxnRequest,
    },
    model::etcd::Keyspace,
    subject::{self, Subject},
};

fn range(key: &str, range_end: &str) -> Request {
    Request::Range(RangeRequest { key: key.into(), range_end: range_end.into(), ..RangeRequest::default() })
}

fn cas(key: &str, old: &str, new: &str) -> Request {
    let compare = Compare {
        key: key.into(),
        range_end: Vec::new(),
        target: CompareTarget::Value(old.into()),
        result: CompareResult::Equal,
    };
    Request::Txn(TxnRequest {
        compares: vec![compare],
        success: vec![Request::put(key, new)],
        failure: Vec::new(),
    })
}

/// Sequential requests, then one whose response is lost.
fn history(requests: &[Request], lost: Request) -> History {
    let mut store = Keyspace::new();
    let mut history = History::new();
    for (at, request) in (10..).step_by(10).zip(requests) {
        let id = history.call(1, at, request.clone());
        history.ret(id, at + 5, store.execute(request));
    }
    let id = history.call(2, 9, lost);
    history.ret(id, 1_000, Outcome::Unknown("timeout".into()));
    history
}

fn is_legal(text: &str) -> bool {
    let recording = jepsen::read(text).unwrap();
    assert_eq!(Subject::of(&recording.ops), Some(Subject::Register));
    subject::check(&recording, Subject::Register, &Options::default()).unwrap().verdict.is_ok()
}

#[test]
fn each_key_is_a_register() {
    let both = TxnRequest {
        compares: Vec::new(),
        success: vec![Request::put("a", "4"), range("b", ""), Request::put("c", "5")],
        failure: Vec::new(),
    };
    let requests = [
        Request::put("a", "1"),
        Request::put("b", "2"),
        cas("a", "1", "3"),
        cas("a", "1", "9"),
        range("a", "z"),
        Request::Txn(both),
        range("a", "z"),
        Request::Delete(DeleteRequest { key: "a".into(), range_end: "c".into(), prev_kv: false }),
        Request::put("b", "6"),
        range("b", ""),
    ];
    let (recording, left_out) = of(&history(&requests, Request::put("b", "7")));
    assert_eq!(left_out, 0);
    let text = write(&recording, Form::Edn).unwrap().text;
    assert!(is_legal(&text), "{text}");
    for (right, wrong) in [
        (r#":ok, :f :read, :value ["a" "3"]"#, r#":ok, :f :read, :value ["a" "1"]"#),
        (r#":ok, :f :read, :value ["c" "5"]"#, r#":ok, :f :read, :value ["c" "4"]"#),
        (r#":ok, :f :read, :value ["b" "6"]"#, r#":ok, :f :read, :value ["b" "2"]"#),
    ] {
        assert!(text.contains(right), "{right} in {text}");
        assert!(!is_legal(&text.replace(right, wrong)), "{wrong}");
    }
}

#[test]
fn a_key_with_inexpressible_writes_is_left_out() {
    let leased =
        Request::Put(PutRequest { key: "a".into(), value: "1".into(), lease: 7, ..PutRequest::default() });
    let either = |key: &str| {
        let (success, failure) = (vec![Request::put(key, "1")], vec![Request::put(key, "2")]);
        Request::Txn(TxnRequest { compares: Vec::new(), success, failure })
    };
    let lease = Request::LeaseGrant { id: 7, ttl: 9 };
    let requests = [lease, Request::put("a", "0"), leased, Request::put("b", "2"), Request::put("c", "3")];
    let (recording, left_out) = of(&history(&requests, either("c")));
    assert_eq!(left_out, 2);
    let calls: Vec<String> = recording.ops.iter().map(|op| op.asked.to_string()).collect();
    assert_eq!(calls, [r#"["b" "2"]"#]);
    assert!(recording.ops.iter().all(|op| op.process != Value::Nil));
}
