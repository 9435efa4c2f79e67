//! The memory of this process, and the limit of its control group.
use std::{
    fs,
    path::{Path, PathBuf},
};

/// Control groups of version 1 write "no limit" as the highest number of whole pages.
const UNLIMITED: u64 = 1 << 62;

/// The memory that the system cannot take back, in bytes. `None` outside Linux.
pub fn used() -> Option<u64> {
    used_in(&fs::read_to_string("/proc/self/status").ok()?)
}

fn used_in(status: &str) -> Option<u64> {
    let kib = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().next()?.parse::<u64>().ok()
    };
    // Files in a tmpfs are shared memory. A large mapped file needs page tables.
    Some((kib("RssAnon:")? + kib("RssShmem:").unwrap_or(0) + kib("VmPTE:").unwrap_or(0)) << 10)
}

/// The lowest memory limit of this process's control group and of those above it, in bytes.
pub fn limit() -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(path).ok();
    limit_by(&read("/proc/self/cgroup".as_ref())?, &read("/proc/self/mountinfo".as_ref())?, read)
}

fn limit_by(groups: &str, mounts: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let files = mounts.lines().filter_map(|mount| limit_files(groups, mount)).flatten();
    files.filter_map(|file| read(&file)?.trim().parse::<u64>().ok()).filter(|limit| *limit < UNLIMITED).min()
}

/// The files with limits of this process under one line of `mountinfo`.
fn limit_files(groups: &str, mount: &str) -> Option<Vec<PathBuf>> {
    let (place, kind) = mount.split_once(" - ")?;
    let [_, _, _, root, point] = *place.split(' ').collect::<Vec<_>>().first_chunk()?;
    let [kind, _, options] = *kind.split(' ').collect::<Vec<_>>().first_chunk()?;
    // Above `memory.high` the system slows the process down until it is of no use.
    let (controller, names): (&str, &[&str]) = match kind {
        "cgroup2" => ("", &["memory.max", "memory.high"]),
        "cgroup" if options.split(',').any(|option| option == "memory") => {
            ("memory", &["memory.limit_in_bytes"])
        }
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|name| name == controller).then_some(group)
    })?;
    // A container may see only its own part of the tree.
    let below = Path::new(group).strip_prefix(root).ok()?;
    let folders = below.ancestors().map(|folder| Path::new(point).join(folder));
    Some(folders.flat_map(|folder| names.iter().map(move |name| folder.join(name))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let read =
            |path: &Path| files.iter().find(|(name, _)| path == Path::new(name)).map(|it| it.1.to_string());
        limit_by(groups, mounts, read)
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
    fn pages_of_files_are_not_in_use() {
        let status =
            "VmRSS:\t 900 kB\nRssAnon:\t  100 kB\nRssFile:\t 780 kB\nRssShmem:\t 20 kB\nVmPTE:\t 3 kB\n";
        assert_eq!(used_in(status), Some(123 << 10));
        assert_eq!(used_in("Name:\tetcd\n"), None);
    }
}
