//! The contract of a runtime's directory operations.
//!
//! - `list` returns the base names of the files directly in a directory, in byte order. It omits subdirectories. A
//!   missing directory is empty.
//! - `rename` replaces its target, whose directory must exist.
//! - `rename` and `remove` of a missing file fail with `NotFound` and change nothing.
//! - `sync_dir` works for every directory in which a file was ever opened, for its ancestors, and for the data
//!   directory (`""`). It fails with `NotFound` otherwise, because an fsync of nothing must not pass for durability.
use crate::{Disk, File as _, Runtime};
use bytes::Bytes;
use std::io::{self, ErrorKind};

/// Checks the contract of directory operations. Leaves test files in `conformance/names`, and one in `conformance`.
pub async fn names<R: Runtime>(rt: &R) {
    let disk = rt.disk();
    check_missing_dirs(disk).await;
    check_list(disk).await;
    check_rename(disk).await;
    check_remove(disk).await;
}

async fn create_file(disk: &impl Disk, name: &str, content: &'static [u8]) {
    let mut file = disk.open(name).await.expect("a file can be made");
    file.append(Bytes::from_static(content)).await.expect("a file can be appended to");
}

async fn content(disk: &impl Disk, name: &str) -> Bytes {
    let mut file = disk.open(name).await.expect("a file can be opened");
    file.read_at(0, usize::MAX).await.expect("a file can be read")
}

async fn list(disk: &impl Disk, dir: &str) -> Vec<String> {
    disk.list(dir).await.expect("a folder can be listed")
}

fn assert_not_found<T>(operation: &str, result: io::Result<T>) {
    match result {
        Ok(_) => panic!("{operation} succeeds"),
        Err(error) => assert_eq!(error.kind(), ErrorKind::NotFound, "{operation}: {error}"),
    }
}

async fn check_missing_dirs(disk: &impl Disk) {
    for dir in ["conformance/names", "conformance/names/deeper", "no-such-folder"] {
        assert!(list(disk, dir).await.is_empty(), "a folder that is not there is empty");
        assert_not_found("syncing a folder that is not there", disk.sync_dir(dir).await);
    }
    assert!(list(disk, "no-such-folder").await.is_empty(), "and neither listing nor syncing makes it");
    disk.sync_dir("").await.expect("the data directory itself is always there");
}

async fn check_list(disk: &impl Disk) {
    for name in ["b", "a", "a-longer", "B", "0.tmp", "deeper/x", "deeper/still/y"] {
        create_file(disk, &format!("conformance/names/{name}"), b"").await;
    }
    create_file(disk, "conformance/names-beside", b"").await;
    let expected = ["0.tmp", "B", "a", "a-longer", "b"];
    assert_eq!(
        list(disk, "conformance/names").await,
        expected,
        "files of the folder itself, ascending by bytes"
    );
    assert_eq!(list(disk, "conformance/names/deeper").await, ["x"]);
    assert_eq!(list(disk, "conformance/names/deeper/still").await, ["y"]);
    let parent_files = list(disk, "conformance").await;
    assert!(parent_files.contains(&"names-beside".to_string()), "{parent_files:?}");
    assert!(!parent_files.contains(&"names".to_string()), "a folder is no file: {parent_files:?}");
    for dir in
        ["conformance/names/deeper/still", "conformance/names/deeper", "conformance/names", "conformance", ""]
    {
        disk.sync_dir(dir).await.expect("every folder on the way can be synced");
    }
}

async fn check_rename(disk: &impl Disk) {
    let name = |name: &str| format!("conformance/names/move/{name}");
    create_file(disk, &name("from"), b"new").await;
    create_file(disk, &name("to"), b"old").await;
    disk.rename(&name("from"), &name("to")).await.expect("a rename replaces its target");
    assert_eq!(list(disk, "conformance/names/move").await, ["to"]);
    assert_eq!(&content(disk, &name("to")).await[..], b"new");

    disk.rename(&name("to"), &name("to")).await.expect("a rename to the same name");
    assert_eq!(&content(disk, &name("to")).await[..], b"new", "a rename to the same name changes nothing");

    assert_not_found("renaming what is not there", disk.rename(&name("nothing"), &name("to")).await);
    assert_eq!(&content(disk, &name("to")).await[..], b"new", "and its target stays as it was");
    assert_not_found(
        "renaming into a folder that is not there",
        disk.rename(&name("to"), &name("none/to")).await,
    );
    assert_eq!(list(disk, "conformance/names/move").await, ["to"]);

    disk.rename(&name("to"), "conformance/names/deeper/z").await.expect("a rename to another folder");
    assert!(list(disk, "conformance/names/move").await.is_empty());
    assert_eq!(list(disk, "conformance/names/deeper").await, ["x", "z"]);
    disk.sync_dir("conformance/names/move").await.expect("a folder that was emptied is still there");
}

async fn check_remove(disk: &impl Disk) {
    let name = "conformance/names/gone";
    assert_not_found("removing what is not there", disk.remove(name).await);
    create_file(disk, name, b"x").await;
    disk.remove(name).await.expect("a removal");
    assert_not_found("removing what was removed", disk.remove(name).await);
    assert!(!list(disk, "conformance/names").await.contains(&"gone".to_string()));
    assert!(content(disk, name).await.is_empty(), "a name that is used again is a new file");
}
