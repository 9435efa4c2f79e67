//! `--pods-file` and `etcdutl pods`, with processes in the place of a StatefulSet's pods.
use crate::support::{Member, TempDir, cluster, error_of, etcdutl, free_port, json, retry, stdout_of};
use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    process::Output,
    thread,
    time::{Duration, Instant},
};

const ROOT: &str = "--user=root:pw";

struct StatefulSet {
    pods: Vec<Member>,
    peer_url: String,
    directory: TempDir,
}

impl StatefulSet {
    /// Three stopped pods, whose peer ports end in their ordinals. Pods also poll higher ordinals, so ten ports are taken.
    fn new(name: &str) -> StatefulSet {
        let (directory, mut ports) = (TempDir::new(name), BTreeSet::new());
        let has_ten =
            |port: &u16| ports.insert(*port) && (0..10).all(|last| ports.contains(&(port / 10 * 10 + last)));
        let tens = std::iter::repeat_with(free_port).find(has_ten).unwrap() / 10;
        let mut pods = cluster(&directory, 3);
        for (ordinal, pod) in pods.iter_mut().enumerate() {
            for flag in ["listen-peer-urls", "initial-advertise-peer-urls"] {
                pod.set(flag, &format!("http://127.0.0.1:{tens}{ordinal}"));
            }
            pod.flag(&format!("--pods-file={}/pods.json", directory.path().display()));
            pod.flag("--bcrypt-cost=4");
        }
        let set = StatefulSet { pods, peer_url: format!("http://127.0.0.1:{tens}{{ordinal}}"), directory };
        set.configure(r#""replicas":3"#);
        set
    }

    fn configure(&self, fields: &str) {
        let draft = self.directory.path().join("draft");
        fs::write(&draft, format!(r#"{{"peerURL":"{}",{fields}}}"#, self.peer_url)).unwrap();
        fs::rename(draft, self.directory.path().join("pods.json")).unwrap();
    }

    fn job(&self, args: &[&str]) -> Output {
        etcdutl(&[&["pods"], args, &["--peer-url", &self.peer_url]].concat())
    }

    fn lose_volumes(&mut self, ordinals: std::ops::Range<usize>) {
        self.pods[ordinals.clone()].iter_mut().for_each(Member::kill);
        for pod in &mut self.pods[ordinals] {
            fs::remove_dir_all(pod.setting("data-dir")).unwrap();
            pod.start();
        }
    }

    /// Waits until so many pods are ready, and checks that they are the only members.
    fn await_members(&self, count: usize) {
        let begun = Instant::now();
        for pod in &self.pods[..count] {
            while !pod.http_get("/readyz").is_ok_and(|(status, _)| status == 200) {
                assert!(begun.elapsed() < Duration::from_secs(180), "{}", pod.log_text());
                thread::sleep(Duration::from_millis(100));
            }
        }
        let members = retry(&self.pods[0], &[ROOT, "member", "list"]);
        assert!(members.lines().count() == count && !members.contains("true"), "{members}");
    }

    fn await_value(&self, ordinal: usize, value: &str) {
        let (pod, begun) = (&self.pods[ordinal], Instant::now());
        while pod.etcdctl(&[ROOT, "get", "key", "--print-value-only"]).stdout.trim_ascii() != value.as_bytes()
        {
            assert!(begun.elapsed() < Duration::from_secs(180), "{}", pod.log_text());
            thread::sleep(Duration::from_millis(300));
        }
    }

    fn value(&self, ordinal: usize) -> String {
        retry(&self.pods[ordinal], &[ROOT, "get", "key", "--print-value-only"]).trim().to_owned()
    }
}

#[test]
fn pods_join_leave_and_replace_a_lost_volume_with_authentication_on() {
    let mut set = StatefulSet::new("pods-resize");
    set.pods[..2].iter_mut().for_each(Member::start);
    set.pods[0].wait_for_line("a silent pod may have data");
    assert_eq!(["/livez", "/readyz"].map(|path| set.pods[0].http_get(path).unwrap().0), [200, 503]);
    set.pods[2].start();
    set.await_members(3);
    for command in [&["put", "key", "kept"][..], &["user", "add", "root:pw"], &["auth", "enable"]] {
        retry(&set.pods[0], command);
    }
    set.lose_volumes(0..1);
    set.await_members(3);

    set.pods[0].kill();
    error_of(set.job(&["resize", "--replicas=1", "--wait=3s"]));
    set.pods[0].start();
    stdout_of(set.job(&["resize", "--replicas=1"]));
    set.pods[1].kill();
    set.pods[2].wait_for_line("former data aside");
    set.await_members(1);

    stdout_of(set.job(&["resize", "--replicas=3"]));
    set.pods[1].start();
    set.await_members(3);
    assert_eq!([0, 1, 2].map(|ordinal| set.value(ordinal)), ["kept"; 3]);
}

#[test]
fn a_lost_majority_waits_for_a_survivor_and_a_snapshot_is_restored_once() {
    let mut set = StatefulSet::new("pods-restore");
    set.pods.iter_mut().for_each(Member::start);
    set.await_members(3);
    let snapshot = set.directory.path().join("saved.db").display().to_string();
    for command in [["put", "key", "saved"], ["snapshot", "save", &snapshot], ["put", "key", "later"]] {
        retry(&set.pods[2], &command);
    }
    set.lose_volumes(0..2);
    set.pods[2].wait_for_line("restore.generation=1 and restore.survivor=2");
    set.configure(r#""replicas":3,"generation":1,"survivor":2"#);
    set.await_members(3);
    assert_eq!(set.value(0), "later");

    set.configure(r#""replicas":3,"generation":2"#);
    let restore = |source: &str| set.job(&["restore", source, "--replicas=3", "--generation=2", "--wait=3m"]);
    error_of(restore(concat!(env!("CARGO_MANIFEST_DIR"), "/README.md")));
    assert_eq!(set.value(0), "later");
    stdout_of(restore(&snapshot));
    assert_eq!(set.value(2), "saved");
    assert!(Path::new(set.pods[2].setting("data-dir")).join("member.replaced/wal").is_dir());
    let put = json(&retry(&set.pods[1], &["put", "key", "after", "-w=json"]));
    assert!(put["header"]["revision"].as_u64() > Some(1_000_000_000));
    assert!(stdout_of(restore(&snapshot)).contains("nothing was restored"));
    assert_eq!(set.value(0), "after");

    // The way back.
    set.configure(r#""replicas":3,"generation":3,"replaced":1"#);
    set.await_value(0, "later");
}

#[test]
fn a_copied_volume_waits_for_an_order_and_a_pod_for_its_password() {
    let [mut original, mut copy] = ["pods-original", "pods-copy"].map(StatefulSet::new);
    original.configure(r#""replicas":1,"auth":true"#);
    original.pods[0].start();
    original.pods[0].wait_for_line("authentication is off");
    assert_eq!(original.pods[0].http_get("/readyz").unwrap().0, 503);
    for command in [&["put", "key", "kept"][..], &["user", "add", "root:pw"], &["auth", "enable"]] {
        retry(&original.pods[0], command);
    }
    original.await_members(1);
    original.pods[0].kill();
    let data = Path::new(copy.pods[0].setting("data-dir")).to_owned();
    fs::rename(original.pods[0].setting("data-dir"), &data).unwrap();
    // The first format names no pod, so the WAL must tell.
    fs::write(data.join("member/pod.json"), r#"{"generation":0,"pending":null}"#).unwrap();
    copy.configure(r#""replicas":1"#);
    copy.pods[0].start();
    copy.pods[0].wait_for_line("a copy from another pod");
    copy.pods[0].kill();

    // A survivor of the first format, which has not started yet.
    fs::rename(&data, original.pods[0].setting("data-dir")).unwrap();
    let record = Path::new(original.pods[0].setting("data-dir")).join("member/pod.json");
    fs::write(record, r#"{"generation":1,"pending":{"Seed":{"forces_new_cluster":true}}}"#).unwrap();
    original.configure(r#""replicas":1,"generation":1,"survivor":0"#);
    original.pods[0].start();
    original.pods[0].wait_for_line("former data aside");
    original.await_value(0, "kept");
}

/// The order of events in `kubeadm reset`.
#[test]
fn a_stopping_member_does_not_write_its_deleted_data_again() {
    let directory = TempDir::new("pods-reset");
    let mut member = crate::support::started(&directory, &[]);
    retry(&member, &["put", "secret", "1"]);
    let data = Path::new(member.setting("data-dir")).join("member");
    fs::rename(&data, directory.path().join("gone")).unwrap();
    // The member may have noticed the loss and exited.
    member.signal(crate::support::Signal::TERM).ok();
    member.wait_ended();
    assert!(!data.exists());
}
