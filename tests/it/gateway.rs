//! The JSON gateway of a real member. `api/gateway` has tests of the JSON mapping; tests/scripts/compare-gateway.sh compares all
//! paths with a real etcd.
use crate::support::{Member, TempDir, started};
use serde_json::{Value, json};
use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
};

fn one(name: &str) -> (TempDir, Member) {
    let folder = TempDir::new(&format!("gateway-{name}"));
    let member = started(&folder, &[]);
    (folder, member)
}

/// Makes a call that must succeed.
fn call(member: &Member, path: &str, request: Value) -> Value {
    let (code, body) = member.http_post(path, &request.to_string());
    assert_eq!(code, 200, "{path} {request}: {body}");
    serde_json::from_str(&body).unwrap()
}

#[test]
fn a_huge_timeout_does_not_stop_the_member() {
    let (_dir, member) = one("huge-timeout");
    for unit in ['n', 'm', 'S', 'M', 'H'] {
        for (amount, code) in [(i64::MAX as u64, "200"), (u64::MAX, "400")] {
            let mut stream = TcpStream::connect(&member.client).unwrap();
            let headers = format!("Grpc-Timeout: {amount}{unit}\r\nContent-Length: 2");
            write!(stream, "POST /v3/maintenance/status HTTP/1.0\r\n{headers}\r\n\r\n{{}}").unwrap();
            let response = std::io::read_to_string(stream).unwrap();
            assert_eq!(response.split(' ').nth(1), Some(code), "{amount}{unit}: {response}");
        }
    }
}

#[test]
fn calls_have_the_results_and_errors_of_grpc() {
    let (_folder, mut member) = one("unary");
    let put = call(&member, "/v3/kv/put", json!({"key": "Zm9v", "value": "YmFy"}));
    assert_eq!(put["header"]["revision"], "2");
    for path in ["/v3/kv/range", "/v3beta/kv/range"] {
        let got = call(&member, path, json!({"key": "Zm9v"}));
        let pair = json!({"key": "Zm9v", "value": "YmFy", "create_revision": "2", "mod_revision": "2", "version": "1"});
        assert_eq!((&got["kvs"][0], &got["count"]), (&pair, &json!("1")));
    }
    let granted = call(&member, "/v3/lease/grant", json!({"TTL": 600, "ID": "7"}));
    assert_eq!((&granted["ID"], &granted["TTL"]), (&json!("7"), &json!("600")));
    assert_eq!(call(&member, "/v3/kv/lease/leases", json!({}))["leases"], json!([{"ID": "7"}]));
    assert_eq!(call(&member, "/v3/maintenance/status", json!({}))["version"], "3.7.1");

    let large = format!("{{\"key\":\"Zm9v\",\"value\":\"{}\"}}", "YWFh".repeat(1 << 20));
    for (path, request, code, body) in [
        ("/v3/kv/range", "", 400, r#"{"code":3,"message":"etcdserver: key is not provided"}"#),
        (
            "/v3/kv/range",
            r#"{"key":"Zm9v","revision":9}"#,
            400,
            r#"{"code":11,"message":"etcdserver: mvcc: required revision is a future revision"}"#,
        ),
        (
            "/v3/lease/revoke",
            r#"{"ID":9}"#,
            404,
            r#"{"code":5,"message":"etcdserver: requested lease not found"}"#,
        ),
        (
            "/v3/kv/put",
            &large,
            429,
            r#"{"code":8,"message":"grpc: received message larger than max (3145738 vs. 2097152)"}"#,
        ),
        ("/v3/nothing", "{}", 404, r#"{"code":5,"message":"Not Found"}"#),
        ("/v3/kv/range/", "{}", 404, r#"{"code":5,"message":"Not Found"}"#),
    ] {
        assert_eq!(member.http_post(path, request), (code, body.to_string()), "{path}");
    }
    let other = (501, r#"{"code":12,"message":"Method Not Allowed"}"#.to_string());
    assert_eq!(member.http_get("/v3/kv/range").unwrap(), other);
    let (code, body) = member.http_post("/v3/kv/range", "nothing");
    assert!(code == 400 && body.starts_with(r#"{"code":3,"message":"proto: "#), "{code} {body}");
    member.terminate();
}

#[test]
fn a_stream_has_one_line_per_message() {
    let (_folder, mut member) = one("streams");
    call(&member, "/v3/lease/grant", json!({"TTL": 600, "ID": "7"}));
    // The server ends a keep-alive stream after the last request.
    let (code, body) = member.http_post("/v3/lease/keepalive", r#"{"ID":"7"} {"ID":8}"#);
    assert_eq!(code, 200);
    assert_eq!(body.matches(r#"{"result":{"header":{"#).count(), 2, "{body}");
    assert!(body.contains(r#""ID":"7","TTL":"600"}}"#) && body.contains(r#""ID":"8"}}"#), "{body}");

    // A watch stays open after the last request.
    let request = r#"{"create_request":{"key":"Zm9v"}}"#;
    let mut lines = BufReader::new(member.http("POST", "/v3/watch", request).unwrap()).lines();
    let mut next = || -> Value {
        loop {
            let line = lines.next().expect("the stream goes on").unwrap();
            // Chunk lengths separate the lines.
            if line.starts_with("{\"result\"") {
                return serde_json::from_str(&line).unwrap();
            }
        }
    };
    assert_eq!(next()["result"]["created"], true);
    call(&member, "/v3/kv/put", json!({"key": "Zm9v", "value": "YmFy"}));
    let event = next();
    assert_eq!(event["result"]["events"][0]["kv"]["value"], "YmFy");
    assert_eq!(event["result"]["events"][0].get("type"), None, "a put is the default");

    // A shutdown ends the watch with an error.
    member.terminate();
    let mut rest = String::new();
    for line in lines {
        rest += &line.unwrap();
    }
    assert!(rest.contains(r#"{"error":{"code":14,"message":"etcdserver: server stopped"}}"#), "{rest}");
}

/// A text frame from the client, masked with zeros.
fn frame(text: &str) -> Vec<u8> {
    let length = u8::try_from(text.len()).unwrap();
    assert!(length < 126);
    [&[0x81, 0x80 | length, 0, 0, 0, 0][..], text.as_bytes()].concat()
}

fn next_message(stream: &mut impl std::io::Read) -> Value {
    let mut head = [0; 2];
    stream.read_exact(&mut head).unwrap();
    assert_eq!(head[0], 0x81, "a text frame");
    let length = if head[1] == 126 {
        let mut long = [0; 2];
        stream.read_exact(&mut long).unwrap();
        usize::from(u16::from_be_bytes(long))
    } else {
        usize::from(head[1])
    };
    let mut text = vec![0; length];
    stream.read_exact(&mut text).unwrap();
    serde_json::from_slice(&text).unwrap()
}

#[test]
fn a_watch_works_over_a_websocket() {
    let (_folder, mut member) = one("websocket");
    let open = |path: &str| {
        let mut stream = TcpStream::connect(&member.client).unwrap();
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
             Sec-WebSocket-Protocol: Bearer, abc\r\n\r\n"
        )
        .unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            head.push(byte[0]);
        }
        let head = String::from_utf8(head).unwrap().to_lowercase();
        assert!(head.starts_with("http/1.1 101 "), "{head}");
        // The example of RFC 6455.
        assert!(head.contains("sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo=\r\n"), "{head}");
        assert!(head.contains("sec-websocket-protocol: bearer\r\n"), "{head}");
        stream
    };
    let mut watch = open("/v3/watch");
    watch.write_all(&frame(r#"{"create_request":{"key":"Zm9v"}}"#)).unwrap();
    assert_eq!(next_message(&mut watch)["result"]["created"], true);
    watch.write_all(&frame(r#"{"create_request":{"key":"YmFy"}}"#)).unwrap();
    assert_eq!(next_message(&mut watch)["result"]["watch_id"], "1");
    // A unary call is answered, and the socket closed.
    let mut put = open("/v3/kv/put");
    put.write_all(&frame(r#"{"key":"Zm9v","value":"YmFy"}"#)).unwrap();
    assert_eq!(next_message(&mut put)["header"]["revision"], "2");
    let mut closing = [0; 1];
    put.read_exact(&mut closing).unwrap();
    assert_eq!(closing, [0x88]);
    assert_eq!(next_message(&mut watch)["result"]["events"][0]["kv"]["value"], "YmFy");
    drop(watch);
    member.terminate();
}

#[test]
fn metrics_count_calls_and_changes() {
    let (_folder, mut member) = one("metrics");
    for value in ["YQ==", "Yg=="] {
        call(&member, "/v3/kv/put", json!({"key": "Zm9v", "value": value, "prev_kv": true}));
    }
    let operations = json!([{"request_delete_range": {"key": "Zm9v"}}, {"request_range": {"key": "Zm9v"}}]);
    call(&member, "/v3/kv/txn", json!({"success": operations}));
    call(&member, "/v3/kv/range", json!({"key": "Zm9v"}));
    call(&member, "/v3/lease/grant", json!({"TTL": 600, "ID": "7"}));
    member.http_post("/v3/lease/keepalive", r#"{"ID":"7"}"#);
    member.http_post("/v3/kv/range", "");
    // The alarm ends between two scrapes.
    for action in ["ACTIVATE", "DEACTIVATE"] {
        call(
            &member,
            "/v3/maintenance/alarm",
            json!({"action": action, "memberID": "10", "alarm": "CORRUPT"}),
        );
    }
    for (series, value) in [
        ("etcd_mvcc_put_total", "2"),
        ("etcd_mvcc_delete_total", "1"),
        ("etcd_mvcc_range_total", "4"),
        ("etcd_mvcc_txn_total", "3"),
        ("etcd_debugging_mvcc_keys_total", "0"),
        ("etcd_debugging_mvcc_current_revision", "4"),
        ("etcd_debugging_lease_granted_total", "1"),
        ("etcd_debugging_lease_renewed_total", "1"),
        ("etcd_server_version{server_version=\"3.7.1\"}", "1"),
        ("etcd_server_has_leader", "1"),
        ("etcd_debugging_server_alarms{alarm_type=\"CORRUPT\",server_id=\"a\"}", "0"),
        ("etcd_server_proposals_pending", "0"),
        ("etcd_server_apply_duration_seconds_count{op=\"Put\",success=\"true\",version=\"v3\"}", "2"),
        (
            "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}",
            "2",
        ),
        (
            "grpc_server_handled_total{grpc_code=\"InvalidArgument\",grpc_method=\"Range\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}",
            "1",
        ),
        (
            "grpc_server_msg_sent_total{grpc_method=\"LeaseKeepAlive\",grpc_service=\"etcdserverpb.Lease\",grpc_type=\"bidi_stream\"}",
            "1",
        ),
    ] {
        assert_eq!(member.metric(series), value, "{series}");
    }

    let compacted = || member.metric("etcd_debugging_mvcc_db_compaction_last").parse::<u64>().unwrap();
    let now = || std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let begin = now();
    assert_eq!(compacted(), 0);
    call(&member, "/v3/kv/compaction", json!({"revision": "4", "physical": true}));
    assert!((begin..=now()).contains(&compacted()), "{} is not now", compacted());

    // The watcher counts until the client disconnects.
    let canceled = "grpc_server_handled_total{grpc_code=\"Canceled\",grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"}";
    let mut watch = member.http("POST", "/v3/watch", r#"{"create_request":{"key":"Zm9v"}}"#).unwrap();
    watch.read_exact(&mut [0; 1]).unwrap();
    assert_eq!(member.metric("etcd_debugging_mvcc_watcher_total"), "1");
    assert_eq!(member.metric(canceled), "0");
    drop(watch);
    while member.metric(canceled) != "1" || member.metric("etcd_debugging_mvcc_watcher_total") != "0" {
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    member.terminate();
}

fn label_names(labels: &str) -> Vec<&str> {
    let pairs = labels.trim_matches(['{', '}']).split(',');
    pairs.filter_map(|pair| pair.split_once('=')).map(|(name, _)| name).collect()
}

#[test]
fn every_metric_of_etcd_is_there_with_its_type_and_labels() {
    let (_folder, mut member) = one("families");
    call(&member, "/v3/kv/put", json!({"key": "Zm9v", "value": "YmFy"}));
    // The first scrape appears in the second.
    member.http_get("/metrics").unwrap();
    let (_, text) = member.http_get("/metrics").unwrap();
    let samples: Vec<(&str, Vec<&str>)> = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.rsplit_once(' '))
        .map(|(series, _)| {
            let at = series.find('{').unwrap_or(series.len());
            (&series[..at], label_names(&series[at..]))
        })
        .collect();
    for line in include_str!("support/metrics-3.7.1.txt").lines().skip(1) {
        let mut words = line.splitn(3, ' ');
        let (name, kind) = (words.next().unwrap(), words.next().unwrap());
        assert!(text.contains(&format!("# TYPE {name} {kind}\n")), "{name} is no {kind}: {text}");
        let series = match kind {
            "histogram" => format!("{name}_bucket"),
            // A summary without samples has no quantiles.
            "summary" => continue,
            _ => name.to_string(),
        };
        let wanted = (series.as_str(), label_names(words.next().unwrap_or_default()));
        assert!(samples.contains(&wanted), "no {wanted:?} in {text}");
    }
    member.terminate();
}
