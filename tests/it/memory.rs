//! A member with more data than its memory limit. The limit is given by the flag, so no control group is needed.

use crate::support::{
    Member, TempDir, alone, cluster, error_of, hash_kv, in_time, json, put, retry, started, stdout_of,
};
use detcd_proto::etcdserverpb::{self as pb, request_op::Request, watch_request::RequestUnion};
use detcd_runtime_tokio::api::grpc::clients::WatchClient;
use std::time::Duration;
use tonic::codegen::tokio_stream::{self as stream, StreamExt as _};

const LIMIT: u64 = 128 << 20;
const VALUE_BYTES: usize = 1_800;
const KEYS: usize = 80_000;

fn key(number: usize) -> String {
    format!("k{number:05}")
}

fn value(number: usize) -> String {
    key(number).repeat(VALUE_BYTES / 6)
}

fn metric(member: &Member, name: &str) -> f64 {
    member.metric(&format!("etcd_server_memory_{name}")).parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn data_beyond_the_limit_is_written_read_and_recovered() {
    let folder = TempDir::new("memory");
    let mut member = started(&folder, &[&format!("--memory-limit-bytes={LIMIT}")]);
    assert!(member.log_text().contains("the quota does not fit the memory limit"));
    for first in (0..KEYS).step_by(100) {
        let op =
            |number| pb::RequestOp { request: Some(Request::RequestPut(put(&key(number), &value(number)))) };
        let success = (first..first + 100).map(op).collect();
        member.kv().txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    }
    assert!(metric(&member, "spilled_bytes_total") > 0.0);
    let hash = hash_kv(&member);

    member.kill();
    member.start_healthy();
    assert_eq!(hash_kv(&member), hash);
    assert!(metric(&member, "used_bytes") < (KEYS * VALUE_BYTES) as f64 * 0.75);
    let all =
        stdout_of(member.etcdctl(&["get", "k", "--prefix", "--print-value-only", "--command-timeout=5m"]));
    assert!(all.lines().eq((0..KEYS).map(value)), "the answer is larger than the limit, and is streamed");

    let (_, error) = error_of(member.etcdctl(&["get", "k", "--prefix", "--order=DESCEND"]));
    assert!(error.contains("ResourceExhausted") && error.contains("not enough memory"), "{error}");
    assert_eq!(metric(&member, "refused_requests_total"), 1.0);
    let last = stdout_of(member.etcdctl(&["get", "k", "--prefix", "--order=DESCEND", "--limit=1"]));
    assert_eq!(last, format!("{}\n{}\n", key(KEYS - 1), value(KEYS - 1)));
    assert_eq!(stdout_of(member.etcdctl(&["alarm", "list"])), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_that_are_not_read_are_cancelled_without_an_alarm() {
    let folder = TempDir::new("memory-unread");
    // The streams' own buffers must exceed the free memory.
    let member = started(&folder, &[&format!("--memory-limit-bytes={}", LIMIT / 2)]);
    let mut watches = Vec::new();
    let mut watch_all_keys = async || {
        for number in 0..8 {
            let create =
                pb::WatchCreateRequest { key: key(number).into(), start_revision: 1, ..Default::default() };
            let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            let requests = stream::iter([create]).chain(stream::pending());
            let mut watch = WatchClient::new(member.channel()).watch(requests).await.unwrap().into_inner();
            assert!(in_time(watch.message()).await.unwrap().unwrap().created);
            watches.push(watch);
        }
    };
    watch_all_keys().await;
    for number in 0..320 {
        member.kv().put(put(&key(number % 8), &"v".repeat(200_000))).await.unwrap();
    }
    // The budget grows when the written values leave the heap, and may then hold these streams.
    const LINE: &str = "cancelled streams whose clients do not read";
    for _ in 0..8 {
        tokio::time::sleep(Duration::from_secs(2)).await;
        if member.log_text().contains(LINE) {
            break;
        }
        watch_all_keys().await;
    }
    member.wait_for_line(LINE);
    assert_eq!(stdout_of(member.etcdctl(&["alarm", "list"])), "");

    // Each stream has all its events, or a gapless start of them and a code after which clients resume.
    let mut cancelled = 0;
    for mut watch in watches {
        let mut versions = Vec::new();
        while versions.len() < 40 {
            match in_time(watch.message()).await {
                Ok(response) => versions
                    .extend(response.unwrap().events.into_iter().map(|event| event.kv.unwrap().version)),
                Err(status) => {
                    // A stream that is cancelled within a message is reset.
                    assert!(
                        matches!(status.code(), tonic::Code::Unavailable | tonic::Code::Internal),
                        "{status}"
                    );
                    cancelled += 1;
                    break;
                }
            }
        }
        assert!(versions.iter().copied().eq(1..=versions.len() as i64), "{versions:?}");
    }
    assert!(cancelled > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_of_many_slices_is_one_json_object() {
    let folder = TempDir::new("memory-json");
    let member = started(&folder, &[&format!("--memory-limit-bytes={LIMIT}")]);
    for number in 0..60 {
        member.kv().put(put(&key(number), &"v".repeat(30_000))).await.unwrap();
    }
    let range = json(&member.http_post("/v3/kv/range", r#"{"key":"aw==","range_end":"bA==","limit":50}"#).1);
    assert!(range["count"] == "60" && range["more"] == true && range["header"]["revision"] == "61");
    let pairs = range["kvs"].as_array().unwrap();
    assert_eq!(pairs.len(), 50);
    assert!(pairs.iter().all(|pair| pair["value"] == "dnZ2".repeat(10_000)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_names_the_limit_that_its_data_needs() {
    let folder = TempDir::new("memory-lowered");
    let fill = async |member: &Member, keys: std::ops::Range<usize>| {
        for first in keys.step_by(100) {
            let op = |number| pb::RequestOp {
                request: Some(Request::RequestPut(put(&key(number).repeat(2_000), "v"))),
            };
            let success = (first..first + 100).map(op).collect();
            member.kv().txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
        }
    };
    // The only checkpoint exceeds the limit below, and a third of the keys are in the WAL after it.
    let mut member = started(&folder, &["--snapshot-count=32"]);
    fill(&member, 0..3_200).await;
    member.wait_for_line("saved snapshot to disk");
    fill(&member, 3_200..4_500).await;
    let hash = hash_kv(&member);
    member.terminate();
    member.flag(&format!("--memory-limit-bytes={}", 32 << 20));
    member.start();
    assert!(!member.wait_ended().success());
    let line = member.wait_for_line("the data needs a memory limit of about ");
    let mib: u64 = line.split_once("about ").unwrap().1.split_once(' ').unwrap().0.parse().unwrap();
    member.flag(&format!("--memory-limit-bytes={}", mib << 20));
    member.start_healthy();
    assert_eq!(hash_kv(&member), hash);
    retry(&member, &["put", "still", "writable"]);
}

#[test]
fn a_limit_that_no_member_fits_ends_the_start() {
    let folder = TempDir::new("memory-low");
    let mut member = alone(&folder);
    member.flag("--memory-limit-bytes=512");
    member.start();
    assert!(!member.wait_ended().success());
    assert!(member.log_text().contains("--memory-limit-bytes must be at least"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_voter_lags_and_its_clients_use_the_others() {
    let folder = TempDir::new("memory-minority");
    let mut members = cluster(&folder, 3);
    members[0].flag(&format!("--memory-limit-bytes={}", 32 << 20));
    members.iter_mut().for_each(Member::start);
    members.iter_mut().for_each(Member::wait_healthy);
    for first in (0..4_000).step_by(100) {
        let op =
            |number| pb::RequestOp { request: Some(Request::RequestPut(put(&key(number).repeat(700), ""))) };
        let txn = pb::TxnRequest { success: (first..first + 100).map(op).collect(), ..Default::default() };
        // A leader that gives way loses the write in flight.
        while let Err(status) = members[1].kv().txn(txn.clone()).await {
            assert_ne!(status.code(), tonic::Code::ResourceExhausted, "{status}");
        }
    }
    let small = &members[0];
    assert!(small.wait_for_line("this member lags until it has the memory").contains("needed-bytes"));
    let (status, page) = small.http_get("/readyz").unwrap();
    assert!(status == 503 && page.contains("this member lags"), "{page}");
    assert_eq!(
        (small.http_get("/livez").unwrap().0, small.metric("etcd_server_outgrown")),
        (200, "1".into())
    );
    assert!(small.status().await.is_err(), "a balancer must find no connection");
    assert_eq!(retry(&members[1], &["alarm", "list"]), "");

    retry(&members[1], &["del", "k", "--prefix"]);
    let revision =
        json(&retry(&members[1], &["put", "a", "1", "-w", "json"]))["header"]["revision"].to_string();
    retry(&members[1], &["compact", &revision, "--physical"]);
    small.wait_for_line("this member has room for the cluster's data again");
    assert_eq!(retry(small, &["get", "a", "--print-value-only"]), "1\n");
}
