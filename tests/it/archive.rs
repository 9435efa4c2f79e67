//! `etcd --archive` and `etcdutl archive` on a folder, and a bucket that does not answer.
use crate::support::{
    Member, TIMEOUT, TempDir, alone, error_of, etcdutl, free_port, hash_kv, json, retry, started_cluster,
    stdout_of,
};
use std::{
    fs,
    net::TcpListener,
    path::Path,
    thread,
    time::{Duration, Instant},
};

/// Creates the folder of an archive, and returns its URL.
pub fn archive_in(folder: &TempDir) -> String {
    let path = folder.path().join("archive");
    fs::create_dir(&path).unwrap();
    format!("file://{}", path.display())
}

pub fn until(what: &str, holds: impl Fn() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < TIMEOUT, "not yet: {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

pub fn await_revision(url: &str, revision: u64) {
    until("the archive has the revision", || {
        let listed = etcdutl(&["archive", "list", url, "-w", "json"]);
        listed.status.success() && {
            let stretches = json(&stdout_of(listed))[0]["restorable"].as_array().unwrap().clone();
            stretches.last().unwrap()["to"]["revision"].as_u64() >= Some(revision)
        }
    });
}

pub fn keys(member: &Member) -> String {
    retry(member, &["get", "", "--prefix", "--keys-only"]).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Starts the only member of a cluster with a state of the archive.
pub fn restored(folder: &TempDir, url: &str, moment: &[&str], flags: &[&str]) -> Member {
    let (mut member, file) = (alone(folder), folder.path().join("saved.db"));
    stdout_of(etcdutl(&[&["archive", "restore", url, file.to_str().unwrap()], moment].concat()));
    let data = format!("--data-dir={}", member.setting("data-dir"));
    stdout_of(etcdutl(&[&["snapshot", "restore", file.to_str().unwrap(), &data], flags].concat()));
    member.start_healthy();
    member
}

pub fn lone(folder: &TempDir, url: &str) -> Member {
    let mut member = alone(folder);
    for flag in [&format!("--archive={url}"), "--archive-interval=50ms", "--archive-restore"] {
        member.flag(flag);
    }
    member
}

pub fn refusal(member: &mut Member) -> String {
    member.start();
    assert!(!member.wait_outcome(), "it serves");
    member.log_text().lines().last().unwrap().to_owned()
}

#[test]
fn a_deleted_prefix_comes_back_although_the_leader_died_in_between() {
    let folder = TempDir::new("archive-cluster");
    let url = archive_in(&folder);
    let mut members = started_cluster(&folder, 3, &[&format!("--archive={url}"), "--archive-interval=50ms"]);
    await_revision(&url, 1);
    retry(&members[0], &["put", "/app/1", "one"]);
    // The next leader can continue a chain once it has an entry with data.
    await_revision(&url, 2);
    let is_uploader = |member: &Member| member.metric("etcd_server_archive_is_uploader") == "1";
    let uploader = members.iter().position(is_uploader).unwrap_or(0);
    drop(members.remove(uploader));
    retry(&members[0], &["put", "/app/2", "two"]);
    keys(&members[0]);
    let before = hash_kv(&members[0]);
    retry(&members[0], &["del", "/app/", "--prefix"]);
    await_revision(&url, before.1 + 1);
    drop(members);

    let changes = stdout_of(etcdutl(&[
        "archive",
        "changes",
        &url,
        "--prefix=/app/",
        "--deletes",
        "--since=1h",
        "-w=json",
    ]));
    let deletion = json(changes.lines().next().unwrap());
    assert_eq!((changes.lines().count(), deletion["revision"].as_u64()), (2, Some(before.1 + 1)));
    let verified = stdout_of(etcdutl(&["archive", "verify", &url]));
    assert!(verified.ends_with("The archive is sound.\n") && !verified.contains("gap"), "{verified}");
    let (earlier, later) = (TempDir::new("archive-earlier"), TempDir::new("archive-later"));
    let member = restored(&earlier, &url, &[&format!("--revision={}", before.1)], &["--keep-revisions"]);
    assert_eq!((hash_kv(&member), keys(&member)), (before, "/app/1 /app/2".to_owned()));
    assert_eq!(keys(&restored(&later, &url, &["--time", deletion["time"].as_str().unwrap()], &[])), "");
}

#[test]
fn a_member_uploads_its_last_entries_when_it_stops() {
    let folder = TempDir::new("archive-stop");
    let (url, mut member) = (archive_in(&folder), alone(&folder));
    member.flag(&format!("--archive={url}"));
    member.flag("--archive-interval=1h");
    member.start_healthy();
    await_revision(&url, 1);
    retry(&member, &["put", "last", "word"]);
    assert_ne!(member.metric("etcd_server_archive_lag_seconds"), "0");
    member.terminate();
    assert!(stdout_of(etcdutl(&["archive", "changes", &url])).contains("PUT \"last\""));
}

#[test]
fn a_lone_member_restores_itself_and_its_revisions_rise() {
    let folder = TempDir::new("archive-lone");
    let url = archive_in(&folder);
    let mut member = lone(&folder, &url);
    member.flag(&format!("--wal-dir={}", folder.path().join("log").display()));
    member.start_healthy();
    for key in ["a", "b"] {
        retry(&member, &["put", key, "1"]);
        let revision = hash_kv(&member).1;
        await_revision(&url, revision);
        member.kill();
        for lost in [Path::new(member.setting("data-dir")), &folder.path().join("log")] {
            fs::remove_dir_all(lost).unwrap();
        }
        member.start_healthy();
        assert!(hash_kv(&member).1 > revision + 1_000_000_000);
    }
    assert_eq!(keys(&member), "a b");
    let (_, why) = error_of(member.etcdctl(&["member", "add", "second", "--peer-urls=http://127.0.0.1:1"]));
    assert!(why.contains("--archive-restore"), "{why}");

    // A restore to the first chain must skip the revisions of the later ones too.
    let file = folder.path().join("saved.db");
    let saved = stdout_of(etcdutl(&["archive", "restore", &url, file.to_str().unwrap(), "--revision=2"]));
    let bump =
        saved.split("--bump-revision ").nth(1).and_then(|rest| rest.split(' ').next()?.parse::<u64>().ok());
    assert!(bump > Some(2_000_000_000), "{saved}");
}

#[test]
fn a_lone_member_does_not_start_in_doubt() {
    let folder = TempDir::new("archive-doubt");
    let url = archive_in(&folder);
    assert!(refusal(&mut lone(&folder, &format!("{url}/unmounted"))).contains("does not exist"));

    let mut first = alone(&folder);
    first.flag(&format!("--archive={url}"));
    first.flag("--archive-interval=50ms");
    first.start_healthy();
    await_revision(&url, 1);
    let other = TempDir::new("archive-doubt-other");
    let mut second = lone(&other, &url);
    assert!(refusal(&mut second).contains("these peer URLs and this token make cluster"));

    for flag in ["name", "initial-advertise-peer-urls", "initial-cluster"] {
        second.set(flag, first.setting(flag));
    }
    retry(&first, &["put", "alive", "1"]);
    await_revision(&url, 2);
    thread::scope(|scope| {
        let refused = scope.spawn(|| refusal(&mut second));
        while !refused.is_finished() {
            retry(&first, &["put", "alive", "1"]);
        }
        assert!(refused.join().unwrap().contains("runs on another machine"));
    });

    let learner = format!("--peer-urls=http://127.0.0.1:{}", free_port());
    retry(&first, &["member", "add", "learner", "--learner", &learner]);
    first.terminate();
    assert!(refusal(&mut second).contains("has another member, which may live"));
    assert!(!Path::new(second.setting("data-dir")).join("member/wal").exists());
}

#[test]
fn a_member_serves_while_its_bucket_does_not_answer() {
    let (folder, silent) = (TempDir::new("archive-silent"), TcpListener::bind("127.0.0.1:0").unwrap());
    let (mut member, endpoint) = (alone(&folder), format!("http://{}", silent.local_addr().unwrap()));
    member.flag("--archive=s3://backups/prod");
    member.start_with(&[
        ("AWS_ENDPOINT_URL", &endpoint),
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "key"),
    ]);
    member.wait_healthy();
    let _request = silent.accept().unwrap();
    retry(&member, &["put", "a", "1"]);
    assert_eq!(member.metric("etcd_server_archive_index"), "0");
    assert_ne!(member.metric("etcd_server_archive_lag_seconds"), "0");
    member.terminate();
}

/// A member with a lease and users wrote the first chain, lost its disk, and wrote the second. The hashes are its own.
#[test]
fn an_archive_of_format_1_opens_whole() {
    let url = concat!(env!("CARGO_MANIFEST_DIR"), "/crates/archive/tests/data/format-1");
    assert!(stdout_of(etcdutl(&["archive", "verify", url])).contains("gap of 2.438s"));
    let changes = stdout_of(etcdutl(&["archive", "changes", url, "--deletes", "--prefix=/app/2"]));
    assert!(changes.ends_with("entry 23  revision 7  DELETE \"/app/2\"  by \"alice\"\n"), "{changes}");
    let moments: [(&[&str], _, _); 2] = [
        (&["--time=2026-12-26T01:52:06.717Z"], "3188180647, 6", "/app/1\n\n/app/2\n\n/app/3\n\n/leased\n\n"),
        (&[], "3975228019, 1002403008", "/after\n\n/leased\n\n"),
    ];
    for (moment, hash, keys) in moments {
        let folder = TempDir::new("archive-format");
        let member = restored(&folder, url, moment, &["--keep-revisions"]);
        let as_root = |args: &[&str]| stdout_of(member.etcdctl(&[&["--user=root:pw"], args].concat()));
        assert!(as_root(&["endpoint", "hashkv"]).contains(hash));
        assert_eq!(as_root(&["get", "/", "--prefix", "--keys-only"]), keys);
        assert!(as_root(&["lease", "list"]).starts_with("found 1 leases"));
        assert_eq!(as_root(&["user", "get", "alice"]), "User: alice\nRoles: writer\n");
    }
}
