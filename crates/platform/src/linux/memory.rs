//! The memory of this process, and the limit of its cgroup.
use rustix::{
    mm::{MlockAllFlags, mlockall},
    thread::{CapabilitySet, capabilities},
};
use std::{
    ffi::OsString,
    fs, io,
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
};

/// cgroups of version 1 write "no limit" as the highest number of whole pages.
const UNLIMITED: u64 = 1 << 62;

/// Whether this process may lock more memory than `RLIMIT_MEMLOCK`.
pub fn may_exceed_mlock_limit() -> bool {
    capabilities(None).is_ok_and(|capabilities| capabilities.effective.contains(CapabilitySet::IPC_LOCK))
}

/// Locks all present and future memory into RAM.
pub fn lock_memory() -> io::Result<()> {
    // Without ONFAULT, the lock would fill memory that is reserved but never used.
    Ok(mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT)?)
}

/// Transparent huge pages speed up a start. Later they would make the holes of the heap resident.
pub fn disable_huge_pages() {
    rustix::thread::disable_transparent_huge_pages(true).ok();
}

/// The memory that the kernel cannot reclaim, in bytes.
pub fn memory_used() -> Option<u64> {
    used_in(&fs::read_to_string("/proc/self/status").ok()?)
}

fn used_in(status: &str) -> Option<u64> {
    let kib = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().next()?.parse::<u64>().ok()
    };
    // The driver counts files on a tmpfs, mapped or not. A large mapped file needs page tables.
    Some((kib("RssAnon:")? + kib("VmPTE:").unwrap_or(0)) << 10)
}

/// The lowest memory limit of this process's cgroup and of those above it, in bytes.
pub fn memory_limit() -> Option<u64> {
    // Paths in these files are bytes, in any encoding.
    limit_by(&fs::read("/proc/self/cgroup").ok()?, &fs::read("/proc/self/mountinfo").ok()?, |path| {
        fs::read_to_string(path).ok()
    })
}

fn limit_by(groups: &[u8], mounts: &[u8], read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limit_in = |file: PathBuf| {
        let text = read(&file)?;
        // In version 1, this includes the limits of parents that a container cannot see.
        let inherited = text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
        inherited.unwrap_or(&text).trim().parse::<u64>().ok()
    };
    let files = split(mounts, b'\n').filter_map(|mount| limit_files(groups, mount)).flatten();
    files.filter_map(limit_in).filter(|limit| (1..UNLIMITED).contains(limit)).min()
}

/// The files with limits of this process under one line of `mountinfo` (proc_pid_mountinfo(5)).
fn limit_files(groups: &[u8], mount: &[u8]) -> Option<Vec<PathBuf>> {
    let fields: Vec<&[u8]> = split(mount, b' ').collect();
    let [_, _, _, root, point, .., b"-", kind, _, options] = fields[..] else { return None };
    // Above `memory.high` the kernel throttles the process until it is of no use.
    let (controller, names): (&[u8], _) = match kind {
        b"cgroup2" => (b"", ["memory.max", "memory.high"]),
        b"cgroup" if split(options, b',').any(|option| option == b"memory") => {
            (b"memory", ["memory.limit_in_bytes", "memory.stat"])
        }
        _ => return None,
    };
    let group = split(groups, b'\n').find_map(|line| {
        let mut parts = line.splitn(3, |byte| *byte == b':').skip(1);
        split(parts.next()?, b',').any(|name| name == controller).then_some(parts.next()?)
    })?;
    // A container may see only its own part of the tree. A cgroup outside its namespace has `..` in its path.
    let (group, point) = (PathBuf::from(OsString::from_vec(group.to_vec())), unescaped(point));
    let below = group.strip_prefix(unescaped(root)).ok().filter(|below| !below.starts_with(".."))?;
    Some(below.ancestors().flat_map(|dir| names.map(|name| point.join(dir).join(name))).collect())
}

fn split(bytes: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    bytes.split(move |byte| *byte == separator)
}

/// `mountinfo` has spaces, tabs, line feeds and backslashes as three octal digits.
fn unescaped(mut rest: &[u8]) -> PathBuf {
    let mut path = Vec::new();
    loop {
        let (byte, after) = match rest {
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', after @ ..] => {
                ((a & 7) << 6 | (b & 7) << 3 | c & 7, after)
            }
            [byte, after @ ..] => (*byte, after),
            [] => return OsString::from_vec(path).into(),
        };
        path.push(byte);
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, mounts: impl AsRef<[u8]>, files: &[(&str, &str)]) -> Option<u64> {
        let read =
            |path: &Path| files.iter().find(|(name, _)| path == Path::new(name)).map(|it| it.1.to_string());
        limit_by(groups.as_bytes(), mounts.as_ref(), read)
    }

    #[test]
    fn the_lowest_limit_of_version_2_counts() {
        let mounts = "24 1 8:1 / / rw - ext4 /dev/sda1 rw\n30 24 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n";
        let (unit, slice) =
            ("/sys/fs/cgroup/system.slice/etcd.service", "/sys/fs/cgroup/system.slice/memory.max");
        let (max, high) = (format!("{unit}/memory.max"), format!("{unit}/memory.high"));
        let of_unit = |files: &[(&str, &str)]| limit("0::/system.slice/etcd.service\n", mounts, files);
        assert_eq!(of_unit(&[(&max, "max\n"), (&high, "max\n")]), None);
        assert_eq!(of_unit(&[(&max, "500\n"), (slice, "900\n")]), Some(500));
        assert_eq!(of_unit(&[(&max, "max\n"), (slice, "900\n")]), Some(900));
        assert_eq!(of_unit(&[(&max, "500\n"), (&high, "400\n")]), Some(400));
        assert_eq!(
            limit("0::/\n", mounts, &[("/sys/fs/cgroup/memory.max", "700\n")]),
            Some(700),
            "a container"
        );
    }

    #[test]
    fn a_container_of_version_1_sees_its_own_group_at_the_top() {
        let groups = "5:cpu,cpuacct:/docker/ab\n4:memory:/docker/ab\n0::/\n";
        let mounts = "40 30 0:31 /docker/ab /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu,cpuacct\n\
                      41 30 0:32 /docker/ab /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
        let file = "/sys/fs/cgroup/memory/memory.limit_in_bytes";
        assert_eq!(limit(groups, mounts, &[(file, "536870912\n")]), Some(512 << 20));
        assert_eq!(limit(groups, mounts, &[(file, "9223372036854771712\n")]), None);
    }

    #[test]
    fn hidden_parents_and_odd_names_hide_no_limit() {
        let mount = r"41 30 0:32 /a\134x2db:c /my\040cg ro - cgroup cgroup rw,memory";
        let stat =
            [("/my cg/memory.stat", "cache 1\nhierarchical_memory_limit 500\nhierarchical_memsw_limit 9\n")];
        assert_eq!(limit(r"4:memory:/a\x2db:c", mount, &stat), Some(500));
        let mounts =
            b"50 24 8:2 / /caf\xe9 rw - vfat /dev/sdb1 rw\n30 24 0:26 / /cg rw a:1 b:2 - cgroup2  rw\n";
        assert_eq!(limit("0::/", mounts, &[("/cg/memory.max", "700")]), Some(700));
        assert_eq!(limit("0::/../other", mounts, &[("/cg/memory.max", "700")]), None);
    }

    #[test]
    fn pages_of_files_are_not_in_use() {
        let status =
            "VmRSS:\t 900 kB\nRssAnon:\t  100 kB\nRssFile:\t 780 kB\nRssShmem:\t 20 kB\nVmPTE:\t 3 kB\n";
        assert_eq!(used_in(status), Some(103 << 10));
        assert_eq!(used_in("Name:\tetcd\n"), None);
    }
}
