//! `--client-limits-file`.
use crate::archive::until;
use crate::support::{Member, TempDir, alone, error_of, retry, started};
use std::{fs, process::Command};

const REFUSE_ALL: &str = "clients:\n  127.0.0.1: {calls-per-second: 0}\n";
const TYPO: &str = "clients:\n  127.0.0.1: {call-per-second: 100}\n";
const GAUGE: &str = "etcd_server_client_limits_reload_failed";

fn assert_refused(member: &Member) {
    let (_, error) = error_of(member.etcdctl(&["put", "refused", "1"]));
    assert!(error.contains("etcdserver: too many requests"), "{error}");
}

#[test]
fn limits_survive_a_bad_file_and_a_restart_and_a_refusal_has_no_effect() {
    let dir = TempDir::new("client-limits");
    let path = dir.file("limits.yaml");
    fs::write(&path, REFUSE_ALL).unwrap();
    let mut member = started(&dir, &[&format!("--client-limits-file={path}")]);
    assert_refused(&member);
    assert_eq!(member.metric(GAUGE), "0");

    fs::write(&path, TYPO).unwrap();
    assert!(member.wait_for_line("did you mean calls-per-second?").contains("line 2"));
    assert_refused(&member);
    member.kill();
    member.start_healthy();
    assert_refused(&member);
    assert_eq!(member.metric(GAUGE), "1");

    fs::write(&path, format!("mode: report\n{REFUSE_ALL}")).unwrap();
    until("the file is loaded", || member.metric(GAUGE) == "0");
    retry(&member, &["put", "served", "1"]);
    assert_eq!(retry(&member, &["get", "", "--prefix"]), "served\n1\n");
}

#[test]
fn a_bad_file_fails_check_config_but_not_the_first_start() {
    let dir = TempDir::new("client-limits-start");
    let (path, config) = (dir.file("limits.yaml"), dir.file("etcd.yaml"));
    fs::write(&path, TYPO).unwrap();
    fs::write(&config, format!("client-limits-file: {path}")).unwrap();
    let checked =
        Command::new(env!("CARGO_BIN_EXE_etcd")).args(["--check-config", "--config-file", &config]).output();
    assert!(error_of(checked.unwrap()).1.contains("limits.yaml: line 2"));

    let mut member = alone(&dir);
    member.start_with(&[("ETCD_CLIENT_LIMITS_FILE", &path)]);
    member.wait_healthy();
    retry(&member, &["put", "a", "1"]);
    fs::write(&path, format!("mode: report\n{REFUSE_ALL}")).unwrap();
    member.wait_for_line("loaded the client limits");
    retry(&member, &["put", "a", "2"]);
    assert!(member.wait_for_line("would have refused").contains("127.0.0.1"));

    fs::write(&path, "clients:\n  job: {bytes-per-second: 2kB, mode: report}").unwrap();
    let checked =
        Command::new(env!("CARGO_BIN_EXE_etcd")).args(["--check-config", "--config-file", &config]).output();
    let parsed = String::from_utf8(checked.unwrap().stderr).unwrap();
    let job = "\"job\": calls-per-second: unlimited, bytes-per-second: 2000, calls-in-flight: unlimited, watchers: unlimited";
    assert!(parsed.contains(&format!("limits of client {job}, mode: report")), "{parsed}");
    assert_eq!(member.log_text().matches("no client is limited").count(), 1);
}
