//! `etcd gateway` and `etcd grpc-proxy` in front of members.
use crate::support::{Member, TempDir, alone, cluster, etcdctl, get, proxy, put, started_cluster, stdout_of};
use detcd_proto::{
    etcdserverpb::{self as pb, watch_request::RequestUnion},
    mvccpb::event::EventType,
    v3electionpb::{CampaignRequest, LeaderRequest},
    v3lockpb::{LockRequest, UnlockRequest},
};
use detcd_runtime_tokio::{
    api::grpc::clients::{ElectionClient, LeaseClient, LockClient, WatchClient},
    protocol::codec::Codec,
};
use std::{net::TcpListener, time::Duration};
use tokio::{
    sync::mpsc::{UnboundedSender, unbounded_channel},
    time::{sleep, timeout},
};
use tonic::{
    Streaming,
    codec::CompressionEncoding,
    codegen::{
        http::uri::PathAndQuery,
        tokio_stream::{self, wrappers::UnboundedReceiverStream},
    },
};

fn started_proxy(folder: &TempDir, members: &[Member], flags: &[&str]) -> Member {
    let mut proxy = proxy(folder, "grpc-proxy", members, flags);
    proxy.start_healthy();
    proxy
}

struct Watches {
    requests: UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl Watches {
    /// Opens a stream with a watcher.
    async fn open(server: &Member, first: pb::WatchCreateRequest) -> Watches {
        let (requests, receiver) = unbounded_channel();
        let union = RequestUnion::CreateRequest(first);
        requests.send(pb::WatchRequest { request_union: Some(union) }).unwrap();
        let mut client = WatchClient::new(server.channel());
        let opened = client.watch(UnboundedReceiverStream::new(receiver));
        let responses = timeout(Duration::from_secs(60), opened).await.unwrap().unwrap().into_inner();
        Watches { requests, responses }
    }

    fn send(&self, request: RequestUnion) {
        self.requests.send(pb::WatchRequest { request_union: Some(request) }).unwrap();
    }

    async fn next(&mut self) -> pb::WatchResponse {
        let next = timeout(Duration::from_secs(60), self.responses.message()).await;
        next.expect("a response in time").unwrap().expect("the stream is open")
    }

    /// Values and revisions of the next events.
    async fn events(&mut self, count: usize) -> Vec<(String, i64)> {
        let mut seen = Vec::new();
        while seen.len() < count {
            for event in self.next().await.events {
                let kv = event.kv.unwrap();
                seen.push((String::from_utf8(kv.value.to_vec()).unwrap(), kv.mod_revision));
            }
        }
        seen
    }
}

fn create(key: &str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: key.to_owned().into(), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_watchers_share_one_watch_of_the_member() {
    let folder = TempDir::new("proxy-watch");
    let members = started_cluster(&folder, 1, &[]);
    let proxy = started_proxy(&folder, &members, &[]);
    let mut kv = proxy.kv();
    kv.put(put("k", "1")).await.unwrap();
    let mut all = Vec::new();
    for number in 0..20 {
        let mut watches =
            Watches::open(&proxy, pb::WatchCreateRequest { prev_kv: number == 0, ..create("k") }).await;
        let created = watches.next().await;
        assert!(
            created.created && created.watch_id == 0 && created.header.unwrap().revision == 2,
            "{created:?}"
        );
        all.push(watches);
    }
    // One more, which needs an earlier event.
    let mut late = Watches::open(&proxy, pb::WatchCreateRequest { start_revision: 2, ..create("k") }).await;
    late.next().await;
    assert_eq!(late.events(1).await, [("1".to_owned(), 2)]);
    kv.put(put("k", "2")).await.unwrap();
    kv.put(put("other", "")).await.unwrap();
    kv.delete_range(pb::DeleteRangeRequest { key: "k".into(), ..Default::default() }).await.unwrap();
    for (number, watches) in all.iter_mut().enumerate() {
        let first = watches.next().await;
        assert_eq!(first.events[0].prev_kv.is_some(), number == 0);
        assert_eq!(watches.next().await.events[0].r#type, EventType::Delete as i32);
    }
    assert_eq!(late.events(2).await, [("2".to_owned(), 3), (String::new(), 5)]);
    while members[0].metric("etcd_debugging_mvcc_watcher_total") != "1" {
        sleep(Duration::from_millis(20)).await;
    }
    let (code, metrics) = proxy.http_get("/proxy/metrics").unwrap();
    assert_eq!(code, 200);
    assert!(metrics.contains("\netcd_grpc_proxy_watchers_coalescing_total 20\n"), "{metrics}");

    let [first, ..] = &mut all[..] else { unreachable!() };
    first.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    let progress = first.next().await;
    assert_eq!((progress.watch_id, progress.header.unwrap().revision, progress.events.len()), (-1, 5, 0));
    first.send(RequestUnion::CreateRequest(pb::WatchCreateRequest { watch_id: 7, ..create("other") }));
    assert_eq!(first.next().await.watch_id, 7);
    first.send(RequestUnion::CreateRequest(pb::WatchCreateRequest { watch_id: 7, ..create("other") }));
    let refused = first.next().await;
    assert!(refused.created && refused.canceled && refused.watch_id == -1, "{refused:?}");
    first.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 7 }));
    let canceled = first.next().await;
    assert!(canceled.canceled && canceled.watch_id == 7, "{canceled:?}");
    kv.compact(pb::CompactionRequest { revision: 4, physical: false }).await.unwrap();
    first.send(RequestUnion::CreateRequest(pb::WatchCreateRequest { start_revision: 2, ..create("k") }));
    assert!(first.next().await.created);
    let compacted = first.next().await;
    assert!(compacted.canceled && compacted.compact_revision == 4, "{compacted:?}");

    drop((all, late));
    while members[0].metric("etcd_debugging_mvcc_watcher_total") != "0" {
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_is_on_every_key_and_no_client_sees_it() {
    let folder = TempDir::new("proxy-namespace");
    let members = started_cluster(&folder, 1, &[]);
    let proxy = started_proxy(&folder, &members, &["--namespace=app/"]);
    let (mut kv, mut direct) = (proxy.kv(), members[0].kv());
    direct.put(put("secret", "")).await.unwrap();
    let mut watches =
        Watches::open(&proxy, pb::WatchCreateRequest { range_end: "\0".into(), ..create("") }).await;
    watches.next().await;
    let lease = LeaseClient::new(proxy.channel())
        .lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 7 })
        .await
        .unwrap();
    assert_eq!(lease.into_inner().id, 7);
    let success = vec![pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(pb::PutRequest { lease: 7, ..put("a", "1") })),
    }];
    let compare = vec![pb::Compare {
        key: "secret".into(),
        target_union: Some(pb::compare::TargetUnion::CreateRevision(0)),
        target: pb::compare::CompareTarget::Create as i32,
        ..Default::default()
    }];
    let txn = pb::TxnRequest { compare, success, ..Default::default() };
    assert!(kv.txn(txn).await.unwrap().into_inner().succeeded, "the other key does not exist here");
    let event = watches.next().await.events.remove(0).kv.unwrap();
    assert_eq!(event.key, "a");
    let all = pb::RangeRequest { range_end: "\0".into(), ..get("\0") };
    let found = kv.range(all.clone()).await.unwrap().into_inner();
    assert_eq!((found.kvs.len(), &found.kvs[0].key[..]), (1, &b"a"[..]));
    let mut parts = kv.range_stream(all).await.unwrap().into_inner();
    assert_eq!(parts.message().await.unwrap().unwrap().range_response.unwrap().kvs[0].key, "a");
    let keys = LeaseClient::new(proxy.channel())
        .lease_time_to_live(pb::LeaseTimeToLiveRequest { id: 7, keys: true })
        .await
        .unwrap();
    assert_eq!(keys.into_inner().keys, ["a"]);

    let lock = LockRequest { name: "l".into(), lease: 7 };
    let key = LockClient::new(proxy.channel()).lock(lock).await.unwrap().into_inner().key;
    assert_eq!(key, "l/7");
    let held = direct.range(get("app/l/7")).await.unwrap().into_inner();
    assert_eq!(held.count, 1);
    LockClient::new(proxy.channel()).unlock(UnlockRequest { key }).await.unwrap();
    let mut elections = ElectionClient::new(proxy.channel());
    let campaign = CampaignRequest { name: "e".into(), lease: 7, value: "v".into() };
    let leader = elections.campaign(campaign).await.unwrap().into_inner().leader.unwrap();
    assert_eq!((&leader.name[..], &leader.key[..]), (&b"e"[..], &b"e/7"[..]));
    let found = elections.leader(LeaderRequest { name: "e".into() }).await.unwrap().into_inner();
    assert_eq!(found.kv.unwrap().key, "e/7");
    let refused = kv.range(get("")).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: key is not provided");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_the_proxy_do_not_notice_that_a_member_dies() {
    let folder = TempDir::new("proxy-kill");
    let mut members = started_cluster(&folder, 3, &["--heartbeat-interval=40", "--election-timeout=400"]);
    let flags = ["--resolver-prefix=proxies", "--resolver-ttl=60", "--advertise-client-url=127.0.0.1:1"];
    let proxy = started_proxy(&folder, &members, &flags);
    let mut kv = proxy.kv();
    let mut watches = Watches::open(&proxy, create("k")).await;
    watches.next().await;
    let mut leases = LeaseClient::new(proxy.channel());
    leases.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 7 }).await.unwrap();
    for member in &mut members {
        member.kill();
        let mut written = Vec::new();
        while written.len() < 5 {
            // The leader may have died. The other members would wait longer for a new one.
            let mut request = tonic::Request::new(put("k", "v"));
            request.set_timeout(Duration::from_millis(500));
            if let Ok(response) = kv.put(request).await {
                written.push(response.into_inner().header.unwrap().revision);
            }
        }
        let mut seen = Vec::new();
        while seen.last() != written.last() {
            seen.extend(watches.events(1).await.into_iter().map(|(_, revision)| revision));
        }
        assert!(written.iter().all(|revision| seen.contains(revision)), "{written:?} {seen:?}");
        assert!(seen.is_sorted_by(|one, other| one < other), "{seen:?}");
        let renew = pb::LeaseKeepAliveRequest { id: 7 };
        let renewed = loop {
            let once = tonic::codegen::tokio_stream::once(renew);
            let mut answers = leases.lease_keep_alive(once).await.unwrap().into_inner();
            if let Ok(Some(answer)) = answers.message().await {
                break answer;
            }
        };
        assert_eq!((renewed.id, renewed.ttl), (7, 600));
        member.start_healthy();
    }
    let list = loop {
        let list = stdout_of(etcdctl(&proxy.client, &["member", "list"]));
        if proxy.log_text().contains("registered session with lease") {
            break list;
        }
    };
    assert!(list.ends_with(", , 127.0.0.1:1, false\n"), "{list}");
    let registered = stdout_of(etcdctl(&members[0].client, &["get", "proxies/127.0.0.1:1"]));
    assert!(registered.contains(r#"{"Op":0,"Addr":"127.0.0.1:1","Metadata":"{\"name\":"#), "{registered}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_can_neither_unpack_nor_add_up_to_more_than_the_limit() {
    let folder = TempDir::new("proxy-limits");
    let members = cluster(&folder, 1);
    // A member that never answers: the proxy refuses these requests by itself.
    let _silent = TcpListener::bind(&members[0].client).unwrap();
    let mut proxy = proxy(&folder, "grpc-proxy", &members, &[]);
    proxy.start();
    while proxy.http_get("/proxy/metrics").is_err() {
        sleep(Duration::from_millis(10)).await;
    }
    let large = pb::PutRequest { value: vec![0_u8; 5 << 20].into(), ..put("k", "") };
    let refused = proxy.kv().send_compressed(CompressionEncoding::Gzip).put(large).await.unwrap_err();
    assert!(refused.message().contains("decompressing"), "{refused}");

    let small = pb::PutRequest { value: vec![0_u8; 1 << 20].into(), ..put("k", "") };
    let endless = tonic::Request::new(tokio_stream::iter(std::iter::repeat(small)));
    let path = PathAndQuery::from_static("/etcdserverpb.Auth/AuthStatus");
    let mut client = tonic::client::Grpc::new(proxy.channel());
    client.ready().await.unwrap();
    let codec = Codec::<pb::PutRequest, pb::AuthStatusResponse>::default();
    let refused = timeout(Duration::from_secs(60), client.client_streaming(endless, path, codec)).await;
    refused.expect("an answer in time").unwrap_err();
}

#[test]
fn a_proxy_that_waits_for_the_cluster_ends_by_a_signal() {
    let folder = TempDir::new("proxy-signal");
    let members = cluster(&folder, 1);
    let _silent = TcpListener::bind(&members[0].client).unwrap();
    let mut proxy = proxy(&folder, "grpc-proxy", &members, &["--experimental-serializable-ordering"]);
    proxy.start();
    while !proxy.log_text().contains("waiting for linearized read") {
        std::thread::sleep(Duration::from_millis(10));
    }
    proxy.terminate();
}

#[test]
fn the_gateway_leaves_out_an_endpoint_until_it_is_back() {
    let folder = TempDir::new("gateway");
    let mut members = cluster(&folder, 1);
    let lost = alone(&folder);
    members[0].start_healthy();
    members.push(lost);
    let mut gateway = proxy(&folder, "gateway", &members, &["--retry-delay=50ms"]);
    gateway.start_healthy();
    for number in 0..4 {
        stdout_of(gateway.etcdctl(&["put", "k", &number.to_string()]));
    }
    assert_eq!(stdout_of(members[0].etcdctl(&["get", "k"])), "k\n3\n");
    let log = gateway.log_text();
    assert!(log.contains("ready to proxy client requests") && log.contains("deactivated endpoint"), "{log}");
    let listener = TcpListener::bind(&members[1].client).unwrap();
    listener.accept().unwrap();
    while !gateway.log_text().contains("\"activated\"") {
        std::thread::sleep(Duration::from_millis(10));
    }
}
