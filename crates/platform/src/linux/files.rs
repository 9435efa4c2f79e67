//! File identities, locks and kinds of file systems.
use crate::FileId;
use rustix::fs::{AtFlags, CWD, Dev, StatVfs, StatxFlags, makedev};
use std::{
    ffi::CStr,
    fs::{self, File},
    io,
    os::fd::{AsFd, AsRawFd as _},
    path::Path,
    sync::LazyLock,
};

/// Network file systems, by the numbers of `statfs(2)`: AFS, Ceph, CIFS, Coda, FUSE, NFS, SMB, SMB 2, 9P. Their files can
/// become unreadable while the machine is healthy.
const REMOTE: [u32; 9] = [
    0x5346_414f,
    0x00c3_6400,
    0xff53_4d42,
    0x7375_7245,
    0x6573_5546,
    0x6969,
    0x517b,
    0xfe53_4d42,
    0x0102_1997,
];

/// tmpfs and ramfs, by the numbers of `statfs(2)`.
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];

pub fn is_on_network_file_system(file: &File) -> io::Result<bool> {
    Ok(REMOTE.contains(&(rustix::fs::fstatfs(file)?.f_type as u32)))
}

/// Whether files below `path` count against the memory limit.
pub fn is_in_memory(path: &Path) -> io::Result<bool> {
    Ok(IN_MEMORY.contains(&(rustix::fs::statfs(path)?.f_type as u32)))
}

pub fn file_id(file: &File) -> io::Result<FileId> {
    statx(file, c"", AtFlags::EMPTY_PATH)
}

pub fn file_id_at(path: &CStr) -> io::Result<FileId> {
    statx(CWD, path, AtFlags::empty())
}

/// Requests no timestamps: after such a query, Linux gives the next write a fine-grained timestamp, and the next fsync has
/// to write the inode.
fn statx(base: impl AsFd, path: &CStr, flags: AtFlags) -> io::Result<FileId> {
    let stat = rustix::fs::statx(base, path, flags | AtFlags::STATX_DONT_SYNC, StatxFlags::INO)?;
    Ok((makedev(stat.stx_dev_major, stat.stx_dev_minor), stat.stx_ino))
}

/// Write-locks the whole file for the life of its open file description. Fails with `Unsupported` without such locks.
pub fn try_ofd_lock(file: &File) -> io::Result<()> {
    let whole = libc::flock {
        l_type: libc::F_WRLCK as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    // SAFETY: the descriptor is open while `file` is borrowed, and the call only reads `whole`, which outlives it.
    if unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &raw const whole) } != -1 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    Err(if error.raw_os_error() == Some(libc::EINVAL) { io::ErrorKind::Unsupported.into() } else { error })
}

/// Starts to write the file's dirty pages to the disk. The next fsync reports any failure.
pub fn start_writeback(file: &File) {
    // SAFETY: the descriptor is open while `file` is borrowed.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Allocates the first `len` bytes of a file, without changing its size. After a failure, writes allocate as usual.
pub fn allocate_beyond_end(file: &File, len: u64) {
    rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, len).ok();
}

/// The free blocks of a file system that this process may fill.
pub fn usable_blocks(stats: &StatVfs, device: u64) -> u64 {
    let for_root =
        if WITH_RESERVE.contains(&device) { stats.f_bfree.saturating_sub(INTERNAL_BLOCKS) } else { 0 };
    stats.f_bavail.max(for_root)
}

/// ext4 reserves blocks for root, so that its daemons outlive a disk that other users have filled. These are the devices whose
/// reserve this process may use. The root of a user namespace has no such right.
static WITH_RESERVE: LazyLock<Vec<Dev>> = LazyLock::new(|| {
    let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
    let is_root = rustix::process::geteuid().is_root()
        && read("/proc/self/uid_map").split_whitespace().take(2).eq(["0", "0"]);
    if is_root {
        read("/proc/self/mountinfo").lines().filter_map(reserving_for_root).collect()
    } else {
        Vec::new()
    }
});
/// ext4 keeps up to this many blocks from root too.
const INTERNAL_BLOCKS: u64 = 4096;

/// The device of a line of `mountinfo`, if it has a reserve for root.
fn reserving_for_root(mount: &str) -> Option<Dev> {
    let (major, minor) = mount.split(' ').nth(2)?.split_once(':')?;
    let (_, options) = mount.split_once(" - ext4 ")?;
    (!options.contains("resuid=")).then_some(makedev(major.parse().ok()?, minor.parse().ok()?))
}

/// The mounts of this process, in the format of proc_pid_mountinfo(5).
pub fn mount_table() -> Option<String> {
    std::fs::read("/proc/self/mountinfo").ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_reserve_of_ext4_is_for_root() {
        let of = |tail: &str| reserving_for_root(&format!("31 1 259:2 / /var rw,relatime shared:1 - {tail}"));
        assert_eq!(of("ext4 /dev/nvme0n1p2 rw,errors=remount-ro"), Some(makedev(259, 2)));
        assert_eq!(of("ext4 /dev/nvme0n1p2 rw,resuid=1000"), None);
        assert_eq!(of("btrfs /dev/nvme0n1p2 rw"), None);
    }
}
