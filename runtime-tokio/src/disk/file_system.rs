//! The real `FileSystem`, used by start-up and the offline tools.
use super::{access::PRIVATE_DIR_MODE, lock, map};
use bytes::Bytes;
use detcd_driver::startup::{FileSystem, FileType, Metadata, OpenFile, OpenMode, Scratch};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _, symlink},
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

pub struct OsFileSystem;

impl FileSystem for OsFileSystem {
    fn stat(&self, path: &Path) -> io::Result<Metadata> {
        fs::metadata(path).map(metadata)
    }

    fn lstat(&self, path: &Path) -> io::Result<Metadata> {
        fs::symlink_metadata(path).map(metadata)
    }

    fn realpath(&self, path: &Path) -> io::Result<PathBuf> {
        fs::canonicalize(path)
    }

    fn read_link(&self, link: &Path) -> io::Result<PathBuf> {
        fs::read_link(link)
    }

    fn symlink(&self, target: &Path, link: &Path) -> io::Result<()> {
        symlink(target, link)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn mkdir(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().mode(PRIVATE_DIR_MODE).create(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn rmdir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        File::open(directory)?.sync_all()
    }

    fn open(&self, path: &Path, access: OpenMode) -> io::Result<Box<dyn OpenFile>> {
        let mut options = OpenOptions::new();
        match access {
            OpenMode::Read => &mut options,
            OpenMode::Append => options.append(true),
            OpenMode::Create => options.append(true).create(true),
            OpenMode::Truncate => options.write(true).create(true).truncate(true),
        };
        Ok(Box::new(OsFile { file: options.read(true).mode(0o600).open(path)?, path: path.to_path_buf() }))
    }

    fn free_bytes(&self, directory: &Path) -> io::Result<u64> {
        super::usage::free_bytes(directory)
    }

    fn scratch(
        &self,
        directory: &Path,
        memory: Option<detcd_core::MemoryBudget>,
    ) -> io::Result<Box<dyn Scratch>> {
        Ok(Box::new(super::scratch::ScratchFiles::new(directory, memory)?))
    }
}

struct OsFile {
    file: File,
    path: PathBuf,
}

impl Drop for OsFile {
    fn drop(&mut self) {
        lock::release(&self.file);
    }
}

impl OpenFile for OsFile {
    fn stat(&self) -> io::Result<Metadata> {
        self.file.metadata().map(metadata)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.file.read_at(&mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn try_lock(&self) -> io::Result<()> {
        Ok(self.file.try_lock()?)
    }

    fn mmap(&self) -> io::Result<Bytes> {
        map(&self.file, &self.path)
    }
}

fn metadata(stat: fs::Metadata) -> Metadata {
    let nanos = |seconds: i64, nanos: i64| {
        u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000_000_000).saturating_add(nanos.unsigned_abs())
    };
    let born = stat.created().ok().and_then(|born| born.duration_since(UNIX_EPOCH).ok());
    Metadata {
        kind: match stat.file_type() {
            kind if kind.is_dir() => FileType::Directory,
            kind if kind.is_symlink() => FileType::Symlink,
            _ => FileType::File,
        },
        len: stat.len(),
        device: stat.dev(),
        inode: stat.ino(),
        birth_time: born.and_then(|born| u64::try_from(born.as_nanos()).ok()),
        mtime: nanos(stat.mtime(), stat.mtime_nsec()),
        ctime: nanos(stat.ctime(), stat.ctime_nsec()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_test_cluster::TempDir;

    #[test]
    fn drop_unlocks_even_if_a_forked_child_has_the_descriptor() {
        let dir = TempDir::new("unlock");
        let path = dir.path().join("db");
        let locked = OsFile { file: File::create(&path).unwrap(), path: path.clone() };
        locked.try_lock().unwrap();
        let _inherited = locked.file.try_clone().unwrap();
        let next = OsFileSystem.open(&path, OpenMode::Append).unwrap();
        assert_eq!(next.try_lock().unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(locked);
        next.try_lock().unwrap();
    }
}
