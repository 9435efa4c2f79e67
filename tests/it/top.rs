//! `etcdctl top` against real members.
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

use detcd_proto::v3lockpb::LockRequest;
use detcd_runtime_tokio::api::grpc::clients::LockClient;
use rustix::process::Signal;
use serde_json::Value;

use crate::support::{
    Member, TIMEOUT, TempDir, error_of, etcdctl, etcdctl_command, free_port, in_time, json, retry, started,
    started_cluster, stdout_of,
};

fn top(member: &Member, flags: &[&str]) -> Value {
    json(&stdout_of(
        member.etcdctl(&[&["top", "--once", "--window=5m", "--wait=1m", "-w=json"], flags].concat()),
    ))
}

fn responding(report: &Value) -> Vec<bool> {
    report["members"].as_array().unwrap().iter().map(|member| member["error"].is_null()).collect()
}

#[test]
fn top_finds_load_on_any_member_and_needs_no_quorum() {
    let directory = TempDir::new("top-cluster");
    let mut members = started_cluster(&directory, 3, &[]);
    retry(&members[2], &["put", "/heavy/\x1b[2J/key", &"secret".repeat(15_000)]);
    let report = top(&members[0], &[]);
    assert_eq!(responding(&report), [true; 3]);
    let row = &report["rows"][0];
    assert_eq!(
        [&row["member"], &row["method"], &row["prefix"]],
        ["m2", "Put", r"/heavy/\x1b[2J/"],
        "{report}"
    );
    assert!(row["name"].as_str().unwrap().starts_with("127.0.0.1:"), "{report}");
    assert!(!report.to_string().contains("secret") && !report.to_string().contains("Top"), "{report}");
    assert_eq!(responding(&top(&members[0], &["--cluster=false"])), [true]);

    members[0].kill();
    members[1].signal(Signal::STOP).unwrap();
    let report = top(&members[2], &["--wait=100ms", "--dial-timeout=1h", "--command-timeout=1h"]);
    assert_eq!(responding(&report), [false, false, true]);
    assert_eq!(report["rows"][0]["name"], row["name"]);
    assert_eq!(error_of(members[2].etcdctl(&["top", "kill", "1", "--wait=100ms"])).0, 2);
    assert_eq!(error_of(members[0].etcdctl(&["top"])).0, 2);
}

#[test]
fn top_counts_a_forwarded_member_once_and_ends_with_its_pipe() {
    let directory = TempDir::new("top-forwarded");
    let member = started(&directory, &[&format!("--advertise-client-urls=http://127.0.0.1:{}", free_port())]);
    let twice = format!("{0},{0}", member.client);
    let report = json(&stdout_of(etcdctl(&twice, &["top", "--once", "--wait=1m", "-w=json"])));
    assert_eq!(responding(&report), [true]);

    let args = ["top", "--endpoints", &twice, "--interval=100ms", "-w=json"];
    let mut process = etcdctl_command().args(args).stdout(Stdio::piped()).spawn().unwrap();
    for line in BufReader::new(process.stdout.take().unwrap()).lines().take(3) {
        assert_eq!(json(&line.unwrap())["by"], "client");
    }
    assert_eq!(process.wait().unwrap().signal(), Some(Signal::PIPE.as_raw()));
}

#[tokio::test]
async fn top_kill_ends_a_waiting_call() {
    let directory = TempDir::new("top-kill");
    let member = started(&directory, &[]);
    stdout_of(member.etcdctl(&["put", "mutex/holder", ""]));
    let mut locks = LockClient::new(member.channel());
    let waiter =
        tokio::spawn(async move { locks.lock(LockRequest { name: "mutex".into(), lease: 0 }).await });
    let start = Instant::now();
    let id = loop {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let report = top(&member, &[]);
        if report["calls"][0]["method"] == "Lock" {
            break report["calls"][0]["id"].as_str().unwrap().to_owned();
        }
        assert!(start.elapsed() < TIMEOUT, "{report}");
    };
    assert_eq!(stdout_of(member.etcdctl(&["top", "kill", &id])), format!("Ended call {id} on member m0\n"));
    assert_eq!(in_time(waiter).await.unwrap().unwrap_err().message(), "an admin ended this call");
    assert_eq!(error_of(member.etcdctl(&["top", "kill", &format!("{id}00")])).0, 1);
    assert_eq!(error_of(member.etcdctl(&["top", "kill", "nobody"])).0, 128);
}

#[test]
fn only_root_sees_the_clients() {
    let directory = TempDir::new("top-auth");
    let member = started(&directory, &["--bcrypt-cost=4"]);
    let run = |line: &str| member.etcdctl(&Vec::from_iter(line.split(' ')));
    for line in ["user add root:pw", "user add ann:pw", "auth enable", "--user=root:pw put /a/b c"] {
        stdout_of(run(line));
    }
    for line in ["top", "top --user=ann:pw", "top kill 1 --user=ann:pw"] {
        let (code, message) = error_of(run(line));
        assert!(code == 1 && message.contains("needs the role root"), "{line}: {message}");
    }
    let row = &top(&member, &["--user=root:pw", "--prefix=/a/"])["rows"][0];
    assert_eq!([&row["kind"], &row["name"]], ["user", "root"]);
    let heaviest = |flags: &str| {
        let output = run(&format!("diagnose -w=json {flags}")).stdout;
        json(&String::from_utf8(output).unwrap()).get("heaviest_client").cloned()
    };
    assert_eq!(heaviest("--user=ann:pw"), None);
    assert!(heaviest("--user=root:pw").unwrap()["prefix"].is_string());
    assert!(heaviest("--user=root:pw --no-keys").unwrap()["prefix"].is_null());
}
