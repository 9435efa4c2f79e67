//! Disk usage of a directory and its file system, including unlinked files that this process still holds open.
use bytes::Bytes;
use detcd_driver::DirUsage;
use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

/// A reference count shared by all handles and mappings of one file.
pub type FileRef = Arc<()>;

/// Tracks open and mmapped files, which keep their disk space after they are unlinked.
#[derive(Default)]
pub struct OpenFiles {
    by_path: BTreeMap<PathBuf, Weak<()>>,
    /// Unlinked files, each with its reference count, former path and size in bytes.
    unlinked: Vec<(Weak<()>, PathBuf, u64)>,
}

impl OpenFiles {
    pub fn record_open(&mut self, path: &Path) -> FileRef {
        self.by_path.retain(|_, file_ref| file_ref.strong_count() > 0);
        let file_ref = self.by_path.get(path).and_then(Weak::upgrade).unwrap_or_default();
        self.by_path.insert(path.into(), Arc::downgrade(&file_ref));
        file_ref
    }

    pub fn record_rename(&mut self, from: &Path, to: PathBuf) {
        if let Some(file_ref) = self.by_path.remove(from) {
            self.by_path.insert(to, file_ref);
        }
    }

    pub fn record_unlink(&mut self, path: PathBuf, bytes: u64) {
        self.unlinked.retain(|(file_ref, ..)| file_ref.strong_count() > 0);
        self.unlinked.extend(self.by_path.remove(&path).map(|file_ref| (file_ref, path, bytes)));
    }

    pub fn unlinked_bytes(&self, directory: &Path) -> u64 {
        let still_open = self
            .unlinked
            .iter()
            .filter(|(file_ref, path, _)| file_ref.strong_count() > 0 && path.starts_with(directory));
        still_open.map(|(.., bytes)| bytes).sum()
    }
}

/// Wraps a mapping so that its file counts as open until the mapping is dropped.
pub fn track_mapping(mapped: Bytes, file_ref: &FileRef) -> Bytes {
    struct TrackedMapping(Bytes, #[expect(dead_code, reason = "only its lifetime matters")] FileRef);
    impl AsRef<[u8]> for TrackedMapping {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(TrackedMapping(mapped, file_ref.clone()))
}

/// The bytes that this process may still write to the file system that holds `path`.
pub fn free_bytes(path: &Path) -> io::Result<u64> {
    let stats = rustix::fs::statvfs(path)?;
    let free_blocks = detcd_platform::usable_blocks(&stats, fs::metadata(path)?.dev());
    let [total, free] = [stats.f_blocks, free_blocks].map(|blocks| blocks.saturating_mul(stats.f_frsize));
    // ramfs and some FUSE file systems report no size. Object stores report a size that would overflow additions.
    const UNLIMITED: u64 = 1 << 60;
    Ok(if total == 0 { UNLIMITED } else { free.min(UNLIMITED) })
}

/// Measures a directory's usage, except [`Usage::unlinked_bytes`]. Free space is read first, so that a concurrently removed
/// file does not count as both used and free.
pub fn measure(directory: &Path) -> io::Result<DirUsage> {
    let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(directory);
    let free = free_bytes(existing)?;
    let (device, is_in_memory) = (fs::metadata(existing)?.dev(), detcd_platform::is_in_memory(existing)?);
    let mut usage = DirUsage { device, free, is_in_memory, ..DirUsage::default() };
    if existing == directory {
        let name_and_size =
            |entry: fs::DirEntry| Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?.len()));
        usage.files = fs::read_dir(directory)?.flatten().filter_map(name_and_size).collect();
    }
    Ok(usage)
}
