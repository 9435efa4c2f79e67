//! The data directory: ordinary files, created with owner-only modes, and locks that keep a second process out.
mod access;
mod file_system;
mod lock;
pub(crate) mod mmap;
mod ownership;
mod path_check;
mod preallocation;
mod scratch;
mod usage;

use bytes::Bytes;
use detcd_driver::{DirUsage, Disk, File};
pub use file_system::OsFileSystem;
use mmap::map;
pub use mmap::{prepare_exit, release_mapped_pages};
use path_check::PathCheck;
use preallocation::Preallocation;
use rustix::{buffer::spare_capacity, io::Errno};
use std::{
    collections::BTreeMap,
    fs, io,
    io::{Seek as _, SeekFrom},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

/// The interval between attempts to lock a data directory that another process holds.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const LOCK_WAIT_LOG_THRESHOLD: Duration = Duration::from_secs(10);

pub struct DataDir {
    root: PathBuf,
    locks: Mutex<lock::Locks>,
    /// WAL segment locks by file name. etcd takes the same locks, so neither program opens segments that the other is
    /// using.
    segment_locks: Mutex<BTreeMap<String, fs::File>>,
    open_files: Mutex<usage::OpenFiles>,
    directories: Mutex<ownership::OwnDirectories>,
    is_fsync_enabled: bool,
}

impl DataDir {
    /// Creates the directory if it is missing, and locks it. An existing directory keeps its owner and mode.
    ///
    /// Errors: `WouldBlock` if another process holds the lock; file system errors.
    pub fn open(root: &Path) -> io::Result<DataDir> {
        prepare(root)?;
        DataDir::lock(root)
    }

    /// Like [`open`](DataDir::open), but waits for the lock, because the member's previous process may still be
    /// writing.
    pub async fn open_when_free(root: &Path) -> io::Result<DataDir> {
        prepare(root)?;
        let (started_at, mut is_logged) = (Instant::now(), false);
        loop {
            match DataDir::lock(root) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result.map_err(access_error),
            }
            if !is_logged && started_at.elapsed() >= LOCK_WAIT_LOG_THRESHOLD {
                is_logged = true;
                tracing::info!(
                    path = %root.display(),
                    took = ?started_at.elapsed(),
                    "db file is flocked by another process, or taking too long"
                );
            }
            tokio::time::sleep(LOCK_RETRY_INTERVAL).await;
        }
    }

    /// Releases the lock of `member/snap/db` for a caller that locks the file itself.
    pub fn release_backend(&self) {
        self.locks.lock().unwrap_or_else(PoisonError::into_inner).release_backend();
    }

    /// Turns fsync off: acknowledged writes can be lost when the machine fails.
    pub fn without_fsync(self) -> DataDir {
        DataDir { is_fsync_enabled: false, ..self }
    }

    fn segment_locks(&self) -> MutexGuard<'_, BTreeMap<String, fs::File>> {
        self.segment_locks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(root: &Path) -> io::Result<DataDir> {
        let locks = lock::Locks::acquire(root)?;
        Ok(DataDir {
            root: root.to_path_buf(),
            locks: Mutex::new(locks),
            segment_locks: Mutex::default(),
            open_files: Mutex::default(),
            directories: Mutex::default(),
            is_fsync_enabled: true,
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    fn open_files(&self) -> MutexGuard<'_, usage::OpenFiles> {
        self.open_files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if the file `name` is in a directory that is no longer this member's.
    fn check_ownership(&self, name: &str, creates_directory: bool) -> io::Result<()> {
        ownership::check_wal(&self.root, &self.segment_locks())?;
        name.rsplit_once('/').map_or(Ok(()), |(dir, _)| self.enter(dir, creates_directory))
    }

    fn enter(&self, dir: &str, creates: bool) -> io::Result<()> {
        self.directories.lock().unwrap_or_else(PoisonError::into_inner).enter(&self.root, dir, creates)
    }

    fn wrap(
        &self,
        file: fs::File,
        path: PathBuf,
        path_check: Option<PathCheck>,
        preallocates: bool,
    ) -> DataFile {
        DataFile {
            file_ref: self.open_files().record_open(&path),
            path_check,
            file,
            path,
            is_fsync_enabled: self.is_fsync_enabled,
            preallocation: Preallocation::new(preallocates),
            unsynced: crate::process::seeded_bugs::UnsyncedWrites::default(),
            mappings: None,
            is_locked: false,
        }
    }

    fn lock_segment(&self, name: &str, path: &Path) -> io::Result<()> {
        let mut segment_locks = self.segment_locks();
        if !segment_locks.contains_key(name) {
            segment_locks.insert(name.to_string(), lock::lock_segment(path)?);
        }
        Ok(())
    }
}

fn prepare(root: &Path) -> io::Result<()> {
    create_dir_durably(root).map_err(access_error)?;
    access::check(root)
}

fn access_error(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot access data directory: {error}"))
}

/// Prefixes an OS error with the path, which it does not include.
fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error + '_ {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Creates a directory and its missing ancestors, and fsyncs each parent to make the new entry durable.
fn create_dir_durably(dir: &Path) -> io::Result<()> {
    if dir.as_os_str().is_empty() || dir.is_dir() {
        return Ok(());
    }
    let parent = dir.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    create_dir_durably(parent)?;
    match fs::DirBuilder::new().mode(access::PRIVATE_DIR_MODE).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(with_path(dir)(error)),
        _ => {}
    }
    match fs::File::open(parent) {
        Ok(parent) => parent.sync_all(),
        // The parent may allow this process to create entries but not to read them.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        Err(error) => Err(with_path(parent)(error)),
    }
}

impl Disk for DataDir {
    type File = DataFile;

    async fn open(&self, name: &str) -> io::Result<DataFile> {
        let path = self.path(name);
        self.check_ownership(name, true)?;
        let is_segment = name.ends_with(".wal");
        let mut options = fs::OpenOptions::new();
        options.create(true).truncate(false).read(true).write(true).append(!is_segment).mode(0o600);
        let mut file = options.open(&path).map_err(with_path(&path))?;
        if is_segment {
            self.lock_segment(name, &path)?;
            file.seek(SeekFrom::End(0)).map_err(with_path(&path))?;
        }
        let path_check = is_segment.then(|| PathCheck::new(&file, &path)).flatten();
        Ok(self.wrap(file, path, path_check, is_segment && self.is_fsync_enabled))
    }

    async fn open_read_only(&self, name: &str) -> io::Result<DataFile> {
        let path = self.path(name);
        let file = fs::File::open(&path).map_err(with_path(&path))?;
        let mut file = self.wrap(file, path, None, false);
        file.mappings = Some(BTreeMap::new());
        Ok(file)
    }

    async fn open_for_update(&self, name: &str) -> io::Result<DataFile> {
        let (path, mut options) = (self.path(name), fs::OpenOptions::new());
        self.check_ownership(name, true)?;
        let file = options
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .mode(0o600)
            .open(&path)
            .map_err(with_path(&path))?;
        self.release_backend();
        lock::flock(file.try_clone()?, &path)?;
        let mut file = self.wrap(file, path, None, false);
        file.is_locked = true;
        Ok(file)
    }

    fn is_at(&self, file: &DataFile, name: &str) -> io::Result<bool> {
        Ok(ownership::is_at(&file.file, &self.path(name)) == Some(true))
    }

    async fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.enter(dir, false)?;
        let path = self.path(dir);
        let entries = match fs::read_dir(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            other => other.map_err(with_path(&path))?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry.map_err(with_path(&path))?;
            // A member only creates files with UTF-8 names, so other names are skipped.
            if let (true, Ok(name)) = (entry.file_type()?.is_file(), entry.file_name().into_string()) {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.check_ownership(to, false)?;
        let replaced_bytes = fs::metadata(self.path(to)).map_or(0, |metadata| metadata.len());
        fs::rename(self.path(from), self.path(to)).map_err(with_path(&self.path(from)))?;
        self.open_files().record_unlink(self.path(to), replaced_bytes);
        self.open_files().record_rename(&self.path(from), self.path(to));
        mmap::record_rename(&self.path(from), &self.path(to));
        let mut segment_locks = self.segment_locks();
        if let Some(lock) = segment_locks.remove(from) {
            segment_locks.insert(to.to_string(), lock);
        }
        Ok(())
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.check_ownership(name, false)?;
        let path = self.path(name);
        let bytes = fs::metadata(&path).map_or(0, |metadata| metadata.len());
        fs::remove_file(&path).map_err(with_path(&path))?;
        self.open_files().record_unlink(path, bytes);
        self.segment_locks().remove(name);
        Ok(())
    }

    fn usage(&self, dir: &str) -> io::Result<DirUsage> {
        let path = self.path(dir);
        let unlinked_bytes = self.open_files().unlinked_bytes(&path);
        Ok(DirUsage { unlinked_bytes, ..usage::measure(&path)? })
    }

    async fn sync_dir(&self, dir: &str) -> io::Result<()> {
        if !self.is_fsync_enabled {
            return Ok(());
        }
        let path = self.path(dir);
        fs::File::open(&path).and_then(|dir| dir.sync_all()).map_err(with_path(&path))
    }
}

pub struct DataFile {
    file_ref: usage::FileRef,
    file: fs::File,
    path: PathBuf,
    is_fsync_enabled: bool,
    /// Detects that the file was moved or deleted. Set only for WAL segments.
    path_check: Option<PathCheck>,
    preallocation: Preallocation,
    unsynced: crate::process::seeded_bugs::UnsyncedWrites,
    /// For a read-only handle, the last mapping with each advice. It can reach beyond the file, which grows into it.
    mappings: Option<BTreeMap<libc::c_int, Bytes>>,
    is_locked: bool,
}

impl DataFile {
    fn map(&mut self, advice: libc::c_int) -> io::Result<Bytes> {
        let len = mmap::file_len(&self.file)?;
        let capacity = match self.mappings.as_ref().and_then(|mappings| mappings.get(&advice)) {
            Some(mapped) if mapped.len() >= len => return Ok(mapped.slice(..len)),
            Some(_) => len.saturating_mul(2),
            None => len,
        };
        let mapped =
            mmap::map_with_advice(&self.file, &self.path, capacity, advice).map_err(with_path(&self.path))?;
        let mapped = usage::track_mapping(mapped, &self.file_ref);
        if let Some(mappings) = &mut self.mappings {
            mappings.insert(advice, mapped.clone());
        }
        Ok(mapped.slice(..len))
    }
}

impl Drop for DataFile {
    fn drop(&mut self) {
        // Flush the writes that a seeded bug held back: even without fsync, other processes see writes until the
        // machine fails.
        self.unsynced.write_to(&mut self.file).ok();
        if self.is_locked {
            lock::release(&self.file);
        }
    }
}

impl File for DataFile {
    async fn len(&mut self) -> io::Result<u64> {
        self.unsynced.write_to(&mut self.file)?;
        let whole = self.file.metadata().map_err(with_path(&self.path))?.len();
        Ok(whole.saturating_sub(self.preallocation.bytes_left()))
    }

    async fn read_at(&mut self, offset: u64, len: usize) -> io::Result<Bytes> {
        // `len` may exceed the rest of the file by far; allocate only for bytes that exist.
        let available = self.len().await?.saturating_sub(offset);
        let wanted = len.min(usize::try_from(available).unwrap_or(usize::MAX));
        let mut bytes = Vec::with_capacity(wanted);
        while bytes.len() < wanted {
            let at = offset + bytes.len() as u64;
            match rustix::io::pread(&self.file, spare_capacity(&mut bytes), at) {
                Ok(0) => break,
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(with_path(&self.path)(error.into())),
            }
        }
        // `pread` fills the vector's capacity, which may exceed the requested length.
        bytes.truncate(wanted);
        Ok(bytes.into())
    }

    async fn mmap(&mut self) -> io::Result<Bytes> {
        #[cfg(feature = "seeded-bugs")]
        self.unsynced.write_to(&mut self.file)?;
        self.map(libc::MADV_NORMAL)
    }

    async fn mmap_for_random_reads(&mut self) -> io::Result<Bytes> {
        self.map(libc::MADV_RANDOM)
    }

    async fn write_at(&mut self, offset: u64, bytes: Bytes) -> io::Result<()> {
        std::os::unix::fs::FileExt::write_all_at(&self.file, &bytes, offset).map_err(with_path(&self.path))
    }

    async fn append(&mut self, bytes: Bytes) -> io::Result<()> {
        if self.unsynced.try_buffer(&bytes) {
            return Ok(());
        }
        let volume = || Ok((usage::free_bytes(&self.path)?, detcd_platform::is_in_memory(&self.path)?));
        self.preallocation.append(&mut self.file, &bytes, volume).map_err(with_path(&self.path))
    }

    async fn truncate(&mut self, len: u64) -> io::Result<()> {
        // `set_len` beyond the end would extend the file with zeros.
        if len >= self.len().await? {
            return Ok(());
        }
        self.preallocation.clear();
        self.file.set_len(len).map_err(with_path(&self.path))?;
        self.file.seek(SeekFrom::Start(len)).map_err(with_path(&self.path))?;
        Ok(())
    }

    fn start_writeback(&mut self) {
        if self.is_fsync_enabled {
            detcd_platform::start_writeback(&self.file);
        }
    }

    async fn sync(&mut self) -> io::Result<()> {
        self.unsynced.sync_to(&mut self.file)?;
        if self.is_fsync_enabled {
            self.file.sync_data().map_err(with_path(&self.path))?;
        }
        self.path_check.as_ref().map_or(Ok(()), PathCheck::check).map_err(with_path(&self.path))
    }
}

#[cfg(test)]
mod tests;
