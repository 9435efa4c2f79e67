//! Starts etcd processes, ours or any other, on loopback: for the integration tests, `xtask`, `jepsen-like` and, through the
//! program `test-cluster`, the shell scripts.
//!
//! The crate has no async runtime and no etcd client, so that `xtask` builds quickly. Errors are messages for people.
#![forbid(unsafe_code)]

mod ports;
mod server;
mod temp_dir;

pub use detcd_platform::Signal;
pub use ports::{unused_address, unused_port};
pub use server::{Process, Server, log_tail};
pub use temp_dir::TempDir;

use std::io::Write as _;

pub type Result<T> = std::result::Result<T, String>;

/// The variable that makes [`skip`] fail. `cargo xtask --require-tools` sets it.
pub const REQUIRE_TOOLS: &str = "DETCD_REQUIRE_TOOLS";

/// The variable with a file to which [`skip`] appends, so that `xtask` does not count a skipped check as passed.
pub const SKIP_LOG: &str = "DETCD_SKIP_LOG";

/// Reports that this machine cannot run a check. Fails if [`REQUIRE_TOOLS`] is set.
pub fn skip(reason: &str) -> Result<()> {
    if std::env::var_os(REQUIRE_TOOLS).is_some() {
        return Err(format!("cannot run, and --require-tools is given: {reason}"));
    }
    let thread = std::thread::current();
    let test = thread.name().filter(|name| *name != "main").map(|name| format!(" ({name})"));
    // The test harness would capture the output of `eprintln!`.
    let line = format!("skipped: {reason}{}\n", test.unwrap_or_default());
    if let Some(log) = std::env::var_os(SKIP_LOG) {
        let file = std::fs::File::options().create(true).append(true).open(&log);
        file.and_then(|mut file| file.write_all(line.as_bytes()))
            .map_err(|error| format!("{}: {error}", log.display()))?;
    }
    std::io::stderr().write_all(line.as_bytes()).map_err(|error| error.to_string())
}
