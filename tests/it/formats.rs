//! Data directories and snapshots that earlier versions wrote open whole: core/tests/data/formats.
use crate::{
    directories::{fixtures, lay_out_files},
    support::{Member, TempDir, alone, etcdutl, hash_kv, stdout_of},
};
use std::{fs, path::Path};

fn check(member: &Member, version: &str, expected: (u64, u64, i64)) {
    assert_eq!(hash_kv(member), expected, "{version}");
    let get = |args: &[&str]| stdout_of(member.etcdctl(&[&["get", "--print-value-only"], args].concat()));
    assert_eq!(get(&["/app/1"]), "value 61\n", "{version}");
    assert_eq!(get(&["/app/1", "--rev", "60"]), "value 31\n", "{version}");
    assert_eq!((get(&["/app/7"]), get(&["/late/10"])), (String::new(), "late 10\n".to_string()), "{version}");
    let leases = stdout_of(member.etcdctl(&["lease", "list"]));
    let lease = leases.lines().last().unwrap();
    let lease = stdout_of(member.etcdctl(&["lease", "timetolive", lease, "--keys"]));
    assert!(lease.contains("granted with TTL(4000000000s)") && lease.contains("keys([/leased])"), "{lease}");
    assert_eq!(stdout_of(member.etcdctl(&["user", "get", "alice"])), "User: alice\nRoles: reader\n");
    let role = stdout_of(member.etcdctl(&["role", "get", "reader"]));
    assert!(role.contains("KV Read:\n\t/app/1\n"), "{role}");
}

#[test]
fn directories_and_snapshots_of_earlier_versions_open_whole() {
    let formats = fixtures().join("formats");
    let table = fs::read_to_string(formats.join("expected.txt")).unwrap();
    for line in table.lines() {
        let [version, hash, revision, compacted] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let expected = (hash.parse().unwrap(), revision.parse().unwrap(), compacted.parse().unwrap());
        let folder = TempDir::new(&format!("formats-{version}"));
        let mut member = alone(&folder);
        lay_out_files(
            &formats.join(version).join("member"),
            &Path::new(member.setting("data-dir")).join("member"),
        );
        for _ in 0..2 {
            member.start_healthy();
            check(&member, version, expected);
            member.terminate();
        }

        let restored = folder.path().join("restored");
        let (from, to) = (formats.join(version).join("snapshot.db"), restored.to_str().unwrap());
        stdout_of(etcdutl(&[
            "snapshot",
            "restore",
            from.to_str().unwrap(),
            "--data-dir",
            to,
            "--keep-revisions",
        ]));
        member.set("data-dir", to);
        member.start_healthy();
        check(&member, version, expected);
    }
}
