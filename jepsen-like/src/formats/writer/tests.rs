use super::{Form, registers, strings, write};
use crate::{
    check::{Verdict, wgl::Options},
    formats::jepsen::{self, Recording},
    history::{Compare, CompareResult, CompareTarget, History, Request, TxnRequest},
    model::etcd::Keyspace,
    subject::{self, Subject},
};

fn is_legal(recording: &Recording) -> bool {
    let subject = Subject::of(&recording.ops).expect("the names tell");
    let verdict = subject::check(recording, subject, &Options::default()).expect("it can be judged").verdict;
    assert!(!matches!(verdict, Verdict::Unknown(_)));
    verdict.is_ok()
}

/// The history after writing and reading it.
fn reread(recording: &Recording, form: Form) -> Recording {
    jepsen::read(&write(recording, form).expect("it has words").text).expect("it can be read")
}

const LOG: &str = "INFO  jepsen.util - 0 :invoke :read nil\nINFO  jepsen.util - 0 :ok :read nil\n\
    INFO  jepsen.util - 0 :invoke :write 3\nINFO  jepsen.util - 1 :invoke :cas [3 4]\n\
    INFO  jepsen.util - 0 :info :write :timed-out\nINFO  jepsen.util - 1 :fail :cas [3 4]\n\
    INFO  jepsen.util - 0 :invoke :read nil\nINFO  jepsen.util - 0 :ok :read 3\n";

#[test]
fn every_format_keeps_the_verdict() {
    let legal = jepsen::read(LOG).unwrap();
    let illegal = jepsen::read(&LOG.replace(":ok :read 3", ":ok :read 4")).unwrap();
    for form in [Form::Edn, Form::Json, Form::Porcupine] {
        assert!(is_legal(&legal) && is_legal(&reread(&legal, form)), "{form:?}");
        assert!(!is_legal(&illegal) && !is_legal(&reread(&illegal, form)), "{form:?}");
        // Convert each format into all others.
        assert!(is_legal(&reread(&reread(&legal, form), Form::Porcupine)), "{form:?}");
    }
    assert_eq!(reread(&legal, Form::Porcupine).ops.len(), legal.ops.len());
}

#[test]
fn left_out_operations_are_counted() {
    let left_out = write(&jepsen::read(LOG).unwrap(), Form::Edn).unwrap().left_out;
    assert!(left_out[0].starts_with("1 comparisons") && left_out[1].starts_with("1 reads"), "{left_out:?}");
    let edn = "{:process 0, :type :invoke, :f :write, :value :x}";
    let error = write(&jepsen::read(edn).unwrap(), Form::Porcupine).unwrap_err().to_string();
    assert!(error.starts_with("line 1 of the history: Porcupine's format cannot express"), "{error}");
}

#[test]
fn a_process_ends_with_a_call_without_answer() {
    let text = write(&jepsen::read(LOG).unwrap(), Form::Edn).unwrap().text;
    let last = text.lines().rfind(|line| line.contains(":ok")).unwrap();
    assert_eq!(last, "{:process 2, :type :ok, :f :read, :value 3}");
}

#[test]
fn requests_become_registers_and_strings() {
    let compare = Compare {
        key: b"a".to_vec(),
        range_end: Vec::new(),
        target: CompareTarget::Value(b"1".to_vec()),
        result: CompareResult::Equal,
    };
    let cas =
        TxnRequest { compares: vec![compare], success: vec![Request::put("a", "2")], failure: Vec::new() };
    let requests = [
        Request::get("a"),
        Request::put("a", "1"),
        Request::Txn(cas),
        Request::get("a"),
        Request::delete("a"),
        Request::get("a"),
        Request::Compact { revision: 2 },
    ];
    let history = |requests: &[Request]| {
        let mut store = Keyspace::new();
        let mut history = History::new();
        for (at, request) in (10..).step_by(10).zip(requests) {
            let id = history.call(1, at, request.clone());
            history.ret(id, at + 5, store.execute(request));
        }
        history
    };
    let (recording, left_out) = registers(&history(&requests)).unwrap();
    assert_eq!((recording.ops.len(), left_out), (6, 1));
    for form in [Form::Edn, Form::Json] {
        assert!(is_legal(&reread(&recording, form)));
    }
    // Strings have no comparisons.
    assert!(write(&strings(recording), Form::Porcupine).unwrap_err().to_string().contains("line 3"));
    let plain = [&requests[..2], &requests[3..6]].concat();
    let (recording, _) = registers(&history(&plain)).unwrap();
    let text = write(&strings(recording), Form::Porcupine).unwrap().text;
    assert!(text.contains("{:process 1, :type :ok, :f :get, :key \"a\", :value \"\"}"), "{text}");
    assert!(is_legal(&jepsen::read(&text).unwrap()));
    let error = registers(&history(&[Request::LeaseGrant { id: 1, ttl: 1 }, Request::LeaseRevoke { id: 1 }]));
    assert!(error.unwrap_err().to_string().starts_with("line 2"));
}
