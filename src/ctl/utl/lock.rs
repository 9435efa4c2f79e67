//! Locks the files of a member, so that it cannot start while a command uses them.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::Duration;

use crate::cli::{Exit, error_line};
use crate::data_dir::files::open;

/// Time to wait for a lock before logging it.
const LOCK_NOTICE: Duration = Duration::from_secs(1);
const LOCK_PAUSE: Duration = Duration::from_millis(50);

/// Waits for the lock that a running member holds. After `timeout`, unless it is zero, fails as etcdutl does: with a panic.
pub fn lock(path: &Path, timeout: Duration) -> Result<File, Exit> {
    let file = open(path).map_err(Exit::error)?;
    let mut waited = Duration::ZERO;
    // Some network file systems cannot lock.
    while let Err(TryLockError::WouldBlock) = file.try_lock() {
        if waited == LOCK_NOTICE {
            error_line!("waiting for etcd to close and release its lock on {:?}", path.display().to_string());
        }
        if !timeout.is_zero() && waited >= timeout {
            return Err(Exit::panic(format!("failed to open database {}: timeout", path.display())));
        }
        std::thread::sleep(LOCK_PAUSE);
        waited += LOCK_PAUSE;
    }
    Ok(file)
}
