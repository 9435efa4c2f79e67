//! HTTP/1 on the client, metrics, peer and proxy ports.
use super::{Port, Servers};
use crate::support::{TempDir, in_time, started};
use detcd_runtime_tokio::transport::socket::Stream;
use flate2::read::GzDecoder;
use std::collections::BTreeMap;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

const MIB: usize = 1 << 20;
const RANGE: &str = r#"{"key":"YQ=="}"#;

struct Connection(BufReader<Stream>);

struct Response {
    status: String,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

impl Connection {
    /// `PAGE` in the request stands for a page of this port.
    async fn open(port: &Port, request: &str) -> Connection {
        let mut connection = Connection(BufReader::new(port.connect(&["http/1.1"]).await));
        let page = if port.name == "peer" { "version" } else { "health" };
        connection.send(&request.replace("PAGE", page)).await;
        connection
    }

    async fn send(&mut self, bytes: &str) {
        // The server can respond and close before it has read everything.
        self.0.write_all(bytes.as_bytes()).await.ok();
        self.0.flush().await.ok();
    }

    async fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        in_time(self.0.read_line(&mut line)).await.ok().filter(|count| *count > 0)?;
        Some(line.trim_end().to_string())
    }

    async fn bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        in_time(self.0.read_exact(&mut bytes)).await.unwrap();
        bytes
    }

    /// `None` if the connection has ended.
    async fn response(&mut self, has_body: bool) -> Option<Response> {
        let status = self.line().await?.split(' ').nth(1)?.to_string();
        let (mut headers, mut body) = (BTreeMap::new(), Vec::new());
        while let Some((name, value)) = self.line().await?.split_once(": ") {
            headers.insert(name.to_string(), value.to_string());
        }
        if let Some(length) = headers.get("Content-Length").filter(|_| has_body) {
            body = self.bytes(length.parse().unwrap()).await;
        } else if has_body && headers.contains_key("Transfer-Encoding") {
            while let length @ 1.. = usize::from_str_radix(&self.line().await?, 16).unwrap() {
                body.extend(self.bytes(length).await);
                self.line().await?;
            }
            self.line().await?;
        }
        Some(Response { status, headers, body })
    }
}

/// The status, the location of a redirect, and whether the connection serves no further request.
async fn outcome(port: &Port, request: &str) -> String {
    let mut connection = Connection::open(port, request).await;
    let Some(response) = connection.response(!request.starts_with("HEAD")).await else {
        return "closed".to_string();
    };
    let mut words = vec![response.status];
    words.extend(response.headers.get("Location").cloned());
    connection.send(&get("/none", "")).await;
    if connection.response(true).await.is_none_or(|next| next.status != "404") {
        words.push("closed".to_string());
    }
    words.join(" ")
}

async fn check(ports: &[Port], cases: &[(String, &str)]) {
    for port in ports {
        for (request, expected) in cases {
            assert_eq!(outcome(port, request).await, *expected, "{}: {request:.200}", port.name);
        }
    }
}

fn request(line: &str, headers: &str, body: &str) -> String {
    format!("{line}\r\nHost: a\r\n{headers}\r\n{body}")
}

fn get(target: &str, headers: &str) -> String {
    request(&format!("GET {target} HTTP/1.1"), headers, "")
}

fn post(target: &str, body: &str) -> String {
    request(&format!("POST {target} HTTP/1.1"), &format!("Content-Length: {}\r\n", body.len()), body)
}

fn numbered_headers(count: usize) -> String {
    (0..count).map(|number| format!("X{number}: a\r\n")).collect()
}

#[tokio::test]
async fn paths_are_cleaned_and_unescaped() {
    let servers = Servers::start(&["--enable-pprof"]);
    let everywhere = [
        (get("//health", ""), "307 /health"),
        (get("/a/./b/../../../c?d=//e", ""), "307 /c?d=//e"),
        (get("/a//", ""), "307 /a/"),
        (get("/a/..", ""), "307 /"),
        (get("http://b//a", ""), "307 /a"),
        (post("//v3/kv/range", RANGE), "307 /v3/kv/range"),
        (request("HEAD //a HTTP/1.1", "", ""), "307 /a"),
        (get("/PAGE/", ""), "404"),
        (get("/%2e/PAGE", ""), "404"),
        (get("http://b/PAGE", ""), "200"),
        (request("OPTIONS * HTTP/1.1", "", ""), "200"),
    ];
    check(&servers.all(), &everywhere).await;
    let of_clients = [
        (get("/%68ealth", ""), "200"),
        (get("/v3?a", ""), "307 /v3/?a"),
        (get("/debug//pprof", ""), "307 /debug/pprof/"),
        (post("/v3/kv/r%61nge", RANGE), "200"),
    ];
    check(&[servers.client.clone(), servers.secure.clone()], &of_clients).await;
    let of_peers = [
        (get("/%76ersion", ""), "200"),
        (get("/raft/stream", ""), "307 /raft/stream/"),
        (get("/members/promote", ""), "307 /members/promote/"),
        (get("/v3", ""), "404"),
    ];
    check(std::slice::from_ref(&servers.peer), &of_peers).await;
    for target in ["*", "health", "/%zz"] {
        assert!(outcome(&servers.metrics, &get(target, "")).await.starts_with("400"), "{target}");
    }
    let redirect = Connection::open(&servers.client, &get("//a?b&c", "")).await.response(true).await.unwrap();
    assert_eq!(redirect.body, b"<a href=\"/a?b&amp;c\">Temporary Redirect</a>.\n\n");
    assert_eq!(redirect.headers["Access-Control-Allow-Origin"], "*");
}

#[tokio::test]
async fn heads_are_accepted_within_gos_limits() {
    let servers = Servers::start(&[]);
    let cases = [
        (get("/PAGE", &numbered_headers(1000)), "200"),
        (get("/PAGE", &format!("X: {}\r\n", "a".repeat(MIB))), "200"),
        (get("/PAGE", "").replace('\r', ""), "200"),
        (get("/PAGE", "X: \u{e9}\t\r\nY:\r\n"), "200"),
        (get("/PAGE", "X : a\r\n"), "400 closed"),
        (get("/PAGE", "X: \u{1}\r\n"), "400 closed"),
        (get("/PAGE", "Content-Length: 0\r\nContent-Length: 0\r\n"), "200"),
        (get("/PAGE", "Content-Length: 0\r\nContent-Length: 1\r\n"), "400 closed"),
        (get("/PAGE", "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings:\r\n"), "200"),
        (get("/PAGE", "Connection: close\r\n"), "200 closed"),
        ("GET /PAGE HTTP/1.0\r\n\r\n".to_string(), "200 closed"),
        ("GET /PAGE HTTP/1.0\r\nConnection: keep-alive\r\n\r\n".to_string(), "200"),
        (request("HEAD /PAGE HTTP/1.1", "", ""), "405"),
    ];
    check(&servers.all(), &cases).await;
    let too_large = [(get("/PAGE", &format!("X: {}\r\n", "a".repeat(MIB + 8192))), "431 closed")];
    check(&[servers.secure.clone(), servers.metrics.clone()], &too_large).await;
}

#[tokio::test]
async fn bodies_are_read_in_every_framing() {
    let servers = Servers::start(&[]);
    check(&servers.all(), &[(post("/none", &"a".repeat(200_000)), "404")]).await;
    let chunked =
        |body: String| request("POST /v3/kv/range HTTP/1.1", "Transfer-Encoding: chunked\r\n", &body);
    let cases = [
        (chunked(format!("e;a=b\r\n{RANGE}\r\n0\r\n\r\n")), "200"),
        (chunked(format!("E \r\n{RANGE}\r\n0\r\nX: y\r\n\r\n")), "200"),
        (post("/v3/kv/range", RANGE) + "\r\n", "200"),
    ];
    check(&[servers.client.clone(), servers.secure.clone()], &cases).await;

    let head = request("POST /v3/kv/range HTTP/1.1", "Expect: 100-continue\r\nContent-Length: 14\r\n", "");
    let mut connection = Connection::open(&servers.client, &head).await;
    assert_eq!(connection.response(false).await.unwrap().status, "100");
    connection.send(RANGE).await;
    assert_eq!(connection.response(true).await.unwrap().status, "200");
}

#[tokio::test]
async fn pipelined_requests_of_a_half_closed_client_get_responses() {
    let servers = Servers::start(&[]);
    for port in servers.all() {
        let request = get(if port.name == "peer" { "/version" } else { "/metrics" }, "");
        let mut connection = Connection::open(&port, &request.repeat(3)).await;
        connection.0.shutdown().await.unwrap();
        for _ in 0..3 {
            let status = connection.response(true).await.map(|response| response.status);
            assert_eq!(status.as_deref(), Some("200"), "{}", port.name);
        }
        assert!(connection.response(true).await.is_none());
    }
}

#[tokio::test]
async fn a_watch_ends_when_its_client_leaves() {
    let folder = TempDir::new("leaving-watcher");
    let member = started(&folder, &[]);
    let port = Port { name: "client", address: member.client.clone(), is_secure: false };
    let create = format!(r#"{{"create_request":{RANGE}}}"#);
    let mut connection = Connection::open(&port, &post("/v3/watch", &create)).await;
    assert_eq!(connection.response(false).await.unwrap().status, "200");
    let watchers = || member.metric("etcd_debugging_mvcc_watcher_total");
    in_time(async {
        while watchers() != "1" {
            tokio::task::yield_now().await;
        }
        connection.0.shutdown().await.unwrap();
        while watchers() != "0" {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn metrics_are_compressed_on_request() {
    let servers = Servers::start(&[]);
    let pages =
        [(&servers.client, "/metrics"), (&servers.metrics, "/metrics"), (&servers.proxy(), "/proxy/metrics")];
    for (port, page) in pages {
        for (accepted, is_gzip) in [
            ("gzip", true),
            ("gzip, deflate, br", true),
            ("gzip;q=0.5", true),
            ("gzip;q=0", false),
            ("identity, gzip", false),
            ("*", false),
            ("zstd", false),
        ] {
            let request = get(page, &format!("Accept-Encoding: {accepted}\r\n"));
            let response = Connection::open(port, &request).await.response(true).await.unwrap();
            assert_eq!(response.headers.contains_key("Content-Encoding"), is_gzip, "{accepted}");
            let text = match is_gzip {
                true => std::io::read_to_string(GzDecoder::new(&response.body[..])).unwrap(),
                false => String::from_utf8(response.body).unwrap(),
            };
            assert!(text.contains("\nprocess_open_fds "), "{text}");
        }
    }
}

#[tokio::test]
async fn unlike_etcd_heads_are_parsed_by_hyper() {
    let servers = Servers::start(&[]);
    let cases = [
        ("GET /PAGE HTTP/1.1\r\n\r\n".to_string(), "200"),
        (get("/PAGE", "Host: b c\r\n"), "200"),
        (get("/PAGE", "Expect: other\r\n"), "200"),
        (format!("\r\n{}", get("/PAGE", "")), "200"),
        (get("/PAGE", "X: a\r\n folded\r\n"), "400 closed"),
        (get("/PAGE?<", ""), "400 closed"),
        (request("GET /PAGE HTTP/1.2", "", ""), "400 closed"),
        (get("/PAGE", &numbered_headers(1024)), "431 closed"),
        (get(&format!("/PAGE?{}", "a".repeat(70_000)), ""), "414 closed"),
        (get("//a%20b", ""), "307 /a%20b"),
    ];
    check(&servers.all(), &cases).await;
}

#[tokio::test]
async fn unlike_etcd_a_half_closed_client_learns_the_health() {
    let servers = Servers::start(&[]);
    let mut connection = Connection::open(&servers.client, "GET /health HTTP/1.0\r\n\r\n").await;
    connection.0.shutdown().await.unwrap();
    assert_eq!(connection.response(true).await.unwrap().status, "200");
}
