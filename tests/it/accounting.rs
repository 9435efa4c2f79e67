//! The accounting by client on each transport, access to the Load service, and its metrics.
use crate::support::{Member, TIMEOUT, TempDir, free_port, get, proxy, put, retry, started};
use detcd_proto::{
    detcdpb::{TerminateRequest, TopRequest, Usage, source::Kind},
    etcdserverpb as pb,
};
use detcd_runtime_tokio::api::grpc::clients::{AuthClient, LoadClient};
use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    time::{Duration, Instant},
};
use tonic::{Code, Request, codec::CompressionEncoding::Gzip};

const WHOLE_WINDOW: TopRequest = TopRequest { window_ms: 300_000 };

fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !token.is_empty() {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    request
}

async fn flow(member: &Member, token: &str, method: &str, prefix: &str) -> ((Kind, String), Usage) {
    let report = LoadClient::new(member.channel()).top(with_token(token, WHOLE_WINDOW)).await.unwrap();
    let flows = report.into_inner().flows;
    let mut all = flows.iter().map(|flow| (flow.source.as_ref().unwrap(), flow.usage.unwrap()));
    let found =
        all.find(|(source, _)| source.method == method && source.prefix.starts_with(prefix.as_bytes()));
    let (source, usage) = found.unwrap_or_else(|| panic!("no {method} of {prefix} in {flows:?}"));
    ((source.kind(), source.client.clone()), usage)
}

/// Waits until the metrics name this client as the heaviest.
pub fn wait_for_top_client(member: &Member, client: &str) {
    let series = format!(r#"etcd_server_load_top_client_cost{{client="{client}",rank="1"}}"#);
    let started_at = Instant::now();
    while !member.http_get("/metrics").unwrap().1.contains(&series) {
        assert!(started_at.elapsed() < TIMEOUT, "no {series}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conversions_are_charged_and_bytes_are_counted() {
    let directory = TempDir::new("accounting-costs");
    let member = started(&directory, &["--enable-v2"]);
    for key in ["/json/k", "/gzip/k", "/_v2/keys/k"] {
        member.kv().put(put(key, &"x".repeat(1 << 20))).await.unwrap();
    }
    assert_eq!(member.http_post("/v3/kv/range", r#"{"key":"L2pzb24vaw=="}"#).0, 200);
    member.kv().send_compressed(Gzip).accept_compressed(Gzip).range(get("/gzip/k")).await.unwrap();
    assert_eq!(member.http_get("/v2/keys/k").unwrap().0, 200);
    for (method, prefix, mebibytes) in [("Range", "/json", 1), ("Range", "/gzip", 0), ("V2Get", "/_v2", 1)] {
        let (client, usage) = flow(&member, "", method, prefix).await;
        assert_eq!(client, (Kind::Address, "127.0.0.1".into()));
        assert_eq!((usage.calls, usage.running, usage.bytes_out >> 20), (1, 0, mebibytes), "{prefix}");
        assert!(usage.bytes_in > 0 && usage.cost > usage.bytes_out / 1024 + 20, "{prefix}: {usage:?}");
    }
    wait_for_top_client(&member, "127.0.0.1");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_root_learns_the_names_of_users() {
    let directory = TempDir::new("accounting-users");
    let member = started(&directory, &["--enable-v2", "--bcrypt-cost=4"]);
    for command in ["user add root:p", "user add ann:p", "auth enable"] {
        retry(&member, &Vec::from_iter(command.split(' ')));
    }
    let log_in = async |name: &str| {
        let request = pb::AuthenticateRequest { name: name.into(), password: "p".into() };
        AuthClient::new(member.channel()).authenticate(request).await.unwrap().into_inner().token
    };
    let (root, ann) = (log_in("root").await, log_in("ann").await);
    let mut load = LoadClient::new(member.channel());
    for (token, code) in [("", Code::InvalidArgument), (&ann, Code::PermissionDenied)] {
        assert_eq!(load.top(with_token(token, WHOLE_WINDOW)).await.unwrap_err().code(), code);
        let request = with_token(token, TerminateRequest::default());
        assert_eq!(load.terminate(request).await.unwrap_err().code(), code);
    }
    member.kv().put(with_token(&ann, put("k", ""))).await.unwrap_err();
    for (line, login) in [("PUT /v2/keys/k", "Basic cm9vdDpw"), ("POST /v3/lease/leases", &ann)] {
        let mut socket = TcpStream::connect(&member.client).unwrap();
        write!(socket, "{line} HTTP/1.0\r\nAuthorization: {login}\r\n\r\n").unwrap();
        socket.read_to_end(&mut Vec::new()).unwrap();
    }
    for (method, user) in [("Put", "ann"), ("V2Write", "root"), ("LeaseLeases", "ann")] {
        assert_eq!(flow(&member, &root, method, "").await.0, (Kind::User, user.into()));
    }
    wait_for_top_client(&member, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_serves_the_load_service_and_a_proxy_refuses_it() {
    let directory = TempDir::new("accounting-servers");
    let (voters, peer) = ([started(&directory, &[])], free_port());
    let peer_urls = format!("--peer-urls=http://127.0.0.1:{peer}");
    let added = retry(&voters[0], &["member", "add", "l", &peer_urls, "--learner"]);
    for (mut server, code) in [
        (Member::joining(&directory, "l", peer, &added), None),
        (proxy(&directory, "grpc-proxy", &voters, &["--namespace=app/"]), Some(Code::FailedPrecondition)),
    ] {
        server.start_healthy();
        let mut load = LoadClient::new(server.channel());
        assert_eq!(load.top(WHOLE_WINDOW).await.err().map(|error| error.code()), code);
        assert_eq!(load.terminate(TerminateRequest::default()).await.err().map(|error| error.code()), code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_of_one_call_refuses_only_a_second_call_on_each_transport() {
    let directory = TempDir::new("accounting-limits");
    let file = directory.path().join("limits.yaml");
    std::fs::write(&file, "default: {calls-in-flight: 1}").unwrap();
    let member = started(&directory, &["--enable-v2", &format!("--client-limits-file={}", file.display())]);
    let range = || member.http_post("/v3/kv/range", r#"{"key":"aw=="}"#);
    let (mut writer, mut reader) = (member.kv(), member.kv());
    for round in 0..30 {
        writer.put(put("k", &"x".repeat(round * 3000))).await.unwrap();
        reader.range(get("k")).await.unwrap();
        let mut chunks = writer.range_stream(get("k")).await.unwrap().into_inner();
        while chunks.message().await.unwrap().is_some() {}
        assert_eq!((range().0, member.http_get("/v2/keys").unwrap().0), (200, 200));
    }
    crate::terminating::put_mebibytes(&member, 12).await;
    let _unread =
        writer.range_stream(pb::RangeRequest { range_end: "\0".into(), ..get("\0") }).await.unwrap();
    assert_eq!(reader.range(get("k")).await.unwrap_err().code(), Code::ResourceExhausted);
    assert_eq!(range().0, 429);
    let (status, body) = member.http_post("/v2/keys/k", "");
    assert!(status == 429 && body.contains(r#""errorCode":300"#), "{status} {body}");
    assert_eq!(member.metric(r#"etcd_server_load_over_limit_requests_total{mode="enforce"}"#), "3");
}
