//! `etcdctl auth bootstrap`.
use crate::support::{Member, TempDir, alone, error_of, etcdctl_command, started, stdout_of};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

const CHEAP_BCRYPT: &str = "--bcrypt-cost=4";

fn bootstrap(directory: &TempDir, member: &Member, content: &[u8]) -> Command {
    let file = directory.file("password");
    std::fs::write(&file, content).unwrap();
    let mut command = etcdctl_command();
    command.args(["--endpoints", &member.client, "auth", "bootstrap", "--wait=1m", "--password-file", &file]);
    command
}

#[test]
fn a_cluster_outside_the_peer_domain_is_left_alone() {
    let directory = TempDir::new("bootstrap");
    let member = started(&directory, &[CHEAP_BCRYPT]);
    let mut command = bootstrap(&directory, &member, b"secret");
    let (_, error) =
        error_of(command.arg("--wait=0s").env("DETCD_PEER_DOMAIN", "prod.svc").output().unwrap());
    assert!(error.contains("no member has a peer URL in"), "{error}");
    assert_eq!(stdout_of(member.etcdctl(&["user", "list"])), "");
    let (_, domain) = member.client.rsplit_once(':').unwrap().0.split_once('.').unwrap();
    stdout_of(command.env("DETCD_PEER_DOMAIN", domain).output().unwrap());
}

#[test]
fn every_partial_state_is_completed() {
    let directory = TempDir::new("bootstrap");
    let member = started(&directory, &[CHEAP_BCRYPT]);
    let ctl = |line: &str| stdout_of(member.etcdctl(&line.split(' ').collect::<Vec<_>>()));
    let steps = ["user add root:secret", "role add root", "user grant-role root root", "auth enable"];
    let others: [&[&str]; 3] = [&["user add root:old"], &["user add root --no-password"], &["role add root"]];
    for state in (0..=steps.len()).map(|done| &steps[..done]).chain(others) {
        state.iter().for_each(|line| drop(ctl(line)));
        stdout_of(bootstrap(&directory, &member, b"secret\n").output().unwrap());
        assert!(!member.etcdctl(&["get", "key"]).status.success(), "{state:?}");
        for line in ["--user=root:secret auth disable", "user delete root", "role delete root"] {
            ctl(line);
        }
    }
}

#[test]
fn concurrent_runs_wait_for_the_cluster_and_another_password_is_refused() {
    let directory = TempDir::new("bootstrap");
    let mut member = alone(&directory);
    let mut command = bootstrap(&directory, &member, b" pass:word ");
    command.arg("--command-timeout=1s").stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut runs: Vec<_> = (0..4).map(|_| command.spawn().unwrap()).collect();
    let (_, error) = error_of(command.arg("--wait=0s").output().unwrap());
    assert!(error.contains("not ready within --wait=0s"), "{error}");
    let mut lines = BufReader::new(runs[0].stderr.as_mut().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().starts_with("Waiting")));
    member.flag(CHEAP_BCRYPT);
    member.start();
    for run in runs {
        stdout_of(run.wait_with_output().unwrap());
    }
    let (code, error) = error_of(bootstrap(&directory, &member, b"pass:word").output().unwrap());
    assert!(code == 1 && error.contains("another password") && !error.contains("pass:word"), "{error}");
    let output = bootstrap(&directory, &member, "\u{feff} pass:word \r\n".as_bytes()).output().unwrap();
    assert_eq!(stdout_of(output), "Authentication is already enabled\n");
}

#[test]
fn an_unusable_file_is_refused_without_a_cluster() {
    let directory = TempDir::new("bootstrap");
    let member = alone(&directory);
    let cases: [(&[u8], &str); 4] =
        [(b"\n", "empty"), (b"a\nb", "one line"), (b"a\0b\0", "UTF-16"), (&[b'a'; 73], "72 bytes")];
    for (content, cause) in cases {
        let (code, error) = error_of(bootstrap(&directory, &member, content).output().unwrap());
        assert!(code == 128 && error.contains(cause), "{error}");
    }
}
