//! The data directory: ordinary files, created with owner-only modes, and locks that keep a second process out.
mod access;
mod file_system;
mod lock;
pub(crate) mod mapping;
mod presence;
mod reserve;
mod scratch;
mod usage;

use bytes::Bytes;
use detcd_driver::{Disk, File, Usage};
pub use file_system::OsFileSystem;
use mapping::map;
pub use mapping::release_mapped_pages;
use presence::Presence;
use reserve::Reserve;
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
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
const LOG_AFTER: Duration = Duration::from_secs(10);

pub struct DataDir {
    root: PathBuf,
    locks: lock::Locks,
    /// WAL segment locks by file name. etcd takes the same locks, so neither program opens segments that the other is
    /// using.
    segments: Mutex<BTreeMap<String, fs::File>>,
    held: Mutex<usage::Held>,
    is_synced: bool,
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
        let (begun, mut is_logged) = (Instant::now(), false);
        loop {
            match DataDir::lock(root) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                done => return done.map_err(no_access),
            }
            if !is_logged && begun.elapsed() >= LOG_AFTER {
                is_logged = true;
                tracing::info!(
                    path = %root.display(),
                    took = ?begun.elapsed(),
                    "db file is flocked by another process, or taking too long"
                );
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Releases the lock of `member/snap/db` for a caller that locks the file itself.
    pub fn release_backend(&mut self) {
        self.locks.release_backend();
    }

    /// Turns fsync off: acknowledged writes can be lost when the machine fails.
    pub fn without_sync(self) -> DataDir {
        DataDir { is_synced: false, ..self }
    }

    fn lock(root: &Path) -> io::Result<DataDir> {
        let locks = lock::Locks::take(root)?;
        Ok(DataDir {
            root: root.to_path_buf(),
            locks,
            segments: Mutex::default(),
            held: Mutex::default(),
            is_synced: true,
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    fn held(&self) -> MutexGuard<'_, usage::Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_segment(&self, name: &str, path: &Path) -> io::Result<()> {
        let mut segments = self.segments.lock().unwrap_or_else(PoisonError::into_inner);
        if !segments.contains_key(name) {
            segments.insert(name.to_string(), lock::segment(path)?);
        }
        Ok(())
    }
}

fn prepare(root: &Path) -> io::Result<()> {
    make_folder(root).map_err(no_access)?;
    access::check(root)
}

fn no_access(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot access data directory: {error}"))
}

/// Prefixes an OS error with the path, which it does not include.
fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error + '_ {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Creates a directory and its missing ancestors, and fsyncs each parent to make the new entry durable.
fn make_folder(folder: &Path) -> io::Result<()> {
    if folder.as_os_str().is_empty() || folder.is_dir() {
        return Ok(());
    }
    let parent = folder.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    make_folder(parent)?;
    match fs::DirBuilder::new().mode(access::PRIVATE).create(folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(with_path(folder)(error)),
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
        if let Some(folder) = path.parent() {
            make_folder(folder)?;
        }
        let is_segment = name.ends_with(".wal");
        let mut options = fs::OpenOptions::new();
        options.create(true).truncate(false).read(true).write(true).append(!is_segment).mode(0o600);
        let mut file = options.open(&path).map_err(with_path(&path))?;
        if is_segment {
            self.lock_segment(name, &path)?;
            file.seek(SeekFrom::End(0)).map_err(with_path(&path))?;
        }
        Ok(DataFile {
            holder: self.held().opened(&path),
            presence: is_segment.then(|| Presence::of(&file, &path)).flatten(),
            file,
            path,
            is_synced: self.is_synced,
            reserve: Reserve::new(is_segment && self.is_synced),
            unsynced: crate::process::seeded_bugs::Unsynced::default(),
        })
    }

    async fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let path = self.path(folder);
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
        fs::rename(self.path(from), self.path(to)).map_err(with_path(&self.path(from)))?;
        self.held().renamed(&self.path(from), self.path(to));
        mapping::renamed(&self.path(from), &self.path(to));
        let mut segments = self.segments.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(lock) = segments.remove(from) {
            segments.insert(to.to_string(), lock);
        }
        Ok(())
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path(name);
        let bytes = fs::metadata(&path).map_or(0, |facts| facts.len());
        fs::remove_file(&path).map_err(with_path(&path))?;
        self.held().removed(path, bytes);
        self.segments.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
        Ok(())
    }

    fn usage(&self, folder: &str) -> io::Result<Usage> {
        let path = self.path(folder);
        let unlinked = self.held().unlinked_bytes(&path);
        Ok(Usage { unlinked, ..usage::of(&path)? })
    }

    async fn sync_dir(&self, folder: &str) -> io::Result<()> {
        if !self.is_synced {
            return Ok(());
        }
        let path = self.path(folder);
        fs::File::open(&path).and_then(|dir| dir.sync_all()).map_err(with_path(&path))
    }
}

pub struct DataFile {
    holder: usage::Holder,
    file: fs::File,
    path: PathBuf,
    is_synced: bool,
    /// Detects that the file was moved or deleted. Set only for WAL segments.
    presence: Option<Presence>,
    reserve: Reserve,
    unsynced: crate::process::seeded_bugs::Unsynced,
}

impl Drop for DataFile {
    fn drop(&mut self) {
        // Flush the writes that a seeded bug held back: even without fsync, other processes see writes until the
        // machine fails.
        self.unsynced.write_to(&mut self.file).ok();
    }
}

impl File for DataFile {
    async fn len(&mut self) -> io::Result<u64> {
        self.unsynced.write_to(&mut self.file)?;
        let whole = self.file.metadata().map_err(with_path(&self.path))?.len();
        Ok(whole.saturating_sub(self.reserve.left()))
    }

    async fn read_at(&mut self, offset: u64, len: usize) -> io::Result<Bytes> {
        // `len` may exceed the rest of the file by far; allocate only for bytes that exist.
        let there = self.len().await?.saturating_sub(offset);
        let wanted = len.min(usize::try_from(there).unwrap_or(usize::MAX));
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

    async fn map(&mut self) -> io::Result<Bytes> {
        #[cfg(feature = "seeded-bugs")]
        self.unsynced.write_to(&mut self.file)?;
        map(&self.file, &self.path)
            .map(|mapped| usage::holding(mapped, &self.holder))
            .map_err(with_path(&self.path))
    }

    async fn map_for_random_reads(&mut self) -> io::Result<Bytes> {
        mapping::map_with(&self.file, &self.path, libc::MADV_RANDOM)
            .map(|mapped| usage::holding(mapped, &self.holder))
            .map_err(with_path(&self.path))
    }

    async fn append(&mut self, bytes: Bytes) -> io::Result<()> {
        if self.unsynced.takes(&bytes) {
            return Ok(());
        }
        self.reserve.append(&mut self.file, &bytes).map_err(with_path(&self.path))
    }

    async fn truncate(&mut self, len: u64) -> io::Result<()> {
        // `set_len` beyond the end would extend the file with zeros.
        if len >= self.len().await? {
            return Ok(());
        }
        self.reserve.clear();
        self.file.set_len(len).map_err(with_path(&self.path))?;
        self.file.seek(SeekFrom::Start(len)).map_err(with_path(&self.path))?;
        Ok(())
    }

    async fn sync(&mut self) -> io::Result<()> {
        self.unsynced.sync_to(&mut self.file)?;
        if self.is_synced {
            self.file.sync_data().map_err(with_path(&self.path))?;
        }
        self.presence.as_ref().map_or(Ok(()), Presence::check).map_err(with_path(&self.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_test_cluster::TempDir;
    use std::os::unix::fs::PermissionsExt as _;

    fn now<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
    }

    #[test]
    fn appended_bytes_are_read_back_and_truncation_cuts_the_end() {
        let folder = TempDir::new("disk");
        let disk = DataDir::open(&folder.path().join("a/b")).unwrap();
        now(async {
            let mut file = disk.open("member/wal/0").await.unwrap();
            file.append(Bytes::from_static(b"hello ")).await.unwrap();
            file.append(Bytes::from_static(b"world")).await.unwrap();
            file.sync().await.unwrap();
            disk.sync_dir("member/wal").await.unwrap();
            assert_eq!(file.len().await.unwrap(), 11);
            assert_eq!(&file.read_at(6, 1 << 40).await.unwrap()[..], b"world");
            assert_eq!(&file.read_at(11, 5).await.unwrap()[..], b"");
            assert_eq!(&file.read_at(99, 5).await.unwrap()[..], b"");
            file.truncate(7).await.unwrap();
            file.append(Bytes::from_static(b"!")).await.unwrap();
            drop(file);
            let mut again = disk.open("member/wal/0").await.unwrap();
            assert_eq!(&again.read_at(0, 100).await.unwrap()[..], b"hello w!");
            let mode = fs::metadata(folder.path().join("a/b/member/wal/0")).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
            let mode = fs::metadata(folder.path().join("a/b/member/wal")).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o700);
        });
    }

    #[test]
    fn records_overwrite_the_zeros_behind_a_segment() {
        let folder = TempDir::new("disk");
        let disk = DataDir::open(folder.path()).unwrap();
        let path = folder.path().join("0.wal");
        now(async {
            let mut file = disk.open("0.wal").await.unwrap();
            let mut content: Vec<u8> = Vec::new();
            let mut append = async |file: &mut DataFile, len: usize| {
                let added = vec![b'a' + (content.len() % 26) as u8; len];
                content.extend_from_slice(&added);
                file.append(added.into()).await.unwrap();
                file.sync().await.unwrap();
                assert_eq!(file.len().await.unwrap(), content.len() as u64);
                assert!(file.read_at(0, usize::MAX).await.unwrap() == content);
                let whole = fs::read(&path).unwrap();
                assert!(whole.starts_with(&content) && whole[content.len()..].iter().all(|byte| *byte == 0));
                whole.len()
            };
            let first = append(&mut file, 100).await;
            assert!(first > 10_000);
            assert_eq!(append(&mut file, 200).await, first);
            assert_eq!(append(&mut file, first - 301).await, first, "one byte of the reserve is left");
            assert_eq!(append(&mut file, 100_000).await, first + 99_999, "a long append gets none");
            let small = append(&mut file, 1).await;
            assert_eq!(small, first + 100_000 + (64 << 10));
            assert_eq!(append(&mut file, 64 << 10).await, small + (512 << 10), "batches get more");

            file.truncate(50).await.unwrap();
            assert_eq!(fs::read(&path).unwrap().len(), 50);
            file.append(Bytes::from_static(b"end")).await.unwrap();
            assert_eq!(&file.read_at(48, 9).await.unwrap()[..], b"aaend");
            drop(file);
            // Reopen as after a restart: the preallocated zeros count as content until WAL recovery truncates them.
            let mut again = disk.open("0.wal").await.unwrap();
            assert!(again.len().await.unwrap() > 53);
            again.truncate(53).await.unwrap();
            again.append(Bytes::from_static(b"!")).await.unwrap();
            assert_eq!(&again.read_at(50, 9).await.unwrap()[..], b"end!");
        });
    }

    #[test]
    fn a_segment_that_has_left_its_path_cannot_be_synced() {
        let folder = TempDir::new("disk");
        let disk = DataDir::open(folder.path()).unwrap().without_sync();
        let (here, away) = (folder.path().join("wal"), folder.path().join("away"));
        now(async {
            let mut file = disk.open("wal/0.wal").await.unwrap();
            fs::rename(&here, &away).unwrap();
            assert_eq!(file.sync().await.unwrap_err().kind(), io::ErrorKind::NotFound);
            fs::create_dir(&here).unwrap();
            fs::write(here.join("0.wal"), "another file").unwrap();
            assert_eq!(file.sync().await.unwrap_err().kind(), io::ErrorKind::NotFound);
            fs::rename(away.join("0.wal"), here.join("0.wal")).unwrap();
            file.sync().await.unwrap();
        });
    }

    #[test]
    fn the_file_system_keeps_its_contract() {
        let folder = TempDir::new("file-system");
        detcd_driver::conformance::file_system(&OsFileSystem, &folder.path().canonicalize().unwrap());
    }

    #[test]
    fn a_listing_is_sorted_and_follows_renames_and_removals() {
        let folder = TempDir::new("disk");
        let disk = DataDir::open(folder.path()).unwrap();
        now(async {
            assert!(disk.list("member/wal").await.unwrap().is_empty());
            for name in ["member/wal/b.wal", "member/wal/a.wal", "member/wal/c.tmp"] {
                disk.open(name).await.unwrap();
            }
            disk.open("member/wal/deeper/d").await.unwrap();
            assert_eq!(disk.list("member/wal").await.unwrap(), ["a.wal", "b.wal", "c.tmp"]);
            disk.rename("member/wal/a.wal", "member/wal/b.wal").await.unwrap();
            disk.remove("member/wal/c.tmp").await.unwrap();
            assert_eq!(disk.list("member/wal").await.unwrap(), ["b.wal"]);
            assert_eq!(disk.remove("nothing").await.unwrap_err().kind(), io::ErrorKind::NotFound);
        });
    }

    #[test]
    fn a_second_owner_is_rejected_until_the_first_releases_the_lock() {
        let folder = TempDir::new("disk");
        let first = DataDir::open(folder.path()).unwrap();
        let refused = DataDir::open(folder.path()).err().unwrap();
        assert_eq!(refused.kind(), io::ErrorKind::WouldBlock);
        assert!(refused.to_string().contains("another process"), "{refused}");
        drop(first);
        DataDir::open(folder.path()).unwrap();
    }

    #[test]
    fn a_second_owner_waits_for_the_first() {
        let folder = TempDir::new("disk");
        let first = DataDir::open(folder.path()).unwrap();
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
            let root = folder.path().to_path_buf();
            let second = tokio::spawn(async move { DataDir::open_when_free(&root).await.map(|_| ()) });
            tokio::time::sleep(2 * RETRY_INTERVAL).await;
            assert!(!second.is_finished());
            drop(first);
            second.await.unwrap().unwrap();
        });
    }

    /// etcd locks its backend file and its WAL segments, not the directory.
    #[test]
    fn files_locked_by_a_real_etcd_are_not_opened() {
        let folder = TempDir::new("disk");
        let snaps = folder.path().join("member/snap");
        fs::create_dir_all(&snaps).unwrap();
        let backend = fs::File::create(snaps.join("db")).unwrap();
        backend.lock().unwrap();
        assert_eq!(DataDir::open(folder.path()).err().unwrap().kind(), io::ErrorKind::WouldBlock);
        drop(backend);
        let disk = DataDir::open(folder.path()).unwrap();
        assert!(fs::File::open(snaps.join("db")).unwrap().try_lock().is_err(), "it is ours now");

        let path = folder.path().join("0.wal");
        fs::File::create(&path).unwrap();
        let theirs = lock::segment(&path).unwrap();
        assert_eq!(now(disk.open("0.wal")).err().unwrap().kind(), io::ErrorKind::WouldBlock);
        drop(theirs);
        // The lock outlives the file handle.
        drop(now(disk.open("0.wal")).unwrap());
        assert_eq!(lock::segment(&path).err().unwrap().kind(), io::ErrorKind::WouldBlock);
    }

    #[test]
    fn without_sync_no_call_waits_for_the_disk() {
        let folder = TempDir::new("disk");
        let disk = DataDir::open(folder.path()).unwrap().without_sync();
        now(async {
            let mut file = disk.open("a").await.unwrap();
            file.append(Bytes::from_static(b"a")).await.unwrap();
            file.sync().await.unwrap();
            disk.sync_dir("").await.unwrap();
            disk.sync_dir("nothing").await.unwrap();
            assert_eq!(&file.read_at(0, 9).await.unwrap()[..], b"a");
        });
    }
}
