//! The identity of this build. Every commit recompiles this crate, so only the crates of programs depend on it.
#![no_std]

/// The abbreviated commit, or etcd's "Not provided". Uncommitted changes are not detected.
pub const COMMIT: &str = env!("COMMIT");

/// The version, with the commit as SemVer build metadata: `1.2.3+5f7ef5280`.
pub const BUILD: &str = concat!(env!("CARGO_PKG_VERSION"), env!("COMMIT_SUFFIX"));

/// The value of clap's `--version`. Scripts parse the first line.
pub const VERSION_LINES: &str = concat!(env!("CARGO_PKG_VERSION"), "\nGit SHA: ", env!("COMMIT"));
