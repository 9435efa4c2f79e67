//! Logs that `--wal-dir` puts elsewhere, in data directories that are copied, moved and restored.
mod sequences;

use crate::{
    directories::lay_out,
    support::{TempDir, alone},
};
use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

/// All files below a folder with their content, and all links with their targets.
fn tree(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![folder.to_path_buf()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(&next).unwrap() {
            let path = entry.unwrap().path();
            let content = if path.is_symlink() {
                fs::read_link(&path).unwrap().into_os_string().into_encoded_bytes()
            } else if path.is_dir() {
                folders.push(path.clone());
                Vec::new()
            } else {
                fs::read(&path).unwrap()
            };
            found.insert(path, content);
        }
    }
    found
}

/// Version 0.1.0 links by absolute paths and does not name the owner of a log.
fn lays_out_as_0_1_0(data_dir: &Path) {
    let link = data_dir.join("member/wal");
    if !link.is_symlink() {
        return;
    }
    let log = fs::canonicalize(&link).unwrap();
    fs::remove_file(&link).unwrap();
    symlink(&log, &link).unwrap();
    if log.join("owner.json").exists() {
        fs::remove_file(log.join("owner.json")).unwrap();
    }
}

/// The link in the draft leads to the original's draft, which the start of a copy must not remove.
#[test]
fn a_copy_of_an_interrupted_import_leaves_the_original_alone() {
    let folder = TempDir::new("copied-import");
    let mut member = alone(&folder);
    let (original, copy) = (folder.path().join("original"), folder.path().join("copy"));
    lay_out("3.7.1", &original);
    let wals = original.join("wal");
    fs::rename(original.join("member/wal"), &wals).unwrap();
    symlink(&wals, original.join("member/wal")).unwrap();
    let draft = original.join("import.tmp/member");
    fs::create_dir_all(&draft).unwrap();
    fs::write(draft.join("importing"), "").unwrap();
    fs::create_dir(wals.join("imported")).unwrap();
    fs::write(wals.join("imported/half"), "").unwrap();
    symlink(wals.join("imported"), draft.join("wal")).unwrap();
    sequences::run(&format!("cp -a {} {}", original.display(), copy.display()));
    let before = tree(&original);
    member.set("data-dir", copy.to_str().unwrap());
    member.start_healthy();
    assert_eq!(member.etcdctl(&["user", "list"]).stdout, b"alice\nroot\n");
    assert!(tree(&original) == before, "the original has changed");
}

/// A member with a copied unit file would continue the log of the first.
#[test]
fn a_new_member_does_not_take_the_log_of_another() {
    let folder = TempDir::new("taken-log");
    let mut members = [alone(&folder), alone(&folder)];
    let wals = folder.path().join("wals");
    for member in &mut members {
        member.flag(&format!("--wal-dir={}", wals.display()));
    }
    let [first, second] = &mut members;
    first.start_healthy();
    first.terminate();
    second.set("data-dir", folder.path().join("second").to_str().unwrap());
    let before = tree(&wals);
    assert!(!sequences::starts(second));
    let log = second.log_text();
    assert!(log.contains("a new member needs an empty directory"), "{log}");
    assert!(tree(&wals) == before && !folder.path().join("second").exists());
    // The same place, emptied: as in etcd, the log goes on.
    fs::remove_dir_all(first.setting("data-dir")).unwrap();
    assert!(sequences::starts(first));
}
