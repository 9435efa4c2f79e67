mod bodies;

use super::*;
use crate::{
    process::{
        stop::{Stop, stop},
        threads::Reactors,
    },
    transport::tls::Security,
};
use bytes::Bytes;
use detcd_core::{ClusterId, Member, MemberId};
use detcd_driver::startup::BootstrapRole;
use detcd_driver::{CallFailed, Net as _, PeerCall, PeerEvent, PeerResponse, Versions};
use detcd_proto::{
    etcdserverpb as pb, leasepb,
    raftpb::{self, MessageType},
};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use http_body_util::BodyExt as _;
use std::{net::SocketAddr, time::Duration};
use tokio::{net::TcpListener, runtime::Handle, time::timeout};

pub const CLUSTER: ClusterId = ClusterId(0xc1);

#[derive(Clone)]
pub struct MockHandler(pub Vec<Member>);

impl PeerHandler for MockHandler {
    fn members(&self) -> Vec<Member> {
        self.0.clone()
    }

    async fn call(&self, call: PeerCall) -> Result<PeerResponse, CallFailed> {
        match call {
            PeerCall::Version => Ok(PeerResponse::Version(Versions {
                server: "3.7.1".into(),
                cluster: "3.7.0".into(),
                storage: "3.7.0".into(),
            })),
            PeerCall::KeepAlive(pb::LeaseKeepAliveRequest { id: 1 }) => {
                Ok(PeerResponse::KeepAlive(pb::LeaseKeepAliveResponse {
                    id: 1,
                    ttl: 9,
                    ..Default::default()
                }))
            }
            PeerCall::KeepAlive(pb::LeaseKeepAliveRequest { id: 2 }) => Err(CallFailed::TimedOut),
            PeerCall::KeepAlive(_) => Err(CallFailed::NotFound),
            PeerCall::TimeToLive(_) | PeerCall::Renew(_) => Err(CallFailed::Refused),
            PeerCall::Promote { id: MemberId(1), .. } => Ok(PeerResponse::Promoted(self.0.clone())),
            PeerCall::Promote { id: MemberId(2), .. } => Err(CallFailed::NotReady),
            PeerCall::Promote { id: MemberId(3), .. } => Err(CallFailed::NotLearner),
            PeerCall::Promote { id: MemberId(4), .. } => Err(CallFailed::TimedOut),
            PeerCall::Promote { id: MemberId(5), .. } => Err(CallFailed::Refused),
            PeerCall::Promote { .. } => Err(CallFailed::NotFound),
            PeerCall::HashKv { revision: 0 } => Ok(PeerResponse::HashKv(pb::HashKvResponse {
                header: Some(pb::ResponseHeader { member_id: 5, revision: 9, ..Default::default() }),
                hash: 7,
                compact_revision: -1,
                hash_revision: 9,
            })),
            PeerCall::HashKv { .. } => Err(CallFailed::FutureRevision),
            PeerCall::Members => Ok(PeerResponse::Members(Vec::new())),
            PeerCall::DowngradeEnabled => Ok(PeerResponse::DowngradeEnabled(false)),
            PeerCall::Draft { .. } => Err(CallFailed::NotFound),
        }
    }
}

/// A test member's peer transport, listening on loopback.
struct Node {
    net: Net,
    stop: Stop,
    address: SocketAddr,
}

fn member(id: u64, address: SocketAddr) -> Member {
    Member {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: vec![format!("http://{address}")],
        client_urls: vec![],
        is_learner: false,
    }
}

pub async fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

fn start(id: u64, cluster: ClusterId, listener: TcpListener) -> Node {
    let address = listener.local_addr().unwrap();
    let identity = Identity { member: MemberId(id), cluster, peer_urls: vec![format!("http://{address}")] };
    let net = Net::new(identity, Duration::from_secs(2), Threads::single(Handle::current()));
    let (stop, stopped) = stop();
    let (opener, gate) = startup_gate();
    opener.open(net.clone(), MockHandler(vec![member(id, address)]));
    tokio::spawn(serve(listener, Security::Plain, gate, Threads::single(Handle::current()), stopped));
    Node { net, stop, address }
}

async fn cluster(ids: &[u64]) -> Vec<Node> {
    let mut nodes = Vec::new();
    for id in ids {
        nodes.push(start(*id, CLUSTER, listen().await));
    }
    let members: Vec<Member> = nodes.iter().zip(ids).map(|(node, id)| member(*id, node.address)).collect();
    for node in &nodes {
        node.net.set_peers(&members, &[]);
    }
    nodes
}

fn message(kind: MessageType, from: u64, to: u64, term: u64) -> Box<raftpb::Message> {
    Box::new(raftpb::Message { r#type: kind.into(), from, to, term, ..Default::default() })
}

async fn next_arrival(net: &Net) -> PeerEvent {
    timeout(Duration::from_secs(10), net.recv()).await.expect("something arrives in time")
}

async fn next_message(net: &Net) -> Box<raftpb::Message> {
    loop {
        if let PeerEvent::Message(message) = next_arrival(net).await {
            return message;
        }
    }
}

#[tokio::test]
async fn peers_connect_and_exchange_messages() {
    let nodes = cluster(&[1, 2, 3]).await;
    for (from, to) in [(0, 1), (1, 0), (2, 0), (1, 2)] {
        let (sender, receiver) = (from as u64 + 1, to as u64 + 1);
        for term in 1..=20 {
            let kind = if term % 2 == 0 { MessageType::MsgApp } else { MessageType::MsgVote };
            nodes[from].net.send(message(kind, sender, receiver, term));
        }
        let mut terms = Vec::new();
        for _ in 1..=20 {
            let got = next_message(&nodes[to].net).await;
            assert_eq!((got.from, got.to), (sender, receiver));
            terms.push(got.term);
        }
        // Messages can be reordered, because they are spread over two streams and posts.
        terms.sort_unstable();
        assert_eq!(terms, (1..=20).collect::<Vec<u64>>());
    }
    nodes.iter().for_each(|node| node.net.shutdown());
}

#[tokio::test]
async fn links_are_reported_when_they_open_and_close() {
    let nodes = cluster(&[1, 2]).await;
    assert!(matches!(next_arrival(&nodes[0].net).await, PeerEvent::Linked(MemberId(2))));
    assert!(matches!(next_arrival(&nodes[1].net).await, PeerEvent::Linked(MemberId(1))));
    nodes[1].stop.close_connections();
    nodes[1].net.shutdown();
    assert!(matches!(next_arrival(&nodes[0].net).await, PeerEvent::Lost(MemberId(2))));
    // The member restarts on the same address.
    let new_listener = loop {
        match TcpListener::bind(nodes[1].address).await {
            Ok(listener) => break listener,
            Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    };
    let restarted = start(2, CLUSTER, new_listener);
    restarted.net.set_peers(&[member(1, nodes[0].address), member(2, restarted.address)], &[]);
    assert!(matches!(next_arrival(&nodes[0].net).await, PeerEvent::Linked(MemberId(2))));
    nodes[0].net.shutdown();
    restarted.net.shutdown();
}

#[tokio::test]
async fn a_removed_member_is_told_so_and_rejected() {
    let nodes = cluster(&[1, 2]).await;
    nodes[0].net.set_peers(&[], &[MemberId(2)]);
    loop {
        if let PeerEvent::Expelled(by) = next_arrival(&nodes[1].net).await {
            assert_eq!(by, MemberId(1));
            break;
        }
    }
    let removed = nodes[1].net.identity().clone();
    let response_to = async |method, path: &str, body: &[u8]| {
        let to = [(headers::RAFT_TO, headers::hex(1))];
        let (status, text) = send_request(&nodes[0], &removed, method, path, &to, body).await;
        (status.as_u16(), text)
    };
    assert_eq!(response_to(Method::GET, "/raft/stream/msgapp/2", b"").await, (410, String::new()));
    let vote = prost::Message::encode_to_vec(&message(MessageType::MsgVote, 2, 1, 1));
    let error = "{\"message\":\"cannot process message from removed member\"}".to_string();
    assert_eq!(response_to(Method::POST, "/raft", &vote).await, (403, error));
    assert!(!nodes[0].net.transport().is_peer(MemberId(2)));
    nodes.iter().for_each(|node| node.net.shutdown());
}

#[tokio::test]
async fn an_unknown_sender_becomes_a_peer() {
    let (one, two) = (start(1, CLUSTER, listen().await), start(2, CLUSTER, listen().await));
    // Member 2 has just joined, and does not know its leader from its log yet.
    one.net.set_peers(&[member(2, two.address)], &[]);
    one.net.send(message(MessageType::MsgApp, 1, 2, 7));
    assert_eq!(next_message(&two.net).await.term, 7);
    two.net.send(message(MessageType::MsgAppResp, 2, 1, 7));
    assert_eq!(next_message(&one.net).await.from, 2);
    let other = member(3, listen().await.local_addr().unwrap());
    two.net.set_peers(&[other], &[]);
    assert!(two.net.transport().is_peer(MemberId(1)), "an older member list does not remove it");
    two.net.set_peers(&[], &[MemberId(1)]);
    assert!(!two.net.transport().is_peer(MemberId(1)));
    one.net.shutdown();
    two.net.shutdown();
}

#[tokio::test]
async fn promotions_have_etcds_responses() {
    let node = start(1, CLUSTER, listen().await);
    let identity = Identity { member: MemberId(2), cluster: CLUSTER, peer_urls: vec![] };
    let members_json = format!("[{{\"id\":1,\"peerURLs\":[\"http://{}\"],\"name\":\"m1\"}}]\n", node.address);
    for (path, expected) in [
        ("/members/promote/1", (200, members_json.as_str())),
        (
            "/members/promote/2",
            (412, "etcdserver: can only promote a learner member which is in sync with leader\n"),
        ),
        ("/members/promote/3", (412, "membership: can only promote a learner member\n")),
        ("/members/promote/4", (408, "etcdserver: request timed out\n")),
        ("/members/promote/5", (500, "{\"message\":\"Internal Server Error\"}")),
        ("/members/promote/6", (404, "membership: ID not found\n")),
        ("/members/promote/x", (404, "member x not found in cluster\n")),
    ] {
        let (status, text) = send_request(&node, &identity, Method::POST, path, &[], b"").await;
        assert_eq!((status.as_u16(), text.as_str()), expected, "{path}");
    }
    let url = format!("http://{}", node.address);
    let dialer = Dialer::from(Duration::from_secs(2));
    let urls = ["http://127.0.0.1:1".into(), url.clone()];
    let remote = member_list(&urls[1], BootstrapRole::Joiner, &dialer).await.unwrap();
    assert_eq!((remote.cluster, remote.members.len()), (CLUSTER, 1));
    let [(_, found)] = &versions(&remote.members, BootstrapRole::Joiner, &dialer).await[..] else {
        panic!("one member")
    };
    assert_eq!(found.cluster, "3.7.0");
    assert_eq!(member_list(&urls[0], BootstrapRole::Joiner, &dialer).await, None);
    node.net.shutdown();
}

#[tokio::test]
async fn messages_are_posted_without_a_stream_and_dropped_without_a_peer() {
    let (one, two) = (start(1, CLUSTER, listen().await), start(2, CLUSTER, listen().await));
    // Member 2 learns of member 1 by its first message; until a stream is open, messages are posted.
    one.net.set_peers(&[member(2, two.address)], &[]);
    for term in 1..=10 {
        one.net.send(message(MessageType::MsgApp, 1, 2, term));
    }
    let mut terms = Vec::new();
    for _ in 1..=10 {
        terms.push(next_message(&two.net).await.term);
    }
    terms.sort_unstable();
    assert_eq!(terms, (1..=10).collect::<Vec<u64>>());

    let silent = member(3, listen().await.local_addr().unwrap());
    one.net.set_peers(&[silent], &[]);
    // No other task runs on this thread during the loop, so a send that waited for the peer would never return.
    for _ in 0..10_000 {
        one.net.send(message(MessageType::MsgApp, 1, 3, 1));
    }
    while !matches!(next_arrival(&one.net).await, PeerEvent::Lost(MemberId(3))) {}
    one.net.shutdown();
}

#[tokio::test]
async fn a_full_stream_drops_messages_and_reports_them() {
    let nodes = cluster(&[1, 2]).await;
    assert!(matches!(next_arrival(&nodes[0].net).await, PeerEvent::Linked(MemberId(2))));
    // The receiver does not read, so all queues fill up.
    let data = Bytes::from(vec![7; 64 * 1024]);
    let mut full = message(MessageType::MsgApp, 1, 2, 1);
    full.entries.push(raftpb::Entry { r#type: 0, term: 1, index: 1, data: Some(data) });
    let flood = async {
        loop {
            for _ in 0..2_000 {
                nodes[0].net.send(full.clone());
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let receive = async {
        loop {
            if let PeerEvent::Lost(MemberId(2)) = next_arrival(&nodes[0].net).await {
                return;
            }
        }
    };
    tokio::select! { () = flood => {}, () = receive => {} }
    assert!(
        matches!(next_arrival(&nodes[0].net).await, PeerEvent::Linked(MemberId(2))),
        "the stream is still open"
    );
    nodes.iter().for_each(|node| node.net.shutdown());
}

async fn send_request(
    node: &Node,
    identity: &Identity,
    method: Method,
    path: &str,
    extra: &[(HeaderName, HeaderValue)],
    body: &[u8],
) -> (StatusCode, String) {
    let url = format!("http://{}", node.address);
    let mut connection = client::Connection::open(&url, &Duration::from_secs(2).into()).await.unwrap();
    let body = Bytes::copy_from_slice(body);
    let response =
        connection.request(identity, method, path, extra, body, Duration::from_secs(5)).await.unwrap();
    assert_eq!(response.headers()["x-etcd-cluster-id"], "c1");
    let status = response.status();
    let text = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(text.to_vec()).unwrap())
}

#[tokio::test]
async fn invalid_requests_get_etcds_errors() {
    let node = start(1, CLUSTER, listen().await);
    node.net.set_peers(&[member(2, listen().await.local_addr().unwrap())], &[]);
    let identity = Identity { member: MemberId(2), cluster: CLUSTER, peer_urls: vec![] };
    let other_cluster = Identity { cluster: ClusterId(0xbad), ..identity.clone() };
    let to_one = [(headers::RAFT_TO, headers::hex(1))];
    let response_to = async |identity: &Identity, method, path: &str, extra: &[_], body: &[u8]| {
        let (status, text) = send_request(&node, identity, method, path, extra, body).await;
        (status.as_u16(), text)
    };
    let (get, post) = (Method::GET, Method::POST);
    for (path, identity, extra, expected) in [
        ("/raft/stream/msgapp/2", &other_cluster, &to_one[..], (412, "cluster ID mismatch\n")),
        ("/raft/stream/msgapp/2", &identity, &[], (412, "to field mismatch\n")),
        ("/raft/stream/message/3", &identity, &to_one[..], (404, "error sender not found\n")),
        ("/raft/stream/message/zz", &identity, &to_one[..], (404, "invalid from\n")),
        ("/raft/stream/other/2", &identity, &to_one[..], (404, "invalid path\n")),
        ("/nothing", &identity, &[], (404, "404 page not found\n")),
        ("/raft", &identity, &[], (405, "Method Not Allowed\n")),
        (
            "/version",
            &identity,
            &[],
            (200, r#"{"etcdserver":"3.7.1","etcdcluster":"3.7.0","storage":"3.7.0"}"#),
        ),
        ("/members/hashkv", &identity, &[], (400, "error unmarshalling request\n")),
        ("/members/hashkv", &other_cluster, &[], (412, "cluster ID mismatch\n")),
        ("/downgrade/enabled", &identity, &[], (200, "false")),
    ] {
        let response = response_to(identity, get.clone(), path, extra, b"").await;
        assert_eq!((response.0, response.1.as_str()), expected, "GET {path}");
    }
    let hash_json =
        r#"{"header":{"member_id":5,"revision":9},"hash":7,"compact_revision":-1,"hash_revision":9}"#;
    for (request_body, expected) in [
        (&br#"{"revision":0}"#[..], (200, hash_json)),
        (br#"{"revision":10}"#, (400, "mvcc: required revision is a future revision\n")),
    ] {
        let response = response_to(&identity, get.clone(), "/members/hashkv", &[], request_body).await;
        assert_eq!((response.0, response.1.as_str()), expected);
    }
    let misaddressed = prost::Message::encode_to_vec(&message(MessageType::MsgVote, 2, 9, 1));
    let one = prost::Message::encode_to_vec(&pb::LeaseKeepAliveRequest { id: 1 });
    let two = prost::Message::encode_to_vec(&pb::LeaseKeepAliveRequest { id: 2 });
    for (path, identity, body, expected) in [
        ("/raft", &other_cluster, &misaddressed[..], (412, "cluster ID mismatch\n")),
        ("/raft", &identity, &[0xff; 3][..], (400, "error unmarshalling raft message\n")),
        (
            "/raft",
            &identity,
            &misaddressed[..],
            (403, "{\"message\":\"cannot process message to mismatch member\"}"),
        ),
        ("/raft/stream/msgapp/2", &identity, &[], (405, "Method Not Allowed\n")),
        ("/leases", &identity, &one[..], (200, "\u{10}\u{1}\u{18}\u{9}")),
        ("/leases", &identity, &[], (404, "lease not found\n")),
        (
            "/leases",
            &identity,
            &two[..],
            (408, "waiting for node to catch up its applied index has timed out\n"),
        ),
        ("/leases/internal", &identity, &[], (500, "not a primary lessor\n")),
    ] {
        let response = response_to(identity, post.clone(), path, &[], body).await;
        assert_eq!((response.0, response.1.as_str()), expected, "POST {path}");
    }
    let (_, probing) = response_to(&identity, get.clone(), "/raft/probing", &[], b"").await;
    assert!(probing.starts_with("{\"OK\":true,\"Now\":\"2") && probing.ends_with("Z\"}\n"), "{probing}");
    let (_, list) = response_to(&identity, get, "/members", &[], b"").await;
    assert_eq!(list, format!("[{{\"id\":1,\"peerURLs\":[\"http://{}\"],\"name\":\"m1\"}}]\n", node.address));
    node.net.shutdown();
}

#[tokio::test]
async fn calls_to_a_peer_return_its_responses() {
    let (one, two) = (start(1, CLUSTER, listen().await), start(2, CLUSTER, listen().await));
    one.net.set_peers(&[member(2, two.address)], &[]);
    let send_request = |call| one.net.call(MemberId(2), call);
    let keep_alive = |id| PeerCall::KeepAlive(pb::LeaseKeepAliveRequest { id });
    let Ok(PeerResponse::Version(version)) = send_request(PeerCall::Version).await else {
        panic!("no version")
    };
    assert_eq!((version.server.as_str(), version.cluster.as_str()), ("3.7.1", "3.7.0"));
    let Ok(PeerResponse::KeepAlive(renewed)) = send_request(keep_alive(1)).await else {
        panic!("no renewal")
    };
    assert_eq!((renewed.id, renewed.ttl), (1, 9));
    assert_eq!(send_request(keep_alive(2)).await, Err(CallFailed::TimedOut));
    assert_eq!(send_request(keep_alive(3)).await, Err(CallFailed::NotFound));
    let internal = PeerCall::TimeToLive(leasepb::LeaseInternalRequest::default());
    assert_eq!(send_request(internal).await, Err(CallFailed::Refused));
    assert_eq!(one.net.call(MemberId(7), PeerCall::Version).await, Err(CallFailed::Unreachable));
    two.stop.close_connections();
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert_eq!(send_request(PeerCall::Version).await, Err(CallFailed::Unreachable));
    one.net.shutdown();
}

/// The member's dedicated threads have no tokio I/O driver, so `Net` must do its I/O on the reactors.
#[test]
fn links_work_from_threads_without_an_io_driver() {
    let reactors = Reactors::start(2).unwrap();
    let (ready, node) = std::sync::mpsc::channel();
    reactors.first().spawn(async move {
        ready.send((start(1, CLUSTER, listen().await), start(2, CLUSTER, listen().await))).unwrap();
    });
    let (one, two) = node.recv().unwrap();
    let (done, end) = std::sync::mpsc::channel();
    crate::process::threads::spawn_dedicated("driver", async move {
        one.net.set_peers(&[member(2, two.address)], &[]);
        one.net.send(message(MessageType::MsgVote, 1, 2, 5));
        assert_eq!(next_message(&two.net).await.term, 5);
        assert!(one.net.call(MemberId(2), PeerCall::Version).await.is_ok());
        one.net.shutdown();
        done.send(()).unwrap();
    })
    .unwrap();
    end.recv_timeout(Duration::from_secs(20)).expect("the other thread is done");
}

/// Posts a snapshot over a raw TCP connection, and returns the response bytes that were received.
async fn post_snapshot(
    node: &Node,
    headers: &[(HeaderName, HeaderValue)],
    chunks: &[Bytes],
    is_complete: bool,
) -> String {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let mut stream = tokio::net::TcpStream::connect(node.address).await.unwrap();
    let mut request_headers =
        "POST /raft/snapshot HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n".to_string();
    for (name, value) in headers {
        request_headers.push_str(&format!("{name}: {}\r\n", value.to_str().unwrap()));
    }
    stream.write_all(format!("{request_headers}\r\n").as_bytes()).await.unwrap();
    for piece in chunks {
        let chunk = [format!("{:x}\r\n", piece.len()).as_bytes(), piece, b"\r\n"].concat();
        // An early rejection can close the connection during the upload.
        if stream.write_all(&chunk).await.is_err() {
            break;
        }
    }
    if is_complete {
        stream.write_all(b"0\r\n\r\n").await.ok();
    } else {
        stream.shutdown().await.unwrap();
    }
    let mut response = Vec::new();
    let mut buffer = [0; 4096];
    while let Ok(Ok(read)) = timeout(Duration::from_secs(10), stream.read(&mut buffer)).await {
        response.extend_from_slice(&buffer[..read]);
        if read == 0 || response.windows(4).any(|end| end == b"\r\n\r\n") {
            break;
        }
    }
    String::from_utf8_lossy(&response).into_owned()
}

fn snapshot_header(kind: MessageType, to: u64) -> Bytes {
    let message = raftpb::Message {
        r#type: kind.into(),
        from: 1,
        to,
        term: 3,
        snapshot: Some(raftpb::Snapshot::default()),
        ..raftpb::Message::default()
    };
    let encoded = detcd_proto::Message::encode_to_vec(&message);
    [&(encoded.len() as u64).to_be_bytes()[..], &encoded].concat().into()
}

#[tokio::test]
async fn invalid_snapshots_are_rejected() {
    let nodes = cluster(&[1, 2]).await;
    let (node, headers) = (&nodes[1], nodes[0].net.identity().headers());
    let valid_headers: Vec<(HeaderName, HeaderValue)> =
        headers.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
    let valid_header = || snapshot_header(MessageType::MsgSnap, 2);
    let other_cluster_headers: Vec<(HeaderName, HeaderValue)> = valid_headers
        .iter()
        .map(|(name, value)| {
            let is_cluster = *name == headers::CLUSTER_ID;
            (name.clone(), if is_cluster { HeaderValue::from_static("beef") } else { value.clone() })
        })
        .collect();
    for (headers, chunks, code, text) in [
        (&other_cluster_headers, vec![valid_header()], "412", "cluster ID mismatch"),
        (&valid_headers, vec![], "400", "failed to decode raft message (EOF)"),
        (
            &valid_headers,
            vec![Bytes::from_static(&[0; 5])],
            "400",
            "failed to decode raft message (unexpected EOF)",
        ),
        (&valid_headers, vec![Bytes::from_static(&[255; 8])], "400", "error limit exceeded"),
        (&valid_headers, vec![valid_header().slice(..20)], "400", "unexpected EOF"),
        (&valid_headers, vec![snapshot_header(MessageType::MsgApp, 2)], "400", "wrong raft message type"),
        (&valid_headers, vec![snapshot_header(MessageType::MsgSnap, 9)], "403", ""),
    ] {
        let response = post_snapshot(node, headers, &chunks, true).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {code} ")), "{code} {text}: {response}");
        assert!(response.contains(text) || text.is_empty() || !response.contains("\r\n\r\n"), "{response}");
    }
    let driver = node.net.clone();
    let reading = tokio::spawn(async move {
        let mut read = Vec::new();
        for _ in 0..2 {
            let mut inbound = detcd_driver::Net::next_stream(&driver).await;
            let mut bytes = 0;
            let end = loop {
                match inbound.body.pull().await {
                    Ok(Some(piece)) => bytes += piece.len(),
                    Ok(None) => break true,
                    Err(_) => break false,
                }
            };
            read.push((bytes, end));
            inbound.ack.send(Ok(()));
        }
        read
    });
    let upload = [valid_header(), Bytes::from(vec![7; 10_000])];
    post_snapshot(node, &valid_headers, &upload, false).await;
    let response = post_snapshot(node, &valid_headers, &upload, true).await;
    assert!(response.starts_with("HTTP/1.1 204 "), "{response}");
    let read = timeout(Duration::from_secs(10), reading).await.unwrap().unwrap();
    assert!(!read[0].1, "an interrupted upload has no end");
    assert_eq!(read[1], (10_000, true));
    for node in nodes {
        node.stop.close_connections();
        node.net.shutdown();
    }
}

/// The peer accepts connections but never responds.
#[tokio::test]
async fn the_read_timeout_ends_a_call_to_a_silent_peer() {
    let silent = listen().await;
    let peer = member(2, silent.local_addr().unwrap());
    let send_request = async |read_timeout| {
        let identity = Identity { member: MemberId(1), cluster: CLUSTER, peer_urls: vec![] };
        let dialer = Dialer { read_timeout, ..Dialer::from(Duration::from_secs(2)) };
        let net = Net::new(identity, dialer, Threads::single(Handle::current()));
        net.set_peers(std::slice::from_ref(&peer), &[]);
        net.call(MemberId(2), PeerCall::Version).await
    };
    tokio::select! {
        response = send_request(Duration::from_millis(10)) => assert_eq!(response, Err(CallFailed::Unreachable)),
        _ = send_request(DEFAULT_IO_TIMEOUT) => panic!("the longer timeout ended first"),
    }
}

#[tokio::test]
async fn bootstrapping_members_do_not_wait_for_each_other() {
    let listener = listen().await;
    let urls = [format!("http://{}", listener.local_addr().unwrap())];
    let ((opener, gate), (_stop, stopping)) = (startup_gate::<MockHandler>(), stop());
    tokio::spawn(serve(listener, Security::Plain, gate, Threads::single(Handle::current()), stopping));
    // The dial timeout is long, so that only an immediate response can pass the assertion below.
    let dialer = Dialer::from(Duration::from_secs(60));
    let unknown =
        timeout(Duration::from_millis(900), member_list(&urls[0], BootstrapRole::Founder, &dialer)).await;
    assert!(unknown.expect("the answer comes at once").is_none());

    let joiner = member_list(&urls[0], BootstrapRole::Joiner, &dialer);
    let net = Net::new(
        Identity { member: MemberId(1), cluster: CLUSTER, peer_urls: Vec::new() },
        dialer.clone(),
        Threads::single(Handle::current()),
    );
    let open = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        opener.open(net, MockHandler(vec![member(1, "127.0.0.1:1".parse().unwrap())]));
    };
    let (joined, ()) = tokio::join!(joiner, open);
    assert_eq!(joined.unwrap().cluster, CLUSTER, "a joining member waits until the other has started");
    assert!(member_list(&urls[0], BootstrapRole::Founder, &dialer).await.is_some());
}
