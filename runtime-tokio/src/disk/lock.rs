//! Locks that keep a second process, detcd or etcd, out of a data directory.
//!
//! etcd locks its backend file with `flock` and its WAL segments with open file description (OFD) locks. The two kinds
//! do not conflict with each other, so each file must be locked the way etcd locks it.
use super::with_path;
use std::{
    fs::{File, OpenOptions, TryLockError},
    io,
    path::Path,
};

const BACKEND_PATH: &str = "member/snap/db";

/// The locks of one data directory, released on drop.
#[derive(Debug)]
pub struct Locks {
    /// The `flock` on the data directory itself. `None` on network file systems that lack it; the WAL segment locks
    /// still apply there.
    _dir: Option<File>,
    /// The `flock` on `member/snap/db`, which a running etcd also holds.
    backend: Option<File>,
}

impl Locks {
    /// Errors: `WouldBlock` if another process has locked the data directory.
    pub fn acquire(root: &Path) -> io::Result<Locks> {
        let dir = File::open(root).map_err(with_path(root))?;
        let dir = flock(dir, root)?;
        let path = root.join(BACKEND_PATH);
        let backend = match OpenOptions::new().read(true).write(true).open(&path) {
            Ok(file) => flock(file, &path)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(with_path(&path)(error)),
        };
        Ok(Locks { _dir: dir, backend })
    }

    pub fn release_backend(&mut self) {
        self.backend.take().iter().for_each(release);
    }
}

/// Releases a `flock` explicitly. Closing the file is not enough while a child between fork and exec has a copy of the
/// descriptor.
pub fn release(file: &File) {
    // If the file system does not support locks, there is nothing to release.
    file.unlock().ok();
}

/// Locks a WAL segment until the returned file is closed.
///
/// Errors: `WouldBlock` if another process holds the lock.
pub fn lock_segment(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().read(true).write(true).open(path).map_err(with_path(path))?;
    match detcd_platform::try_ofd_lock(&file) {
        Ok(()) => Ok(file),
        // Like etcd, fall back to `flock` where OFD locks are unsupported.
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            let duplicate = file.try_clone().map_err(with_path(path))?;
            flock(duplicate, path)?;
            Ok(file)
        }
        Err(error) if matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EACCES)) => {
            Err(already_locked(path))
        }
        Err(error) => Err(with_path(path)(error)),
    }
}

/// Returns `None` if the file system does not support `flock`.
pub fn flock(file: File, path: &Path) -> io::Result<Option<File>> {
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
    let message =
        format!("{}: file already locked; does another process use this data directory?", path.display());
    io::Error::new(io::ErrorKind::WouldBlock, message)
}
