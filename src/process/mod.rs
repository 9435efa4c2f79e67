//! The process itself: systemd, signals and resource limits.
pub mod memory;
pub mod notify;
mod signals;

pub use signals::{Signals, end_by};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Permits as many open files as the system allows, as Go does for etcd. The usual limit of 1,024 is too low for a thousand
/// clients.
pub fn raise_open_files_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
}
