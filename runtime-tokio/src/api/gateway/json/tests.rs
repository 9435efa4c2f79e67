use super::*;
use crate::protocol::descriptors;
use detcd_proto::etcdserverpb as pb;

const JSON_LIMITS: JsonLimits = JsonLimits { bytes_max: 100, values_max: 10 };

fn request_from_json(service: &str, method: &str, json: &str) -> Result<Bytes, String> {
    to_protobuf(&descriptors::method(service, method).unwrap().input(), json.as_bytes())
}

fn parse_range_request(json: &str) -> pb::RangeRequest {
    pb::RangeRequest::decode(request_from_json("etcdserverpb.KV", "Range", json).unwrap()).unwrap()
}

fn response_to_json(service: &str, method: &str, message: &impl prost::Message) -> String {
    let output = descriptors::method(service, method).unwrap().output();
    String::from_utf8(from_protobuf(&output, message.encode_to_vec().into()).unwrap()).unwrap()
}

#[test]
fn names_and_values_are_accepted_in_every_json_form() {
    let expected = pb::RangeRequest {
        key: b"foo"[..].into(),
        range_end: vec![0xfb, 0xff, 0xbf].into(),
        limit: 7,
        sort_order: pb::range_request::SortOrder::Descend.into(),
        serializable: true,
        ..Default::default()
    };
    for json in [
        r#"{"key":"Zm9v","range_end":"+/+/","limit":"7","sort_order":"DESCEND","serializable":true}"#,
        r#"{"key":"Zm9v","rangeEnd":"-_-_","limit":7,"sortOrder":2,"serializable":true}"#,
        r#" {"serializable":true,"revision":null,"limit":7.0,"key":"Zm9v","nobody":{"knows":[1]},
            "rangeEnd":"+/+/","sort_order":"DESCEND"} trailing"#,
    ] {
        assert_eq!(parse_range_request(json), expected, "{json}");
    }
    assert_eq!(parse_range_request("{}"), pb::RangeRequest::default());
    // Base64 without padding.
    assert_eq!(parse_range_request(r#"{"key":"Zm8"}"#).key, b"fo"[..]);
}

#[test]
fn field_names_keep_their_case() {
    let wire =
        request_from_json("etcdserverpb.Lease", "LeaseGrant", r#"{"TTL":"60","ID":-9007199254740993}"#)
            .unwrap();
    let grant = pb::LeaseGrantRequest::decode(wire).unwrap();
    assert_eq!(grant, pb::LeaseGrantRequest { ttl: 60, id: -9007199254740993 });
    let wire = request_from_json(
        "etcdserverpb.Cluster",
        "MemberAdd",
        r#"{"peerURLs":["http://a:1"],"isLearner":true}"#,
    );
    let add = pb::MemberAddRequest::decode(wire.unwrap()).unwrap();
    assert_eq!((add.peer_urls, add.is_learner), (vec!["http://a:1".to_string()], true));
    let message = pb::LeaseTimeToLiveResponse { id: 7, ttl: -1, granted_ttl: 60, ..Default::default() };
    assert_eq!(
        response_to_json("etcdserverpb.Lease", "LeaseTimeToLive", &message),
        r#"{"ID":"7","TTL":"-1","grantedTTL":"60"}"#
    );
}

#[test]
fn a_oneof_has_no_wrapper_and_keeps_zero_values() {
    let json = r#"{"compare":[{"key":"Zm9v","target":"CREATE","create_revision":"0","result":"EQUAL"}],
        "success":[{"request_put":{"key":"Zm9v","value":""}}],"failure":[{"requestRange":{"key":"Zm9v"}}]}"#;
    let txn = pb::TxnRequest::decode(request_from_json("etcdserverpb.KV", "Txn", json).unwrap()).unwrap();
    assert_eq!(txn.compare.first().unwrap().target_union, Some(pb::compare::TargetUnion::CreateRevision(0)));
    assert!(matches!(txn.success.first().unwrap().request, Some(pb::request_op::Request::RequestPut(_))));
    assert!(matches!(txn.failure.first().unwrap().request, Some(pb::request_op::Request::RequestRange(_))));
    let conflicting_oneof = r#"{"compare":[{"version":1,"lease":2}]}"#;
    assert!(
        request_from_json("etcdserverpb.KV", "Txn", conflicting_oneof).unwrap_err().starts_with("proto: ")
    );
}

#[test]
fn invalid_json_is_an_error() {
    for json in [
        "",
        "nothing",
        "[]",
        "null",
        "7",
        r#"{"key":"Zm9v""#,
        r#"{"key":"%"}"#,
        r#"{"key":7}"#,
        r#"{"limit":"x"}"#,
        r#"{"limit":1.5}"#,
        r#"{"limit":"9223372036854775808"}"#,
        r#"{"serializable":"true"}"#,
        &format!("{{\"nobody\":{}", "[".repeat(100_000)),
    ] {
        let error = request_from_json("etcdserverpb.KV", "Range", json).expect_err(json);
        assert!(error.starts_with("proto: "), "{error}");
    }
}

#[test]
fn responses_omit_default_values_and_keep_the_declared_order() {
    let header = pb::ResponseHeader { cluster_id: u64::MAX, member_id: 1, revision: 2, raft_term: 0 };
    let pair = detcd_proto::mvccpb::KeyValue {
        key: b"foo"[..].into(),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        value: b"bar"[..].into(),
        lease: 0,
    };
    let message = pb::RangeResponse { header: Some(header), kvs: vec![pair], more: false, count: 1 };
    assert_eq!(
        response_to_json("etcdserverpb.KV", "Range", &message),
        r#"{"header":{"cluster_id":"18446744073709551615","member_id":"1","revision":"2"},"kvs":[{"key":"Zm9v","create_revision":"2","mod_revision":"2","version":"1","value":"YmFy"}],"count":"1"}"#
    );
    assert_eq!(response_to_json("etcdserverpb.KV", "Range", &pb::RangeResponse::default()), "{}");
    let hash = pb::HashKvResponse { hash: u32::MAX, ..Default::default() };
    assert_eq!(response_to_json("etcdserverpb.Maintenance", "HashKV", &hash), r#"{"hash":4294967295}"#);
    let alarm = pb::AlarmMember { member_id: 3, alarm: pb::AlarmType::Nospace.into() };
    let alarms = pb::AlarmResponse { header: None, alarms: vec![alarm] };
    assert_eq!(
        response_to_json("etcdserverpb.Maintenance", "Alarm", &alarms),
        r#"{"alarms":[{"memberID":"3","alarm":"NOSPACE"}]}"#
    );
}

#[test]
fn markup_is_escaped() {
    assert_eq!(escape_markup(br#"{"a":"b"}"#.to_vec()), br#"{"a":"b"}"#);
    let escaped = escape_markup("{\"a\":\"<>&\u{2028}\u{2029}\u{20ac}\"}".as_bytes().to_vec());
    assert_eq!(
        String::from_utf8(escaped).unwrap(),
        "{\"a\":\"\\u003c\\u003e\\u0026\\u2028\\u2029\u{20ac}\"}"
    );
}

#[test]
fn objects_are_found_however_the_bytes_are_split() {
    let stream = "{\"a\":\"}{\\\"\\\\\"}\n {\"b\":[{},{\"c\":1}]}{}  ";
    for chunk_len in 1..stream.len() {
        let (mut objects, mut found) = (ObjectSplitter::default(), Vec::new());
        for part in stream.as_bytes().chunks(chunk_len) {
            objects.push(part);
            while let Some(object) = objects.next(JSON_LIMITS).unwrap() {
                found.push(String::from_utf8(object).unwrap());
            }
        }
        assert_eq!(
            found,
            ["{\"a\":\"}{\\\"\\\\\"}", "{\"b\":[{},{\"c\":1}]}", "{}"],
            "pieces of {chunk_len}"
        );
    }
}

#[test]
fn a_value_that_is_not_an_object_ends_the_stream() {
    let mut objects = ObjectSplitter::default();
    objects.push(b"{} 7");
    assert_eq!(objects.next(JSON_LIMITS), Ok(Some(b"{}".to_vec())));
    assert_eq!(objects.next(JSON_LIMITS), Err(InvalidObject));
    let mut objects = ObjectSplitter::default();
    objects.push(b"{\"key\":\"aaaaaaaaaaaaaaaaaaaa");
    assert_eq!(objects.next(JsonLimits { bytes_max: 20, ..JSON_LIMITS }), Err(InvalidObject));
    let mut objects = ObjectSplitter::default();
    objects.push(b"{\"a,,,,,,,,,,,\":[{},{},{}]}{\"a\":[{},{},{},{},{}]}");
    assert!(objects.next(JSON_LIMITS).is_ok());
    assert_eq!(objects.next(JSON_LIMITS), Err(InvalidObject));
    assert!(objects.exceeds_limits(JSON_LIMITS));
}

#[test]
fn the_size_limit_does_not_depend_on_the_pieces() {
    let object = br#"{"key":"YWFhYWFh"}"#;
    for piece in 1..=object.len() {
        for bytes_max in [object.len() - 1, object.len()] {
            let mut objects = ObjectSplitter::default();
            let result = object.chunks(piece).find_map(|piece| {
                objects.push(piece);
                objects.next(JsonLimits { bytes_max, ..JSON_LIMITS }).transpose()
            });
            assert_eq!(result.unwrap().is_ok(), bytes_max == object.len(), "{piece}");
        }
    }
}
