use super::{Report, value};
use crate::{
    check::{self, etcd::Options},
    history::{
        ClientError, CompareTarget, DeleteRequest, History, KeyValue, Outcome, Request, Response,
        WatchPayload,
    },
};

/// Formatted like etcd's reports: indented, with `null` for empty slices and with fields that are not needed.
const OPERATIONS: &str = r#"{
  "ClientId": 1,
  "Input": {"Type": "range", "LeaseGrant": null, "Range": {"Start": "", "End": "\u0000", "Limit": 0, "Revision": 0}, "Txn": null},
  "Call": 5,
  "Output": {"Range": {"KVs": [], "Count": 0}, "Txn": null, "ClientError": "", "Revision": 1, "member-id": "8e9e05c52164694d", "Error": ""},
  "Return": 9,
  "Metadata": {"Revision": 1}
}
{
  "ClientId": 1,
  "Input": {"Type": "txn", "Txn": {"Conditions": null, "OperationsOnSuccess": [
    {"Type": "put-operation", "Range": {"Start": ""}, "Put": {"Key": "a", "Value": {"Value": "1"}, "LeaseID": 0}, "Delete": {"Key": ""}}
  ], "OperationsOnFailure": null}},
  "Call": 10,
  "Output": {"Txn": {"Failure": false, "Results": [{"KVs": null, "Count": 0, "Deleted": 0}]}, "Revision": 2, "Error": ""},
  "Return": 20
}
{
  "ClientId": 2,
  "Input": {"Type": "txn", "Txn": {"Conditions": [{"Key": "a", "ExpectedRevision": 2, "ExpectedVersion": 0}],
    "OperationsOnSuccess": [{"Type": "delete-operation", "Delete": {"Key": "a"}}], "OperationsOnFailure": [{"Type": "range-operation", "Range": {"Start": "a"}}]}},
  "Call": 21, "Return": 30,
  "Output": {"Txn": {"Failure": false, "Results": [{"Deleted": 1}]}, "Revision": 3}
}
{"ClientId": 2, "Call": 31, "Return": 35, "Input": {"Type": "defragment", "Defragment": {}}, "Output": {"Defragment": {}, "Revision": -1}}
{"ClientId": 2, "Call": 36, "Return": 38, "Input": {"Type": "compact", "Compact": {"Revision": 2}}, "Output": {"Compact": {}, "Revision": -1}}
{"ClientId": 2, "Call": 40, "Return": 41, "Input": {"Type": "compact", "Compact": {"Revision": 2}},
 "Output": {"ClientError": "mvcc: required revision has been compacted"}}
{"ClientId": 3, "Call": 50, "Return": 60, "Input": {"Type": "txn", "Txn": {"OperationsOnSuccess": [
  {"Type": "put-operation", "Put": {"Key": "b", "Value": {"Hash": 3214735720}}}]}}, "Output": {"Error": "context deadline exceeded"}}
{"ClientId": 1, "Call": 70, "Return": 80, "Input": {"Type": "range", "Range": {"Start": "b"}},
 "Output": {"Range": {"KVs": [{"Key": "b", "Value": {"Hash": 3214735720}, "ModRevision": 4, "Version": 1}], "Count": 1}, "Revision": 4}}
"#;

const WATCH: &str = r#"{
  "Request": {"Key": "", "Revision": 2, "WithPrefix": true, "WithProgressNotify": true, "WithPrevKV": true},
  "Responses": [
    {"Events": [{"Type": "put-operation", "Key": "a", "Value": {"Value": "1"}, "Revision": 2, "IsCreate": true}], "Revision": 2, "Time": 22},
    {"Events": [{"Type": "delete-operation", "Key": "a", "Value": {}, "Revision": 3,
      "PrevValue": {"Value": {"Value": "1"}, "ModRevision": 2, "Version": 1}}], "Revision": 3, "Time": 31},
    {"IsProgressNotify": true, "Revision": 4, "Time": 90},
    {"Revision": 4, "Error": "context canceled"}
  ]
}"#;

fn history(watch: &str) -> History {
    let mut report = Report::default();
    report.operations(OPERATIONS).unwrap();
    report.watches(9, watch).unwrap();
    report.history()
}

#[test]
fn a_report_becomes_a_history() {
    let history = history(WATCH);
    assert_eq!(history.len(), 7, "a defragmentation is not about what is stored");
    let [_, put, txn, compact, refused, lost, read] = history.ops() else { panic!() };
    assert_eq!((&put.request, put.client, put.call, put.ret), (&Request::put("a", "1"), 1, 10, Some(20)));
    let Request::Txn(request) = &txn.request else { panic!() };
    assert_eq!((&request.compares[0].target, request.failure.len()), (&CompareTarget::ModRevision(2), 1));
    assert_eq!(
        request.success,
        [Request::Delete(DeleteRequest { key: b"a".to_vec(), ..Default::default() })]
    );
    // The compaction's revision is not recorded, and revision 3 was seen before.
    assert_eq!(compact.response(), Some(&Response::Compact { revision: 3 }));
    assert_eq!(refused.outcome, Outcome::Failed(ClientError::Compacted));
    assert_eq!(lost.outcome, Outcome::Unknown("context deadline exceeded".into()));
    let Some(Response::Range(found)) = read.response() else { panic!() };
    assert_eq!(
        (found.kvs[0].value.as_slice(), found.kvs[0].lease),
        (&b"#fnv1a-bf9cf968"[..], KeyValue::NOT_RECORDED)
    );
    let watch = &history.watches()[0];
    assert_eq!((watch.client, watch.key.as_slice(), watch.range_end.as_slice()), (9, &[0][..], &[0][..]));
    assert_eq!(watch.replies.last().unwrap().told, WatchPayload::Cancelled("context canceled".into()));
}

#[test]
fn a_report_is_checked_with_its_watches() {
    // The put to b has no response, and a read found its value.
    let report = check::check_all(&history(WATCH), &Options::default());
    let violation = report.verdict.violation().expect("the watch missed revision 4");
    assert!(violation.text.contains("client 9 was not told of revision 4"), "{}", violation.text);
    let whole = WATCH.replace(
        r#"{"IsProgressNotify": true"#,
        r#"{"Events": [{"Type": "put-operation", "Key": "b", "Value": {"Hash": 3214735720}, "Revision": 4, "IsCreate": true}], "Revision": 4},
           {"IsProgressNotify": true"#,
    );
    let report = check::check_all(&history(&whole), &Options::default());
    assert!(report.verdict.is_ok(), "{:?}", report.verdict);
    let lost = whole
        .replace(r#""Type": "delete-operation", "Key": "a""#, r#""Type": "delete-operation", "Key": "c""#);
    let report = check::check_all(&history(&lost), &Options::default());
    assert!(report.verdict.violation().is_some(), "{:?}", report.verdict);
}

#[test]
fn an_error_names_the_line() {
    let error = |text: &str| Report::default().operations(text).unwrap_err().to_string();
    let good = OPERATIONS.lines().take(8).collect::<Vec<_>>().join("\n");
    assert!(
        error(&format!("{good}\n{{\n\"ClientId\": x")).starts_with("line 10 of the history"),
        "{}",
        error(&good)
    );
    let strange = OPERATIONS.replace(r#""Type": "compact""#, r#""Type": "conpact""#);
    assert_eq!(error(&strange), "line 26 of the history: \"conpact\" is not a type of request");
    assert!(
        error(&OPERATIONS.replace(r#""Return": 20"#, r#""Return": 2"#))
            .starts_with("line 9 of the history: it is answered")
    );
    assert!(Report::default().watches(1, "{\"Responses\": []}").unwrap_err().to_string().contains("Request"));
}

#[test]
fn long_values_are_hashed() {
    assert_eq!(value(b"nineteen characters"), b"nineteen characters");
    assert_eq!(value(b"just twenty letters!").len(), 15);
    assert_eq!(super::sum(super::fnv1a(b"foobar")), b"#fnv1a-bf9cf968");
}
