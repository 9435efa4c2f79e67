//! The Load service's Terminate, for each kind of call on each transport.
use crate::support::{Member, TIMEOUT, TempDir, get, in_time, put, started};
use detcd_proto::{
    Message,
    detcdpb::{RunningCall, TerminateRequest, TopRequest},
    etcdserverpb::{self as pb, watch_request::RequestUnion},
    v3lockpb::LockRequest,
};
use detcd_runtime_tokio::{
    api::grpc::clients::{LeaseClient, LoadClient, LockClient},
    protocol::codec::Codec,
};
use futures_util::{StreamExt as _, stream};
use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::TcpStream,
    time::Duration,
};
use tonic::{Code, Request, Status, Streaming, client::Grpc, transport::Channel};

const TERMINATED: &str = "an admin ended this call";
const WATCH: &str = r#"{"create_request":{"key":"aw=="}}"#;
const LIST: &str = r#"{"key":"AA==","range_end":"AA=="}"#;

/// Polls the running calls, without Top, until `select` returns a value.
async fn wait_for_calls<T>(member: &Member, mut select: impl FnMut(Vec<RunningCall>) -> Option<T>) -> T {
    let mut load = LoadClient::new(member.channel());
    in_time(async {
        loop {
            let mut calls = load.top(TopRequest::default()).await.unwrap().into_inner().calls;
            calls.retain(|call| call.source.as_ref().unwrap().method != "Top");
            if let Some(selected) = select(calls) {
                return selected;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await
}

/// Waits until the only call sends nothing more, and ends the call or its connection.
async fn terminate(member: &Member, ends_connection: bool) -> RunningCall {
    let mut sent = None;
    let mut is_quiet = |call: &RunningCall| sent.replace(call.usage.unwrap().bytes_out) == sent;
    let call = wait_for_calls(member, |mut calls| calls.pop().filter(&mut is_quiet)).await;
    let request = TerminateRequest {
        connection_id: call.source.as_ref().unwrap().connection_id,
        call_id: if ends_connection { 0 } else { call.id },
    };
    assert!(LoadClient::new(member.channel()).terminate(request).await.unwrap().into_inner().found);
    let is_freed = || member.metric("etcd_server_memory_unread_bytes") == "0";
    wait_for_calls(member, |calls| (calls.is_empty() && is_freed()).then_some(())).await;
    call
}

/// Begins any call, and leaves its response unread.
async fn open(
    channel: Channel,
    path: &str,
    request: impl Message + 'static,
) -> Result<Streaming<()>, Status> {
    let mut client = Grpc::new(channel).max_decoding_message_size(usize::MAX);
    client.ready().await.unwrap();
    let stays_open = path.ends_with("Watch") || path.ends_with("KeepAlive");
    let requests = stream::iter([request]).chain(stream::pending()).take(1 + usize::from(stays_open));
    Ok(client.streaming(Request::new(requests), path.parse().unwrap(), Codec::default()).await?.into_inner())
}

async fn final_error(mut responses: Streaming<()>) -> Status {
    loop {
        match in_time(responses.message()).await {
            Ok(response) => assert!(response.is_some(), "the call succeeded"),
            Err(status) => return status,
        }
    }
}

fn watch_request() -> pb::WatchRequest {
    let create = pb::WatchCreateRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        start_revision: 1,
        ..Default::default()
    };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

fn open_websocket(member: &Member, path: &str, request: &str) -> TcpStream {
    let mut socket = TcpStream::connect(&member.client).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let headers = "Host: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13";
    write!(socket, "GET {path} HTTP/1.1\r\n{headers}\r\nSec-WebSocket-Key: a\r\n\r\n").unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.extend(read_bytes(&mut socket, 1));
    }
    socket.write_all(&[0x81, 0x80 | u8::try_from(request.len()).unwrap(), 0, 0, 0, 0]).unwrap();
    socket.write_all(request.as_bytes()).unwrap();
    socket
}

fn read_bytes(socket: &mut TcpStream, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    socket.read_exact(&mut bytes).unwrap();
    bytes
}

fn read_until_closed(mut socket: TcpStream) -> String {
    let mut bytes = Vec::new();
    if let Err(error) = socket.read_to_end(&mut bytes) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

pub async fn put_mebibytes(member: &Member, count: usize) {
    for number in 0..count {
        member.kv().put(put(&format!("/_v2/keys/{number}"), &"x".repeat(1 << 20))).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_streams_end_and_the_audit_log_records_it() {
    let directory = TempDir::new("terminate-idle");
    let audit = directory.path().join("audit");
    let mut member = started(&directory, &["--enable-v2", &format!("--audit-log={}", audit.display())]);
    for ends_connection in [false, true] {
        let check = async |responses: Result<Streaming<()>, Status>| {
            terminate(&member, ends_connection).await;
            assert_eq!(final_error(responses.unwrap()).await.message() == TERMINATED, !ends_connection);
        };
        check(open(member.channel(), "/etcdserverpb.Watch/Watch", watch_request()).await).await;
        for path in ["/etcdserverpb.Lease/LeaseKeepAlive", "/v3electionpb.Election/Observe"] {
            check(open(member.channel(), path, ()).await).await;
        }
        let check = async |socket, has_message: bool| {
            terminate(&member, ends_connection).await;
            assert_eq!(read_until_closed(socket).contains(TERMINATED), has_message);
        };
        check(member.http("POST", "/v3/watch", WATCH).unwrap(), !ends_connection).await;
        check(open_websocket(&member, "/v3/watch", WATCH), !ends_connection).await;
        check(member.http("GET", "/v2/keys/k?wait=true", "").unwrap(), false).await;
    }
    member.terminate();
    let audit = std::fs::read_to_string(audit).unwrap();
    assert!(audit.lines().any(|line| line.contains("/detcdpb.Load/Terminate") && line.contains("call_id")));
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_responses_end_and_free_their_memory() {
    let directory = TempDir::new("terminate-stalled");
    let member = started(&directory, &["--enable-v2"]);
    put_mebibytes(&member, 24).await;
    let endpoint = Channel::from_shared(format!("http://{}", member.client)).unwrap();
    let channel = endpoint.initial_stream_window_size(1000).connect_lazy();
    let check = async |responses: Result<Streaming<()>, Status>| {
        let call = terminate(&member, false).await;
        assert_eq!(final_error(responses.unwrap()).await.code(), Code::Cancelled, "{call:?}");
        call
    };
    let list = pb::RangeRequest { range_end: "\0".into(), ..get("\0") };
    let watch = check(open(channel.clone(), "/etcdserverpb.Watch/Watch", watch_request()).await).await;
    for (path, request) in [
        ("/etcdserverpb.KV/Range", get("/_v2/keys/0")),
        ("/etcdserverpb.KV/Range", list.clone()),
        ("/etcdserverpb.KV/RangeStream", list),
        ("/etcdserverpb.Maintenance/Snapshot", get("")),
    ] {
        let call = check(open(channel.clone(), path, request).await).await;
        assert!(call.usage.unwrap().unread_bytes > 0, "{call:?}");
        assert_eq!(call.source.unwrap().connection_id, watch.source.as_ref().unwrap().connection_id);
    }
    for ends_connection in [false, true] {
        let check = async |socket| {
            terminate(&member, ends_connection).await;
            assert!(!read_until_closed(socket).contains(r#""count""#));
        };
        check(member.http("POST", "/v3/kv/range", LIST).unwrap()).await;
        check(open_websocket(&member, "/v3/kv/range", LIST)).await;
        check(member.http("GET", "/v2/keys", "").unwrap()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fragments_of_a_long_websocket_response_form_one_message() {
    let directory = TempDir::new("fragments");
    let member = started(&directory, &[]);
    put_mebibytes(&member, 4).await;
    let (mut socket, mut message) = (open_websocket(&member, "/v3/kv/range", LIST), Vec::new());
    for expected_flags in [0x01, 0x80] {
        assert_eq!(read_bytes(&mut socket, 2), [expected_flags, 127]);
        let len = u64::from_be_bytes(read_bytes(&mut socket, 8).try_into().unwrap());
        message.extend(read_bytes(&mut socket, len.try_into().unwrap()));
    }
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&message).unwrap()["count"], "4");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ended_lock_or_campaign_leaves_no_key() {
    let directory = TempDir::new("terminate-locks");
    let member = started(&directory, &[]);
    for id in [1, 2] {
        LeaseClient::new(member.channel()).lease_grant(pb::LeaseGrantRequest { id, ttl: 600 }).await.unwrap();
    }
    // A CampaignRequest begins with the same fields.
    let request = |lease| LockRequest { name: "l".into(), lease };
    LockClient::new(member.channel()).lock(request(1)).await.unwrap();
    let wait_for_keys = async |count| {
        while member.kv().range(get("l/2")).await.unwrap().into_inner().count != count {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    for path in ["/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign"] {
        for ends_connection in [false, true] {
            let waiter = tokio::spawn(open(member.channel(), path, request(2)));
            in_time(wait_for_keys(1)).await;
            terminate(&member, ends_connection).await;
            assert_eq!(waiter.await.unwrap().unwrap_err().message() == TERMINATED, !ends_connection);
            in_time(wait_for_keys(0)).await;
        }
    }
}
