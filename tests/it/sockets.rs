//! Members with Unix sockets.
use crate::support::{self, TempDir, alone, cluster, stdout_of};
use std::{
    io::{Read as _, Write as _},
    os::unix::net::UnixStream,
    path::Path,
};

fn get(socket: &Path, path: &str) -> String {
    let mut stream = UnixStream::connect(socket).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

fn etcdctl(socket: &Path, args: &[&str]) -> String {
    stdout_of(support::etcdctl(&format!("unix://{}", socket.display()), args))
}

#[test]
fn the_client_socket_exists_while_the_member_runs() {
    let folder = TempDir::new("client-socket");
    let (clients, metrics) = (folder.path().join("etcd.sock"), folder.path().join("metrics.sock"));
    let mut member = alone(&folder);
    let client = member.client.clone();
    member.flag(&format!("--listen-client-urls=http://{client},unix://{}", clients.display()));
    member.flag(&format!("--listen-metrics-urls=unix://{}", metrics.display()));
    // Kubernetes' tests advertise an address without a listener.
    member.flag("--advertise-client-urls=http://127.0.0.111:0");
    member.start_healthy();
    assert_eq!(etcdctl(&clients, &["put", "a", "b"]), "OK\n");
    assert!(get(&clients, "/version").contains("\"etcdserver\":\"3."));
    assert!(get(&metrics, "/health").contains("\"health\":\"true\""));

    // A second process on the same directory does not replace the socket.
    let mut other = alone(&folder);
    other.flag(&format!("--listen-client-urls=http://{},unix://{}", other.client, clients.display()));
    other.start();
    other.wait_for_line("waiting for another process to release the data directory");
    other.kill();
    assert_eq!(etcdctl(&clients, &["get", "a"]), "a\nb\n");

    // A killed member leaves its sockets behind, and the next start replaces them.
    member.kill();
    assert!(clients.exists() && metrics.exists());
    member.start_healthy();
    assert_eq!(etcdctl(&clients, &["get", "a"]), "a\nb\n");
    member.terminate();
    assert!(!clients.exists() && !metrics.exists());
}

#[test]
fn members_connect_through_unix_sockets() {
    let folder = TempDir::new("peer-sockets");
    let mut members = cluster(&folder, 3);
    let url = |number: usize| format!("unix://{}", folder.path().join(format!("p{number}")).display());
    let initial: Vec<String> = (0..3).map(|number| format!("m{number}={}", url(number))).collect();
    for (number, member) in members.iter_mut().enumerate() {
        member.flag(&format!("--listen-peer-urls={}", url(number)));
        member.flag(&format!("--initial-advertise-peer-urls={}", url(number)));
        member.flag(&format!("--initial-cluster={}", initial.join(",")));
        member.start();
    }
    for member in &mut members {
        member.wait_healthy();
    }
    assert!(members[0].etcdctl(&["put", "a", "b"]).status.success());
    assert_eq!(members[2].etcdctl(&["get", "a"]).stdout, b"a\nb\n");
    for member in &mut members {
        member.terminate();
    }
    assert!((0..3).all(|number| !folder.path().join(format!("p{number}")).exists()));
}
