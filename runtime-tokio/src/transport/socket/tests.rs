//! The defaults of the listener and the dialer, read back from the kernel.
use super::{
    dial::{interleave_families, race_addresses},
    limiter::ConnectionLimiter,
    listen::create_socket,
    *,
};
use crate::peer::{
    Dialer,
    client::{Connection, ConnectionPools},
};
use socket2::{Domain, SockRef, Socket, Type};
use std::{fs, os::fd::AsFd, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

fn parse_address(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn listen(address: &str, options: SocketOptions) -> (Listener, SocketAddr) {
    let listener =
        Listener::tcp(bind(listen_address(address).unwrap(), &[], options).unwrap(), PortKind::Client)
            .unwrap();
    let address = listener.address().unwrap();
    (listener, address)
}

async fn connect(address: impl ToString) -> TcpStream {
    dial(&address.to_string(), TEST_TIMEOUT, SocketOptions::DEFAULT).await.unwrap()
}

fn has_ipv6() -> bool {
    let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
    if !has_ipv6 {
        detcd_test_cluster::skip("this machine has no address ::1").unwrap();
    }
    has_ipv6
}

/// Reads a socket's keepalive idle time, interval and probe count, and its `TCP_USER_TIMEOUT`.
fn tcp_timers(socket: &impl AsFd) -> (u64, u64, u32, Option<Duration>) {
    let socket = SockRef::from(socket);
    assert!(socket.tcp_nodelay().unwrap() && socket.keepalive().unwrap());
    assert!(rustix::io::fcntl_getfd(&*socket).unwrap().contains(rustix::io::FdFlags::CLOEXEC));
    let [idle, interval] =
        [socket.tcp_keepalive_time(), socket.tcp_keepalive_interval()].map(|time| time.unwrap().as_secs());
    (idle, interval, socket.tcp_keepalive_retries().unwrap(), socket.tcp_user_timeout().unwrap())
}

#[tokio::test]
async fn accepted_and_dialled_sockets_have_etcds_options() {
    for (options, idle) in [(SocketOptions::DEFAULT, 30), (SocketOptions::GATEWAY, 15)] {
        let (listener, address) = listen("127.0.0.1:0", options);
        let (user_timeout, source) = (Some(Duration::from_secs(6)), Some([127, 0, 0, 9].into()));
        let dialled =
            dial(&address.to_string(), TEST_TIMEOUT, SocketOptions { user_timeout, source, ..options })
                .await
                .unwrap();
        let accepted = listener.accept().await;
        assert_eq!(accepted.client_ip(), source);
        let Stream::Accepted(accepted, _) = accepted else { panic!("{accepted:?}") };
        assert_eq!(tcp_timers(&accepted), (idle, 15, 9, None));
        assert_eq!(tcp_timers(&dialled), (idle, 15, 9, user_timeout));
    }
}

#[tokio::test]
async fn a_wildcard_serves_both_families() {
    if !has_ipv6() {
        return;
    }
    for wildcard in ["0.0.0.0:0", "[::]:0", ":0"] {
        let (listener, address) = listen(wildcard, SocketOptions::DEFAULT);
        let port = address.port();
        assert_eq!(listener.to_string(), format!("[::]:{port}"));
        for (host, seen) in [("127.0.0.1", "127.0.0.1"), ("[::1]", "::1"), ("[::1%lo]", "::1"), ("", "::1")] {
            let _client = connect(format!("{host}:{port}")).await;
            assert_eq!(listener.accept().await.client_ip().unwrap().to_string(), seen);
        }
    }
}

#[test]
fn the_families_of_a_port_can_have_separate_listeners() {
    if !has_ipv6() {
        return;
    }
    for pair in [["0.0.0.0", "[::]"], ["0.0.0.0", "[::1]"], ["[::]", "127.0.0.1"]] {
        let port = bind(parse_address("0.0.0.0:0"), &[], SocketOptions::DEFAULT)
            .unwrap()
            .local_addr()
            .unwrap()
            .port();
        let both = pair.map(|host| parse_address(&format!("{host}:{port}")));
        let bound = both.map(|address| bind(address, &both, SocketOptions::DEFAULT).unwrap());
        assert_eq!(bound.map(|listener| listener.local_addr().unwrap()), both);
    }
}

#[test]
fn a_wildcard_ignores_bindv6only_and_works_without_ipv6() {
    let without_ipv6 = |domain| match domain {
        Domain::IPV6 => Err(rustix::io::Errno::AFNOSUPPORT.into()),
        _ => Socket::new(domain, Type::STREAM, None),
    };
    assert_eq!(
        create_socket(parse_address("[::]:7"), true, without_ipv6).unwrap().1,
        parse_address("0.0.0.0:7")
    );
    if has_ipv6() {
        let v6_only =
            |domain| Socket::new(domain, Type::STREAM, None).inspect(|new| new.set_only_v6(true).unwrap());
        assert!(!create_socket(parse_address("0.0.0.0:7"), true, v6_only).unwrap().0.only_v6().unwrap());
    }
}

#[test]
fn the_backlog_is_somaxconn_and_the_address_is_reusable() {
    let listener = bind(parse_address("127.0.0.1:0"), &[], SocketOptions::DEFAULT).unwrap();
    let socket = SockRef::from(&listener);
    assert!(socket.reuse_address().unwrap() && !socket.reuse_port().unwrap());
    let somaxconn: usize =
        fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap().trim().parse().unwrap();
    // A closed connection keeps its place in the backlog.
    for _ in 0..somaxconn.min(4096) {
        std::net::TcpStream::connect_timeout(&listener.local_addr().unwrap(), TEST_TIMEOUT).unwrap();
    }
}

#[tokio::test]
async fn error_messages_match_go() {
    let (_listener, address) = listen("127.0.0.1:0", SocketOptions::DEFAULT);
    let reason = format!("listen tcp {address}: bind: address already in use");
    assert_eq!(bind(address, &[], SocketOptions::DEFAULT).unwrap_err(), reason);
    let (_closed, closed) = refusing_port();
    for (address, reason) in [
        (closed.to_string(), format!("dial tcp {closed}: connect: connection refused")),
        ("a".into(), "dial tcp: address a: missing port in address".into()),
        ("::1:2".into(), "dial tcp: address ::1:2: too many colons in address".into()),
        ("a:65536".into(), "dial tcp: address 65536: invalid port".into()),
    ] {
        assert_eq!(
            dial(&address, TEST_TIMEOUT, SocketOptions::DEFAULT).await.unwrap_err().to_string(),
            reason
        );
    }
    let (_hole, silent) = black_hole();
    let error =
        dial(&silent.to_string(), Duration::from_millis(50), SocketOptions::DEFAULT).await.unwrap_err();
    assert_eq!(error.to_string(), format!("dial tcp {silent}: i/o timeout"));
}

#[test]
fn a_zone_is_escaped_in_urls_and_missing_in_headers() {
    assert_eq!(unescape_zone("[fe80::1%25eth0]:1"), "[fe80::1%eth0]:1");
    assert_eq!(without_zone("[fe80::1%eth0]:1"), "[fe80::1]:1");
    assert_eq!([unescape_zone("a:1"), without_zone("[::1]:1")], ["a:1", "[::1]:1"]);
    assert_eq!(parse_ip("fe80::1%7"), Some(parse_address("[fe80::1%7]:0")));
    assert_eq!(parse_ip("10.0.0.1%lo"), None);
}

/// A port that is bound but not listening, so it refuses connections.
fn refusing_port() -> (Socket, SocketAddr) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&parse_address("127.0.0.1:0").into()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    (socket, address)
}

/// A port whose backlog is full, so that the kernel drops SYNs.
fn black_hole() -> ((Socket, std::net::TcpStream), SocketAddr) {
    let (socket, address) = refusing_port();
    socket.listen(0).unwrap();
    ((socket, std::net::TcpStream::connect(address).unwrap()), address)
}

#[tokio::test]
async fn refused_and_unresponsive_addresses_are_skipped() {
    let ((_closed, closed), (_hole, silent)) = (refusing_port(), black_hole());
    let (_listener, good) = listen("127.0.0.1:0", SocketOptions::DEFAULT);
    // The timeout per address exceeds the test's timeout, so only concurrent attempts can succeed.
    let racing =
        race_addresses(vec![closed, silent, closed, silent, good], TEST_TIMEOUT * 60, SocketOptions::DEFAULT);
    assert_eq!(timeout(TEST_TIMEOUT, racing).await.unwrap().unwrap().peer_addr().unwrap(), good);
    let error = race_addresses(vec![closed, silent], Duration::from_millis(50), SocketOptions::DEFAULT)
        .await
        .unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused, "the first error counts");
    let [a, b, c, d] = ["[::1]:1", "[::1]:2", "[::1]:3", "127.0.0.1:4"].map(parse_address);
    assert_eq!(interleave_families(vec![a, b, c, d]), [a, d, b, c]);
}

#[test]
fn the_budget_leaves_descriptors_for_files() {
    assert_eq!(
        ConnectionBudget::for_member(1024),
        ConnectionBudget { clients: 874, peers: 40, metrics: 10, calls_per_peer: 12 }
    );
    assert_eq!(
        ConnectionBudget::for_member(64),
        ConnectionBudget { clients: 16, peers: 12, metrics: 3, calls_per_peer: 3 }
    );
    for limit in [200, 1024, 4096, 65_536, 1 << 20, usize::MAX] {
        let ConnectionBudget { clients, peers, metrics, calls_per_peer } =
            ConnectionBudget::for_member(limit);
        assert!(limit - clients - peers - metrics - calls_per_peer >= 88, "{limit}");
    }
    assert_eq!([64, 1024].map(|limit| ConnectionBudget::for_gateway(limit).clients), [16, 472]);
    assert_eq!([64, 1024].map(|limit| ConnectionBudget::for_grpc_proxy(limit).clients), [32, 944]);
}

/// Starts an echo server with two connection slots. The byte `P` simulates a Raft POST that stays in flight, and `S` a
/// Raft stream.
fn start_echo_server(port: PortKind) -> SocketAddr {
    let (mut listener, address) = listen("127.0.0.1:0", SocketOptions::DEFAULT);
    listener.limiter = ConnectionLimiter::new(port, 2);
    tokio::spawn(async move {
        loop {
            let mut stream = listener.accept().await;
            tokio::spawn(stream.slot().until_evicted(async move {
                let mut posts = Vec::new();
                while let Ok(byte) = stream.read_u8().await {
                    let request = stream.slot().begin_request(byte != b'x');
                    if byte == b'S' {
                        stream.slot().release();
                    }
                    stream.write_u8(byte).await.unwrap();
                    posts.extend((byte == b'P').then_some(request));
                }
            }));
        }
    });
    address
}

async fn is_served(stream: &mut TcpStream, byte: u8) -> bool {
    stream.write_u8(byte).await.is_ok() && timeout(TEST_TIMEOUT, stream.read_u8()).await.unwrap().is_ok()
}

#[tokio::test]
async fn a_full_peer_port_evicts_idle_connections_but_not_raft_links() {
    let address = start_echo_server(PortKind::Peer);
    let mut streams = Vec::new();
    for _ in 0..5 {
        let mut stream = connect(address).await;
        assert!(is_served(&mut stream, b'S').await, "streams need no seat");
        streams.push(stream);
    }
    let mut link = connect(address).await;
    assert!(is_served(&mut link, b'P').await);
    let mut silent = connect(address).await;
    let mut idle = connect(address).await;
    assert!(is_served(&mut idle, b'x').await);
    assert!(!is_served(&mut silent, b'x').await);
    assert!(is_served(&mut connect(address).await, b'P').await);
    assert!(!is_served(&mut idle, b'x').await);
    for link in streams.iter_mut().chain([&mut link]) {
        assert!(is_served(link, b'x').await);
    }
}

#[tokio::test]
async fn a_full_client_port_evicts_only_clients_that_never_sent() {
    let address = start_echo_server(PortKind::Client);
    let (mut first, mut silent) = (connect(address).await, connect(address).await);
    assert!(is_served(&mut first, b'x').await);
    let mut second = connect(address).await;
    assert!(is_served(&mut second, b'x').await);
    assert!(!is_served(&mut silent, b'x').await);
    let mut waiting = connect(address).await;
    waiting.write_u8(b'x').await.unwrap();
    assert!(timeout(Duration::from_millis(1200), waiting.read_u8()).await.is_err());
    assert!(is_served(&mut first, b'x').await && is_served(&mut second, b'x').await);
    drop(first);
    assert_eq!(timeout(TEST_TIMEOUT, waiting.read_u8()).await.unwrap().unwrap(), b'x');
}

#[tokio::test]
async fn peer_calls_share_a_bounded_pool_that_raft_links_bypass() {
    let (listener, address) = listen("127.0.0.1:0", SocketOptions::DEFAULT);
    let url = format!("http://{address}");
    let dialer =
        Dialer { pools: ConnectionPools::new(2), read_timeout: TEST_TIMEOUT, ..Dialer::from(TEST_TIMEOUT) };
    let call = async || {
        let connection = Connection::reuse(&url, &dialer).await.unwrap();
        tokio::task::yield_now().await;
        connection.return_to_pool();
    };
    futures_util::future::join_all((0..1000).map(|_| call())).await;
    let _accepted = [listener.accept().await, listener.accept().await];
    // The backlog is in order, so a third connection of the pool would come before this one.
    connect(address).await.write_u8(b'!').await.unwrap();
    assert_eq!(timeout(TEST_TIMEOUT, listener.accept().await.read_u8()).await.unwrap().unwrap(), b'!');

    let busy =
        [Connection::open(&url, &dialer).await.unwrap(), Connection::open(&url, &dialer).await.unwrap()];
    assert!(timeout(Duration::from_millis(50), Connection::open(&url, &dialer)).await.is_err());
    Connection::open_unpooled(&url, &dialer).await.unwrap();
    drop(busy);
    Connection::open(&url, &dialer).await.unwrap();
}

#[test]
fn unix_urls_are_parsed_as_in_etcd() {
    for (url, file) in [
        ("unix:///run/etcd.sock", "/run/etcd.sock"),
        ("UNIX:///run/etcd.sock", "/run/etcd.sock"),
        ("unix:/run/etcd.sock", "/run/etcd.sock"),
        ("unix://localhost:2379", "localhost:2379"),
        ("unix://a/b", "a/b"),
        ("unix:a.sock", "a.sock"),
        ("unix:///a%20b?x#y", "/a b"),
    ] {
        assert_eq!(unix_path(url), Some((file.into(), false)), "{url}");
    }
    assert_eq!(unix_path("http://unix:1"), None);
    assert_eq!(unix_path("unixs:///a"), Some(("/a".into(), true)));
}

#[tokio::test]
async fn a_socket_replaces_an_old_file_and_removes_only_its_own() {
    let dir = detcd_test_cluster::TempDir::new("sockets");
    let path = dir.path().join("a.sock");
    fs::write(&path, "left").unwrap();
    let first = Listener::unix(&path, PortKind::Client).unwrap();
    let second = Listener::unix(&path, PortKind::Client).unwrap();
    drop(first);
    UnixStream::connect(&path).await.unwrap();
    drop(second);
    assert!(!path.exists());

    fs::create_dir(&path).unwrap();
    drop(Listener::unix(&path, PortKind::Client).unwrap());
    fs::create_dir_all(path.join("b")).unwrap();
    let reason = format!("remove {}: directory not empty", path.display());
    assert_eq!(Listener::unix(&path, PortKind::Client).unwrap_err(), reason);
    let missing_path = dir.path().join("none/a.sock");
    let reason = format!("listen unix {}: bind: no such file or directory", missing_path.display());
    assert_eq!(Listener::unix(&missing_path, PortKind::Client).unwrap_err(), reason);
}
