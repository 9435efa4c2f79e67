//! Wall-clock skew for a single process. libfaketime intercepts libc's clock calls, which Go programs bypass.

use std::path::{Path, PathBuf};

use crate::util::at_path;

const LIBRARY_PATHS: [&str; 6] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
    "/usr/local/lib/faketime/libfaketimeMT.so.1",
    "/opt/homebrew/lib/faketime/libfaketimeMT.so.1",
];

/// The path of libfaketime. Fails if the library is not installed or cannot affect `program`.
pub fn library(program: &Path) -> Result<PathBuf, String> {
    let found = LIBRARY_PATHS.iter().map(PathBuf::from).find(|place| place.exists());
    let found = found.ok_or("libfaketime is not installed")?;
    let bytes = std::fs::read(program).map_err(at_path(program))?;
    // The magic bytes that Go's linker writes.
    if bytes.windows(14).any(|bytes| bytes == b"\xff Go buildinf:") {
        return Err("programs in Go ask the system itself for the time".to_owned());
    }
    Ok(found)
}

/// The environment for a process whose clock is `seconds` ahead.
pub fn environment(library: &Path, seconds: i64) -> [(&'static str, String); 3] {
    [
        ("LD_PRELOAD", library.display().to_string()),
        ("FAKETIME", format!("{seconds:+}s")),
        // Only the wall clock is faked.
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ]
}
