//! File identities, locks and kinds of file systems.
use crate::FileId;
use rustix::fs::StatVfs;
use std::{
    ffi::{CStr, OsStr},
    fs::{self, File},
    io,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::Path,
};

#[cfg(target_vendor = "apple")]
pub fn is_on_network_file_system(file: &File) -> io::Result<bool> {
    Ok(rustix::fs::fstatfs(file)?.f_flags & libc::MNT_LOCAL as u32 == 0)
}

/// POSIX has no such query.
#[cfg(not(target_vendor = "apple"))]
pub fn is_on_network_file_system(_: &File) -> io::Result<bool> {
    Ok(false)
}

/// Without cgroups, a RAM disk is charged to no process.
pub fn is_in_memory(_: &Path) -> io::Result<bool> {
    Ok(false)
}

pub fn file_id(file: &File) -> io::Result<FileId> {
    file.metadata().map(|stat| (stat.dev(), stat.ino()))
}

pub fn file_id_at(path: &CStr) -> io::Result<FileId> {
    fs::metadata(OsStr::from_bytes(path.to_bytes())).map(|stat| (stat.dev(), stat.ino()))
}

/// The caller falls back to `flock`, which etcd uses outside Linux.
pub fn try_ofd_lock(_: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Leaves the pages to the next fsync.
pub fn start_writeback(_: &File) {}

/// Leaves the allocation to the writes.
pub fn allocate_beyond_end(_: &File, _len: u64) {}

/// Ignores any reserve for root.
pub fn usable_blocks(stats: &StatVfs, _device: u64) -> u64 {
    stats.f_bavail
}

/// POSIX has no table of mounts.
pub fn mount_table() -> Option<String> {
    None
}
