//! Members and clusters that come back with the commands that logs and `etcdctl diagnose` name.
use crate::support::{Member, TempDir, etcdctl, etcdctl_command, retry, started_cluster};
use std::{
    fs::File,
    path::Path,
    time::{Duration, Instant},
};

/// Runs a command of a message, which waits for the member that it replaces. Returns that member once it runs.
fn joined_by(command: &str, folder: &TempDir, old: &Member) -> Member {
    let output = folder.path().join("replace");
    let mut words = command.split(' ');
    assert_eq!(words.next(), Some("etcdctl"), "{command}");
    let mut child = etcdctl_command().args(words).stdout(File::create(&output).unwrap()).spawn().unwrap();
    let text = || std::fs::read_to_string(&output).unwrap();
    let begin = Instant::now();
    while !text().contains("ETCD_INITIAL_CLUSTER_STATE=") {
        assert!(
            child.try_wait().unwrap().is_none() && begin.elapsed() < Duration::from_secs(60),
            "{}",
            text()
        );
        std::thread::sleep(Duration::from_millis(50));
    }
    let (_, port) = old.setting("listen-peer-urls").rsplit_once(':').unwrap();
    let mut member = Member::joining(folder, old.setting("name"), port.parse().unwrap(), &text());
    member.start();
    assert!(child.wait().unwrap().success(), "{}", text());
    member.wait_healthy();
    assert!(text().contains(" replaced by "), "{}", text());
    member
}

fn wipe(member: &Member) {
    std::fs::remove_dir_all(member.setting("data-dir")).unwrap();
}

fn diagnosis(member: &Member) -> String {
    String::from_utf8(member.etcdctl(&["diagnose"]).stdout).unwrap()
}

/// The text between the two.
fn part<'a>(text: &'a str, begin: &str, end: &str) -> &'a str {
    let rest = &text[text.find(begin).unwrap_or_else(|| panic!("no {begin} in {text}"))..];
    &rest[..rest.find(end).unwrap()]
}

#[test]
fn members_without_their_data_join_again() {
    let folder = TempDir::new("repairs");
    let mut members = started_cluster(&folder, 3, &[]);
    retry(&members[0], &["put", "k", "v"]);

    members[2].kill();
    wipe(&members[2]);
    members[2].start();
    assert_eq!(members[2].wait_ended().code(), Some(1));
    let log = members[2].log_text();
    let command = part(log.lines().last().unwrap(), "etcdctl ", "`");
    members[2] = joined_by(command, &folder, &members[2]);

    // This one begins a cluster of its own, which takes writes.
    members[1].kill();
    wipe(&members[1]);
    let (name, peer) =
        (members[1].setting("name").to_owned(), members[1].setting("listen-peer-urls").to_owned());
    members[1].set("initial-cluster", &format!("{name}={peer}"));
    members[1].start_healthy();
    retry(&members[1], &["put", "other", "data"]);
    let found = diagnosis(&members[0]);
    assert!(found.starts_with("unhealthy: m1 has begun a cluster of its own ("), "{found}");
    members[1].terminate();
    wipe(&members[1]);
    members[1] = joined_by(part(&found, "etcdctl ", "\n"), &folder, &members[1]);
    assert_eq!(members[1].etcdctl(&["get", "k", "--print-value-only"]).stdout, b"v\n");
    let healthy = "healthy: all 3 voting members answer, one of them can fail";
    assert!(diagnosis(&members[0]).starts_with(healthy), "{}", diagnosis(&members[0]));
}

#[test]
fn a_forced_cluster_keeps_its_new_members_while_the_flag_stays() {
    let folder = TempDir::new("forced");
    let mut members = started_cluster(&folder, 3, &[]);
    retry(&members[0], &["put", "k", "v"]);
    members.iter_mut().for_each(Member::kill);

    members[0].flag("--force-new-cluster-once");
    members[0].start_healthy();
    let count = |member: &Member| retry(member, &["member", "list"]).lines().count();
    assert_eq!(count(&members[0]), 1);
    let mark = Path::new(members[0].setting("data-dir")).join("member/forced-new-cluster");
    assert!(mark.exists());

    let peer = members[1].setting("listen-peer-urls").to_owned();
    let lines = retry(&members[0], &["member", "add", "new", "--peer-urls", &peer]);
    let (_, port) = peer.rsplit_once(':').unwrap();
    let mut new = Member::joining(&folder, "new", port.parse().unwrap(), &lines);
    new.start_healthy();

    members[0].terminate();
    members[0].start_healthy();
    assert!(members[0].log_text().contains("--force-new-cluster-once has acted before"));
    assert_eq!(count(&members[0]), 2);
    members[0].terminate();
    assert_eq!(etcdctl(&new.client, &["get", "k", "--consistency=s", "--print-value-only"]).stdout, b"v\n");

    // etcd's flag acts at every start.
    new.kill();
    members[0].flag("--force-new-cluster");
    members[0].start_healthy();
    assert_eq!(count(&members[0]), 1);
    assert!(members[0].log_text().contains("--force-new-cluster-once would not"));
}
