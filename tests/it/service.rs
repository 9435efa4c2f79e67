//! The process from start to end: messages to systemd, log lines, signals and exit codes. A datagram socket stands in for systemd.
use crate::support::{Member, Signal, TempDir, alone, cluster, started};
use std::{
    os::{
        linux::net::SocketAddrExt as _,
        unix::{
            net::{SocketAddr, UnixDatagram},
            process::ExitStatusExt as _,
        },
    },
    process::Command,
    time::Duration,
};

/// Receives messages until one has this line. Returns it.
pub fn wait_for(systemd: &UnixDatagram, wanted: &str) -> Vec<String> {
    systemd.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let (mut buffer, mut before) = ([0; 4096], Vec::new());
    loop {
        let count =
            systemd.recv(&mut buffer).unwrap_or_else(|error| panic!("{wanted}: {error} after {before:?}"));
        let message = String::from_utf8(buffer[..count].to_vec()).unwrap();
        let lines: Vec<String> = message.lines().map(str::to_string).collect();
        if lines.iter().any(|line| line == wanted) {
            return lines;
        }
        before.push(message);
    }
}

/// The lines of a member's log, each as its object.
fn lines(log: &str) -> Vec<serde_json::Value> {
    log.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{line}"))).collect()
}

#[test]
fn systemd_hears_of_the_start_a_reload_and_the_stop() {
    let folder = TempDir::new("notify");
    let path = folder.path().join("notify.sock");
    let systemd = UnixDatagram::bind(&path).unwrap();
    let mut member = alone(&folder);
    member.start_with(&[("NOTIFY_SOCKET", path.to_str().unwrap())]);
    wait_for(&systemd, "STATUS=Reading the data directory");
    assert_eq!(wait_for(&systemd, "READY=1"), ["READY=1", "STATUS=Serving clients"]);
    assert!(member.etcdctl(&["put", "a", "1"]).status.success(), "a service that is ready serves");

    member.signal(Signal::HUP).unwrap();
    let reloading = wait_for(&systemd, "RELOADING=1");
    assert!(reloading[1].strip_prefix("MONOTONIC_USEC=").unwrap().parse::<u64>().unwrap() > 0);
    wait_for(&systemd, "READY=1");
    member.signal(Signal::TERM).unwrap();
    wait_for(&systemd, "STOPPING=1");
    assert_eq!(member.wait_ended().signal(), Some(15));
}

#[test]
fn signs_of_life_go_to_an_abstract_socket() {
    let folder = TempDir::new("watchdog");
    let name = format!("detcd-test-{}", std::process::id());
    let systemd = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    let mut member = alone(&folder);
    member.start_with(&[("NOTIFY_SOCKET", &format!("@{name}")), ("WATCHDOG_USEC", "100000")]);
    wait_for(&systemd, "READY=1");
    for _ in 0..3 {
        assert_eq!(wait_for(&systemd, "WATCHDOG=1"), ["WATCHDOG=1"]);
    }
}

#[test]
fn systemd_is_told_what_a_start_waits_for() {
    let folder = TempDir::new("phases");
    let path = folder.path().join("notify.sock");
    let systemd = UnixDatagram::bind(&path).unwrap();
    let variables = [("NOTIFY_SOCKET", path.to_str().unwrap())];
    let mut members = cluster(&folder, 3);
    members[0].start_with(&variables);
    wait_for(&systemd, "STATUS=Waiting for a majority of the members");
    members[1].start();
    wait_for(&systemd, "READY=1");

    // The same directory, on other ports.
    let mut second = alone(&folder);
    second.start_with(&variables);
    wait_for(&systemd, "STATUS=Waiting for another process to release the data directory");
    second.signal(Signal::TERM).unwrap();
    assert_eq!(second.wait_ended().signal(), Some(15));
    let log = second.log_text();
    assert!(
        log.trim_end().ends_with("}") && log.contains("received signal before the start was complete"),
        "{log}"
    );
}

#[test]
fn a_signal_ends_a_start_that_blocks() {
    let folder = TempDir::new("blocked");
    let pipe = folder.path().join("key.pem");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let mut member = alone(&folder);
    // Reading this key blocks until another process writes it.
    member.flag(&format!("--auth-token=jwt,sign-method=RS256,pub-key={0},priv-key={0}", pipe.display()));
    member.start();
    // Returns when the member has opened the other end.
    let _writer = std::fs::File::options().write(true).open(&pipe).unwrap();
    member.signal(Signal::INT).unwrap();
    assert_eq!(member.wait_ended().signal(), Some(2));
}

#[test]
fn a_normal_life_logs_etcds_lines_in_order_and_no_error() {
    let folder = TempDir::new("run");
    let mut members = cluster(&folder, 3);
    members.iter_mut().for_each(|member| member.flag("--log-level=debug"));
    for round in 0..2 {
        members.iter_mut().for_each(Member::start);
        members.iter_mut().for_each(Member::wait_healthy);
        members.iter_mut().for_each(Member::terminate);
        let first = ["starting local member", "restarting local member"][round];
        for member in &members {
            let log = member.log_text();
            let all = lines(&log);
            let start = all.iter().rposition(|line| line["msg"] == "Running: ").unwrap();
            let run = &all[start..];
            for line in run {
                assert!(["debug", "info", "warn"].contains(&line["level"].as_str().unwrap()), "{line}");
            }
            let mut rest = run.iter();
            for wanted in [
                "configuring peer listeners",
                "configuring client listeners",
                "starting an etcd server",
                first,
                "now serving peer/client/metrics",
                "published local member to cluster through raft",
                "ready to serve client requests",
                "closing etcd server",
                "closed etcd server",
            ] {
                assert!(rest.any(|line| line["msg"] == wanted), "{wanted} is missing or too early: {log}");
            }
            for wanted in ["notifying init daemon", "successfully notified init daemon"] {
                assert!(run.iter().any(|line| line["msg"] == wanted), "{wanted}: {log}");
            }
            let elected =
                |line: &serde_json::Value| line["msg"].as_str().unwrap().contains(" elected leader ");
            assert!(run.iter().any(elected), "{log}");
        }
    }
}

#[test]
fn a_start_that_fails_has_etcds_exit_code_and_a_last_line_with_the_cause() {
    let folder = TempDir::new("exit-codes");
    let running = started(&folder, &[]);
    let file = folder.path().join("file");
    std::fs::write(&file, "").unwrap();
    let below_file = format!("--data-dir={}/data", file.display());
    let taken = format!("--listen-client-urls=http://{}", running.client);
    let in_use = format!("listen tcp {}: bind: address already in use", running.client);
    for (flags, code, cause) in [
        (vec![taken.as_str()], 1, in_use.as_str()),
        (vec![&below_file], 1, "Not a directory"),
        (vec!["--name=x"], 1, "couldn't find local name \\\"x\\\" in the initial cluster configuration"),
        (vec!["--heartbeat-interval=0"], 1, "--heartbeat-interval must be >0 (set to 0ms)"),
        (vec!["word"], 1, "\\\"word\\\" is not a valid flag"),
        (vec!["--nonsense=1"], 2, "flag provided but not defined: -nonsense"),
    ] {
        let mut member = alone(&folder);
        member.set("data-dir", folder.path().join("other").to_str().unwrap());
        flags.iter().for_each(|flag| member.flag(flag));
        let before = member.log_text().len();
        member.start();
        assert_eq!(member.wait_ended().code(), Some(code), "{flags:?}");
        let log = member.log_text()[before..].to_string();
        // The usage follows an unknown flag.
        let line = if code == 2 { log.lines().next() } else { log.lines().last() };
        assert!(line.unwrap().contains(cause), "{flags:?}: {log}");
    }
}
