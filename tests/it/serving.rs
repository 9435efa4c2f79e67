//! Members in this process, called over gRPC and HTTP/1. The other modules start real processes.

use crate::support::{TempDir, get, in_time, put};
use detcd::{
    config::{FLAGS, Settings, Values},
    process::notify::Notifier,
    server::{
        listen::{BoundSocket, Listeners},
        run::{self, Member},
    },
};
use detcd_proto::{
    etcdserverpb::{self as pb, request_op::Request as Op, watch_request::RequestUnion},
    healthpb,
};
use detcd_runtime_tokio::{
    api::grpc::clients::{
        ClusterClient, HealthClient, KvClient, LeaseClient, MaintenanceClient, WatchClient,
    },
    process::threads::Reactors,
    protocol::codec::Codec,
};
use std::{net::TcpListener, path::Path, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::sleep,
};
use tonic::{
    Code, Request, Status, codec::CompressionEncoding, codegen::tokio_stream::iter, transport::Channel,
};

/// The settings and sockets of a member that can be restarted.
struct Site {
    settings: Settings,
    listeners: Listeners,
    reactors: Arc<Reactors>,
}

fn sites(count: usize, folder: &Path) -> Vec<Site> {
    let bind = || BoundSocket::from(TcpListener::bind("127.0.0.1:0").unwrap());
    let listeners: Vec<Listeners> = (0..count)
        .map(|_| Listeners {
            peer: vec![bind()],
            client: vec![bind()],
            metrics: vec![bind()],
            ..Listeners::default()
        })
        .collect();
    let url = |place: &BoundSocket| format!("http://{}", place.socket.local_addr().unwrap());
    let cluster: Vec<String> = listeners
        .iter()
        .enumerate()
        .map(|(number, listeners)| format!("m{number}={}", url(&listeners.peer[0])))
        .collect();
    let cluster = cluster.join(",");
    let reactors = Arc::new(Reactors::start(1).unwrap());
    let site = |(number, listeners): (usize, Listeners)| {
        let (peer, client) = (url(&listeners.peer[0]), url(&listeners.client[0]));
        let folder = folder.join(number.to_string());
        let args = [
            format!("--name=m{number}"),
            format!("--data-dir={}", folder.display()),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--initial-cluster={cluster}"),
        ];
        let settings = Settings::from_values(&Values::parse(FLAGS, &args).unwrap()).unwrap();
        Site { settings, listeners, reactors: reactors.clone() }
    };
    listeners.into_iter().enumerate().map(site).collect()
}

impl Site {
    async fn start(&self) -> Member {
        for _ in 0..500 {
            match run::start(
                &self.settings,
                &self.listeners,
                self.reactors.clone(),
                &Notifier::default(),
                Default::default(),
            )
            .await
            {
                Ok(member) => return member,
                // The tasks of the previous member release its files asynchronously.
                Err(why) if why.contains("file already locked") => sleep(Duration::from_millis(10)).await,
                Err(why) => panic!("{why}"),
            }
        }
        panic!("the previous member did not release its files");
    }

    fn channel(&self) -> Channel {
        let address = self.listeners.client[0].socket.local_addr().unwrap();
        Channel::from_shared(format!("http://{address}")).unwrap().connect_lazy()
    }

    fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel())
    }
}

/// Makes an HTTP/1 request; returns the head and the body.
async fn page(site: &Site, method: &str, path: &str) -> (String, String) {
    page_of(&site.listeners.client[0], method, path).await
}

async fn page_of(place: &BoundSocket, method: &str, path: &str) -> (String, String) {
    let mut stream = TcpStream::connect(place.socket.local_addr().unwrap()).await.unwrap();
    let request = format!("{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    (head.to_string(), body.to_string())
}

#[tokio::test]
async fn a_member_serves_the_keyspace_and_keeps_it_over_a_restart() {
    let folder = TempDir::new("serving");
    let site = &sites(1, folder.path())[0];
    let member = site.start().await;
    let mut kv = site.kv();
    let first = in_time(kv.put(put("foo", "bar"))).await.unwrap().into_inner();
    let header = first.header.unwrap();
    assert_eq!(header.revision, 2);
    assert_eq!(header.member_id, member.node.config().me.id.0);
    in_time(kv.put(put("foo", "baz"))).await.unwrap();
    let got = in_time(kv.range(get("foo"))).await.unwrap().into_inner();
    assert_eq!((got.count, got.kvs[0].version, &got.kvs[0].value[..]), (1, 2, &b"baz"[..]));

    let op = |request| pb::RequestOp { request: Some(request) };
    let txn = pb::TxnRequest {
        success: vec![op(Op::RequestPut(put("a", "1"))), op(Op::RequestRange(get("foo")))],
        ..Default::default()
    };
    let answer = in_time(kv.txn(txn)).await.unwrap().into_inner();
    assert!(answer.succeeded && answer.responses.len() == 2);
    let delete = pb::DeleteRangeRequest { key: "foo".into(), prev_kv: true, ..Default::default() };
    let gone = in_time(kv.delete_range(delete)).await.unwrap().into_inner();
    assert_eq!((gone.deleted, gone.prev_kvs.len(), gone.header.unwrap().revision), (1, 1, 5));
    in_time(kv.compact(pb::CompactionRequest { revision: 4, physical: true })).await.unwrap();
    let old = in_time(kv.range(pb::RangeRequest { revision: 3, ..get("foo") })).await.unwrap_err();
    assert_eq!(old.code(), Code::OutOfRange);
    assert_eq!(old.message(), "etcdserver: mvcc: required revision has been compacted");

    let mut maintenance = MaintenanceClient::new(site.channel());
    let status = in_time(maintenance.status(pb::StatusRequest {})).await.unwrap().into_inner();
    assert_eq!((status.version.as_str(), status.leader), ("3.7.1", header.member_id));
    let sum = in_time(maintenance.hash_kv(pb::HashKvRequest { revision: 0 })).await.unwrap().into_inner();
    assert_eq!((sum.hash_revision, sum.compact_revision), (5, 4));
    let alarms = in_time(maintenance.alarm(pb::AlarmRequest::default())).await.unwrap().into_inner();
    assert!(alarms.alarms.is_empty());
    let mut cluster = ClusterClient::new(site.channel());
    let list = in_time(cluster.member_list(pb::MemberListRequest { linearizable: true })).await.unwrap();
    let list = list.into_inner();
    assert_eq!((list.members.len(), list.members[0].name.as_str()), (1, "m0"));
    assert_eq!(list.header.unwrap().revision, 0);
    let mut health = HealthClient::new(site.channel());
    let well = in_time(health.check(healthpb::HealthCheckRequest::default())).await.unwrap().into_inner();
    assert_eq!(well.status, 1);
    let other = healthpb::HealthCheckRequest { service: "other".into() };
    assert_eq!(in_time(health.check(other)).await.unwrap_err().message(), "unknown service");

    in_time(member.stop()).await;
    // Acknowledged writes survive the restart.
    let member = site.start().await;
    let got = in_time(site.kv().range(get("a"))).await.unwrap().into_inner();
    assert_eq!((&got.kvs[0].value[..], got.header.unwrap().revision), (&b"1"[..], 5));
    in_time(member.stop()).await;
}

#[tokio::test]
async fn watches_and_keep_alives_use_streams() {
    let folder = TempDir::new("serving");
    let site = &sites(1, folder.path())[0];
    let member = site.start().await;
    let (mut kv, mut leases) = (site.kv(), LeaseClient::new(site.channel()));

    let watch =
        pb::WatchCreateRequest { key: "w".into(), start_revision: 1, prev_kv: true, ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch)) };
    let mut watch = WatchClient::new(site.channel());
    // The client closes its half after the first request; the stream stays open.
    let mut events = in_time(watch.watch(iter([request.clone()]))).await.unwrap().into_inner();
    let created = in_time(events.message()).await.unwrap().unwrap();
    assert!(created.created && created.header.is_some());

    // The server enforces the deadline, since a disconnected client cannot cancel its call.
    let mut hurried = Request::new(iter([request]));
    hurried.set_timeout(Duration::from_secs(2));
    // On a very busy machine the client's own deadline ends the call first.
    match in_time(watch.watch(hurried)).await {
        Ok(events) => {
            let mut events = events.into_inner();
            assert!(in_time(events.message()).await.unwrap().unwrap().created);
            let end = in_time(events.message()).await.unwrap_err();
            assert_eq!((end.code(), end.message()), (Code::DeadlineExceeded, "context deadline exceeded"));
        }
        Err(late) => assert!(matches!(late.code(), Code::DeadlineExceeded | Code::Cancelled), "{late}"),
    }

    let grant = pb::LeaseGrantRequest { ttl: 30, id: 77 };
    assert_eq!(in_time(leases.lease_grant(grant)).await.unwrap().into_inner().id, 77);
    in_time(kv.put(pb::PutRequest { lease: 77, ..put("w", "1") })).await.unwrap();
    let event = in_time(events.message()).await.unwrap().unwrap();
    assert_eq!(event.events[0].kv.as_ref().unwrap().lease, 77);

    let renewals = iter([77, 78].map(|id| pb::LeaseKeepAliveRequest { id }));
    let mut renewed = in_time(leases.lease_keep_alive(renewals)).await.unwrap().into_inner();
    let first = in_time(renewed.message()).await.unwrap().unwrap();
    assert_eq!((first.id, first.ttl), (77, 30));
    let second = in_time(renewed.message()).await.unwrap().unwrap();
    assert_eq!((second.id, second.ttl), (78, 0), "an unknown lease has a TTL of 0");
    assert!(in_time(renewed.message()).await.unwrap().is_none(), "the stream ends with its requests");

    let asked = pb::LeaseTimeToLiveRequest { id: 77, keys: true };
    let left = in_time(leases.lease_time_to_live(asked)).await.unwrap().into_inner();
    assert_eq!((left.granted_ttl, left.keys.len()), (30, 1));
    assert!((1..=30).contains(&left.ttl));
    let all = in_time(leases.lease_leases(pb::LeaseLeasesRequest {})).await.unwrap().into_inner();
    assert_eq!(all.leases.len(), 1);
    in_time(leases.lease_revoke(pb::LeaseRevokeRequest { id: 77 })).await.unwrap();
    let event = in_time(events.message()).await.unwrap().unwrap();
    let (kind, before) = (event.events[0].r#type, event.events[0].prev_kv.as_ref().unwrap());
    assert_eq!((kind, &before.value[..]), (1, &b"1"[..]), "the key was deleted with its lease");

    in_time(member.stop()).await;
    let end = in_time(events.message()).await.unwrap_err();
    assert_eq!((end.code(), end.message()), (Code::Unavailable, "etcdserver: server stopped"));
}

#[tokio::test]
async fn every_watcher_of_a_stream_receives_an_event() {
    let folder = TempDir::new("serving");
    let site = &sites(1, folder.path())[0];
    let member = site.start().await;

    // Their ids have different lengths, and their responses do not fit into one chunk.
    let watchers = 300;
    let value = "x".repeat(1000);
    let watch = pb::WatchCreateRequest { key: "w".into(), ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch)) };
    let mut watch = WatchClient::new(site.channel());
    let requests = iter(vec![request; watchers]);
    let mut replies = in_time(watch.watch(requests)).await.unwrap().into_inner();
    for _ in 0..watchers {
        assert!(in_time(replies.message()).await.unwrap().unwrap().created);
    }
    in_time(site.kv().put(put("w", &value))).await.unwrap();
    for id in 0..watchers {
        let reply = in_time(replies.message()).await.unwrap().unwrap();
        assert_eq!((reply.watch_id, reply.events.len()), (id as i64, 1));
        assert_eq!(reply.events[0].kv.as_ref().unwrap().value, value);
    }
    in_time(member.stop()).await;
}

#[tokio::test]
async fn invalid_calls_have_etcds_errors() {
    let folder = TempDir::new("serving");
    let site = &sites(1, folder.path())[0];
    let member = site.start().await;
    let mut kv = site.kv();
    let code_and_message = |status: Status| (status.code(), status.message().to_string());

    let empty = in_time(kv.put(put("", "x"))).await.unwrap_err();
    assert_eq!(
        code_and_message(empty),
        (Code::InvalidArgument, "etcdserver: key is not provided".to_string())
    );
    let large = in_time(kv.put(put("k", &"x".repeat(1_572_864)))).await.unwrap_err();
    assert_eq!(
        code_and_message(large),
        (Code::InvalidArgument, "etcdserver: request is too large".to_string())
    );
    let huge = put("k", &"x".repeat(3_000_000));
    let length = prost::Message::encoded_len(&huge);
    let text = format!("grpc: received message larger than max ({length} vs. 2097152)");
    assert_eq!(code_and_message(in_time(kv.put(huge)).await.unwrap_err()), (Code::ResourceExhausted, text));

    // The server compresses responses to clients that compress, and limits the size after decompression.
    let packing = CompressionEncoding::Gzip;
    let mut packed = KvClient::new(site.channel()).send_compressed(packing).accept_compressed(packing);
    in_time(packed.put(put("k", &"x".repeat(1_000_000)))).await.unwrap();
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    let answer = in_time(packed.range(range)).await.unwrap();
    assert_eq!(answer.metadata().get("grpc-encoding").unwrap(), "gzip");
    assert_eq!(answer.into_inner().kvs[0].value.len(), 1_000_000);
    let huge = in_time(packed.put(put("k", &"x".repeat(3_000_000)))).await.unwrap_err();
    assert_eq!(huge.code(), Code::ResourceExhausted, "{huge}");

    // An oversized watch request ends the stream with an error.
    let create = pb::WatchCreateRequest { key: "x".repeat(3_000_000).into(), ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut watch = WatchClient::new(site.channel());
    let unread = match in_time(watch.watch(iter([request]))).await {
        Ok(replies) => in_time(replies.into_inner().message()).await.unwrap_err(),
        Err(status) => status,
    };
    assert_eq!(unread.code(), Code::ResourceExhausted);
    assert!(unread.message().starts_with("grpc: received message larger than max ("), "{unread}");

    for (path, text) in [
        ("/etcdserverpb.KV/Nothing", "unknown method Nothing for service etcdserverpb.KV"),
        ("/some.Service/Method", "unknown service some.Service"),
    ] {
        let mut client = tonic::client::Grpc::new(site.channel());
        in_time(client.ready()).await.unwrap();
        let codec = Codec::<pb::PutRequest, pb::PutResponse>::default();
        let answer = in_time(client.unary(Request::new(put("a", "b")), path.parse().unwrap(), codec)).await;
        assert_eq!(code_and_message(answer.unwrap_err()), (Code::Unimplemented, text.to_string()));
    }
    in_time(member.stop()).await;
}

#[tokio::test]
async fn the_client_port_serves_http_1_pages() {
    let folder = TempDir::new("serving");
    let site = &sites(1, folder.path())[0];
    let member = site.start().await;
    in_time(member.ready()).await;
    for (method, path, status, body) in [
        ("GET", "/health", "200 OK", r#"{"health":"true","reason":""}"#),
        ("GET", "/health?serializable=true&exclude=NOSPACE", "200 OK", r#"{"health":"true","reason":""}"#),
        ("HEAD", "/health", "405 Method Not Allowed", ""),
        ("POST", "/version", "405 Method Not Allowed", "Method Not Allowed\n"),
        ("GET", "/livez", "200 OK", "ok\n"),
        ("GET", "/livez?verbose", "200 OK", "[+]serializable_read ok\nok\n"),
        ("GET", "/readyz", "200 OK", "ok\n"),
        ("GET", "/readyz/non_learner", "200 OK", "ok\n"),
        ("GET", "/readyz/non_learner?exclude=non_learner&verbose", "200 OK", "[+]non_learner ok\nok\n"),
        ("GET", "/readyz/nothing", "404 Not Found", "404 page not found\n"),
        ("POST", "/readyz", "405 Method Not Allowed", "Method Not Allowed\n"),
        ("POST", "/debug/vars", "405 Method Not Allowed", "Method Not Allowed\n"),
        ("GET", "/", "404 Not Found", "404 page not found\n"),
        ("OPTIONS", "/version", "200 OK", ""),
    ] {
        let (head, text) = in_time(page(site, method, path)).await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}\r\n")), "{method} {path}: {head}");
        assert_eq!(text, body, "{method} {path}");
        assert!(head.contains("Access-Control-Allow-Origin: *"), "{head}");
    }
    let metrics = &site.listeners.metrics[0];
    for (path, status) in [
        ("/metrics", "200 OK"),
        ("/health", "200 OK"),
        ("/readyz", "200 OK"),
        ("/version", "404 Not Found"),
        ("/v3/kv/range", "404 Not Found"),
    ] {
        let (head, _) = in_time(page_of(metrics, "GET", path)).await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}\r\n")), "{path}: {head}");
        assert!(!head.contains("Access-Control"), "{head}");
    }
    let (_, exposed) = in_time(page_of(metrics, "GET", "/metrics")).await;
    let checked = "etcd_server_healthchecks_total{name=\"non_learner\",status=\"success\",type=\"readyz\"} 4";
    assert!(exposed.contains(checked), "{exposed}");
    let (head, _) = in_time(page(site, "PUT", "/health")).await;
    assert!(head.contains("Allow: GET"), "{head}");
    in_time(async {
        let settled = r#"{"etcdserver":"3.7.1","etcdcluster":"3.7.0","storage":"3.7.0"}"#;
        while page(site, "GET", "/version").await.1 != settled {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    in_time(member.stop()).await;
}

#[tokio::test]
async fn a_cluster_keeps_serving_while_members_restart() {
    let folder = TempDir::new("serving");
    let sites = sites(3, folder.path());
    let mut members = Vec::new();
    for site in &sites {
        members.push(Some(site.start().await));
    }
    in_time(sites[0].kv().put(put("k", "1"))).await.unwrap();
    for site in &sites {
        let got = in_time(site.kv().range(get("k"))).await.unwrap().into_inner();
        assert_eq!(&got.kvs[0].value[..], b"1", "a linearizable read at any member");
    }
    let leader_id = members[0].as_ref().unwrap().node.latest().raft_status.leader.unwrap();
    let is_leader = |member: &Option<Member>| member.as_ref().unwrap().node.config().me.id == leader_id;
    let leader = members.iter().position(is_leader).unwrap();
    in_time(members[leader].take().unwrap().stop()).await;
    let other = &sites[(leader + 1) % 3];
    let wrote = in_time(other.kv().put(put("k", "2"))).await.unwrap().into_inner();
    assert_eq!(wrote.header.unwrap().revision, 3);

    members[leader] = Some(sites[leader].start().await);
    let got = in_time(sites[leader].kv().range(get("k"))).await.unwrap().into_inner();
    assert_eq!(&got.kvs[0].value[..], b"2", "the restarted member has caught up");

    // Any member renews a lease.
    let mut leases: Vec<_> = sites.iter().map(|site| LeaseClient::new(site.channel())).collect();
    in_time(leases[0].lease_grant(pb::LeaseGrantRequest { ttl: 60, id: 5 })).await.unwrap();
    for leases in &mut leases {
        let request = iter([pb::LeaseKeepAliveRequest { id: 5 }]);
        let mut renewed = in_time(leases.lease_keep_alive(request)).await.unwrap().into_inner();
        assert_eq!(in_time(renewed.message()).await.unwrap().unwrap().ttl, 60);
        let asked = pb::LeaseTimeToLiveRequest { id: 5, keys: false };
        let left = in_time(leases.lease_time_to_live(asked)).await.unwrap().into_inner();
        assert_eq!(left.granted_ttl, 60);
    }

    // Without a quorum, calls that require a leader fail at once.
    for at in [(leader + 1) % 3, (leader + 2) % 3] {
        in_time(members[at].take().unwrap().stop()).await;
    }
    let left = members[leader].as_ref().unwrap();
    in_time(async {
        while left.node.latest().raft_status.leader.is_some() {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    let mut request = Request::new(get("k"));
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let refused = in_time(sites[leader].kv().range(request)).await.unwrap_err();
    assert_eq!((refused.code(), refused.message()), (Code::Unavailable, "etcdserver: no leader"));
    // Alerts use this counter.
    let counted = "grpc_server_handled_total{grpc_code=\"Unavailable\",grpc_method=\"Range\",\
                   grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 1\n";
    let (_, metrics) = in_time(page(&sites[leader], "GET", "/metrics")).await;
    assert!(metrics.contains(counted), "{metrics}");
    let stale = pb::RangeRequest { serializable: true, ..get("k") };
    let got = in_time(sites[leader].kv().range(stale)).await.unwrap().into_inner();
    assert_eq!(&got.kvs[0].value[..], b"2");
    let (_, body) = in_time(page(&sites[leader], "GET", "/health")).await;
    assert_eq!(body, "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n");
    in_time(members[leader].take().unwrap().stop()).await;
}
