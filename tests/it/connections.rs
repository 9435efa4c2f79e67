//! The socket defaults of the programs, seen from outside.
use crate::support::{self, TempDir, alone, cluster, free_port, limited, load, proxy, stdout_of};
use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    process::Stdio,
    time::{Duration, Instant},
};

fn has_ipv6() -> bool {
    TcpListener::bind("[::1]:0")
        .inspect_err(|_| detcd_test_cluster::skip("this machine has no address ::1").unwrap())
        .is_ok()
}

fn port_of(address: &str) -> u16 {
    address.rsplit(':').next().unwrap().parse().unwrap()
}

/// For each TCP connection of a process, the seconds until its keepalive probe; `None` while another timer or none runs.
fn keepalive_timers(process: u32) -> Vec<Option<u64>> {
    let links = fs::read_dir(format!("/proc/{process}/fd"))
        .unwrap()
        .flatten()
        .flat_map(|entry| fs::read_link(entry.path()));
    let sockets: Vec<String> = links.map(|link| link.display().to_string()).collect();
    let table = ["tcp", "tcp6"]
        .map(|name| fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default())
        .concat();
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let established = rows.filter(|row| row[3] == "01" && sockets.contains(&format!("socket:[{}]", row[9])));
    established.map(|row| Some(u64::from_str_radix(row[5].strip_prefix("02:")?, 16).unwrap() / 100)).collect()
}

fn wait_for_keepalive(process: u32, connections_min: usize, idle: u64) {
    let begun = Instant::now();
    loop {
        let timers = keepalive_timers(process);
        if timers.len() >= connections_min
            && timers.iter().all(|timer| timer.is_some_and(|left| left <= idle))
        {
            return;
        }
        assert!(begun.elapsed() < support::TIMEOUT, "{timers:?}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn every_connection_has_tcp_keepalive() {
    let folder = TempDir::new("keepalive");
    let (mut members, metrics) = (cluster(&folder, 2), format!("127.0.0.1:{}", free_port()));
    members[0].flag(&format!("--listen-metrics-urls=http://{metrics}"));
    load::start(&mut members);
    let _open = [&metrics, &members[0].client].map(|address| TcpStream::connect(address).unwrap());
    // Two streams in each direction, and the two connections of this test.
    wait_for_keepalive(members[0].id(), 6, 30);
    for (kind, idle) in [("gateway", 15), ("grpc-proxy", 30)] {
        let mut proxy = proxy(&folder, kind, &members[..1], &[]);
        proxy.start_healthy();
        let mut command = support::etcdctl_command();
        command.args(["--endpoints", &proxy.client, "lock", kind]).stdout(Stdio::piped());
        let mut holder = command.spawn().unwrap();
        BufReader::new(holder.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
        wait_for_keepalive(proxy.id(), 2, idle);
        wait_for_keepalive(holder.id(), 1, 30);
        holder.kill().unwrap();
        holder.wait().unwrap();
    }
}

/// The listen URLs are those of the Helm chart.
#[test]
fn members_that_listen_on_the_ipv4_wildcard_form_a_cluster_over_ipv6() {
    if !has_ipv6() {
        return;
    }
    let folder = TempDir::new("ipv6");
    let mut members = cluster(&folder, 3);
    // IPv6, IPv6 with a zone, and a name.
    let hosts = ["[::1]", "[::1%25lo]", "localhost"];
    let ports: Vec<u16> = members.iter().map(|member| port_of(member.setting("listen-peer-urls"))).collect();
    let url = |at: usize| format!("http://{}:{}", hosts[at], ports[at]);
    let initial: Vec<String> = (0..3).map(|at| format!("m{at}={}", url(at))).collect();
    let metrics = [(); 3].map(|()| free_port());
    for (at, member) in members.iter_mut().enumerate() {
        member.set("listen-peer-urls", &format!("http://0.0.0.0:{}", ports[at]));
        member.set("listen-client-urls", &format!("http://0.0.0.0:{}", port_of(&member.client)));
        member.flag(&format!("--listen-metrics-urls=http://0.0.0.0:{}", metrics[at]));
        member.set("initial-advertise-peer-urls", &url(at));
        member.set("initial-cluster", &initial.join(","));
    }
    load::start(&mut members);
    for (at, host) in ["[::1]", "http://[::1%25lo]", "[::1%lo]"].into_iter().enumerate() {
        let endpoint = format!("{host}:{}", port_of(&members[at].client));
        assert_eq!(stdout_of(support::etcdctl(&endpoint, &["put", "a", "b"])), "OK\n");
        TcpStream::connect(("::1", metrics[at])).unwrap();
    }
    for kind in ["gateway", "grpc-proxy"] {
        let mut proxy = proxy(&folder, kind, &[], &[]);
        let port = port_of(&proxy.client);
        proxy.set("listen-addr", &format!("0.0.0.0:{port}"));
        proxy.set("endpoints", &format!("http://[::1%25lo]:{}", port_of(&members[0].client)));
        proxy.start_healthy();
        assert_eq!(stdout_of(support::etcdctl(&format!("[::1]:{port}"), &["get", "a"])), "a\nb\n");
    }
}

#[test]
fn the_soft_limit_is_raised_but_not_for_children() {
    let soft_limit = |process: u32| {
        let limits = fs::read_to_string(format!("/proc/{process}/limits")).unwrap();
        let line = limits.lines().find(|line| line.starts_with("Max open files")).unwrap();
        line.split_whitespace().nth(3).unwrap().to_string()
    };
    let (folder, limits) = (TempDir::new("soft-limit"), Some((100, 500)));
    let mut processes = vec![alone(&folder)];
    processes.extend(["gateway", "grpc-proxy"].map(|kind| proxy(&folder, kind, &processes, &[])));
    for process in &mut processes {
        process.descriptors = limits;
        process.start_healthy();
        assert_eq!(soft_limit(process.id()), "499");
    }
    let mut holder = limited(env!("CARGO_BIN_EXE_etcdctl"), limits);
    holder.env_clear().args(["--endpoints", &processes[0].client, "lock", "held"]);
    let mut holder = holder.stdout(Stdio::piped()).spawn().unwrap();
    BufReader::new(holder.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    let raised = soft_limit(holder.id());
    holder.kill().unwrap();
    holder.wait().unwrap();
    assert_eq!(raised, "499");
    let mut etcdctl = limited(env!("CARGO_BIN_EXE_etcdctl"), limits);
    etcdctl.env_clear().args([
        "--endpoints",
        &processes[0].client,
        "lock",
        "a",
        "--",
        "/bin/sh",
        "-c",
        "ulimit -Sn",
    ]);
    assert_eq!(stdout_of(etcdctl.output().unwrap()), "100\n");
}

#[test]
fn a_member_with_few_descriptors_warns_and_serves() {
    let folder = TempDir::new("low-limit");
    let mut member = alone(&folder);
    member.descriptors = Some((64, 64));
    member.start_healthy();
    member.wait_for_line("file descriptor limit of etcd process is too low; please set higher");
    assert_eq!(stdout_of(member.etcdctl(&["put", "a", "b"])), "OK\n");
}

#[test]
fn a_failed_accept_is_logged_and_repeated() {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};
    let folder = TempDir::new("accept-errors");
    let mut member = alone(&folder);
    member.descriptors = Some((500, 500));
    member.start_healthy();
    let process = Pid::from_raw(member.id().try_into().unwrap());
    let set = |soft| {
        prlimit(process, Resource::Nofile, Rlimit { current: Some(soft), maximum: Some(500) }).unwrap()
    };
    set(3);
    let mut waiting = member.http("GET", "/version", "").unwrap();
    assert!(member.wait_for_line("cannot accept a connection").contains("too many open files"));
    set(500);
    let mut response = String::new();
    waiting.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

#[test]
fn the_gateway_frees_a_client_whose_server_has_closed() {
    let folder = TempDir::new("gateway-close");
    let mut members = vec![alone(&folder)];
    members[0].start_healthy();
    let mut gateway = proxy(&folder, "gateway", &members, &[]);
    gateway.descriptors = Some((64, 64));
    gateway.start_healthy();
    let leak = |_| {
        let mut stream = TcpStream::connect(&gateway.client).unwrap();
        stream.set_read_timeout(Some(support::TIMEOUT)).unwrap();
        stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").unwrap();
        assert!(stream.read_to_end(&mut Vec::new()).unwrap() > 0);
        stream
    };
    let _leaked: Vec<TcpStream> = (0..100).map(leak).collect();
}
