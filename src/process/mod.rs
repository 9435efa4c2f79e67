//! The process itself: systemd, signals and resource limits.
mod entropy;
pub mod memory;
pub mod notify;
mod signals;

pub use signals::{Signals, end_by};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{io, sync::OnceLock};
use tokio::process::{Child, Command};

/// The limit of open files with which the process started, if it has raised it.
static ORIGINAL_LIMIT: OnceLock<Rlimit> = OnceLock::new();

/// Raises the soft limit of open files, as every Go program does. The usual soft limit of
/// 1,024 is too low for a thousand clients.
pub fn raise_open_files_limit() {
    let limit = getrlimit(Resource::Nofile);
    match detcd_platform::raise_open_files_limit() {
        Ok(()) if getrlimit(Resource::Nofile) == limit => {}
        Ok(()) => _ = ORIGINAL_LIMIT.set(limit),
        Err(error) => tracing::warn!(%error, "cannot raise the limit of open files"),
    }
}

/// Starts a program with the original limit of open files, as Go does: `select` fails for descriptors above 1,023.
pub fn spawn(command: &mut Command) -> io::Result<Child> {
    let Some(original) = ORIGINAL_LIMIT.get() else { return command.spawn() };
    // The child inherits the limit. Lowering it in the child alone would need unsafe code.
    let raised = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, *original)?;
    let child = command.spawn();
    setrlimit(Resource::Nofile, raised)?;
    child
}
