//! `--memory-mlock`: keeps the process in RAM.
use rustix::{
    mm::{MlockAllFlags, mlockall},
    process::{Resource, Rlimit, getrlimit, setrlimit},
    thread::{CapabilitySet, capabilities},
};

/// Locks all present and future memory. Logs a warning where the system does not permit it.
pub fn lock() {
    let limit = getrlimit(Resource::Memlock);
    let is_privileged =
        capabilities(None).is_ok_and(|capabilities| capabilities.effective.contains(CapabilitySet::IPC_LOCK));
    // With a finite limit, the process would run out of memory when it reaches it.
    if let Some(bytes) = limit.maximum.filter(|_| !is_privileged) {
        tracing::warn!(
            "limit-bytes" = bytes,
            "--memory-mlock has no effect: raise the limit of locked memory (LimitMEMLOCK=infinity in a systemd unit)"
        );
        return;
    }
    // Without ONFAULT, the lock would fill memory that is reserved but never used.
    let flags = MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT;
    let locked = setrlimit(Resource::Memlock, Rlimit { current: limit.maximum, ..limit })
        .and_then(|()| mlockall(flags));
    if let Err(error) = locked {
        tracing::warn!(%error, "--memory-mlock has no effect");
    }
}
