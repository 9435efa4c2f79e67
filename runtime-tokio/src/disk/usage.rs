//! The space in and around a directory, with the removed files that this process still holds.
use bytes::Bytes;
use detcd_driver::Usage;
use rustix::fs::{Dev, makedev};
use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock, Weak},
};

/// tmpfs and ramfs, by the numbers of `statfs(2)`.
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// Lives as long as a handle or a mapping of its file.
pub type Holder = Arc<()>;

/// The files that are open or mapped.
#[derive(Default)]
pub struct Held {
    named: BTreeMap<PathBuf, Weak<()>>,
    /// With their former paths and their sizes.
    unlinked: Vec<(Weak<()>, PathBuf, u64)>,
}

impl Held {
    pub fn opened(&mut self, path: &Path) -> Holder {
        self.named.retain(|_, holder| holder.strong_count() > 0);
        let holder = self.named.get(path).and_then(Weak::upgrade).unwrap_or_default();
        self.named.insert(path.into(), Arc::downgrade(&holder));
        holder
    }

    pub fn renamed(&mut self, from: &Path, to: PathBuf) {
        if let Some(holder) = self.named.remove(from) {
            self.named.insert(to, holder);
        }
    }

    pub fn removed(&mut self, path: PathBuf, bytes: u64) {
        self.unlinked.retain(|(holder, ..)| holder.strong_count() > 0);
        self.unlinked.extend(self.named.remove(&path).map(|holder| (holder, path, bytes)));
    }

    pub fn unlinked_bytes(&self, directory: &Path) -> u64 {
        let held = self
            .unlinked
            .iter()
            .filter(|(holder, path, _)| holder.strong_count() > 0 && path.starts_with(directory));
        held.map(|(.., bytes)| bytes).sum()
    }
}

/// A mapping that counts as a holder of its file.
pub fn holding(mapped: Bytes, holder: &Holder) -> Bytes {
    struct Holding(Bytes, #[expect(dead_code, reason = "only its lifetime matters")] Holder);
    impl AsRef<[u8]> for Holding {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Holding(mapped, holder.clone()))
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

/// All but [`Usage::unlinked`]. The free space is read first: a file that is removed meanwhile must not count twice.
pub fn of(directory: &Path) -> io::Result<Usage> {
    let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(directory);
    let system = rustix::fs::statvfs(existing)?;
    let device = fs::metadata(existing)?.dev();
    let for_root = if WITH_RESERVE.contains(&(device as Dev)) {
        system.f_bfree.saturating_sub(INTERNAL_BLOCKS)
    } else {
        0
    };
    let mut usage = Usage {
        device,
        total: system.f_blocks.saturating_mul(system.f_frsize),
        free: system.f_bavail.max(for_root).saturating_mul(system.f_frsize),
        is_in_memory: IN_MEMORY.contains(&(rustix::fs::statfs(existing)?.f_type as u32)),
        ..Usage::default()
    };
    // ramfs and some FUSE file systems report no size, and object stores one that sums would overflow.
    const UNLIMITED: u64 = 1 << 60;
    if usage.total == 0 || usage.free > UNLIMITED {
        (usage.total, usage.free) = (UNLIMITED, UNLIMITED);
    }
    if existing == directory {
        let sized =
            |entry: fs::DirEntry| Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?.len()));
        usage.files = fs::read_dir(directory)?.flatten().filter_map(sized).collect();
    }
    Ok(usage)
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
