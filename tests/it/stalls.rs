//! Legal clients keep their connection, and a reader that stops holds up nothing.
use crate::support::{Member, Signal, TIMEOUT, TempDir, alone, proxy, started};
use std::{
    fs::File,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    process::Command,
};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
/// A LeaseKeepAliveRequest for lease 7, with gRPC's framing.
const RENEWAL: &[u8] = b"\0\0\0\0\x02\x08\x07";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn call(stream: u32, path: &str, more: &[(&str, &str)]) -> Vec<u8> {
    let usual = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "localhost")];
    let literal = |(name, value): &(&str, &str)| {
        [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
    };
    let fields = usual.iter().chain(&[("content-type", "application/grpc")]).chain(more);
    frame(HEADERS, END_HEADERS, stream, &fields.flat_map(literal).collect::<Vec<u8>>())
}

/// An HTTP/2 client whose streams start with a closed window, as if it did not read them.
struct Client(BufReader<TcpStream>);

impl Client {
    fn connect(server: &Member) -> Client {
        let socket = TcpStream::connect(&server.client).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut client = Client(BufReader::new(socket));
        client.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        client.send(&frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]));
        client.wait_for(SETTINGS);
        client.send(&frame(SETTINGS, 1, 0, &[]));
        client.open_window(0);
        client.round_trip();
        client
    }

    fn send(&mut self, bytes: &[u8]) {
        self.0.get_mut().write_all(bytes).unwrap();
    }

    fn open_window(&mut self, stream: u32) {
        self.send(&frame(WINDOW_UPDATE, 0, stream, &(1u32 << 30).to_be_bytes()));
    }

    /// The payload of the next frame of this type.
    fn wait_for(&mut self, wanted: u8) -> Vec<u8> {
        loop {
            let mut head = [0; 9];
            self.0.read_exact(&mut head).unwrap();
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            self.0.read_exact(&mut payload).unwrap();
            if head[3] == wanted {
                return payload;
            }
            assert_ne!(head[3], GOAWAY, "{}", String::from_utf8_lossy(&payload));
        }
    }

    /// Returns when the server has processed all frames so far.
    fn round_trip(&mut self) {
        self.send(&frame(PING, 0, 0, &[0; 8]));
        self.wait_for(PING);
    }

    fn read_messages(&mut self, stream: u32, count: usize) {
        self.open_window(stream);
        let mut bytes = Vec::new();
        let mut at = 0;
        for _ in 0..count {
            while bytes.len() < at + 5 {
                bytes.extend(self.wait_for(DATA));
            }
            at += 5 + u32::from_be_bytes(bytes[at + 1..at + 5].try_into().unwrap()) as usize;
        }
    }

    fn renew_once(&mut self, stream: u32) {
        self.send(&[call(stream, KEEP_ALIVE, &[]), frame(DATA, 0, stream, RENEWAL)].concat());
        self.read_messages(stream, 1);
    }
}

/// Runs a test against a member, and against a gRPC proxy in front of it.
fn at_member_and_proxy(name: &str, test: fn(&mut Member)) {
    let folder = TempDir::new(name);
    let mut members = [started(&folder, &[])];
    let mut proxy = proxy(&folder, "grpc-proxy", &members, &[]);
    proxy.start_healthy();
    test(&mut members[0]);
    test(&mut proxy);
}

#[test]
fn small_and_empty_frames_wait_in_a_stream_under_backpressure() {
    at_member_and_proxy("small-frames", |server| {
        const RENEWALS: usize = 40_000;
        let mut client = Client::connect(server);
        client.send(&call(1, KEEP_ALIVE, &[]));
        client.send(&frame(DATA, 0, 1, &[]).repeat(500));
        client.send(&frame(DATA, 0, 1, RENEWAL).repeat(RENEWALS));
        client.round_trip();
        client.read_messages(1, RENEWALS);
    });
}

#[test]
fn calls_that_time_out_during_a_pause_do_not_cost_the_connection() {
    at_member_and_proxy("paused", |server| {
        let mut client = Client::connect(server);
        // An HPACK block of indexed fields keeps the calls within the socket buffers.
        let cancelled = |stream| {
            let headers = frame(HEADERS, END_HEADERS, stream, &[0x83, 0x86, 0x84]);
            [headers, frame(RST_STREAM, 0, stream, &[0, 0, 0, 8])].concat()
        };
        server.signal(Signal::STOP).unwrap();
        client.send(&(1..4000).step_by(2).flat_map(cancelled).collect::<Vec<u8>>());
        server.signal(Signal::CONT).unwrap();
        client.renew_once(4001);
    });
}

#[test]
fn requests_that_cross_the_end_of_their_stream_do_not_cost_the_connection() {
    at_member_and_proxy("crossing", |server| {
        let mut client = Client::connect(server);
        let streams = (1..3000).step_by(2);
        for stream in streams.clone() {
            client.send(&call(stream, KEEP_ALIVE, &[("grpc-timeout", "0n")]));
            client.wait_for(RST_STREAM);
        }
        client.send(&streams.flat_map(|stream| frame(DATA, 0, stream, RENEWAL)).collect::<Vec<u8>>());
        client.renew_once(3001);
    });
}

#[test]
fn a_connection_that_is_closed_for_a_limit_is_logged() {
    let endless_headers =
        [frame(HEADERS, 0, 1, &[0x83]), frame(CONTINUATION, 0, 1, &[]).repeat(200)].concat();
    let pings = frame(PING, 0, 0, &[0; 8]).repeat(5);
    for (frames, limit) in [(endless_headers, "too_many_continuations"), (pings, "too_many_pings")] {
        let folder = TempDir::new(limit);
        let member = started(&folder, &[]);
        let mut client = Client::connect(&member);
        client.send(&frames);
        assert!(client.wait_for(GOAWAY).ends_with(limit.as_bytes()));
        let line = member.wait_for_line("closed a client connection");
        let address = client.0.get_ref().local_addr().unwrap().to_string();
        assert!(line.contains(limit) && line.contains(&address), "{line}");
    }
}

#[test]
fn a_stalled_stream_is_reset_at_its_deadline() {
    at_member_and_proxy("stalled-stream", |server| {
        let mut client = Client::connect(server);
        let requests =
            [(1, "/etcdserverpb.Maintenance/Snapshot", &[0; 5][..], END_STREAM), (3, KEEP_ALIVE, RENEWAL, 0)];
        for (stream, path, request, flags) in requests {
            client.send(&call(stream, path, &[("grpc-timeout", "2S")]));
            client.send(&frame(DATA, flags, stream, request));
        }
        for _ in requests {
            assert_eq!(client.wait_for(RST_STREAM), [0, 0, 0, 8], "CANCEL");
        }
        client.renew_once(5);
    });
}

/// Causes log lines of 16 KiB, which have no rate limit. Authentication must be enabled.
fn flood_log(member: &Member, lines: usize) {
    let login = format!(r#"{{"name":"{}"}}"#, "n".repeat(16 << 10));
    for _ in 0..lines {
        assert_eq!(member.http_post("/v3/auth/authenticate", &login).0, 400);
    }
}

#[test]
fn a_blocked_log_output_costs_its_own_lines_and_nothing_else() {
    const LINES: usize = 600;
    let folder = TempDir::new("blocked-log");
    let path = folder.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    // Opening for both directions does not wait for the member.
    let pipe = File::options().read(true).write(true).open(&path).unwrap();
    let mut member = alone(&folder);
    member.flag(&format!("--log-outputs={},stderr", path.display()));
    member.flag("--bcrypt-cost=4");
    member.start_healthy();
    for setup in
        [&["user", "add", "root:r"][..], &["user", "grant-role", "root", "root"], &["auth", "enable"]]
    {
        assert!(member.etcdctl(setup).status.success(), "{setup:?}");
    }
    flood_log(&member, LINES);
    assert!(member.etcdctl(&["--user=root:r", "put", "a", "b"]).status.success());

    let dropped: u64 = member.metric("etcd_log_lines_dropped_total").parse().unwrap();
    assert!(dropped > 0);
    let mut lines = BufReader::new(&pipe).lines().map(Result::unwrap);
    let gap = lines.find(|line| line.contains("dropped log lines")).unwrap();
    assert!(crate::support::json(&gap)["lines"].as_u64().unwrap() >= dropped, "{gap}");

    flood_log(&member, 10);
    member.terminate();
    let log = member.log_text();
    assert_eq!(log.matches("invalid authentication was requested").count(), LINES + 10);
    assert!(log.contains("closed etcd server"), "the last line is written before the exit");
}
