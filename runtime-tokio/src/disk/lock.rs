//! Locks that keep a second process, detcd or etcd, out of a data directory.
//!
//! etcd locks its backend file with `flock` and its log segments with locks of open file descriptions. The two kinds do
//! not conflict with each other, so each file takes the kind that etcd takes.
use super::with_path;
use std::{
    fs::{File, OpenOptions, TryLockError},
    io,
    path::Path,
};

const BACKEND: &str = "member/snap/db";

/// The locks of one data directory, released on drop.
#[derive(Debug)]
pub struct Locks {
    /// detcd locks the directory itself. Some network file systems cannot; there the segments' locks remain.
    _folder: Option<File>,
    /// etcd locks this file while it runs.
    backend: Option<File>,
}

impl Locks {
    /// Errors: `WouldBlock` if another process has the directory.
    pub fn take(root: &Path) -> io::Result<Locks> {
        let folder = File::open(root).map_err(with_path(root))?;
        let folder = flock(folder, root)?;
        let path = root.join(BACKEND);
        let backend = match OpenOptions::new().read(true).write(true).open(&path) {
            Ok(file) => flock(file, &path)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(with_path(&path)(error)),
        };
        Ok(Locks { _folder: folder, backend })
    }

    pub fn release_backend(&mut self) {
        self.backend.take().iter().for_each(release);
    }
}

/// Ends a `flock`. Closing the file would not, while a child between fork and exec has a copy of the descriptor.
pub fn release(file: &File) {
    // If the file system cannot lock, there is nothing to end.
    file.unlock().ok();
}

/// Locks a log segment until the file is closed.
///
/// Errors: `WouldBlock` if another process holds the lock.
pub fn segment(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().read(true).write(true).open(path).map_err(with_path(path))?;
    match detcd_platform::try_ofd_lock(&file) {
        Ok(()) => Ok(file),
        // etcd falls back to `flock` as well where the system lacks these locks.
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            let again = file.try_clone().map_err(with_path(path))?;
            flock(again, path)?;
            Ok(file)
        }
        Err(error) if matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EACCES)) => {
            Err(already_locked(path))
        }
        Err(error) => Err(with_path(path)(error)),
    }
}

/// Returns `None` if the file system does not support `flock`.
fn flock(file: File, path: &Path) -> io::Result<Option<File>> {
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(already_locked(path)),
        Err(TryLockError::Error(error)) => {
            tracing::warn!(path = %path.display(), %error, "the file system cannot lock this file");
            Ok(None)
        }
    }
}

fn already_locked(path: &Path) -> io::Error {
    let what =
        format!("{}: file already locked; does another process use this data directory?", path.display());
    io::Error::new(io::ErrorKind::WouldBlock, what)
}
