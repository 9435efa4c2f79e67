//! Durable operations on files and directories. Errors are messages for the operator.
use super::{Access, FileSystem, FileType, Metadata, OpenFile, text::describe};
use crate::Level;
use detcd_core::{
    Line, MemoryBudget, SeededBugs,
    checkpoint::{Image, Summing},
};
use std::{
    ffi::OsString,
    io,
    ops::Deref,
    path::{Path, PathBuf},
};

/// Bytes per write when an image is written to a file.
const PIECE_BYTES: usize = 1 << 20;

/// A file system, with a logger for the operations performed on it.
#[derive(Clone, Copy)]
pub struct Files<'a> {
    pub system: &'a dyn FileSystem,
    pub log: &'a (dyn Fn(Level, &Line) + Sync),
    pub bugs: SeededBugs,
    /// Returns the memory budget. Loading a state that exceeds it fails.
    pub memory: &'a (dyn Fn() -> Option<MemoryBudget> + Sync),
}

impl<'a> Deref for Files<'a> {
    type Target = dyn FileSystem + 'a;

    fn deref(&self) -> &Self::Target {
        self.system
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
        self.metadata(path).is_ok_and(|facts| facts.kind == FileType::Directory)
    }

    pub fn is_symlink(self, path: impl AsRef<Path>) -> bool {
        self.lstat(path.as_ref()).is_ok_and(|facts| facts.kind == FileType::Symlink)
    }

    /// The names of a directory's entries, sorted.
    pub fn names(self, folder: &Path) -> Result<Vec<String>, String> {
        let mut names = self.list(folder).map_err(|error| describe("open", folder, &error))?;
        names.sort();
        Ok(names)
    }

    /// Like [`Files::list_sorted`], but a missing directory counts as empty.
    pub fn names_if_any(self, folder: &Path) -> Result<Vec<String>, String> {
        match self.stat(folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            _ => self.names(folder),
        }
    }

    pub fn is_empty_or_absent(self, folder: &Path) -> bool {
        self.names_if_any(folder).is_ok_and(|names| names.is_empty())
    }

    /// Whether a directory is the root of a new volume: it has `lost+found` and nothing else.
    pub fn is_new_volume(self, folder: &Path) -> bool {
        self.list(folder).is_ok_and(|names| names == ["lost+found"])
    }

    /// The first unused path in `dir` among `base`, `base.2`, `base.3` and so on.
    pub fn free_name(self, folder: &Path, base: &str) -> PathBuf {
        let mut path = folder.join(base);
        let mut number = 2;
        while self.exists(&path) {
            path = folder.join(format!("{base}.{number}"));
            number += 1;
        }
        path
    }

    /// Creates a directory and its parents, durably.
    pub fn make_folder(self, folder: &Path) -> Result<(), String> {
        let parent = parent_of(folder);
        if self.is_dir(folder) || parent == folder {
            // The directory's creator may have died before its fsync. Errors are ignored: the parent may be read-only
            // or belong to another user.
            self.sync_dir(parent).ok();
            return Ok(());
        }
        // If the parent is a regular file, let `mkdir` below report the error.
        if !self.exists(parent) || self.is_dir(parent) {
            self.make_folder(parent)?;
        }
        match self.mkdir(folder) {
            Err(error) if !self.is_dir(folder) => return Err(describe("mkdir", folder, &error)),
            _ => {}
        }
        match self.sync_dir(parent) {
            // The parent may allow this process to create entries but not to read them.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            synced => synced.map_err(|error| describe("sync", parent, &error)),
        }
    }

    /// Makes the directory's entries durable.
    pub fn sync_folder(self, folder: &Path) -> Result<(), String> {
        self.sync_dir(folder).map_err(|error| describe("sync", folder, &error))
    }

    /// Renames a file or directory, and fsyncs both parent directories.
    pub fn move_to(self, from: &Path, to: &Path) -> Result<(), String> {
        self.rename(from, to).map_err(|error| describe("rename", from, &error))?;
        self.sync_folder(parent_of(to))?;
        if from.parent() == to.parent() { Ok(()) } else { self.sync_folder(parent_of(from)) }
    }

    /// Removes a file if it exists.
    pub fn remove_file(self, path: &Path) -> Result<(), String> {
        removed(path, self.unlink(path))
    }

    /// Removes an empty directory if it exists.
    pub fn remove_folder(self, path: &Path) -> Result<(), String> {
        removed(path, self.rmdir(path))
    }

    /// Removes a directory recursively if it exists. Does not follow symlinks.
    pub fn remove_all(self, path: &Path) -> Result<(), String> {
        if !self.lstat(path).is_ok_and(|facts| facts.kind == FileType::Directory) {
            return self.remove_file(path);
        }
        self.names(path)?.iter().try_for_each(|name| self.remove_all(&path.join(name)))?;
        self.remove_folder(path)
    }

    /// Durably creates an empty marker file.
    pub fn mark(self, path: &Path) -> Result<(), String> {
        let made = self.open(path, Access::Truncate).and_then(|file| file.sync());
        made.map_err(|error| describe("create", path, &error))?;
        self.sync_folder(parent_of(path))
    }

    /// Creates a file atomically. The caller fsyncs its directory.
    pub fn write(self, path: &Path, bytes: &[u8]) -> Result<(), String> {
        self.write_by(path, |file| file.append(bytes))
    }

    pub fn write_image(self, path: &Path, image: Image) -> Result<(), String> {
        self.write_by(path, |file| Files::append_image(file, image, |_| {}))
    }

    /// Writes a checkpoint's image and its checksums.
    pub fn write_summed_image(self, path: &Path, sums_path: &Path, image: Image) -> Result<(), String> {
        let mut sums = Summing::default();
        self.write_by(path, |file| Files::append_image(file, image, |pages| sums.feed(pages)))?;
        self.write(sums_path, &sums.finish().encode())
    }

    /// Writes an image in chunks. `observe` gets each chunk, to compute checksums.
    pub fn append_image(
        file: &mut dyn OpenFile,
        mut image: Image,
        mut observe: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let mut pages = Vec::new();
        while image.next(PIECE_BYTES, &mut pages) {
            observe(&pages);
            file.append(&pages)?;
            pages.clear();
        }
        Ok(())
    }

    /// Like [`Files::write`]; `fill` writes the content.
    pub fn write_by(
        self,
        path: &Path,
        fill: impl FnOnce(&mut dyn OpenFile) -> io::Result<()>,
    ) -> Result<(), String> {
        let draft = draft_of(path);
        let filled = || -> io::Result<()> {
            let mut file = self.open(&draft, Access::Truncate)?;
            fill(&mut *file)?;
            file.sync()?;
            self.rename(&draft, path)
        };
        filled().map_err(|error| {
            // Best-effort cleanup: the write error is the one to report.
            self.unlink(&draft).ok();
            describe("write", path, &error)
        })
    }
}

/// The path under which a file is written before it is renamed to `path`.
pub fn draft_of(path: &Path) -> PathBuf {
    let mut draft = OsString::from(path);
    draft.push(".tmp");
    draft.into()
}

pub fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn removed(path: &Path, result: io::Result<()>) -> Result<(), String> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(describe("remove", path, &error)),
        _ => Ok(()),
    }
}
