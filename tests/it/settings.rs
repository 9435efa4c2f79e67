//! Startup settings, log lines that scripts wait for, and commands in pipelines.
use crate::support::{TempDir, alone, started};
use std::{
    io::{BufRead as _, BufReader},
    os::unix::process::ExitStatusExt as _,
    process::{Command, Stdio},
};

/// With a file, flags and variables do not count.
#[test]
fn a_member_starts_from_a_configuration_file() {
    let folder = TempDir::new("config-file");
    let path = folder.path().join("etcd.conf.yml");
    let mut member = alone(&folder);
    let keys = ["data-dir", "listen-client-urls", "advertise-client-urls", "listen-peer-urls"];
    let urls = ["initial-advertise-peer-urls", "initial-cluster"];
    let lines = keys.iter().chain(&urls).map(|key| format!("{key}: {}\n", member.setting(key)));
    let text = lines.collect::<String>() + "name: m0\nheartbeet-interval: 50\n";
    std::fs::write(&path, &text).unwrap();
    member.flag("--name=other");
    member.flag(&format!("--config-file={}", path.display()));
    member.start_healthy();
    let list = member.etcdctl(&["member", "list"]);
    assert!(String::from_utf8(list.stdout).unwrap().contains(", m0, "));
    let log = member.log_text();
    assert!(log.contains("loaded server configuration, other configuration command line flags"), "{log}");
    assert!(log.contains("heartbeet-interval is unknown; did you mean heartbeat-interval?"), "{log}");
}

#[test]
fn check_config_prints_origins_and_starts_nothing() {
    let folder = TempDir::new("check-config");
    let path = folder.path().join("etcd.conf.yml");
    let run = |args: &[&str], variables: &[(&str, &str)]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_etcd"));
        let command = command.current_dir(folder.path()).env_clear().envs(variables.iter().copied());
        let ended = command.arg("--check-config").args(args).output().unwrap();
        let texts = [ended.stdout, ended.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        (ended.status.code(), texts)
    };
    let has = |text: &str, row: &[&str]| {
        let found = text.lines().any(|line| line.split_whitespace().eq(row.iter().copied()));
        assert!(found, "{row:?} in {text}");
    };
    let (code, [settings, remarks]) = run(&["--name=a"], &[("ETCD_MAX_TXN_OPS", "5")]);
    assert_eq!((code, remarks.as_str()), (Some(0), ""));
    has(&settings, &["name", "--name", "a"]);
    has(&settings, &["max-txn-ops", "ETCD_MAX_TXN_OPS", "5"]);
    has(&settings, &["data-dir", "default", "a.etcd"]);
    has(&settings, &["initial-cluster", "default", "a=http://localhost:2380"]);

    std::fs::write(&path, "# A remark.\nname: b\n").unwrap();
    let file = [("ETCD_CONFIG_FILE", path.to_str().unwrap())];
    let (code, [settings, remarks]) = run(&["--name=a"], &file);
    has(&settings, &["name", &format!("{}:2", path.display()), "b"]);
    assert_eq!(remarks, "--name: ignored, because there is a configuration file\n");
    assert_eq!(code, Some(0));

    std::fs::write(&path, "name: b\nelection-timeout: 1\n").unwrap();
    let (code, [settings, why]) = run(&[], &file);
    assert_eq!((code, settings.as_str()), (Some(1), ""));
    assert!(why.contains("--election-timeout[1ms]") && why.contains("etcd.conf.yml:2"), "{why}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[test]
fn an_unreadable_configuration_file_ends_the_start() {
    let folder = TempDir::new("no-config-file");
    let ended = Command::new(env!("CARGO_BIN_EXE_etcd"))
        .current_dir(folder.path())
        .env_clear()
        .env("ETCD_CONFIG_FILE", "missing.yml")
        .output()
        .unwrap();
    let log = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(1), "{log}");
    assert!(log.contains("missing.yml: No such file") && log.contains("failed to verify flags"), "{log}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn a_second_process_waits_for_the_data_directory() {
    let folder = TempDir::new("hand-over");
    // Three processes with the same name and data directory, on different ports.
    let (mut first, mut second, mut third) = (alone(&folder), alone(&folder), alone(&folder));
    first.start_healthy();
    assert!(first.etcdctl(&["put", "a", "1"]).status.success());
    for (waiting, log) in [(&mut second, "second.log"), (&mut third, "third.log")] {
        waiting.log = folder.path().join(log);
        waiting.start();
        waiting.wait_for_line("waiting for another process to release the data directory");
        assert!(!waiting.log_text().contains("ready to serve client requests"));
    }
    // A waiting process can be stopped.
    third.terminate();
    first.terminate();
    second.wait_healthy();
    assert_eq!(second.etcdctl(&["get", "a", "--print-value-only"]).stdout, b"1\n");
}

#[test]
fn a_closed_pipe_ends_a_command_silently() {
    for program in [env!("CARGO_BIN_EXE_etcdctl"), env!("CARGO_BIN_EXE_etcdutl")] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let ended =
            Command::new(program).arg("--help").stdout(writer).stderr(Stdio::piped()).output().unwrap();
        assert_eq!((ended.status.signal(), ended.stderr), (Some(13), vec![]), "{program}");
    }
}

#[test]
fn the_command_of_a_watch_does_not_read_standard_input() {
    let folder = TempDir::new("watch-input");
    let member = started(&folder, &[]);
    assert!(member.etcdctl(&["put", "a", "1"]).status.success());
    let mut watch = Command::new(env!("CARGO_BIN_EXE_etcdctl"))
        .env_clear()
        .env("PATH", "/usr/bin:/bin")
        .args(["--endpoints", &member.client, "watch", "a", "--rev", "2", "--", "sh", "-c", "cat; echo done"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // Stays open, like a terminal.
    let typed = watch.stdin.take();
    let lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let printed: Vec<String> = lines.take(4).map(Result::unwrap).collect();
    assert_eq!(printed, ["PUT", "a", "1", "done"]);
    watch.kill().unwrap();
    watch.wait().unwrap();
    drop(typed);
}

#[test]
fn the_log_has_the_lines_that_scripts_wait_for() {
    let folder = TempDir::new("lines");
    let member = started(&folder, &[]);
    for value in ["1", "2"] {
        assert!(member.etcdctl(&["put", "a", value]).status.success());
    }
    assert!(member.etcdctl(&["compaction", "3", "--physical"]).status.success());
    assert!(member.etcdctl(&["defrag"]).status.success());
    let snapshot = folder.path().join("snapshot");
    assert!(member.etcdctl(&["snapshot", "save", snapshot.to_str().unwrap()]).status.success());
    let log = member.log_text();
    for line in [
        "published local member to cluster through raft",
        "set initial cluster version",
        "finished scheduled compaction",
        "finished defragmenting directory",
    ] {
        assert!(log.contains(line), "{line}: {log}");
    }
    let status = crate::support::etcdutl(&["snapshot", "status", snapshot.to_str().unwrap(), "-w", "table"]);
    let table = String::from_utf8(status.stdout).unwrap();
    assert!(table.contains("│ REVISION │ TOTAL KEYS │ TOTAL SIZE │ VERSION │"), "{table}");
    let restored = folder.path().join("restored");
    let (snapshot, restored) = (snapshot.to_str().unwrap(), restored.to_str().unwrap());
    let ours = "--initial-advertise-peer-urls=http://127.0.0.1:1";
    let cluster = "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2";
    let done = crate::support::etcdutl(&[
        "--data-dir",
        restored,
        "snapshot",
        "restore",
        snapshot,
        "--name=a",
        ours,
        cluster,
    ]);
    let log = String::from_utf8(done.stderr).unwrap();
    assert!(done.status.success(), "{log}");
    assert_eq!(log.matches("\tadded member\t").count(), 2, "{log}");
    let done = crate::support::etcdutl(&["defrag", "--data-dir", restored]);
    assert!(String::from_utf8(done.stderr).unwrap().contains("finished defragmenting directory"));
}
