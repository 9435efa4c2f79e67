//! Idle connections, many more than a process has file descriptors.
use crate::support::{
    Member, TIMEOUT, TempDir, alone, cluster, free_port, get, in_time, load, proxy, put, stdout_of,
};
use detcd_proto::etcdserverpb as pb;
use detcd_runtime_tokio::{
    api::grpc::clients::{KvClient, MaintenanceClient},
    transport::socket::descriptor_limit,
};
use std::{
    io::{Read as _, Write as _},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncWriteExt as _, copy, sink},
    net::TcpStream,
    task::JoinSet,
    time::sleep,
};
use tonic::transport::Channel;

const REQUEST: &[u8] = b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n";

/// Connections that send at most one request and then idle. Each is opened again after the server has closed it.
#[derive(Default)]
struct Flood {
    tasks: JoinSet<()>,
    opened: Arc<AtomicUsize>,
}

impl Flood {
    /// Returns when as many connections were established as the kernel's backlog is sure to hold.
    async fn add(&mut self, address: &str, count: usize, request: &'static [u8]) {
        let somaxconn = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
        let wanted = self.opened.load(Relaxed) + count.min(somaxconn.trim().parse().unwrap());
        for _ in 0..count {
            let (address, opened) = (address.to_string(), self.opened.clone());
            self.tasks.spawn(async move {
                loop {
                    if let Ok(mut stream) = TcpStream::connect(&address).await {
                        opened.fetch_add(1, Relaxed);
                        // Errors mean that the server has closed the connection.
                        stream.write_all(request).await.ok();
                        copy(&mut stream, &mut sink()).await.ok();
                    }
                    sleep(Duration::from_secs(2)).await;
                }
            });
        }
        until(async || self.opened.load(Relaxed) >= wanted).await;
    }
}

async fn until(mut is_done: impl AsyncFnMut() -> bool) {
    in_time(async {
        while !is_done().await {
            sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

fn page(address: &str, path: &str) -> String {
    let mut stream = std::net::TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
    let mut page = String::new();
    // A connection that is evicted on a busy machine leaves the page empty.
    stream.read_to_string(&mut page).ok();
    page
}

async fn status(channel: &Channel) -> pb::StatusResponse {
    in_time(MaintenanceClient::new(channel.clone()).status(pb::StatusRequest {})).await.unwrap().into_inner()
}

/// Repeats a put, which can fail during an election.
async fn write(channel: &Channel, key: &str, value: &str) {
    until(async || KvClient::new(channel.clone()).put(put(key, value)).await.is_ok()).await;
}

fn assert_never_out_of_descriptors(process: &Member) {
    let log = process.log_text();
    assert!(!log.to_lowercase().contains("too many open files"), "{log}");
    assert!(log.lines().count() < 1000, "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_outlasts_ten_thousand_idle_connections() {
    detcd::process::raise_open_files_limit();
    if descriptor_limit() < 14_000 {
        return detcd_test_cluster::skip("the hard limit of file descriptors is below 14,000").unwrap();
    }
    let folder = TempDir::new("flood");
    let mut members = cluster(&folder, 3);
    let [second_clients, metrics] = [(); 2].map(|()| [(); 3].map(|()| format!("127.0.0.1:{}", free_port())));
    for (at, member) in members.iter_mut().enumerate() {
        member.descriptors = Some((1024, 1024));
        member.set("listen-client-urls", &format!("http://{},http://{}", member.client, second_clients[at]));
        member.flag(&format!("--listen-metrics-urls=http://{}", metrics[at]));
        member.flag("--snapshot-count=30");
    }
    load::start(&mut members);
    let channels: Vec<Channel> = members.iter().map(Member::channel).collect();
    let mut statuses = Vec::new();
    for channel in &channels {
        statuses.push(status(channel).await);
    }
    let leader = statuses
        .iter()
        .position(|status| status.header.as_ref().unwrap().member_id == status.leader)
        .unwrap();
    let (flooded, other) = ((leader + 1) % 3, (leader + 2) % 3);

    let mut flood = Flood::default();
    let peer = members[flooded].setting("listen-peer-urls").trim_start_matches("http://").to_string();
    flood.add(&members[flooded].client, 3500, REQUEST).await;
    flood.add(&second_clients[flooded], 3500, REQUEST).await;
    for request in [REQUEST, b"GET /unfinished", b""] {
        flood.add(&peer, 900, request).await;
        flood.add(&metrics[flooded], 100, request).await;
    }
    for port in ["client", "peer", "metrics"] {
        members[flooded].wait_for_line(&format!(r#"new connections wait","port":"{port}""#));
    }
    until(async || page(&metrics[flooded], "/readyz").contains(" 200 ")).await;
    until(async || page(&metrics[flooded], "/metrics").contains("process_max_fds 1024")).await;

    // The WAL's segments have 64 MB.
    let value = "x".repeat(1_000_000);
    for _ in 0..66 {
        write(&channels[flooded], "large", &value).await;
    }
    until(async || {
        members[flooded].files("member/wal").iter().any(|name| name.starts_with("0000000000000001-"))
    })
    .await;
    members[flooded].wait_for_line("saved snapshot to disk");

    // Every quorum includes the flooded member now.
    members[leader].kill();
    write(&channels[flooded], "after", "the election").await;
    assert!(status(&channels[flooded]).await.raft_term > statuses[flooded].raft_term);
    // The restarted member receives messages only on streams that it opens through the flooded port.
    members[leader].start_healthy();
    members[other].kill();
    write(&channels[flooded], "after", "the restart").await;
    let read = in_time(members[leader].kv().range(get("after"))).await.unwrap().into_inner();
    assert_eq!(read.kvs[0].value, "the restart");
    let id = format!("{:x}", statuses[flooded].header.as_ref().unwrap().member_id);
    let is_stream = |line: &&str| line.contains("established TCP streaming") && line.contains(&id);
    until(async || members[leader].log_text().lines().filter(is_stream).count() >= 4).await;

    assert_never_out_of_descriptors(&members[flooded]);
    drop(flood);
    until(async || members[flooded].etcdctl(&["put", "after", "the flood"]).status.success()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn proxies_outlast_idle_connections() {
    let folder = TempDir::new("proxy-flood");
    let mut members = vec![alone(&folder)];
    members[0].start_healthy();
    for kind in ["gateway", "grpc-proxy"] {
        let mut proxy = proxy(&folder, kind, &members, &[]);
        proxy.descriptors = Some((64, 64));
        proxy.start_healthy();
        let channel = proxy.channel();
        write(&channel, "a", "before").await;
        let mut flood = Flood::default();
        flood.add(&proxy.client, 120, REQUEST).await;
        proxy.wait_for_line("new connections wait");
        write(&channel, "a", "during").await;
        drop(flood);
        assert_eq!(stdout_of(proxy.etcdctl(&["--command-timeout=60s", "get", "a"])), "a\nduring\n");
        assert_never_out_of_descriptors(&proxy);
    }
}
