//! Commands of `etcdctl` and `etcdutl` that operators call by hand.
use crate::{
    directories::lay_out,
    support::{Member, TempDir, error_of, etcdctl, etcdutl, json, started, stdout_of},
};
use std::{
    fs::File,
    path::{Path, PathBuf},
    process::Command,
};

#[test]
fn space_lists_the_largest_prefixes() {
    let folder = TempDir::new("space");
    let member = started(&folder, &[]);
    for number in 0..130 {
        stdout_of(member.etcdctl(&["put", &format!("/app/a/{number}"), "v"]));
    }
    stdout_of(member.etcdctl(&["put", "/app/b/large", &"x".repeat(5000)]));
    stdout_of(member.etcdctl(&["put", "/app/b/large", &"x".repeat(6000)]));
    let found = json(&stdout_of(member.etcdctl(&["space", "-w", "json"])));
    assert_eq!((&found["keys"], &found["versions"]), (&131.into(), &132.into()), "more than one page");
    let prefixes: Vec<_> =
        found["prefixes"].as_array().unwrap().iter().map(|line| line["prefix"].as_str().unwrap()).collect();
    assert_eq!(prefixes, ["/app/b/", "/app/a/"]);
    assert_eq!(found["prefixes"][0]["bytes"], 6000 + "/app/b/large".len());
    let text = stdout_of(member.etcdctl(&["space", "--prefix", "/app/", "--depth", "1"]));
    assert!(text.starts_with("7.3 kB in 131 keys with 132 versions\n"), "{text}");
    let words = ["space", "--depth", "0"];
    assert_eq!(error_of(member.etcdctl(&words)), (128, "Error: --depth must be at least 1".to_owned()));
}

#[test]
fn a_check_spares_existing_keys_and_removes_its_own() {
    let folder = TempDir::new("check");
    let member = started(&folder, &[]);
    stdout_of(member.etcdctl(&["put", "/mine/1", "v"]));
    let (code, why) = error_of(member.etcdctl(&["check", "perf", "--prefix", "/mine/"]));
    let advice = "prefix \"/mine/\" has keys. Delete with 'etcdctl del --prefix /mine/' first";
    assert_eq!((code, why), (3, format!("Error: {advice}")));
    for check in ["perf", "datascale"] {
        let refused = error_of(member.etcdctl(&["check", check, "--load", "none"]));
        assert_eq!(refused, (4, "Error: unknown load option none".to_owned()));
    }
    let text = stdout_of(member.etcdctl(&["check", "datascale", "--auto-compact"]));
    let lines: Vec<&str> = text.lines().collect();
    let [begins, compacting, compacted, passed] = lines.as_slice() else { panic!("{text}") };
    let load = "[10000 key-value pairs, 1024 bytes per key-value, 50 concurrent clients]";
    assert_eq!(*begins, format!("Start data scale check for work load {load}."));
    assert!(compacting.starts_with("Compacting with revision "), "{text}");
    assert!(compacted.starts_with("Compacted with revision "), "{text}");
    assert!(passed.starts_with("PASS: Approximate system memory used : "), "{text}");
    assert_eq!(stdout_of(member.etcdctl(&["get", "", "--prefix", "--keys-only"])), "/mine/1\n\n");
}

#[test]
fn completion_scripts_work_in_bash() {
    let complete = |program: &str, script: Vec<u8>, typed: &str| {
        let folder = TempDir::new("completion");
        let path = folder.path().join("script");
        std::fs::write(&path, script).unwrap();
        let words = "read -ra COMP_WORDS <<<\"$2\"; COMP_CWORD=$((${#COMP_WORDS[@]} - 1))";
        let call = "_$1 \"$1\" \"${COMP_WORDS[-1]}\" \"${COMP_WORDS[-2]}\"; echo \"${COMPREPLY[*]}\"";
        let shell = format!("source \"$0\"; {words}; {call}");
        let output = Command::new("bash").arg("-c").arg(shell).arg(&path).args([program, typed]).output();
        stdout_of(output.unwrap()).trim_end().to_owned()
    };
    let ctl = || stdout_of(etcdctl("", &["completion", "bash"])).into_bytes();
    assert_eq!(complete("etcdctl", ctl(), "etcdctl make"), "make-mirror");
    assert_eq!(complete("etcdctl", ctl(), "etcdctl member li"), "list");
    assert_eq!(complete("etcdctl", ctl(), "etcdctl get --print-v"), "--print-value-only");
    assert_eq!(complete("etcdctl", ctl(), "etcdctl get -w ta"), "table");
    let utl = stdout_of(etcdutl(&["completion", "bash"])).into_bytes();
    assert_eq!(complete("etcdutl", utl, "etcdutl snapshot res"), "restore");
    let refused = error_of(etcdutl(&["completion", "tcsh"]));
    assert_eq!(refused, (1, "Error: invalid argument \"tcsh\" for \"etcdutl completion\"".to_owned()));
}

fn storage_version(file: &Path) -> String {
    let status = json(&stdout_of(etcdutl(&["snapshot", "status", file.to_str().unwrap(), "-w", "json"])));
    status["version"].as_str().unwrap().to_owned()
}

/// Migrates, and returns the last line of the log.
fn migrate(dir: &Path, version: &str) -> String {
    let output = etcdutl(&["migrate", "--data-dir", dir.to_str().unwrap(), "--target-version", version]);
    let log = String::from_utf8(output.stderr.clone()).unwrap();
    stdout_of(output);
    log.lines().last().unwrap().to_owned()
}

#[test]
fn migrate_sets_the_storage_version_of_etcds_files() {
    let folder = TempDir::new("migrate");
    let dir = folder.path().join("real");
    lay_out("3.7.1", &dir);
    let db = dir.join("member/snap/db");
    let hash = || stdout_of(etcdutl(&["hashkv", db.to_str().unwrap()]));
    let before = hash();
    for (version, stored, line) in [
        ("3.7", "3.7.0", "storage version up-to-date\t{\"storage-version\": \"3.7\"}"),
        ("3.5", "", "updated storage version\t{\"new-storage-version\": \"3.5.0\"}"),
        ("3.6", "3.6.0", "updated storage version\t{\"new-storage-version\": \"3.6.0\"}"),
    ] {
        let log = migrate(&dir, version);
        assert!(log.ends_with(line), "{log}");
        assert_eq!((storage_version(&db).as_str(), hash()), (stored, before.clone()));
    }
    let data_dir = dir.to_str().unwrap();
    stdout_of(etcdutl(&["defrag", "--data-dir", data_dir]));
    assert_eq!(storage_version(&db), "3.6.0", "stays");
    let words = ["migrate", "--data-dir", data_dir, "--target-version", "3.8"];
    let refused = error_of(etcdutl(&words));
    let why = "Error: cannot create migration plan: version \"3.8.0\" is not supported";
    assert_eq!(refused, (1, why.to_owned()));
    stdout_of(etcdutl(&[&words[..], &["--force"]].concat()));
    assert_eq!(storage_version(&db), "3.8.0");

    let running = File::open(&db).unwrap();
    running.lock().unwrap();
    for words in [&words[..], &["defrag", "--data-dir", data_dir], &["hashkv", db.to_str().unwrap()]] {
        let (code, why) = error_of(etcdutl(&[words, &["--timeout", "100ms"]].concat()));
        assert_eq!((code, why.ends_with("member/snap/db: timeout")), (2, true), "{why}");
    }
}

#[test]
fn migrate_works_before_the_first_checkpoint() {
    let folder = TempDir::new("migrate-early");
    let mut member = started(&folder, &[]);
    let dir = PathBuf::from(member.setting("data-dir"));
    let db = dir.join("member/snap/db");
    stdout_of(member.etcdctl(&["put", "k", "v"]));
    member.kill();
    // Earlier releases leave it so.
    std::fs::write(&db, "").unwrap();
    let log = migrate(&dir, "3.7");
    assert!(log.ends_with("storage version up-to-date\t{\"storage-version\": \"3.7\"}"), "{log}");
    assert_eq!(std::fs::metadata(&db).unwrap().len(), 0, "nothing is written");
    for version in ["3.6", "3.5", "3.6"] {
        let log = migrate(&dir, version);
        assert!(log.ends_with(&format!("{{\"new-storage-version\": \"{version}.0\"}}")), "{log}");
        let log = migrate(&dir, version);
        assert!(log.ends_with(&format!("up-to-date\t{{\"storage-version\": \"{version}\"}}")), "{log}");
    }
    member.start_healthy();
    assert_eq!(stdout_of(member.etcdctl(&["get", "k"])), "k\nv\n");
    assert!(!dir.join("before-import").exists(), "the directory is still detcd's");
}

#[test]
fn migrate_prepares_detcds_files_for_an_older_etcd() {
    let folder = TempDir::new("migrate-own");
    let mut member = started(&folder, &["--snapshot-count=20"]);
    let dir = PathBuf::from(member.setting("data-dir"));
    // The second begins after the first counts.
    let has_checkpoint = |member: &Member| {
        member.files("member/snap").iter().filter(|name| name.ends_with(".snap")).count() >= 2
    };
    let mut number = 0;
    while !has_checkpoint(&member) {
        number += 1;
        stdout_of(member.etcdctl(&["put", "k", &number.to_string()]));
    }
    member.terminate();
    let log = migrate(&dir, "3.6");
    assert!(log.ends_with("{\"new-storage-version\": \"3.6.0\"}"), "{log}");
    assert_eq!(storage_version(&dir.join("member/snap/db")), "3.6.0");
    member.start_healthy();
    assert_eq!(stdout_of(member.etcdctl(&["get", "k"])), format!("k\n{number}\n"));
    assert!(!dir.join("before-import").exists(), "the directory is still detcd's");
}

#[test]
fn each_program_names_its_version_and_commit() {
    let git =
        std::process::Command::new("git").args(["--git-dir=.git", "rev-parse", "--short=9", "HEAD"]).output();
    let head = git.ok().filter(|output| output.status.success()).map(crate::support::stdout_of);
    let commit = option_env!("DETCD_GIT_SHA").or(head.as_deref()).unwrap_or("Not provided").trim();
    for program in [env!("CARGO_BIN_EXE_etcd"), env!("CARGO_BIN_EXE_etcdctl"), env!("CARGO_BIN_EXE_etcdutl")]
    {
        let text =
            crate::support::stdout_of(std::process::Command::new(program).arg("--version").output().unwrap());
        assert!(text.lines().next().unwrap().ends_with("ersion: 3.7.1"), "{text}");
        assert!(text.contains(&format!("\nGit SHA: {commit}\n")), "{text}");
        assert!(text.contains(concat!("\ndetcd Version: ", env!("CARGO_PKG_VERSION"), "\n")), "{text}");
    }
}
