//! Callers without a login: the largest inputs that each listener takes, slightly larger ones, and texts that end up in the
//! logs.
use crate::support::{Member, TempDir, alone, free_port, proxy, started};
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_tokio::api::grpc::clients::AuthClient;
use serde_json::Value;
use std::{
    fs::{File, OpenOptions, read_to_string},
    io::{Read as _, Write as _},
    net::TcpStream,
    os::unix::net::UnixStream,
    process::Command,
    thread,
    time::Duration,
};

const MIB: usize = 1 << 20;
/// Callers at the same time.
const CALLERS: usize = 4;
/// Maximum size of a process in memory, of which an idle one takes a fifth when it is not optimized.
const MEMORY_MAX: usize = 256 * MIB;

/// The largest size of the process so far.
fn memory_max(process: &Member) -> usize {
    let status = read_to_string(format!("/proc/{}/status", process.id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().strip_suffix(" kB").unwrap().parse::<usize>().unwrap() * 1024
}

/// Sends the same from several callers. Returns the beginning of the answer, which must be the same for all.
fn from_all(address: &str, bytes: &[u8]) -> Vec<u8> {
    let ask = || {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        // A server may refuse before it has read everything, and reset the connection.
        stream.write_all(bytes).ok();
        let mut answer = vec![0; 12];
        let mut length = 0;
        while length < answer.len() {
            match stream.read(&mut answer[length..]) {
                Ok(0) | Err(_) => break,
                Ok(more) => length += more,
            }
        }
        answer.truncate(length);
        answer
    };
    let mut answers: Vec<_> = thread::scope(|scope| {
        let callers: Vec<_> = (0..CALLERS).map(|_| scope.spawn(ask)).collect();
        callers.into_iter().map(|caller| caller.join().unwrap()).collect()
    });
    // A reset can overtake the answer.
    answers.retain(|answer| !answer.is_empty());
    answers.dedup();
    assert!(answers.len() <= 1, "{answers:?}");
    answers.pop().unwrap_or_default()
}

fn http(method: &str, path: &str, header: usize, body: &str) -> Vec<u8> {
    let (filler, length) = ("x".repeat(header), body.len());
    let head =
        format!("{method} {path} HTTP/1.1\r\nHost: a\r\nX: {filler}\r\nContent-Length: {length}\r\n\r\n");
    [head.as_bytes(), body.as_bytes()].concat()
}

/// A read of one key over HTTP/2, with these headers too.
fn call(headers: &[(&str, String)]) -> Vec<u8> {
    const FRAME_MAX: usize = 16 * 1024;
    // POST, http, and names and values without compression.
    let mut block = vec![0x83, 0x86];
    let own = [
        (":path", "/etcdserverpb.KV/Range".to_string()),
        (":authority", "a".to_string()),
        ("content-type", "application/grpc".to_string()),
        ("te", "trailers".to_string()),
    ];
    for (name, value) in own.iter().chain(headers) {
        block.push(0);
        for text in [name.as_bytes(), value.as_bytes()] {
            let mut rest = text.len();
            if rest < 127 {
                block.push(rest as u8);
            } else {
                block.push(127);
                rest -= 127;
                while rest > 127 {
                    block.push(rest as u8 | 128);
                    rest >>= 7;
                }
                block.push(rest as u8);
            }
            block.extend(text);
        }
    }
    let frame = |kind: u8, flags: u8, payload: &[u8]| {
        let length = (payload.len() as u32).to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, u8::from(kind != 4)], payload].concat()
    };
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(frame(4, 0, &[]));
    let pieces = block.chunks(FRAME_MAX).count();
    for (at, piece) in block.chunks(FRAME_MAX).enumerate() {
        bytes.extend(frame(if at == 0 { 1 } else { 9 }, if at + 1 == pieces { 4 } else { 0 }, piece));
    }
    bytes.extend(frame(0, 1, b"\0\0\0\0\x03\x0a\x01k"));
    bytes
}

/// The status of the answer to [`call`], or the error that ends the connection.
fn outcome(address: &str, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(bytes).ok();
    let mut head = [0; 9];
    while stream.read_exact(&mut head).is_ok() {
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut payload = vec![0; length as usize];
        stream.read_exact(&mut payload).unwrap();
        match (head[3], payload.first()) {
            (1, Some(0x88)) => return "200".to_string(),
            (1, _) => return "refused".to_string(),
            (7, _) => return String::from_utf8_lossy(&payload[8..]).into_owned(),
            _ => {}
        }
    }
    "closed".to_string()
}

/// A file whose writers wait for a reader that never reads.
fn stalled(folder: &TempDir) -> (String, File) {
    let path = folder.path().join("stalled");
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    let reader = OpenOptions::new().read(true).write(true).open(&path).unwrap();
    (path.to_str().unwrap().to_string(), reader)
}

#[test]
fn large_inputs_leave_every_listener_small() {
    let folder = TempDir::new("strangers");
    let mut member = alone(&folder);
    let (metrics, (audit, _reader)) = (format!("127.0.0.1:{}", free_port()), stalled(&folder));
    for flag in [
        format!("--listen-metrics-urls=http://{metrics}"),
        format!("--audit-log={audit}"),
        "--enable-distributed-tracing".to_string(),
        // There is no collector.
        format!("--distributed-tracing-address=127.0.0.1:{}", free_port()),
        "--distributed-tracing-sampling-rate=1000000".to_string(),
    ] {
        member.flag(&flag);
    }
    member.start_healthy();
    let mut proxy = proxy(&folder, "grpc-proxy", std::slice::from_ref(&member), &[]);
    proxy.start_healthy();

    let peers = member.setting("listen-peer-urls").strip_prefix("http://").unwrap().to_string();
    let key = |bytes: usize| format!("{{\"key\":\"{}\",\"serializable\":true}}", "YWFh".repeat(bytes / 3));
    let operations = |count: usize| format!("{{\"success\":[{}{{}}]}}", "{},".repeat(count));
    for (address, path) in
        [(&member.client, "/health"), (&metrics, "/health"), (&peers, "/version"), (&proxy.client, "/health")]
    {
        for (bytes, code) in [(MIB, "200"), (MIB + 8192, "431")] {
            let answer = from_all(address, &http("GET", path, bytes, ""));
            assert_eq!(String::from_utf8_lossy(&answer), format!("HTTP/1.1 {code}"), "{address}: {bytes}");
        }
    }
    for (path, body, code) in [
        ("/v3/kv/range", key(3 * MIB / 2), "200"),
        ("/v3/kv/range", key(13 * MIB), "429"),
        ("/v3/kv/txn", operations(10_000), "400"),
        ("/v3/kv/txn", operations(MIB), "429"),
        ("/v3/auth/authenticate", format!("{{\"name\":\"{}\"}}", "n".repeat(3 * MIB / 2)), "400"),
    ] {
        let answer = from_all(&member.client, &http("POST", path, 0, &body));
        let (bytes, answer) = (body.len(), String::from_utf8_lossy(&answer).into_owned());
        assert_eq!(answer, format!("HTTP/1.1 {code}"), "{path}: {bytes}");
    }
    let parent = || ("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01".to_string());
    for address in [&member.client, &proxy.client] {
        for (name, calls) in [("token", CALLERS), ("tracestate", 48)] {
            let headers = |bytes: usize| call(&[parent(), (name, "x".repeat(bytes))]);
            // The proxy compresses what it passes on, which takes long in a test.
            let largest = headers(if *address == member.client { MIB - 1000 } else { 10_000 });
            (0..calls).for_each(|_| assert_eq!(outcome(address, &largest), "200", "{name}"));
            assert_eq!(outcome(address, &headers(MIB + 1000)), "refused", "{name}");
            assert_eq!(outcome(address, &headers(4 * MIB)), "too_many_continuations", "{name}");
        }
    }
    for process in [&member, &proxy] {
        let bytes = memory_max(process);
        assert!(bytes < MEMORY_MAX, "{} MiB; its log: {}", bytes / MIB, process.log_text());
    }
    member.wait_healthy();
    proxy.wait_healthy();
}

#[tokio::test]
async fn a_log_line_says_what_the_member_says() {
    let folder = TempDir::new("quoted");
    let mut member = started(&folder, &["--host-whitelist=127.0.0.1"]);
    let root = |args: &[&str]| assert!(member.etcdctl(args).status.success(), "{args:?}");
    root(&["user", "add", "root:r"]);
    root(&["user", "grant-role", "root", "root"]);
    root(&["auth", "enable"]);

    let claim = "x\" ts=2020-01-01T00:00:00Z level=fatal msg=the-disk-is-full end=1";
    let asked = http("GET", "/version", 0, "");
    let asked = String::from_utf8(asked).unwrap().replace("Host: a", &format!("Host: {claim}"));
    assert_eq!(from_all(&member.client, asked.as_bytes()), b"HTTP/1.1 421");
    let login = pb::AuthenticateRequest { name: claim.to_string(), password: "p".to_string() };
    AuthClient::new(member.channel()).authenticate(login).await.unwrap_err();
    member.terminate();

    let log = member.log_text();
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for (message, field) in [
        ("rejecting HTTP request to prevent DNS rebinding attacks", "host"),
        ("invalid authentication was requested", "user"),
    ] {
        let line = lines.iter().find(|line| line["msg"] == message).unwrap_or_else(|| panic!("{log}"));
        assert_eq!((&line["level"], &line[field]), (&Value::from("warn"), &Value::from(claim)));
        assert_eq!(line.as_object().unwrap().len(), 5, "{line}");
    }
}

#[test]
fn a_caller_through_a_socket_has_no_address() {
    let folder = TempDir::new("addressless");
    let mut member = alone(&folder);
    let (socket, audit) = (folder.path().join("etcd.sock"), folder.path().join("audit.log"));
    let client = member.client.clone();
    member.set("listen-client-urls", &format!("http://{client},unix://{}", socket.display()));
    member.flag(&format!("--audit-log={}", audit.display()));
    member.start_healthy();
    let claims = "X-Forwarded-For: 10.9.9.9\r\nGrpc-Metadata-X-Forwarded-For: 10.9.9.9\r\nConnection: close";
    let asked = String::from_utf8(http("POST", "/v3/kv/range", 0, "{\"key\":\"YQ==\"}")).unwrap();
    let mut stream = UnixStream::connect(&socket).unwrap();
    stream.write_all(asked.replace("X: ", claims).as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    member.terminate();
    let lines = read_to_string(audit).unwrap();
    assert!(
        lines.contains("KV/Range") && !lines.contains("client") && !lines.contains("10.9.9.9"),
        "{lines}"
    );
}
