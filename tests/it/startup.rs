//! Data directories that are inaccessible, new, incomplete or gone.
use crate::{
    directories::lay_out,
    support::{TempDir, alone, error_of, etcdutl, hash_kv, started, stdout_of},
};
use std::{fs, path::PathBuf};

#[test]
fn a_member_whose_directory_is_gone_acknowledges_no_write() {
    for (flags, is_moved) in [(&[][..], false), (&["--unsafe-no-fsync"], true)] {
        let folder = TempDir::new("gone");
        let mut member = started(&folder, flags);
        stdout_of(member.etcdctl(&["put", "k", "1"]));
        let (dir, away) = (PathBuf::from(member.setting("data-dir")), folder.path().join("away"));
        if is_moved { fs::rename(&dir, &away) } else { fs::remove_dir_all(&dir) }.unwrap();
        assert!(!member.etcdctl(&["put", "k", "2", "--command-timeout=2s"]).status.success());
        assert_eq!(member.wait_ended().code(), Some(1));
        assert!(member.log_text().contains("was deleted, moved or unmounted"), "{}", member.log_text());
    }
}

#[test]
fn an_inaccessible_directory_is_reported_once() {
    let folder = TempDir::new("inaccessible");
    let mut member = alone(&folder);
    // The check of access cannot create its file, even for root.
    fs::create_dir_all(PathBuf::from(member.setting("data-dir")).join(".touch")).unwrap();
    member.start();
    assert_eq!(member.wait_ended().code(), Some(1));
    assert_eq!(member.log_text().matches("cannot access data directory").count(), 1, "{}", member.log_text());
}

#[test]
fn a_snapshot_is_restored_to_new_volumes() {
    let folder = TempDir::new("volumes");
    let mut member = started(&folder, &[]);
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    stdout_of(member.etcdctl(&["put", "k", "v"]));
    stdout_of(member.etcdctl(&["snapshot", "save", &path("saved.db")]));
    member.terminate();
    for name in ["data/lost+found", "wal/lost+found"] {
        fs::create_dir_all(path(name)).unwrap();
    }
    let restore = || {
        etcdutl(&[
            "snapshot",
            "restore",
            &path("saved.db"),
            "--data-dir",
            &path("data"),
            "--wal-dir",
            &path("wal"),
        ])
    };
    stdout_of(restore());
    assert!(error_of(restore()).1.contains("not empty"));
    member.set("data-dir", &path("data"));
    member.start_healthy();
    assert_eq!(stdout_of(member.etcdctl(&["get", "k"])), "k\nv\n");
}

/// etcd 3.8 writes none.
#[test]
fn a_directory_without_snap_files_is_imported() {
    let hashes = [false, true].map(|is_removed| {
        let folder = TempDir::new("no-snap-files");
        let mut member = alone(&folder);
        let dir = PathBuf::from(member.setting("data-dir"));
        lay_out("3.7.1-snapcount20", &dir);
        if is_removed {
            fs::remove_file(dir.join("member/snap/0000000000000002-000000000000003f.snap")).unwrap();
        }
        member.start_healthy();
        hash_kv(&member)
    });
    assert_eq!(hashes[0], hashes[1]);
}

#[test]
fn the_empty_backend_file_of_an_earlier_release_is_refused_with_the_commands_that_work() {
    let folder = TempDir::new("empty-backend");
    let (db, new) = (format!("{}/db", folder.path().display()), folder.path().join("new"));
    std::fs::write(&db, "").unwrap();
    let restore = ["snapshot", "restore", &db, "--skip-hash-check", "--data-dir", new.to_str().unwrap()];
    for words in [&restore[..], &["snapshot", "status", &db], &["hashkv", &db]] {
        let (code, why) = error_of(etcdutl(words));
        assert_eq!(code, 1, "{why}");
        assert!(
            why.contains("`etcdctl snapshot save FILE`")
                && why.contains("`etcdutl salvage --data-dir DIR FILE`"),
            "{why}"
        );
    }
    assert!(!new.exists());
}

#[test]
fn the_tools_keep_the_backend_file_of_a_clean_stop_detcds() {
    let folder = TempDir::new("stop-copy");
    let mut member = started(&folder, &[]);
    stdout_of(member.etcdctl(&["put", "k", "v"]));
    let hash = hash_kv(&member).0;
    member.terminate();
    let dir = member.setting("data-dir").to_owned();
    let db = format!("{dir}/member/snap/db");
    stdout_of(etcdutl(&["defrag", "--data-dir", &dir]));
    stdout_of(etcdutl(&["migrate", "--data-dir", &dir, "--target-version", "3.6"]));
    assert!(stdout_of(etcdutl(&["hashkv", &db])).starts_with(&format!("{hash}, ")));
    member.start_healthy();
    assert_eq!(hash_kv(&member).0, hash);
    assert!(!member.log_text().contains("importing etcd data"), "{}", member.log_text());
}
