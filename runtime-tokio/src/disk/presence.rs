//! Notices that a WAL segment has left its path. Writes to a deleted or moved file succeed, but no start would find them.
use std::{
    ffi::{CStr, CString},
    fs::File,
    io,
    os::unix::ffi::OsStrExt as _,
    path::Path,
};

/// Device and inode.
type Identity = (u64, u64);

pub struct Presence {
    path: CString,
    identity: Identity,
}

impl Presence {
    /// `None` if the system does not tell which file this is.
    pub fn of(file: &File, path: &Path) -> Option<Presence> {
        Some(Presence {
            path: CString::new(path.as_os_str().as_bytes()).ok()?,
            identity: of_file(file).ok()?,
        })
    }

    /// Errors: `NotFound` if the path leads nowhere or to another file. Other errors of the system prove nothing.
    pub fn check(&self) -> io::Result<()> {
        let is_gone = match at_path(&self.path) {
            Ok(identity) => identity != self.identity,
            Err(error) => matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory),
        };
        let text = "the WAL is no longer at this path: its directory was deleted, moved or unmounted while the member ran. \
                    Put it back, or replace this member with `etcdctl member replace`";
        if is_gone { Err(io::Error::new(io::ErrorKind::NotFound, text)) } else { Ok(()) }
    }
}

#[cfg(target_os = "linux")]
fn of_file(file: &File) -> io::Result<Identity> {
    statx(file, c"", rustix::fs::AtFlags::EMPTY_PATH)
}

#[cfg(target_os = "linux")]
fn at_path(path: &CStr) -> io::Result<Identity> {
    statx(rustix::fs::CWD, path, rustix::fs::AtFlags::empty())
}

/// Asks for no timestamps: after such a query, Linux gives the next write a fine-grained one, and its fsync an inode to write.
#[cfg(target_os = "linux")]
fn statx(base: impl std::os::fd::AsFd, path: &CStr, flags: rustix::fs::AtFlags) -> io::Result<Identity> {
    use rustix::fs::{AtFlags, StatxFlags, makedev};
    let facts = rustix::fs::statx(base, path, flags | AtFlags::STATX_DONT_SYNC, StatxFlags::INO)?;
    Ok((makedev(facts.stx_dev_major, facts.stx_dev_minor), facts.stx_ino))
}

#[cfg(not(target_os = "linux"))]
fn of_file(file: &File) -> io::Result<Identity> {
    use std::os::unix::fs::MetadataExt as _;
    file.metadata().map(|facts| (facts.dev(), facts.ino()))
}

#[cfg(not(target_os = "linux"))]
fn at_path(path: &CStr) -> io::Result<Identity> {
    use std::os::unix::fs::MetadataExt as _;
    std::fs::metadata(std::ffi::OsStr::from_bytes(path.to_bytes())).map(|facts| (facts.dev(), facts.ino()))
}
