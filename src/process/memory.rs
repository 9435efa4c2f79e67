//! `--memory-mlock`: keeps the process in RAM.
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Locks all present and future memory. Logs a warning where the system does not permit it.
pub fn lock() {
    let limit = getrlimit(Resource::Memlock);
    // With a finite limit, the process would run out of memory when it reaches it.
    if let Some(bytes) = limit.maximum.filter(|_| !detcd_platform::may_exceed_mlock_limit()) {
        tracing::warn!(
            "limit-bytes" = bytes,
            "--memory-mlock has no effect: raise the limit of locked memory (LimitMEMLOCK=infinity in a systemd unit)"
        );
        return;
    }
    let locked = setrlimit(Resource::Memlock, Rlimit { current: limit.maximum, ..limit })
        .map_err(Into::into)
        .and_then(|()| detcd_platform::lock_memory());
    if let Err(error) = locked {
        tracing::warn!(%error, "--memory-mlock has no effect");
    }
}
