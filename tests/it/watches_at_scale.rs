//! A revision that takes a watch hub several turns, and whose events are encoded on a worker thread.

use crate::support::{Member, TempDir, in_time, put, started};
use detcd_proto::etcdserverpb::{self as pb, request_op::Request as Op, watch_request::RequestUnion};
use detcd_runtime_tokio::api::grpc::clients::WatchClient;
use tonic::{Streaming, codec::CompressionEncoding::Gzip, codegen::tokio_stream::iter};

const KEYS: usize = 5000;

fn key(number: usize) -> String {
    format!("k{number:05}")
}

/// Watches all keys with `prev_kv`.
async fn watch(
    member: &Member,
    start_revision: i64,
    fragment: bool,
    gzip: bool,
) -> Streaming<pb::WatchResponse> {
    let (key, range_end) = ("k".into(), "l".into());
    let create = pb::WatchCreateRequest {
        key,
        range_end,
        start_revision,
        fragment,
        prev_kv: true,
        ..Default::default()
    };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let client = WatchClient::new(member.channel());
    let mut client = if gzip { client.send_compressed(Gzip).accept_compressed(Gzip) } else { client };
    let response = in_time(client.watch(iter([request]))).await.unwrap();
    assert_eq!(response.metadata().get("grpc-encoding").is_some(), gzip);
    let mut responses = response.into_inner();
    assert!(in_time(responses.message()).await.unwrap().unwrap().created);
    responses
}

#[tokio::test]
async fn a_large_deletion_arrives_whole_and_before_later_events() {
    let folder = TempDir::new("watches-at-scale");
    // Fragments stay below this limit plus 512 KiB.
    let member = started(&folder, &["--max-request-bytes=65536"]);
    let (mut kv, value) = (member.kv(), "v".repeat(200));
    let mut revision = 0;
    for first in (0..KEYS).step_by(100) {
        let put = |number| pb::RequestOp { request: Some(Op::RequestPut(put(&key(number), &value))) };
        let txn = pb::TxnRequest { success: (first..first + 100).map(put).collect(), ..Default::default() };
        revision = in_time(kv.txn(txn)).await.unwrap().into_inner().header.unwrap().revision;
    }
    let options = [(false, false), (true, false), (false, true), (true, true)];
    let mut watches = Vec::new();
    for (fragment, gzip) in options {
        watches.push((fragment, watch(&member, 0, fragment, gzip).await));
    }
    let delete = pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
    in_time(kv.delete_range(delete)).await.unwrap();
    in_time(kv.put(put("klast", ""))).await.unwrap();
    for (fragment, gzip) in options {
        watches.push((fragment, watch(&member, revision + 1, fragment, gzip).await));
    }

    for (fragment, mut responses) in watches {
        let (mut events, mut messages) = (Vec::new(), 0);
        loop {
            let response = in_time(responses.message()).await.unwrap().unwrap();
            events.extend(response.events);
            messages += 1;
            if !response.fragment {
                break;
            }
        }
        assert_eq!((events.len(), messages > 1), (KEYS, fragment));
        for (number, event) in events.into_iter().enumerate() {
            assert_eq!(event.kv.unwrap().key, key(number));
            assert_eq!(event.prev_kv.unwrap().value, value);
        }
        let next = in_time(responses.message()).await.unwrap().unwrap();
        assert_eq!(next.events[0].kv.as_ref().unwrap().key, "klast");
    }
}
