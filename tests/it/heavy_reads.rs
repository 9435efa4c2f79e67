//! Reads that exceed the inline budget, on a real server.
use crate::support::{Member, TempDir, in_time, json, started};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use detcd_proto::etcdserverpb::{self as pb, request_op::Request, response_op::Response};
use detcd_runtime_tokio::api::grpc::clients::KvClient;
use std::time::Duration;
use tonic::codec::CompressionEncoding::Gzip;

const KEYS: usize = 3000;

fn value(nth: usize) -> String {
    format!("{:04}", nth * 7 % KEYS).repeat(100)
}

fn txn(operations: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = operations.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

async fn filled(folder: &TempDir, flags: &[&str]) -> Member {
    let member = started(folder, flags);
    for first in (0..KEYS).step_by(100) {
        let puts = (first..first + 100).map(|nth| crate::support::put(&format!("k{nth:04}"), &value(nth)));
        in_time(member.kv().txn(txn(puts.map(Request::RequestPut)))).await.unwrap();
    }
    member
}

fn everything() -> pb::RangeRequest {
    pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
}

fn by_value(limit: i64) -> pb::RangeRequest {
    pb::RangeRequest { sort_target: 4, sort_order: 2, limit, ..everything() }
}

#[tokio::test]
async fn large_responses_are_complete_in_every_encoding() {
    let folder = TempDir::new("heavy-encodings");
    // Under a limit, all but the first slice of a range is read while it is sent.
    let member = filled(&folder, &["--memory-limit-bytes=2000000000"]).await;
    let all = in_time(member.kv().range(everything())).await.unwrap().into_inner();
    assert!(all.kvs.iter().map(|kv| &kv.value[..]).eq((0..KEYS).map(value).map(String::into_bytes)));
    let mut sorted = all.kvs.clone();
    sorted.sort_by(|a, b| b.value.cmp(&a.value));

    let compressing = KvClient::new(member.channel()).send_compressed(Gzip).accept_compressed(Gzip);
    for mut kv in [member.kv(), compressing] {
        assert!(in_time(kv.range(everything())).await.unwrap().into_inner().kvs == all.kvs);
        assert!(in_time(kv.range(by_value(0))).await.unwrap().into_inner().kvs == sorted);
        let reads = [by_value(10), everything()].map(Request::RequestRange);
        let write = Request::RequestPut(crate::support::put("other", ""));
        for request in [txn(reads.clone()), txn(reads.into_iter().chain([write]))] {
            let responses = in_time(kv.txn(request)).await.unwrap().into_inner().responses;
            for (op, expected) in responses.iter().zip([&sorted[..10], &all.kvs]) {
                let Some(Response::ResponseRange(range)) = &op.response else { panic!("it was a range") };
                assert!(range.kvs == expected && range.count == KEYS as i64);
            }
        }
    }

    let (status, text) = member.http_post("/v3/kv/range", r#"{"key":"aw==","range_end":"bA=="}"#);
    let listed = json(&text);
    let values = listed["kvs"].as_array().unwrap().iter().map(|kv| kv["value"].as_str().unwrap());
    assert!(status == 200 && values.eq((0..KEYS).map(|nth| STANDARD.encode(value(nth)))));

    let delete = pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: true };
    assert!(in_time(member.kv().delete_range(delete)).await.unwrap().into_inner().prev_kvs == all.kvs);
}

#[tokio::test]
async fn a_heavy_read_stops_with_its_caller_and_the_log_names_it() {
    const RANGES: usize = 10_000;
    let folder = TempDir::new("heavy-cancelled");
    let member = filled(&folder, &["--warning-unary-request-duration=1ms", "--max-txn-ops=10000"]).await;
    let request = txn(vec![Request::RequestRange(by_value(1)); RANGES]);
    let started = |member: &Member| {
        let (_, metrics) = member.http_get("/metrics").unwrap();
        metrics.lines().any(|line| {
            line.starts_with("grpc_server_msg_received_total{grpc_method=\"Txn\"") && line.ends_with(" 31")
        })
    };
    let mut kv = member.kv();
    let call = tokio::spawn(async move { kv.txn(request).await });
    in_time(async {
        while !started(&member) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    // Another client is served meanwhile.
    assert_eq!(in_time(member.kv().range(by_value(1))).await.unwrap().into_inner().kvs.len(), 1);
    call.abort();
    let line = in_time(async {
        loop {
            if let Some(line) = member.log_text().lines().find(|line| line.contains("success(10000)")) {
                return json(line);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    assert_eq!(line["response code"], "Cancelled", "{line}");
    assert!(line["request content"].as_str().unwrap().contains("sort_target:VALUE"), "{line}");
    assert!(line["records visited"].as_u64().unwrap() < (RANGES * KEYS) as u64, "{line}");
    let log = member.log_text();
    let finished =
        json(log.lines().find(|line| line.contains("request stats") && line.contains("KV/Range")).unwrap());
    assert!(finished["records visited"].as_u64().unwrap() >= KEYS as u64, "{finished}");
}
