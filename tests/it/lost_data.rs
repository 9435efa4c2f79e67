//! Procedures that must not lose an acknowledged write: copies of `member/snap/db`, and restarts after a lost disk.
use crate::support::{Member, TempDir, alone, cluster, etcdutl, retry, started, started_cluster, stdout_of};
use std::{
    fs,
    path::{Path, PathBuf},
};

fn backend(member: &Member) -> PathBuf {
    Path::new(member.setting("data-dir")).join("member/snap/db")
}

fn lose_disk(member: &mut Member) {
    member.kill();
    fs::remove_dir_all(member.setting("data-dir")).unwrap();
}

fn keys(member: &Member) -> Vec<String> {
    retry(member, &["get", "", "--from-key", "--keys-only"]).split_whitespace().map(str::to_owned).collect()
}

/// A stopped member whose data directory is restored from a copy of `db`.
fn restored(folder: &TempDir, copy: &Path) -> Member {
    let member = alone(folder);
    restore(&member, copy);
    member
}

fn restore(member: &Member, copy: &Path) {
    let flags = ["name", "data-dir", "initial-cluster", "initial-advertise-peer-urls"];
    let flags = flags.map(|flag| format!("--{flag}={}", member.setting(flag)));
    let mut args = vec!["snapshot", "restore", copy.to_str().unwrap(), "--skip-hash-check"];
    args.extend(flags.iter().map(String::as_str));
    stdout_of(etcdutl(&args));
}

#[test]
fn a_stop_leaves_a_restore_in_place_of_its_directory_intact() {
    let folder = TempDir::new("db-swapped");
    let (mut old, backup) = (started(&folder, &[]), folder.path().join("backup.db"));
    retry(&old, &["put", "wanted", "1"]);
    retry(&old, &["snapshot", "save", backup.to_str().unwrap()]);
    retry(&old, &["del", "wanted"]);
    fs::rename(old.setting("data-dir"), folder.path().join("old")).unwrap();
    let mut member = restored(&folder, &backup);
    assert_eq!(backend(&member), backend(&old));
    // The member may have noticed the swap and exited.
    old.signal(crate::support::Signal::TERM).ok();
    old.wait_ended();
    member.start_healthy();
    assert_eq!(keys(&member), ["wanted"]);
}

#[test]
fn the_backend_file_is_a_verified_backup() {
    let [first, second, third] = ["db-first", "db-second", "db-third"].map(TempDir::new);
    let (mut member, copy) = (started(&first, &[]), first.path().join("copy.db"));
    retry(&member, &["put", "a", "1"]);
    member.terminate();
    fs::copy(backend(&member), &copy).unwrap();
    assert!(etcdutl(&["defrag", "--data-dir", member.setting("data-dir")]).status.success());
    // Even after a defragmentation, a damaged file is neither restored nor taken for etcd's file.
    let mut damaged = fs::read(backend(&member)).unwrap();
    for at in 0..damaged.len() {
        damaged[at] ^= u8::from(damaged[at..].starts_with(b"127.0.0.1"));
    }
    fs::write(backend(&member), damaged).unwrap();
    assert!(!etcdutl(&["snapshot", "status", backend(&member).to_str().unwrap()]).status.success());
    member.start_healthy();
    assert!(!member.log_text().contains("importing etcd data"));

    // The restored state is in no WAL entry.
    let mut member = restored(&second, &copy);
    let stale = fs::read(backend(&member)).unwrap();
    member.flag("--snapshot-count=5");
    member.start_healthy();
    member.kill();
    member.start_healthy();
    assert_eq!(keys(&member), ["a"]);

    // Earlier versions left the restored file there.
    (0..30).for_each(|_| drop(retry(&member, &["put", "b", "2"])));
    member.kill();
    fs::write(backend(&member), stale).unwrap();
    member.start_healthy();
    retry(&member, &["put", "c", "3"]);
    member.terminate();
    let mut member = restored(&third, &backend(&member));
    member.start_healthy();
    assert_eq!(keys(&member), ["a", "b", "c"]);
}

#[test]
fn a_wal_that_ends_before_the_backend_loses_nothing() {
    let folder = TempDir::new("db-ahead");
    let mut member = started(&folder, &[]);
    let wal = Path::new(member.setting("data-dir")).join("member/wal/0000000000000000-0000000000000000.wal");
    retry(&member, &["put", "a", "1"]);
    let earlier = fs::read(&wal).unwrap();
    retry(&member, &["put", "b", "2"]);
    member.terminate();
    fs::write(&wal, earlier).unwrap();
    member.start_healthy();
    assert_eq!(keys(&member), ["a", "b"]);
    assert!(member.log_text().contains("the end of the log is lost"), "{}", member.log_text());
}

#[test]
fn an_empty_member_that_reached_no_peer_at_its_start_does_not_vote() {
    let folder = TempDir::new("empty-votes");
    let mut members = started_cluster(&folder, 3, &[]);
    (0..3).for_each(|_| drop(retry(&members[2], &["put", "before", "x"])));
    members[2].kill();
    retry(&members[0], &["put", "paid", "yes"]);
    members[0].kill();
    lose_disk(&mut members[1]);
    members[1].start();
    members[1].wait_for_line("starting local member");
    members[2].start();
    assert_eq!(members[1].wait_ended().code(), Some(1));
    assert!(members[1].log_text().lines().last().unwrap().contains("has already been bootstrapped"));
    members[0].start_healthy();
    assert_eq!(keys(&members[2]), ["before", "paid"]);
}

#[test]
fn two_histories_are_reported_once_and_both_stay() {
    let folder = TempDir::new("two-histories");
    let mut members = started_cluster(&folder, 3, &[]);
    (0..10).for_each(|_| drop(retry(&members[0], &["put", "old", "x"])));
    members[0].kill();
    members[1..].iter_mut().for_each(lose_disk);
    members[1..].iter_mut().for_each(Member::start);
    (0..30).for_each(|_| drop(retry(&members[1], &["put", "new", "x"])));
    members[0].start();
    members[0].wait_for_line("this member has the old data");
    for member in &members[1..] {
        member.wait_for_line("found two histories");
        assert_eq!(keys(member), ["new"]);
    }
    let found = String::from_utf8(members[1].etcdctl(&["diagnose"]).stdout).unwrap();
    assert!(found.contains(&format!("the old data is on {}", members[0].setting("name"))), "{found}");
    for member in &mut members[1..] {
        member.kill();
        assert_eq!(member.log_text().matches("found two histories").count(), 1);
    }
    members[0].kill();
    members[0].flag("--force-new-cluster-once");
    members[0].start_healthy();
    assert_eq!(keys(&members[0]), ["old"]);
}

#[test]
fn a_conflict_between_followers_clears_once_all_are_restored() {
    let folder = TempDir::new("restored-late");
    let (mut members, backup) = (started_cluster(&folder, 3, &[]), folder.path().join("backup.db"));
    (0..10).for_each(|_| drop(retry(&members[0], &["put", "old", "x"])));
    retry(&members[0], &["snapshot", "save", backup.to_str().unwrap()]);
    members[0].kill();
    members[1..].iter_mut().for_each(lose_disk);
    let start_restored = |member: &mut Member| {
        restore(member, &backup);
        member.start();
    };
    members[1..].iter_mut().for_each(start_restored);
    members[1..].iter_mut().for_each(Member::wait_healthy);
    members[0].start();
    members[1..].iter().for_each(|member| drop(member.wait_for_line("found two histories")));
    let has_error = |member: &Member| retry(member, &["endpoint", "status", "-w", "json"]).contains("errors");
    // A follower hides the error while the old member is silent, and shows it again at the next campaign.
    let is_reported = |_| {
        std::thread::sleep(std::time::Duration::from_millis(200));
        members[1..].iter().all(has_error)
    };
    assert!((0..300).any(is_reported));
    lose_disk(&mut members[0]);
    start_restored(&mut members[0]);
    let is_clear = |_| {
        std::thread::sleep(std::time::Duration::from_secs(1));
        !members.iter().any(has_error)
    };
    assert!((0..60).any(is_clear));
}

#[test]
fn members_of_two_clusters_log_both_ids_as_etcd_does() {
    let folder = TempDir::new("two-tokens");
    let mut members = cluster(&folder, 2);
    members[0].flag("--initial-cluster-token=another");
    members.iter_mut().for_each(Member::start);
    for cause in
        ["request", "request sent was ignored due to", "request sent was ignored by remote peer due to"]
    {
        let line = members[0].wait_for_line(&format!("{cause} cluster ID mismatch"));
        assert!(
            line.contains("remote-peer-cluster-id") && line.contains("local-member-cluster-id"),
            "{line}"
        );
    }
    assert!(!members[0].log_text().contains("the peer rejected a message"));
}
