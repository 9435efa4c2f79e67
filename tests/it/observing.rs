//! The audit log of a member, its traces, the steps of slow requests, and profiles.
use crate::support::{Member, TempDir, alone, started};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{HeaderMap, Request, Response, body::Incoming, header, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use std::{convert::Infallible, io::Read as _, net::SocketAddr};
use tokio::{
    net::TcpListener,
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
};

/// An OpenTelemetry collector that accepts everything.
async fn collector() -> (SocketAddr, UnboundedReceiver<Bytes>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, exports) = unbounded_channel();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let sender = sender.clone();
            let service = service_fn(move |request| take(request, sender.clone()));
            let connection =
                http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service);
            tokio::spawn(connection);
        }
    });
    (address, exports)
}

async fn take(
    request: Request<Incoming>,
    exports: UnboundedSender<Bytes>,
) -> Result<Response<impl hyper::body::Body<Data = Bytes, Error = Infallible>>, Infallible> {
    assert_eq!(request.uri().path(), "/opentelemetry.proto.collector.trace.v1.TraceService/Export");
    exports.send(request.into_body().collect().await.unwrap().to_bytes()).unwrap();
    let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]);
    // An empty message.
    let body = Full::from(vec![0; 5]).with_trailers(async { Some(Ok(trailers)) });
    Ok(Response::builder().header(header::CONTENT_TYPE, "application/grpc").body(body).unwrap())
}

fn contains(data: &[u8], part: &[u8]) -> bool {
    data.windows(part.len()).any(|window| window == part)
}

/// The collector must answer while the member stops.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn calls_are_audited_traced_and_timed() {
    let folder = TempDir::new("observing");
    let (address, mut exports) = collector().await;
    let mut member = alone(&folder);
    let audit = folder.path().join("audit/calls.log");
    for flag in [
        &format!("--audit-log={}", audit.display()),
        "--enable-v2",
        "--enable-distributed-tracing",
        &format!("--distributed-tracing-address={address}"),
        "--distributed-tracing-service-name=shop",
        "--distributed-tracing-instance-id=here",
        "--distributed-tracing-sampling-rate=0",
        "--warning-unary-request-duration=1ns",
    ] {
        member.flag(flag);
    }
    member.start_healthy();
    let put = |request: Value| assert_eq!(member.http_post("/v3/kv/put", &request.to_string()).0, 200);
    put(json!({"key": "YQ==", "value": "c2VjcmV0"}));
    let mut reply = String::new();
    member.http("PUT", "/v2/keys/b?value=secret", "").unwrap().read_to_string(&mut reply).unwrap();

    // The caller samples this one.
    let (trace, span) = ("4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7");
    let mut request = tonic::Request::new(detcd_proto::etcdserverpb::RangeRequest {
        key: Bytes::from_static(b"a"),
        ..Default::default()
    });
    request.metadata_mut().insert("traceparent", format!("00-{trace}-{span}-01").parse().unwrap());
    let mut grant = tonic::Request::new(detcd_proto::etcdserverpb::LeaseGrantRequest { ttl: 60, id: 0 });
    *grant.metadata_mut() = request.metadata().clone();
    member.kv().range(request).await.unwrap();
    let mut leases = detcd_runtime_tokio::api::grpc::clients::LeaseClient::new(member.channel());
    let lease = leases.lease_grant(grant).await.unwrap().into_inner().id;

    member.terminate();
    let lines = std::fs::read_to_string(&audit).unwrap();
    assert!(!lines.contains("secret") && !lines.contains("c2VjcmV0"), "{lines}");
    let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let [put, v2, range, _grant] = &lines[..] else { panic!("{lines:?}") };
    assert_eq!([&v2["method"], &v2["key"], &v2["result"]], ["PUT /v2/keys", "/b", "201"]);
    assert_eq!(
        (&put["method"], &put["key"], &put["result"], &put["revision"], &put["client"]),
        (&json!("/etcdserverpb.KV/Put"), &json!("a"), &json!("OK"), &json!(2), &json!("127.0.0.1"))
    );
    assert!(range["client"].as_str().unwrap().starts_with("127.0.0.1:") && range["duration_ms"].is_f64());

    // The member has sent its last spans before it ended.
    let export = Vec::from_iter(std::iter::from_fn(|| exports.try_recv().ok()).flatten());
    let mut id = Vec::new();
    prost::encoding::encode_varint(lease.cast_unsigned(), &mut id);
    assert!(contains(&export, &id), "the span of a grant has the ID that the member chose");
    let parts = ["shop", "here", "etcdserverpb.KV/Range", "range_begin", "read", "encoded"];
    for part in parts {
        assert!(contains(&export, part.as_bytes()), "{part}");
    }
    let trace = u128::from_str_radix(trace, 16).unwrap().to_be_bytes();
    assert!(contains(&export, &trace) && !contains(&export, b"etcdserverpb.KV/Put"));

    let log = member.log_text();
    let steps = log.lines().filter(|line| line.contains("request stats")).map(|line| {
        let line: Value = serde_json::from_str(line).unwrap();
        let steps = line["steps"].as_array().unwrap().iter();
        steps.map(|step| step.as_str().unwrap().split('\'').nth(1).unwrap().to_string()).collect::<Vec<_>>()
    });
    let steps: Vec<_> = steps.collect();
    assert_eq!(steps[0], ["received", "queued", "replicated", "applied", "encoded"], "{log}");
    // The only voter confirms nothing.
    assert_eq!(steps[1], ["received", "read", "encoded"]);
}

/// A profile without its compression.
fn profile(member: &Member, path: &str) -> Vec<u8> {
    let mut reply = Vec::new();
    member.http("GET", path, "").unwrap().read_to_end(&mut reply).unwrap();
    assert!(reply.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&reply));
    let head = reply.windows(4).position(|end| end == b"\r\n\r\n").unwrap();
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(&reply[head + 4..]).read_to_end(&mut plain).unwrap();
    plain
}

#[test]
fn profiles_name_the_functions_of_the_member() {
    let folder = TempDir::new("profiles");
    let mut member = started(&folder, &[]);
    assert_eq!(member.http_get("/debug/pprof/").unwrap().0, 404);
    member.terminate();
    member.flag("--enable-pprof");
    member.start_healthy();
    assert!(member.http_get("/debug/pprof/").unwrap().1.contains("profile?seconds="));
    assert!(member.http_get("/debug/pprof/cmdline").unwrap().1.contains("\0--enable-pprof"));
    assert!(member.http_get("/debug/pprof/goroutine").unwrap().1.contains(" reactor-0 "));
    let code = |path| member.http_get(path).unwrap().0;
    assert_eq!((code("/debug/pprof/mutex"), code("/debug/pprof/x"), code("/debug/pprof")), (501, 404, 307));
    let endless = member.http_get("/debug/pprof/profile?seconds=1e19").unwrap();
    assert!(endless.0 == 500 && endless.1.contains("the time is too long"), "{endless:?}");

    // One byte of 512 KiB is sampled.
    for key in ["YQ==", "Yg==", "Yw==", "ZA==", "ZQ=="] {
        let large = json!({"key": key, "value": "YWFh".repeat(1 << 18)});
        assert_eq!(member.http_post("/v3/kv/put", &large.to_string()).0, 200);
    }
    let heap = profile(&member, "/debug/pprof/heap");
    assert!(contains(&heap, b"inuse_space") && contains(&heap, b"detcd_"));
    // Idle members have no samples: the first profile keeps this one busy while it finds names.
    std::thread::scope(|scope| {
        let busy = scope.spawn(|| profile(&member, "/debug/pprof/allocs"));
        while !contains(&profile(&member, "/debug/pprof/profile?seconds=0.1"), b"detcd_") {
            assert_eq!(code("/metrics"), 200);
        }
        busy.join().unwrap();
    });
}
