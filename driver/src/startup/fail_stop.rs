//! Ends a procedure at the first lookup that fails without saying whether its path exists.
//!
//! Startup decides by predicates such as [`Files::exists`], which take any error for a missing file. After one `EIO` it
//! would skip an import, or roll back an import by removing etcd's files. Failing all later operations turns such an
//! error into a crash, which every procedure survives.
use super::{FileSystem, Files, Metadata, OpenFile, OpenMode, Scratch, text::format_path_error};
use detcd_core::MemoryBudget;
use std::{
    io,
    path::{Path, PathBuf},
    sync::OnceLock,
};

pub struct FailStop<'a> {
    inner: Files<'a>,
    error: OnceLock<String>,
}

impl<'a> FailStop<'a> {
    pub fn new(inner: Files<'a>) -> FailStop<'a> {
        FailStop { inner, error: OnceLock::new() }
    }

    pub fn files(&self) -> Files<'_> {
        Files { file_system: self, ..self.inner }
    }

    /// The result of a procedure, unless it rests on a failed lookup.
    pub fn confirm<T>(&self, result: Result<T, String>) -> Result<T, String> {
        self.error.get().cloned().map_or(result, Err)
    }

    fn call<T>(&self, call: impl FnOnce(Files) -> io::Result<T>) -> io::Result<T> {
        self.confirm(Ok(self.inner)).map_err(io::Error::other).and_then(call)
    }

    fn look_up<T>(&self, path: &Path, call: impl FnOnce(Files) -> io::Result<T>) -> io::Result<T> {
        use io::ErrorKind::{InvalidFilename, InvalidInput, NotADirectory, NotFound, PermissionDenied};
        self.call(call).inspect_err(|error| {
            // These errors describe the path, and are the same at every attempt.
            if !matches!(
                error.kind(),
                NotFound | NotADirectory | PermissionDenied | InvalidInput | InvalidFilename
            ) {
                self.error.get_or_init(|| format_path_error("open", path, error));
            }
        })
    }
}

impl FileSystem for FailStop<'_> {
    fn stat(&self, path: &Path) -> io::Result<Metadata> {
        self.look_up(path, |fs| fs.stat(path))
    }

    fn lstat(&self, path: &Path) -> io::Result<Metadata> {
        self.look_up(path, |fs| fs.lstat(path))
    }

    fn realpath(&self, path: &Path) -> io::Result<PathBuf> {
        self.look_up(path, |fs| fs.realpath(path))
    }

    fn read_link(&self, link: &Path) -> io::Result<PathBuf> {
        self.look_up(link, |fs| fs.read_link(link))
    }

    fn symlink(&self, target: &Path, link: &Path) -> io::Result<()> {
        self.call(|fs| fs.symlink(target, link))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        self.look_up(directory, |fs| fs.list(directory))
    }

    fn mkdir(&self, path: &Path) -> io::Result<()> {
        self.call(|fs| fs.mkdir(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.call(|fs| fs.rename(from, to))
    }

    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        self.call(|fs| fs.exchange(one, other))
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        self.call(|fs| fs.unlink(path))
    }

    fn rmdir(&self, path: &Path) -> io::Result<()> {
        self.call(|fs| fs.rmdir(path))
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        self.call(|fs| fs.sync_dir(directory))
    }

    fn open(&self, path: &Path, access: OpenMode) -> io::Result<Box<dyn OpenFile>> {
        self.call(|fs| fs.open(path, access))
    }

    fn free_bytes(&self, directory: &Path) -> io::Result<u64> {
        self.call(|fs| fs.free_bytes(directory))
    }

    fn scratch(&self, directory: &Path, memory: Option<MemoryBudget>) -> io::Result<Box<dyn Scratch>> {
        self.call(|fs| fs.scratch(directory, memory))
    }
}
