//! Durable operations on files and directories. Errors are messages for the operator.
use super::{FileSystem, FileType, Metadata, OpenFile, OpenMode, text::format_path_error};
use crate::Level;
use detcd_core::{
    Line, MemoryBudget, SeededBugs,
    checkpoint::{Checksummer, Image},
};
use std::{
    ffi::OsString,
    io,
    ops::Deref,
    path::{Path, PathBuf},
};

// Not in `Limits`: a scenario exceeds the real value.
/// Bytes per write when an image is written to a file.
const WRITE_CHUNK_BYTES: usize = 1 << 20;

/// A file system, with a logger for the operations performed on it.
#[derive(Clone, Copy)]
pub struct Files<'a> {
    pub file_system: &'a dyn FileSystem,
    pub log: &'a (dyn Fn(Level, &Line) + Sync),
    pub bugs: SeededBugs,
    /// Returns the memory budget. Loading a state that exceeds it fails.
    pub memory_budget: &'a (dyn Fn() -> Option<MemoryBudget> + Sync),
}

impl<'a> Deref for Files<'a> {
    type Target = dyn FileSystem + 'a;

    fn deref(&self) -> &Self::Target {
        self.file_system
    }
}

impl Files<'_> {
    pub fn log(self, level: Level, line: Line) {
        (self.log)(level, &line);
    }

    pub fn metadata(self, path: impl AsRef<Path>) -> io::Result<Metadata> {
        self.stat(path.as_ref())
    }

    pub fn canonicalize(self, path: impl AsRef<Path>) -> io::Result<PathBuf> {
        self.realpath(path.as_ref())
    }

    pub fn exists(self, path: impl AsRef<Path>) -> bool {
        self.metadata(path).is_ok()
    }

    pub fn is_dir(self, path: impl AsRef<Path>) -> bool {
        self.metadata(path).is_ok_and(|metadata| metadata.kind == FileType::Directory)
    }

    pub fn is_symlink(self, path: impl AsRef<Path>) -> bool {
        self.lstat(path.as_ref()).is_ok_and(|metadata| metadata.kind == FileType::Symlink)
    }

    /// The names of a directory's entries, sorted.
    pub fn list_sorted(self, dir: &Path) -> Result<Vec<String>, String> {
        let mut names = self.list(dir).map_err(|error| format_path_error("open", dir, &error))?;
        names.sort();
        Ok(names)
    }

    /// Like [`Files::list_sorted`], but a missing directory counts as empty.
    pub fn list_sorted_or_empty(self, dir: &Path) -> Result<Vec<String>, String> {
        match self.stat(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            _ => self.list_sorted(dir),
        }
    }

    pub fn is_empty_or_absent(self, dir: &Path) -> bool {
        self.list_sorted_or_empty(dir).is_ok_and(|names| names.is_empty())
    }

    /// Whether a directory is the root of a new volume: it has `lost+found` and nothing else.
    pub fn is_new_volume(self, dir: &Path) -> bool {
        self.list(dir).is_ok_and(|names| names == ["lost+found"])
    }

    /// The first unused path in `dir` among `base`, `base.2`, `base.3` and so on.
    pub fn unused_path(self, dir: &Path, base: &str) -> PathBuf {
        let mut path = dir.join(base);
        let mut number = 2;
        while self.exists(&path) {
            path = dir.join(format!("{base}.{number}"));
            number += 1;
        }
        path
    }

    /// Creates a directory and its parents, durably.
    pub fn create_dir_all(self, dir: &Path) -> Result<(), String> {
        let parent = parent_of(dir);
        if self.is_dir(dir) || parent == dir {
            // The directory's creator may have died before its fsync. Errors are ignored: the parent may be read-only
            // or belong to another user.
            self.sync_dir(parent).ok();
            return Ok(());
        }
        // If the parent is a regular file, let `mkdir` below report the error.
        if !self.exists(parent) || self.is_dir(parent) {
            self.create_dir_all(parent)?;
        }
        match self.mkdir(dir) {
            Err(error) if !self.is_dir(dir) => return Err(format_path_error("mkdir", dir, &error)),
            _ => {}
        }
        match self.sync_dir(parent) {
            // The parent may allow this process to create entries but not to read them.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            synced => synced.map_err(|error| format_path_error("sync", parent, &error)),
        }
    }

    /// Makes the directory's entries durable.
    pub fn fsync_dir(self, dir: &Path) -> Result<(), String> {
        self.sync_dir(dir).map_err(|error| format_path_error("sync", dir, &error))
    }

    /// Renames a file or directory, and fsyncs both parent directories.
    pub fn rename_durably(self, from: &Path, to: &Path) -> Result<(), String> {
        self.rename(from, to).map_err(|error| format_path_error("rename", from, &error))?;
        self.fsync_dir(parent_of(to))?;
        if from.parent() == to.parent() { Ok(()) } else { self.fsync_dir(parent_of(from)) }
    }

    /// Removes a file if it exists.
    pub fn remove_file(self, path: &Path) -> Result<(), String> {
        ignore_not_found(path, self.unlink(path))
    }

    /// Removes an empty directory if it exists.
    pub fn remove_dir(self, path: &Path) -> Result<(), String> {
        ignore_not_found(path, self.rmdir(path))
    }

    /// Removes a directory recursively if it exists. Does not follow symlinks.
    pub fn remove_all(self, path: &Path) -> Result<(), String> {
        if !self.lstat(path).is_ok_and(|metadata| metadata.kind == FileType::Directory) {
            return self.remove_file(path);
        }
        self.list_sorted(path)?.iter().try_for_each(|name| self.remove_all(&path.join(name)))?;
        self.remove_dir(path)
    }

    /// Durably creates an empty marker file.
    pub fn create_marker(self, path: &Path) -> Result<(), String> {
        let made = self.open(path, OpenMode::Truncate).and_then(|file| file.sync());
        made.map_err(|error| format_path_error("create", path, &error))?;
        self.fsync_dir(parent_of(path))
    }

    /// Creates a file atomically. The caller fsyncs its directory.
    pub fn write(self, path: &Path, bytes: &[u8]) -> Result<(), String> {
        self.write_with(path, |file| file.append(bytes))
    }

    pub fn write_image(self, path: &Path, image: Image) -> Result<(), String> {
        self.write_with(path, |file| Files::append_image(file, image, |_| {}))
    }

    /// Writes a checkpoint's image and its checksums.
    pub fn write_image_with_checksums(
        self,
        path: &Path,
        checksums_path: &Path,
        image: Image,
    ) -> Result<(), String> {
        let mut checksums = Checksummer::default();
        self.write_with(path, |file| Files::append_image(file, image, |pages| checksums.feed(pages)))?;
        self.write(checksums_path, &checksums.finish().encode())
    }

    /// Writes an image in chunks. `observe` gets each chunk, to compute checksums.
    pub fn append_image(
        file: &mut dyn OpenFile,
        mut image: Image,
        mut observe: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let mut pages = Vec::new();
        while image.write_next(WRITE_CHUNK_BYTES, &mut pages) {
            observe(&pages);
            file.append(&pages)?;
            pages.clear();
        }
        Ok(())
    }

    /// Like [`Files::write`]; `fill` writes the content.
    pub fn write_with(
        self,
        path: &Path,
        fill: impl FnOnce(&mut dyn OpenFile) -> io::Result<()>,
    ) -> Result<(), String> {
        let temp_path = temp_path_of(path);
        let write_and_rename = || -> io::Result<()> {
            let mut file = self.open(&temp_path, OpenMode::Truncate)?;
            fill(&mut *file)?;
            file.sync()?;
            self.rename(&temp_path, path)
        };
        write_and_rename().map_err(|error| {
            // Best-effort cleanup: the write error is the one to report.
            self.unlink(&temp_path).ok();
            format_path_error("write", path, &error)
        })
    }
}

/// The path under which a file is written before it is renamed to `path`.
pub fn temp_path_of(path: &Path) -> PathBuf {
    let mut temp_path = OsString::from(path);
    temp_path.push(".tmp");
    temp_path.into()
}

pub fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn ignore_not_found(path: &Path, result: io::Result<()>) -> Result<(), String> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(format_path_error("remove", path, &error))
        }
        _ => Ok(()),
    }
}
