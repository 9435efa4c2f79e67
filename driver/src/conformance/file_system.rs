//! The contract of [`FileSystem`]: the POSIX semantics that startup depends on.
use crate::startup::{Access, FileSystem, FileType};
use std::{io::ErrorKind, path::Path};

/// Checks `fs` in `root`, which must be an empty directory whose path has no symbolic link.
pub fn file_system(fs: &dyn FileSystem, root: &Path) {
    let at = |name: &str| root.join(name);
    let refusal = |result: std::io::Result<()>| result.expect_err("this call must fail").kind();
    let names = |name: &str| {
        let mut names = fs.list(&at(name)).expect("a directory");
        names.sort();
        names
    };
    ["a", "a/b", "c"].iter().for_each(|name| fs.mkdir(&at(name)).expect("a new name"));
    assert_eq!(refusal(fs.mkdir(&at("a"))), ErrorKind::AlreadyExists);
    assert_eq!(refusal(fs.mkdir(&at("x/y"))), ErrorKind::NotFound);
    assert_eq!(refusal(fs.open(&at("c/f"), Access::Append).map(drop)), ErrorKind::NotFound);

    for (access, content) in [(Access::Create, "x"), (Access::Create, "xx"), (Access::Truncate, "x")] {
        let mut file = fs.open(&at("c/f"), access).expect("a file");
        file.append(b"x").and_then(|()| file.sync()).expect("there is space");
        let mut buffer = [0; 9];
        let len = file.read_at(&mut buffer, 0).expect("a readable file");
        assert_eq!(&buffer[..len], content.as_bytes(), "{access:?}");
    }
    assert_eq!(refusal(fs.stat(&at("c/f/g")).map(drop)), ErrorKind::NotADirectory);

    fs.symlink(Path::new("../../c"), &at("a/b/link")).expect("a new name");
    assert_eq!(fs.realpath(&at("a/b/link/../a")).ok(), Some(at("a")), "`..` leaves the link's target");
    assert_eq!(fs.lstat(&at("a/b/link")).expect("the link").kind, FileType::Symlink);
    assert_eq!(fs.stat(&at("a/b/link")).ok(), fs.stat(&at("c")).ok());
    assert_eq!(refusal(fs.rename(&at("c"), &at("a/b/link"))), ErrorKind::NotADirectory);
    assert_eq!(refusal(fs.rename(&at("c"), &at("a"))), ErrorKind::DirectoryNotEmpty);
    assert_eq!(refusal(fs.rmdir(&at("c"))), ErrorKind::DirectoryNotEmpty);

    let before = fs.stat(&at("a/b")).expect("a directory");
    fs.rename(&at("a/b"), &at("a/d")).and_then(|()| fs.sync_dir(&at("a"))).expect("a free name");
    let after = fs.stat(&at("a/d")).expect("a directory");
    assert_eq!((after.inode, after.born), (before.inode, before.born), "a move keeps the identity");
    if fs.exchange(&at("a"), &at("c")).is_err() {
        [("a", "x"), ("c", "a"), ("x", "c")]
            .iter()
            .for_each(|(from, to)| fs.rename(&at(from), &at(to)).expect("a free name"));
    }
    assert_eq!([names("a"), names("c"), names("c/d/link")], [["f"], ["d"], ["d"]], "a link is a path");
    fs.unlink(&at("c/d/link")).and_then(|()| fs.rmdir(&at("c/d"))).expect("the link goes, not its target");
    assert_eq!(names(""), ["a", "c"]);
}
