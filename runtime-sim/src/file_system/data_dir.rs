//! The driver's `Disk` in a directory of a [`MemoryFileSystem`].
use super::MemoryFileSystem;
use bytes::Bytes;
use detcd_driver::{
    Disk, File,
    startup::{FileSystem as _, FileType, OpenFile, OpenMode},
};
use std::{io, path::PathBuf};

/// Read-only: it only lets start-up read the beginning of the WAL. Running members use the disks of a
/// [`World`](crate::World).
pub struct MemoryDataDir {
    pub system: MemoryFileSystem,
    pub root: PathBuf,
}

pub struct ReadOnly(Box<dyn OpenFile>);

fn read_only() -> io::Result<()> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Disk for MemoryDataDir {
    type File = ReadOnly;

    async fn open(&self, name: &str) -> io::Result<ReadOnly> {
        self.system.open(&self.root.join(name), OpenMode::Read).map(ReadOnly)
    }

    async fn open_read_only(&self, name: &str) -> io::Result<ReadOnly> {
        self.open(name).await
    }

    async fn open_for_update(&self, name: &str) -> io::Result<ReadOnly> {
        self.open(name).await
    }

    fn is_at(&self, file: &ReadOnly, name: &str) -> io::Result<bool> {
        Ok(file.0.stat()?.inode == self.system.stat(&self.root.join(name))?.inode)
    }

    async fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let folder = self.root.join(folder);
        let listed = match self.system.list(&folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            names => names?,
        };
        let mut names = Vec::new();
        for name in listed {
            if self.system.lstat(&folder.join(&name))?.kind == FileType::File {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    async fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        read_only()
    }

    async fn remove(&self, _: &str) -> io::Result<()> {
        read_only()
    }

    async fn sync_dir(&self, folder: &str) -> io::Result<()> {
        self.system.sync_dir(&self.root.join(folder))
    }
}

impl File for ReadOnly {
    async fn len(&mut self) -> io::Result<u64> {
        Ok(self.0.stat()?.len)
    }

    async fn read_at(&mut self, offset: u64, len: usize) -> io::Result<Bytes> {
        let all = self.0.mmap()?;
        let rest = all.slice(all.len().min(offset as usize)..);
        Ok(rest.slice(..len.min(rest.len())))
    }

    async fn append(&mut self, _: Bytes) -> io::Result<()> {
        read_only()
    }

    async fn write_at(&mut self, _: u64, _: Bytes) -> io::Result<()> {
        read_only()
    }

    async fn truncate(&mut self, _: u64) -> io::Result<()> {
        read_only()
    }

    async fn sync(&mut self) -> io::Result<()> {
        self.0.sync()
    }
}
