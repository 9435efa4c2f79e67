//! `etcdctl undo` and `etcdutl keys`, with archives and snapshot files.
use crate::support::{
    Member, TIMEOUT, TempDir, error_of, etcdctl_command, etcdutl, hash_kv, json, put, started, stdout_of,
    texts,
};
use detcd_proto::etcdserverpb::{RequestOp, TxnRequest, request_op::Request};
use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Output, Stdio},
    time::{Duration, Instant},
};

fn ctl(member: &Member, line: &str) -> String {
    stdout_of(member.etcdctl(&line.split(' ').collect::<Vec<_>>()))
}

fn undo(member: &Member, source: &str, flags: &str) -> Output {
    member.etcdctl(&["undo", source].into_iter().chain(flags.split(' ')).collect::<Vec<_>>())
}

#[track_caller]
fn assert_fails(output: Output, cause: &str) {
    let (_, error) = error_of(output);
    assert!(error.contains(cause), "{error}");
}

async fn fill(member: &Member, hundreds: usize) {
    for hundred in 0..hundreds {
        let put = |number| Request::RequestPut(put(&format!("/app/{hundred}/{number}"), "value"));
        let success = (0..100).map(|number| RequestOp { request: Some(put(number)) }).collect();
        member.kv().txn(TxnRequest { success, ..Default::default() }).await.unwrap();
    }
}

fn snapshot(member: &Member, folder: &TempDir, name: &str) -> String {
    stdout_of(member.etcdctl(&["snapshot", "save", &folder.file(name)]));
    folder.file(name)
}

fn archiving(folder: &TempDir) -> (Member, String) {
    let url = folder.file("archive");
    std::fs::create_dir(&url).unwrap();
    let member = started(folder, &[&format!("--archive=file://{url}"), "--archive-interval=50ms"]);
    await_upload(&member, &url);
    (member, url)
}

fn await_upload(member: &Member, url: &str) {
    let (revision, begun) = (format!("--revision={}", hash_kv(member).1), Instant::now());
    while !etcdutl(&["keys", "get", url, &revision]).status.success() {
        assert!(begun.elapsed() < TIMEOUT, "the archive lacks {revision}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[tokio::test]
async fn a_deleted_prefix_returns_in_one_revision_with_its_leases() {
    let folder = TempDir::new("undo-prefix");
    let (member, url) = archiving(&folder);
    fill(&member, 5).await;
    let [gone, alive] = ["gone", "alive"].map(|name| {
        let lease = ctl(&member, "lease grant 900").split(' ').nth(1).unwrap().to_owned();
        ctl(&member, &format!("put /app/{name} x --lease={lease}"));
        lease
    });
    for line in ["del /app/0/0", "del /app/ --prefix", &format!("lease revoke {gone}"), "put /app/0/1 new"] {
        ctl(&member, line);
    }
    await_upload(&member, &url);
    let revision = hash_kv(&member).1;
    assert!(
        stdout_of(undo(&member, &url, "--prefix=/app/ --dry-run --yes --skip-leased"))
            .contains("498 keys to restore")
    );
    assert_fails(undo(&member, &url, "--prefix=/app/"), "not confirmed");
    assert_fails(undo(&member, &url, "--prefix=/typo/"), "no deletion of these keys");
    let result = &json(&stdout_of(undo(&member, &url, "--prefix=/app/ -y -w json")))["result"];
    assert_eq!((result["written"].as_u64(), result["revision"].as_u64()), (Some(500), Some(revision + 1)));
    assert_eq!(ctl(&member, "get /app/0/0 /app/0/10"), "/app/0/1\nnew\n");
    for lease in [gone, alive] {
        let shown = ctl(&member, &format!("lease timetolive {lease} --keys"));
        assert!(shown.contains("TTL(900s)") && shown.contains("/app/"), "{shown}");
    }
    await_upload(&member, &url);
    assert!(stdout_of(undo(&member, &url, "--prefix=/app/ -y")).ends_with("Nothing to restore.\n"));

    ctl(&member, "del /app/1/ --prefix");
    await_upload(&member, &url);
    assert_fails(undo(&member, &url, "--prefix=/app/ -y"), "a later deletion");
    let elsewhere = TempDir::new("undo-elsewhere");
    let other = started(&elsewhere, &[]);
    assert_fails(undo(&other, &url, "--prefix=/app/1/ -y"), "--other-cluster");
    assert!(stdout_of(undo(&other, &url, "--prefix=/app/1/ -y --other-cluster")).contains("Restored 100 of"));
}

#[tokio::test]
async fn an_older_deletion_is_not_taken_for_a_deletion_after_the_archives_end() {
    let folder = TempDir::new("undo-lag");
    let (mut member, url) = archiving(&folder);
    fill(&member, 1).await;
    ctl(&member, "del /app/0/0");
    await_upload(&member, &url);
    member.terminate();
    member.set("archive", &format!("file://{}", folder.file("other")));
    std::fs::create_dir(folder.file("other")).unwrap();
    member.start_healthy();
    ctl(&member, "del /app/ --prefix");
    assert_fails(undo(&member, &url, "--prefix=/app/ -y"), "before the deletion of 99 keys");
}

#[tokio::test]
async fn an_undo_awaits_the_upload_and_restores_the_last_values_of_the_named_deletion() {
    let folder = TempDir::new("undo-last");
    let (mut member, url) = archiving(&folder);
    member.terminate();
    member.set("archive-interval", "2s");
    member.start_healthy();
    fill(&member, 3).await;
    ctl(&member, "del /app/0/ --prefix");
    fill(&member, 1).await;
    let before = hash_kv(&member).1;
    for line in ["del /app/1/ --prefix", "put /app/2/0 new", "put /app/2/created new", "del /app/2/ --prefix"]
    {
        ctl(&member, line);
    }
    assert_fails(undo(&member, &url, "--prefix=/app/ -y --deletion=1"), "no deletion of these keys begins");
    let shown = stdout_of(undo(&member, &url, &format!("--prefix=/app/ -y --deletion={before}")));
    assert!(
        shown.contains("2 keys written after that revision") && shown.contains("Restored 201 of"),
        "{shown}"
    );
    assert_eq!(ctl(&member, "get /app/2/0 --print-value-only"), "new\n");
    assert_eq!(ctl(&member, "get /app/2/created --print-value-only"), "new\n");
}

#[test]
fn a_change_during_the_question_stays() {
    let folder = TempDir::new("undo-question");
    let member = started(&folder, &[]);
    ["a", "b", "c", "d"].iter().for_each(|key| drop(ctl(&member, &format!("put {key} old"))));
    let file = snapshot(&member, &folder, "saved.db");
    ["del a", "put b bad", "put c bad", "put d bad"].iter().for_each(|line| drop(ctl(&member, line)));
    let mut command = etcdctl_command();
    command.args([
        "--endpoints",
        member.setting("advertise-client-urls"),
        "undo",
        &file,
        "--pattern=?",
        "--overwrite",
    ]);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.starts_with("Atomic")));
    ["put a new", "put b new", "del c"].iter().for_each(|line| drop(ctl(&member, line)));
    child.stdin.take().unwrap().write_all(b"Yes\r\n").unwrap();
    assert!(lines.next().unwrap().starts_with("3 keys not written"));
    assert!(child.wait().unwrap().success());
    assert_eq!(ctl(&member, "get a z"), "a\nnew\nb\nnew\nd\nold\n");
}

#[tokio::test]
async fn limits_quota_and_permissions_of_the_target_are_respected() {
    let folders = ["undo-source", "undo-small", "undo-full"].map(TempDir::new);
    let source = started(&folders[0], &[]);
    fill(&source, 2).await;
    ctl(&source, &format!("put /app/0/large {}", "x".repeat(5000)));
    let file = snapshot(&source, &folders[0], "saved.db");

    let small = started(&folders[1], &["--max-txn-ops=10", "--max-request-bytes=2000"]);
    assert_fails(undo(&small, &file, "--prefix=/app/ -y --atomic"), "do not fit one transaction");
    assert_eq!(hash_kv(&small).1, 1);
    let (code, shown, _) = texts(undo(&small, &file, "--prefix=/app/ -y"));
    assert!(
        code == Some(1) && shown.contains("Restored 200 of 201") && shown.contains("not atomic"),
        "{shown}"
    );
    assert!(
        stdout_of(undo(&small, &file, "--prefix=/app/ --exclude=**large")).contains("200 keys unchanged")
    );

    let full = started(&folders[2], &["--quota-backend-bytes=1"]);
    assert_fails(undo(&full, &file, "--prefix=/app/ -y"), "alarm disarm");

    for line in [
        "del /app/ --prefix",
        "user add root:secret",
        "user add ann:secret",
        "role add app",
        "role grant-permission app read /app/ --prefix",
        "role grant-permission app write /app/1/ --prefix",
        "user grant-role ann app",
        "auth enable",
    ] {
        ctl(&source, line);
    }
    assert_fails(undo(&source, &file, "--prefix=/app/ -y"), "--user");
    assert_fails(undo(&source, &file, "--prefix=/app/ -y --user=ann:secret"), "permission denied");
    assert!(
        stdout_of(undo(&source, &file, "--prefix=/app/1/ -y --user=ann:secret")).contains("Restored 100 of")
    );
}

#[test]
fn a_terminating_namespace_is_refused_and_a_taken_address_is_named() {
    let folder = TempDir::new("undo-namespace");
    let member = started(&folder, &[]);
    // A Service with the node port 100, for traffic or for health checks.
    let [for_traffic, for_health] = ["azhzABIGEgQKAihk", "azhzABIEEgJgZA=="];
    let put_service = |name: &str, value: &str| {
        let key = base64::Engine::encode(
            &base64::prelude::BASE64_STANDARD,
            format!("/registry/services/specs/{name}"),
        );
        assert_eq!(member.http_post("/v3/kv/put", &format!(r#"{{"key":"{key}","value":"{value}"}}"#)).0, 200);
    };
    put_service("shop/a", for_health);
    ctl(&member, "put /registry/pods/shop/p {}");
    ctl(&member, "put /registry/namespaces/shop {}");
    ctl(&member, r#"put /registry/namespaces/shop {"metadata":{"deletionTimestamp":"x"}}"#);
    let file = snapshot(&member, &folder, "saved.db");
    assert_fails(undo(&member, &file, "-n shop -y --revision=4"), "still deleting");
    ctl(&member, "del /registry/ --prefix");
    assert_fails(undo(&member, &file, "-n shop -y"), "already has a deletionTimestamp");
    put_service("other/b", for_traffic);
    assert_fails(undo(&member, &file, "-n shop -y --revision=4"), "node port 100");
    stdout_of(undo(&member, &file, "-n shop -y --revision=4 --exclude=**/shop/a"));
    let revision = |key| {
        json(&ctl(&member, &format!("get /registry/{key} -w json")))["kvs"][0]["mod_revision"]
            .as_u64()
            .unwrap()
    };
    assert!(revision("pods/shop/p") < revision("namespaces/shop"));
}

#[test]
fn a_volume_without_its_claim_is_held_back_and_a_replaced_object_is_reported() {
    let folder = TempDir::new("undo-volume");
    let member = started(&folder, &[]);
    let claim = "/registry/persistentvolumeclaims/n/c";
    let put_claim = |uid: &str| ctl(&member, &format!(r#"put {claim} {{"metadata":{{"uid":"{uid}"}}}}"#));
    // The policy Delete, and a claim n/c with the UID u.
    let volume = b"k8s\0\x12\x17\x0a\0\x12\x13\x22\x09\x12\x01n\x1a\x01c\x22\x01u\x2a\x06Delete";
    let [key, value] = [&b"/registry/persistentvolumes/v"[..], volume]
        .map(|it| base64::Engine::encode(&base64::prelude::BASE64_STANDARD, it));
    assert_eq!(member.http_post("/v3/kv/put", &format!(r#"{{"key":"{key}","value":"{value}"}}"#)).0, 200);
    put_claim("u");
    let file = snapshot(&member, &folder, "saved.db");
    ctl(&member, "del /registry/ --prefix");
    put_claim("other");
    assert_fails(undo(&member, &file, "--prefix=/ -y"), "volumes without their claims");
    let has_volume = || !ctl(&member, "get /registry/persistentvolumes/v --keys-only").trim().is_empty();
    assert!(!has_volume());
    std::thread::scope(|scope| {
        let running = scope.spawn(|| undo(&member, &file, "--prefix=/ -y --overwrite"));
        while !has_volume() && !running.is_finished() {
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        put_claim("other");
        assert_fails(running.join().unwrap(), "1 key did not stay");
    });
}

#[test]
fn keys_are_read_and_compared_without_a_server() {
    let folder = TempDir::new("undo-offline");
    let member = started(&folder, &[]);
    ["put a 1", "put b 1", "put c 1"].iter().for_each(|line| drop(ctl(&member, line)));
    let (old, served) = (snapshot(&member, &folder, "old.db"), ctl(&member, "get a z"));
    ["del a", "put b 2", "put c 1", "put d\x1b 1"].iter().for_each(|line| drop(ctl(&member, line)));
    let new = snapshot(&member, &folder, "new.db");
    drop(member);
    assert_eq!(stdout_of(etcdutl(&["keys", "get", &old])), served);
    assert_eq!(stdout_of(etcdutl(&["keys", "diff", &old, &new])), "- \"a\"\n~ \"b\"\n+ \"d\\x1b\"\n");
    let changed = stdout_of(etcdutl(&["keys", "diff", &new, "--revision=4", "--pattern=b", "--values"]));
    assert_eq!(changed, "~ \"b\"  \"1\" -> \"2\"\n");
    assert_fails(etcdutl(&["keys", "get", &old, "--revision=5"]), "revisions 1 to 4");
    std::fs::write(&old, "no snapshot").unwrap();
    assert_fails(etcdutl(&["keys", "get", &old]), "as a snapshot");
}
