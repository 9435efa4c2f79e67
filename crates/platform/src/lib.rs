//! Everything that the programs need from the operating system beyond POSIX, and the [`free_lists`] of their allocator.
//!
//! [`linux`] and [`portable`] have the same functions, and the crate's root re-exports the module of the target. `portable`
//! also compiles on Linux, where one test suite runs against both.
//!
//! fsync needs no fallback: on Apple targets, `File::sync_all` and `File::sync_data` call `fcntl(F_FULLFSYNC)`, as etcd
//! does. A plain `fsync` does not flush the drive's cache there, so `cargo xtask tidy` rejects it.
#![expect(unsafe_code, reason = "these system calls have no safe wrapper among the dependencies")]

pub mod free_lists;
#[cfg(target_os = "linux")]
pub mod linux;
pub mod portable;
mod posix;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(not(target_os = "linux"))]
pub use portable::*;
pub use posix::{host_name, ignores_sighup, interface_index, with_sigttou_blocked};
pub use rustix::process::Signal;

/// A file's device and inode.
pub type FileId = (u64, u64);

/// The resource usage of this process. `None` where the operating system does not report a value.
#[derive(Debug, Default)]
pub struct ProcessStats {
    /// User and system time.
    pub cpu_seconds: Option<f64>,
    pub virtual_bytes: Option<u64>,
    pub resident_bytes: Option<u64>,
    pub open_files: Option<usize>,
    /// Bytes received and sent over IP in the process's network namespace.
    pub network_bytes: Option<(u64, u64)>,
}

#[derive(Debug)]
pub struct ThreadStats {
    pub id: i32,
    /// The scheduler state, as `ps` prints it.
    pub state: char,
    pub name: String,
    pub cpu_ms: u64,
}
