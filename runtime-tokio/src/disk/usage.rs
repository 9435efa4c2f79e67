//! Disk usage of a directory and its file system, including unlinked files that this process still holds open.
use bytes::Bytes;
use detcd_driver::Usage;
use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

/// A reference count shared by all handles and mappings of one file.
pub type Holder = Arc<()>;

/// Tracks open and mmapped files, which keep their disk space after they are unlinked.
#[derive(Default)]
pub struct Held {
    named: BTreeMap<PathBuf, Weak<()>>,
    /// Unlinked files, each with its reference count, former path and size in bytes.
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

/// Wraps a mapping so that its file counts as open until the mapping is dropped.
pub fn holding(mapped: Bytes, holder: &Holder) -> Bytes {
    struct Holding(Bytes, #[expect(dead_code, reason = "only its lifetime matters")] Holder);
    impl AsRef<[u8]> for Holding {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Holding(mapped, holder.clone()))
}

/// The size of the file system that holds `path`, and the bytes that this process may still write to it.
pub fn total_and_free_bytes(path: &Path) -> io::Result<(u64, u64)> {
    let stats = rustix::fs::statvfs(path)?;
    let free_blocks = detcd_platform::usable_blocks(&stats, fs::metadata(path)?.dev());
    let [total, free] = [stats.f_blocks, free_blocks].map(|blocks| blocks.saturating_mul(stats.f_frsize));
    // ramfs and some FUSE file systems report no size. Object stores report a size that would overflow additions.
    const UNLIMITED: u64 = 1 << 60;
    Ok(if total == 0 || free > UNLIMITED { (UNLIMITED, UNLIMITED) } else { (total, free) })
}

/// Measures a directory's usage, except [`Usage::unlinked`]. Free space is read first, so that a concurrently removed
/// file does not count as both used and free.
pub fn of(directory: &Path) -> io::Result<Usage> {
    let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(directory);
    let (total, free) = total_and_free_bytes(existing)?;
    let (device, is_in_memory) = (fs::metadata(existing)?.dev(), detcd_platform::is_in_memory(existing)?);
    let mut usage = Usage { device, total, free, is_in_memory, ..Usage::default() };
    if existing == directory {
        let sized =
            |entry: fs::DirEntry| Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?.len()));
        usage.files = fs::read_dir(directory)?.flatten().filter_map(sized).collect();
    }
    Ok(usage)
}
