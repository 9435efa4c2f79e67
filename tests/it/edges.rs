//! Rarely used requests.
use crate::support::{Member, TempDir, started, started_cluster};
use detcd_proto::etcdserverpb::{self as pb, downgrade_request::DowngradeAction};
use detcd_runtime_tokio::api::grpc::clients::{ClusterClient, MaintenanceClient};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::Code;

fn range(key: &'static str, range_end: &'static str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() }
}

#[tokio::test]
async fn a_range_stream_has_the_content_of_the_range() {
    let folder = TempDir::new("streamed-range");
    let member = started(&folder, &[]);
    let mut kv = member.kv();
    for number in 0..100 {
        let value = vec![b'v'; if number == 50 { 1 << 20 } else { 10 }];
        let key = format!("k{number:02}");
        kv.put(pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() }).await.unwrap();
    }
    for limit in [0, 60] {
        let request = pb::RangeRequest { limit, ..range("k", "l") };
        let whole = kv.range(request.clone()).await.unwrap().into_inner();
        let mut stream = kv.range_stream(request).await.unwrap().into_inner();
        let mut pieces = Vec::new();
        while let Some(piece) = stream.message().await.unwrap() {
            pieces.push(piece.range_response.unwrap());
        }
        let last = pieces.pop().unwrap();
        assert!(pieces.len() >= 2, "{} pieces", pieces.len());
        assert!(pieces.iter().all(|piece| piece.header.is_none() && piece.count == 0 && !piece.more));
        let kvs: Vec<_> = pieces.into_iter().flat_map(|piece| piece.kvs).chain(last.kvs).collect();
        assert_eq!(pb::RangeResponse { kvs, ..last }, whole);
    }
    for (request, code, text) in [
        (range("", ""), Code::InvalidArgument, "etcdserver: key is not provided"),
        (
            pb::RangeRequest { sort_order: 2, ..range("k", "l") },
            Code::Unimplemented,
            "RangeStream does not support custom sort orders",
        ),
        (
            pb::RangeRequest { max_mod_revision: 9, ..range("k", "l") },
            Code::Unimplemented,
            "RangeStream does not support revision filters",
        ),
        (
            pb::RangeRequest { revision: 1000, ..range("k", "l") },
            Code::OutOfRange,
            "etcdserver: mvcc: required revision is a future revision",
        ),
    ] {
        let status = kv.range_stream(request).await.unwrap_err();
        assert_eq!((status.code(), status.message()), (code, text));
    }
}

#[tokio::test]
async fn the_leadership_moves_to_a_valid_transferee() {
    let folder = TempDir::new("move-leader");
    let members = started_cluster(&folder, 3, &[]);
    let status = members[0].status().await.unwrap();
    let mut ids = Vec::new();
    for member in &members {
        ids.push(member.status().await.unwrap().header.unwrap().member_id);
    }
    let old = ids.iter().position(|id| *id == status.leader).unwrap();
    let target = (old + 1) % 3;
    let ask = |at: usize, target_id: u64| {
        let mut client = MaintenanceClient::new(members[at].channel());
        async move { client.move_leader(pb::MoveLeaderRequest { target_id }).await }
    };
    let refused = ask(target, ids[target]).await.unwrap_err();
    assert_eq!((refused.code(), refused.message()), (Code::FailedPrecondition, "etcdserver: not leader"));
    let refused = ask(old, 7).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::FailedPrecondition, "etcdserver: bad leader transferee")
    );
    assert_eq!(ask(old, ids[old]).await.unwrap().into_inner(), pb::MoveLeaderResponse::default());
    assert_eq!(ask(old, ids[target]).await.unwrap().into_inner(), pb::MoveLeaderResponse::default());
    assert_eq!(members[target].status().await.unwrap().leader, ids[target]);
    let mut client = MaintenanceClient::new(members[old].channel());
    let answer = client.defragment(pb::DefragmentRequest {}).await.unwrap().into_inner();
    assert_eq!(answer, pb::DefragmentResponse::default());
}

#[tokio::test]
async fn invalid_membership_changes_have_etcds_errors() {
    let folder = TempDir::new("member-checks");
    let member = started(&folder, &[]);
    let mut client = ClusterClient::new(member.channel());
    let list = client.member_list(pb::MemberListRequest { linearizable: true }).await.unwrap().into_inner();
    assert_eq!(list.header.unwrap().revision, 0);
    let me = list.members[0].clone();

    let add = |urls: &[&str]| pb::MemberAddRequest {
        peer_urls: urls.iter().map(ToString::to_string).collect(),
        is_learner: false,
    };
    for bad in [&[][..], &["127.0.0.1:1"], &["http://127.0.0.1:1/"], &["http://127.0.0.1:1", "http://a"]] {
        let refused = client.member_add(add(bad)).await.unwrap_err();
        assert_eq!(
            (refused.code(), refused.message()),
            (Code::InvalidArgument, "etcdserver: given member URLs are invalid"),
            "{bad:?}"
        );
    }
    let refused = client.member_add(add(&[&format!(" {}", me.peer_urls[0])])).await.unwrap_err();
    let exists = "etcdserver: Peer URLs already exists";
    assert_eq!((refused.code(), refused.message()), (Code::FailedPrecondition, exists));
    let refused = client.member_remove(pb::MemberRemoveRequest { id: me.id }).await.unwrap_err();
    let few = "etcdserver: re-configuration failed due to not enough started members";
    assert_eq!((refused.code(), refused.message()), (Code::Unknown, few));
    let (gone, found) = (pb::MemberRemoveRequest { id: 7 }, "etcdserver: member not found");
    let refused = client.member_remove(gone).await.unwrap_err();
    assert_eq!((refused.code(), refused.message()), (Code::NotFound, found));
    let refused = client.member_promote(pb::MemberPromoteRequest { id: me.id }).await.unwrap_err();
    let voter = "etcdserver: can only promote a learner member";
    assert_eq!((refused.code(), refused.message()), (Code::FailedPrecondition, voter));
}

async fn storage_is(member: &Member, version: &str) {
    while member.status().await.unwrap().storage_version != version {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn a_downgrade_can_be_enabled_and_cancelled() {
    let folder = TempDir::new("downgrade");
    let mut member = started(&folder, &[]);
    let mut client = MaintenanceClient::new(member.channel());
    let request = |action: DowngradeAction, version: &str| pb::DowngradeRequest {
        action: action.into(),
        version: version.to_string(),
    };
    storage_is(&member, "3.7.0").await;
    use DowngradeAction::{Cancel, Enable, Validate};
    for (action, version, code, text) in [
        (Validate, "x", Code::InvalidArgument, "etcdserver: wrong downgrade target version format"),
        (Enable, "", Code::InvalidArgument, "etcdserver: wrong downgrade target version format"),
        (Validate, "3.5", Code::InvalidArgument, "etcdserver: invalid downgrade target version"),
        (Enable, "3.7", Code::InvalidArgument, "etcdserver: invalid downgrade target version"),
    ] {
        let refused = client.downgrade(request(action, version)).await.unwrap_err();
        assert_eq!((refused.code(), refused.message()), (code, text), "{version}");
    }
    let unknown = pb::DowngradeRequest { action: 9, version: String::new() };
    let refused = client.downgrade(unknown).await.unwrap_err();
    assert_eq!((refused.code(), refused.message()), (Code::Unknown, "etcdserver: unknown method"));

    for (action, version) in [(Cancel, ""), (Validate, "3.6"), (Enable, "3.6.2")] {
        let answer = client.downgrade(request(action, version)).await.unwrap().into_inner();
        assert_eq!(answer.version, "3.7", "{action:?}");
        assert!(answer.header.unwrap().revision == 1);
    }
    let info = member.status().await.unwrap().downgrade_info.unwrap();
    assert_eq!((info.enabled, info.target_version.as_str()), (true, "3.6.0"));
    storage_is(&member, "3.6.0").await;
    let ready = "The server is ready to downgrade\",\"target-version\":\"3.6.0";
    assert!(member.log_text().contains(ready), "{}", member.log_text());
    let refused = client.downgrade(request(Validate, "3.5")).await.unwrap_err();
    let running = "etcdserver: cluster has a downgrade job in progress";
    assert_eq!((refused.code(), refused.message()), (Code::FailedPrecondition, running));
    // The downgrade is part of the replicated state.
    member.kill();
    member.start_healthy();
    assert_eq!(member.status().await.unwrap().downgrade_info, Some(info));
    client.downgrade(request(Cancel, "")).await.unwrap();
    assert_eq!(member.status().await.unwrap().downgrade_info, Some(pb::DowngradeInfo::default()));
    storage_is(&member, "3.7.0").await;
    for (version, is_now) in [("3.6", "0"), ("3.7", "1")] {
        let series = format!("etcd_cluster_version{{cluster_version=\"{version}\"}}");
        assert_eq!(member.metric(&series), is_now, "{series}");
    }
}

#[tokio::test]
async fn a_connection_with_too_many_pings_is_closed() {
    let folder = TempDir::new("pings");
    let member = started(&folder, &[]);
    let mut connection = tokio::net::TcpStream::connect(&member.client).await.unwrap();
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    for _ in 0..4 {
        bytes.extend(b"\0\0\x08\x06\0\0\0\0\0pingpong");
    }
    connection.write_all(&bytes).await.unwrap();
    let mut received = Vec::new();
    connection.read_to_end(&mut received).await.unwrap();
    // The last stream ID is 0; the code is ENHANCE_YOUR_CALM.
    assert!(received.ends_with(b"\0\0\x16\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0btoo_many_pings"), "{received:?}");
}

#[tokio::test]
async fn large_metadata_and_many_cancelled_calls_are_accepted() {
    let folder = TempDir::new("limits");
    let member = started(&folder, &[]);
    let mut request = tonic::Request::new(range("k", ""));
    request.metadata_mut().insert("baggage", "x".repeat(100_000).parse().unwrap());
    member.kv().range(request).await.unwrap();

    let mut connection = tokio::net::TcpStream::connect(&member.client).await.unwrap();
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    for stream in (1..200_u32).step_by(2) {
        // A POST of `/`, reset with CANCEL.
        bytes.extend(b"\0\0\x06\x01\x04");
        bytes.extend(stream.to_be_bytes());
        bytes.extend(b"\x83\x86\x84\x41\x01x\0\0\x04\x03\0");
        bytes.extend(stream.to_be_bytes());
        bytes.extend(8_u32.to_be_bytes());
    }
    bytes.extend(b"\0\0\x08\x06\0\0\0\0\0pingpong");
    connection.write_all(&bytes).await.unwrap();
    let mut received = Vec::new();
    while !received.windows(8).any(|bytes| bytes == b"pingpong") {
        assert_ne!(connection.read_buf(&mut received).await.unwrap(), 0, "ended with {received:?}");
    }
}

#[test]
fn an_unhealthy_member_reports_the_reason() {
    let folder = TempDir::new("unwell");
    let member = started(&folder, &[]);
    let raised = member.http_post("/v3/maintenance/alarm", r#"{"action":1,"memberID":"1","alarm":2}"#);
    assert_eq!(raised.0, 200, "{}", raised.1);
    let checks = "[-]data_corruption failed: alarm activated: CORRUPT\n[+]serializable_read ok\n\
                  [+]linearizable_read ok\n[+]non_learner ok\n\n";
    for (path, code, body) in [
        ("/health", 503, "{\"health\":\"false\",\"reason\":\"ALARM CORRUPT\"}\n"),
        ("/health?exclude=NOSPACE&exclude=CORRUPT", 200, "{\"health\":\"true\",\"reason\":\"\"}"),
        ("/readyz", 503, checks),
        ("/readyz?exclude=data_corruption&exclude=weather", 200, "ok\n"),
        ("/livez", 200, "ok\n"),
    ] {
        assert_eq!(member.http_get(path).unwrap(), (code, body.to_string()), "{path}");
    }
    let log = member.log_text();
    for line in [
        "/health fails: ALARM CORRUPT",
        "health check data_corruption fails: alarm activated: CORRUPT",
        "\"missing-health-checks\":\"\\\"weather\\\"\"",
    ] {
        assert!(log.contains(line), "{line}: {log}");
    }
}
