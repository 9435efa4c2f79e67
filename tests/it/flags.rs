//! Flags with an effect on the process and its files.
use crate::support::{Member, TempDir, alone, etcdctl, etcdutl, free_port};
use detcd_proto::etcdserverpb as pb;
use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

fn one(folder: &TempDir) -> (Member, PathBuf, PathBuf) {
    let mut member = alone(folder);
    let wals = folder.path().join("wals");
    member.flag(&format!("--wal-dir={}", wals.display()));
    let data = PathBuf::from(member.setting("data-dir"));
    (member, data, wals)
}

/// The last error of a start that fails.
fn refusal(member: &mut Member) -> String {
    member.start();
    assert!(!member.wait_ended().success());
    member.log_text().lines().last().unwrap().to_string()
}

fn has_log(folder: &Path) -> bool {
    fs::read_dir(folder)
        .is_ok_and(|names| names.flatten().any(|name| name.path().extension() == Some("wal".as_ref())))
}

fn value(member: &Member) -> Vec<u8> {
    member.etcdctl(&["get", "k", "--print-value-only"]).stdout
}

#[test]
fn the_log_stays_in_its_dedicated_directory() {
    let folder = TempDir::new("wal-dir");
    let (mut member, data, wals) = one(&folder);
    member.start_healthy();
    assert!(member.etcdctl(&["put", "k", "v"]).status.success());
    member.terminate();
    assert!(has_log(&wals) && data.join("member/wal").is_symlink());

    // A start without the flag, or after the directory has moved, goes on with the same log.
    let elsewhere = folder.path().join("elsewhere");
    let flag = member.setting("wal-dir").to_string();
    member.set("wal-dir", "");
    member.start_healthy();
    assert_eq!(value(&member), b"v\n");
    member.terminate();
    fs::rename(&wals, &elsewhere).unwrap();
    let why = refusal(&mut member);
    assert!(why.contains("is the disk mounted?"), "{why}");
    member.set("wal-dir", &flag);
    fs::create_dir(&wals).unwrap();
    let why = refusal(&mut member);
    assert!(why.contains("is the disk mounted?"), "{why}");
    member.set("wal-dir", elsewhere.to_str().unwrap());
    member.start_healthy();
    assert_eq!(value(&member), b"v\n");
    member.terminate();

    member.set("wal-dir", &flag);
    let why = refusal(&mut member);
    assert!(why.contains("move the files there"), "{why}");
    let name = "0000000000000000-0000000000000000.wal";
    fs::copy(elsewhere.join(name), wals.join(name)).unwrap();
    let why = refusal(&mut member);
    assert!(why.contains("there are two logs"), "{why}");
}

#[test]
fn an_existing_log_is_not_replaced_by_a_dedicated_directory() {
    let folder = TempDir::new("late-wal-dir");
    let (mut member, data, wals) = one(&folder);
    let flag = member.setting("wal-dir").to_string();
    member.set("wal-dir", "");
    member.start_healthy();
    assert!(member.etcdctl(&["put", "k", "v"]).status.success());
    member.terminate();
    assert!(!data.join("member/wal").is_symlink());
    // The usual place can be named.
    member.set("wal-dir", data.join("member/wal").to_str().unwrap());
    member.start_healthy();
    member.terminate();
    assert!(!data.join("member/wal").is_symlink());

    member.set("wal-dir", &flag);
    let why = refusal(&mut member);
    assert!(why.contains("move the files there") && !wals.exists(), "{why}");
    fs::rename(data.join("member/wal"), &wals).unwrap();
    member.start_healthy();
    assert_eq!(value(&member), b"v\n");

    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_string();
    let (snapshot, data, wals) = (path("snapshot"), path("restored"), path("restored-wals"));
    assert!(member.etcdctl(&["snapshot", "save", &snapshot]).status.success());
    member.terminate();
    let same = ["name", "initial-cluster", "initial-advertise-peer-urls"];
    let same = same.map(|flag| format!("--{flag}={}", member.setting(flag)));
    let (to, log) = (format!("--data-dir={data}"), format!("--wal-dir={wals}"));
    let words = ["snapshot", "restore", &snapshot, &to, &log, &same[0], &same[1], &same[2]];
    assert!(etcdutl(&words).status.success());
    // The log of the old member must not replace what was restored.
    let old = member.setting("wal-dir").to_string();
    member.set("data-dir", &data);
    let why = refusal(&mut member);
    assert!(why.contains(&format!("start with `--wal-dir {wals}`")), "{why}");
    let link = Path::new(&data).join("member/wal");
    fs::remove_file(&link).unwrap();
    let why = refusal(&mut member);
    assert!(why.contains("is older than the snapshot"), "{why}");
    member.set("wal-dir", "");
    let why = refusal(&mut member);
    assert!(why.contains("holds a snapshot and no log"), "{why}");
    for flag in [&wals, ""] {
        member.set("wal-dir", flag);
        member.start_healthy();
        assert_eq!(value(&member), b"v\n");
        member.terminate();
    }
    assert!(has_log(Path::new(&old)));
}

/// etcd finds the new log with the same flag, and the old one beside it.
#[test]
fn an_import_puts_the_new_log_in_the_dedicated_directory() {
    for crash in [None, Some("before the old log moves"), Some("before the new log moves")] {
        let folder = TempDir::new("wal-dir-import");
        let (mut member, data, wals) = one(&folder);
        crate::directories::lay_out("3.7.1", &data);
        fs::rename(data.join("member/wal"), &wals).unwrap();
        let old = fs::read(wals.join("0000000000000000-0000000000000000.wal")).unwrap();
        if crash.is_some() {
            // Without the flag, the new log stays in a folder of its own.
            symlink(&wals, data.join("member/wal")).unwrap();
            let flag = member.setting("wal-dir").to_string();
            member.set("wal-dir", "");
            member.start_healthy();
            member.terminate();
            member.set("wal-dir", &flag);
        }
        if crash == Some("before the new log moves") {
            let aside = wals.join("before-import");
            fs::create_dir(&aside).unwrap();
            let name = "0000000000000000-0000000000000000.wal";
            fs::rename(wals.join(name), aside.join(name)).unwrap();
            fs::rename(wals.join("imported"), wals.join("import.new")).unwrap();
        }
        for _ in 0..2 {
            member.start_healthy();
            let users = member.etcdctl(&["user", "list"]).stdout;
            assert_eq!(users, b"alice\nroot\n", "{crash:?}");
            member.terminate();
            assert!(has_log(&wals), "{crash:?}");
            assert_eq!(fs::read_link(data.join("member/wal")).unwrap(), fs::canonicalize(&wals).unwrap());
        }
        let kept = wals.join("before-import/0000000000000000-0000000000000000.wal");
        assert_eq!(fs::read(kept).unwrap(), old, "{crash:?}");
        let mut names: Vec<_> =
            fs::read_dir(&wals).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.retain(|name| !name.to_string_lossy().ends_with(".wal") && name != "owner.json");
        assert_eq!(names, ["before-import"], "{crash:?}");
    }
}

#[test]
fn the_log_file_shows_slow_requests_in_the_given_format() {
    let folder = TempDir::new("slow-requests");
    let mut member = alone(&folder);
    let log = folder.path().join("etcd.log");
    for flag in [
        &format!("--log-outputs={}", log.display()),
        "--log-format=console",
        "--enable-log-rotation",
        "--warning-unary-request-duration=1ns",
        "--warning-apply-duration=1ns",
        "--memory-mlock",
        "--max-wals=9",
        "--max-snapshots=9",
        "--v2-deprecation=gone",
        "--bootstrap-defrag-threshold-megabytes=9",
    ] {
        member.flag(flag);
    }
    member.start_healthy();
    assert!(member.etcdctl(&["put", "k", "secret"]).status.success());
    let locked = fs::read_to_string(format!("/proc/{}/status", member.id())).unwrap();
    let locked = locked.lines().find_map(|line| line.strip_prefix("VmLck:")).unwrap().trim() != "0 kB";
    member.terminate();
    assert_eq!(member.log_text(), "");
    let text = fs::read_to_string(&log).unwrap();
    let line =
        text.lines().find(|line| line.contains("\trequest stats\t") && line.contains("KV/Put")).unwrap();
    assert!(line.contains("\twarn\t") && line.contains("\"request size\": 11"), "{line}");
    assert!(line.contains(r#""request content": "key:\"k\"""#) && !line.contains("secret"), "{line}");
    assert!(line.contains("\"remote\": \"127.0.0.1:"), "{line}");
    assert!(text.contains("apply request took too long"), "{text}");
    assert!(text.contains("no effect: the log is kept"), "{text}");
    // Tools wait for these.
    for message in [
        "\t--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.\t",
        "\t--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, ignoring user \
         input.\t",
        "\tSkipping defragmentation\t{\"current-db-size-bytes\": ",
    ] {
        assert!(text.contains(message), "{message} in {text}");
    }
    assert!(locked || text.contains("--memory-mlock has no effect"), "{text}");
}

#[tokio::test]
async fn a_member_keeps_its_limits_and_serves_http_on_a_port_of_its_own() {
    let folder = TempDir::new("limits");
    let mut member = alone(&folder);
    let http = format!("127.0.0.1:{}", free_port());
    for flag in [
        &format!("--listen-client-http-urls=http://{http}"),
        "--enable-grpc-gateway=false",
        "--metrics=extensive",
        "--max-request-bytes=50000",
        "--max-txn-ops=1",
        "--quota-backend-bytes=200000",
        "--socket-reuse-address",
        "--unsafe-no-fsync",
    ] {
        member.flag(flag);
    }
    let grpc = std::mem::replace(&mut member.client, http);
    member.start_healthy();
    assert!(member.log_text().contains("--unsafe-no-fsync disables fsync"));
    assert!(member.http_get("/metrics").unwrap().1.contains("grpc_server_handling_seconds"));
    assert_eq!(member.http_post("/v3/kv/range", "{}").0, 404, "the gateway is off");
    member.client = grpc;
    assert!(member.http_get("/health").is_err() || member.http_get("/health").unwrap().0 != 200);

    let put = |size: usize| {
        let output = etcdctl(&member.client, &["put", "k", &"v".repeat(size)]);
        String::from_utf8(output.stderr).unwrap()
    };
    assert_eq!(put(10), "");
    assert!(put(60_000).contains("etcdserver: request is too large"));
    let ask = pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(Default::default())) };
    let two = pb::TxnRequest { success: vec![ask.clone(), ask], ..Default::default() };
    let refused = member.kv().txn(two).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: too many operations in txn request");
    let refused = (0..5).map(|_| put(49_000)).find(|error| !error.is_empty());
    assert!(refused.unwrap().contains("database space exceeded"));
}
