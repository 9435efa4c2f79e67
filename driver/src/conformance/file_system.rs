//! The contract of [`FileSystem`]: the POSIX semantics that startup depends on.
use crate::startup::{FileSystem, FileType, OpenMode};
use std::{io::ErrorKind, path::Path};

/// Checks `fs` in `root`, which must be an empty directory whose path has no symbolic link.
pub fn file_system(fs: &dyn FileSystem, root: &Path) {
    let path_of = |name: &str| root.join(name);
    let error_kind = |result: std::io::Result<()>| result.expect_err("this call must fail").kind();
    let names = |name: &str| {
        let mut names = fs.list(&path_of(name)).expect("a directory");
        names.sort();
        names
    };
    ["a", "a/b", "c"].iter().for_each(|name| fs.mkdir(&path_of(name)).expect("a new name"));
    assert_eq!(error_kind(fs.mkdir(&path_of("a"))), ErrorKind::AlreadyExists);
    assert_eq!(error_kind(fs.mkdir(&path_of("x/y"))), ErrorKind::NotFound);
    assert_eq!(error_kind(fs.open(&path_of("c/f"), OpenMode::Append).map(drop)), ErrorKind::NotFound);

    for (access, content) in [(OpenMode::Create, "x"), (OpenMode::Create, "xx"), (OpenMode::Truncate, "x")] {
        let mut file = fs.open(&path_of("c/f"), access).expect("a file");
        file.append(b"x").and_then(|()| file.sync()).expect("there is space");
        let mut buffer = [0; 9];
        let len = file.read_at(&mut buffer, 0).expect("a readable file");
        assert_eq!(&buffer[..len], content.as_bytes(), "{access:?}");
    }
    assert_eq!(error_kind(fs.stat(&path_of("c/f/g")).map(drop)), ErrorKind::NotADirectory);

    fs.symlink(Path::new("../../c"), &path_of("a/b/link")).expect("a new name");
    assert_eq!(
        fs.realpath(&path_of("a/b/link/../a")).ok(),
        Some(path_of("a")),
        "`..` leaves the link's target"
    );
    assert_eq!(fs.lstat(&path_of("a/b/link")).expect("the link").kind, FileType::Symlink);
    assert_eq!(fs.stat(&path_of("a/b/link")).ok(), fs.stat(&path_of("c")).ok());
    assert_eq!(error_kind(fs.rename(&path_of("c"), &path_of("a/b/link"))), ErrorKind::NotADirectory);
    assert_eq!(error_kind(fs.rename(&path_of("c"), &path_of("a"))), ErrorKind::DirectoryNotEmpty);
    assert_eq!(error_kind(fs.rmdir(&path_of("c"))), ErrorKind::DirectoryNotEmpty);

    let before = fs.stat(&path_of("a/b")).expect("a directory");
    fs.rename(&path_of("a/b"), &path_of("a/d"))
        .and_then(|()| fs.sync_dir(&path_of("a")))
        .expect("a free name");
    let after = fs.stat(&path_of("a/d")).expect("a directory");
    assert_eq!(
        (after.inode, after.birth_time),
        (before.inode, before.birth_time),
        "a move keeps the identity"
    );
    if fs.exchange(&path_of("a"), &path_of("c")).is_err() {
        [("a", "x"), ("c", "a"), ("x", "c")]
            .iter()
            .for_each(|(from, to)| fs.rename(&path_of(from), &path_of(to)).expect("a free name"));
    }
    assert_eq!([names("a"), names("c"), names("c/d/link")], [["f"], ["d"], ["d"]], "a link is a path");
    fs.unlink(&path_of("c/d/link"))
        .and_then(|()| fs.rmdir(&path_of("c/d")))
        .expect("the link goes, not its target");
    assert_eq!(names(""), ["a", "c"]);
}
