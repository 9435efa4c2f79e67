//! Detects that an open WAL segment was deleted or moved. Writes to it would succeed, but recovery would not find them.
use detcd_platform::{FileId, file_id, file_id_at};
use std::{ffi::CString, fs::File, io, os::unix::ffi::OsStrExt as _, path::Path};

pub struct PathCheck {
    path: CString,
    identity: FileId,
}

impl PathCheck {
    /// Returns `None` if the OS cannot report the file's identity.
    pub fn new(file: &File, path: &Path) -> Option<PathCheck> {
        Some(PathCheck {
            path: CString::new(path.as_os_str().as_bytes()).ok()?,
            identity: file_id(file).ok()?,
        })
    }

    /// Errors: `NotFound` if the path no longer exists or names another file. Other OS errors are inconclusive and
    /// ignored.
    pub fn check(&self) -> io::Result<()> {
        let is_gone = match file_id_at(&self.path) {
            Ok(identity) => identity != self.identity,
            Err(error) => matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory),
        };
        let message = "the WAL is no longer at this path: its directory was deleted, moved or unmounted while the member ran. \
                    Put it back, or replace this member with `etcdctl member replace`";
        if is_gone { Err(io::Error::new(io::ErrorKind::NotFound, message)) } else { Ok(()) }
    }
}
