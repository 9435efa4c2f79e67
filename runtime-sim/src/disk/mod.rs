//! A simulated disk, which keeps the durable data apart from the page cache.
//!
//! - Writes and truncations are visible to readers immediately, and survive power loss only after `sync`. Without it
//!   they may be lost, kept, cut anywhere, or kept in some sectors only (`faults`).
//! - A new name, a rename or a removal survives power loss only after `sync_dir` of the directory. Syncing the file is
//!   not enough.
//! - A failed fsync drops the dirty pages, and a later successful fsync does not bring them back. Readers see the data
//!   on the disk or, until the process dies, the dropped pages.
//! - An fsync can lie: it reports success and makes nothing durable.
//! - The death of a process loses at most the end of an append in flight.
//!
//! Directories are durable as soon as they are created.
mod faults;
mod flipped;
mod injector;
mod pages;
mod port;
mod space;
mod world;

pub use faults::{Knobs, Loss};
pub use flipped::Flip;
pub use injector::{CallSite, INJECTED, Injection, Injector, path_pattern};
pub use port::{SimDisk, SimFile};
pub use space::Space;

use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The unit that a disk writes atomically, in bytes.
pub const SECTOR: usize = 512;

/// Identifies a file across renames.
pub type Inode = usize;

#[derive(Clone, Debug)]
enum Write {
    Append(usize, Bytes),
    At(usize, Bytes),
    Truncate(u64),
}

#[derive(Debug, Default)]
struct Content {
    /// The page cache: the data that readers see.
    cached: Vec<u8>,
    /// The data that survives power loss.
    durable: Vec<u8>,
    /// Writes that are not synced, oldest first.
    dirty: Vec<Write>,
    /// The length before an append in flight.
    appending_from: Option<u64>,
    /// Readers see pages that a failed fsync dropped, and that are neither durable nor dirty.
    has_dropped_pages: bool,
    /// The data that a lying fsync reported as durable. The next honest fsync clears it.
    promised: Option<Vec<u8>>,
}

#[derive(Clone, Debug)]
enum NameChange {
    Create { name: String, inode: Inode },
    Remove { name: String },
    Rename { from: String, to: String, inode: Inode },
}

impl NameChange {
    /// The directory whose fsync makes this change durable.
    fn folder(&self) -> &str {
        match self {
            NameChange::Create { name, .. } | NameChange::Remove { name } => folder_of(name),
            NameChange::Rename { to, .. } => folder_of(to),
        }
    }

    fn apply(&self, names: &mut BTreeMap<String, Inode>) {
        match self {
            NameChange::Create { name, inode } => {
                names.insert(name.clone(), *inode);
            }
            NameChange::Remove { name } => {
                names.remove(name);
            }
            NameChange::Rename { from, to, inode } => {
                names.remove(from);
                names.insert(to.clone(), *inode);
            }
        }
    }
}

/// The disk of one machine. It outlives the member's process.
#[derive(Debug, Default)]
pub struct DiskContents {
    files: Vec<Content>,
    names: BTreeMap<String, Inode>,
    /// Caches the name of the last written file. Any name change clears it.
    written: Option<(Inode, Arc<str>)>,
    durable_names: BTreeMap<String, Inode>,
    name_changes: Vec<NameChange>,
    /// Every directory that was ever created, except the root.
    folders: BTreeSet<String>,
    pub knobs: Knobs,
    pub space: Space,
    pub injector: Option<Injector>,
    /// Files whose synced data was damaged.
    damaged: BTreeSet<Inode>,
    /// A power loss destroyed data that an fsync had reported as durable.
    broke_a_promise: bool,
    /// The names that a lying `sync_dir` reported as durable.
    promised_names: Option<BTreeMap<String, Inode>>,
    /// The currently flipped bit, and its file.
    flipped: Option<(Inode, Flip)>,
    pages: pages::Pages,
}

impl DiskContents {
    /// Opens a file, and creates it if there is none.
    pub fn open(&mut self, name: &str) -> Inode {
        if let Some(&inode) = self.names.get(name) {
            return inode;
        }
        let inode = self.files.len();
        self.files.push(Content::default());
        let mut folder = folder_of(name);
        while !folder.is_empty() && self.folders.insert(folder.to_owned()) {
            folder = folder_of(folder);
        }
        self.change_name(NameChange::Create { name: name.to_owned(), inode });
        inode
    }

    pub fn exists(&self, name: &str) -> bool {
        self.names.contains_key(name)
    }

    pub fn name_of(&self, inode: Inode) -> Option<&str> {
        self.names.iter().find(|&(_, &i)| i == inode).map(|(name, _)| name.as_str())
    }

    /// The name of a file that is being written; empty if it has none. Most writes go to the same file as the last.
    pub(crate) fn written_name(&mut self, inode: Inode) -> Arc<str> {
        if let Some((_, name)) = self.written.as_ref().filter(|(written, _)| *written == inode) {
            return name.clone();
        }
        let name: Arc<str> = self.name_of(inode).unwrap_or_default().into();
        self.written = Some((inode, name.clone()));
        name
    }

    fn is_in_full_folder(&self, file: Inode) -> bool {
        let Some(full) = &self.knobs.full_folder else { return false };
        self.name_of(file).is_some_and(|name| folder_of(name) == full)
    }

    /// File names in a directory, ascending, without the directory's own name.
    pub fn list(&self, folder: &str) -> Vec<String> {
        self.names
            .keys()
            .filter(|name| folder_of(name) == folder)
            .map(|name| name.rsplit('/').next().unwrap_or(name).to_owned())
            .collect()
    }

    pub fn has_folder(&self, folder: &str) -> bool {
        folder.is_empty() || self.folders.contains(folder)
    }

    /// False if the file or the new directory does not exist.
    pub fn rename(&mut self, from: &str, to: &str) -> bool {
        let Some(&inode) = self.names.get(from) else { return false };
        if !self.has_folder(folder_of(to)) {
            return false;
        }
        self.change_name(NameChange::Rename { from: from.to_owned(), to: to.to_owned(), inode });
        self.pages.named(inode, to);
        true
    }

    pub fn remove(&mut self, name: &str) -> bool {
        if !self.names.contains_key(name) {
            return false;
        }
        self.change_name(NameChange::Remove { name: name.to_owned() });
        true
    }

    pub fn sync_dir(&mut self, folder: &str) {
        let (done, left) =
            std::mem::take(&mut self.name_changes).into_iter().partition(|change| change.folder() == folder);
        let done: Vec<NameChange> = done;
        for change in &done {
            change.apply(&mut self.durable_names);
            if let Some(promised) = &mut self.promised_names {
                change.apply(promised);
            }
        }
        self.name_changes = left;
        if self.name_changes.is_empty() {
            self.promised_names = None;
        }
    }

    pub fn len(&self, file: Inode) -> u64 {
        self.files[file].cached.len() as u64
    }

    pub fn read_at(&self, file: Inode, offset: u64, len: usize) -> Bytes {
        let bytes = &self.files[file].cached;
        let from = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
        let to = from.saturating_add(len).min(bytes.len());
        Bytes::copy_from_slice(&bytes[from..to])
    }

    /// Begins an append, which `appended` completes. A process that dies in between may leave a part of it.
    pub fn append(&mut self, file: Inode, bytes: Bytes) {
        let content = &mut self.files[file];
        content.appending_from = Some(content.cached.len() as u64);
        content.dirty.push(Write::Append(content.cached.len(), bytes.clone()));
        content.cached.extend_from_slice(&bytes);
    }

    pub fn write_at(&mut self, file: Inode, offset: u64, bytes: Bytes) {
        let (content, write) = (&mut self.files[file], Write::At(offset as usize, bytes));
        write.apply(&mut content.cached);
        content.dirty.push(write);
    }

    pub fn appended(&mut self, file: Inode) {
        self.files[file].appending_from = None;
    }

    /// Shortens a file; does nothing if it is not longer than `len`.
    pub fn truncate(&mut self, file: Inode, len: u64) {
        let content = &mut self.files[file];
        if len < content.cached.len() as u64 {
            content.cached.truncate(len as usize);
            content.dirty.push(Write::Truncate(len));
        }
    }

    pub fn sync(&mut self, file: Inode) {
        let content = &mut self.files[file];
        for write in content.dirty.drain(..) {
            write.apply(&mut content.durable);
        }
        content.promised = None;
        assert!(content.has_dropped_pages || content.durable == content.cached);
    }

    /// Whether the file has unsynced data.
    pub fn is_dirty(&self, file: Inode) -> bool {
        !self.files[file].dirty.is_empty()
    }

    pub(crate) fn has_dropped_pages(&self, file: Inode) -> bool {
        self.files[file].has_dropped_pages
    }

    /// Whether any file has unsynced data.
    pub fn has_dirt(&self) -> bool {
        self.files.iter().any(|content| !content.dirty.is_empty())
    }

    /// The data that a power loss now would leave, unless the disk has lied: names and contents of a directory's files,
    /// by name.
    pub fn durable<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = (&'a str, &'a [u8])> + 'a {
        let promised = |content: &'a Content| content.promised.as_ref().unwrap_or(&content.durable);
        self.promised_names
            .as_ref()
            .unwrap_or(&self.durable_names)
            .iter()
            .filter(move |(name, _)| folder_of(name) == folder)
            .map(move |(name, &inode)| (name.as_str(), promised(&self.files[inode]).as_slice()))
    }

    /// The data that a process started now would read: names and contents of a directory's files, by name.
    pub fn cached<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = (&'a str, &'a [u8])> + 'a {
        self.names
            .iter()
            .filter(move |(name, _)| folder_of(name) == folder)
            .map(|(name, &inode)| (name.as_str(), self.files[inode].cached.as_slice()))
    }

    /// The files that a process started now would read, by path.
    pub fn files(&self) -> BTreeMap<String, Vec<u8>> {
        self.names.iter().map(|(name, &inode)| (name.clone(), self.files[inode].cached.clone())).collect()
    }

    /// Adds durable files under names that are not in use.
    pub fn fill(&mut self, files: BTreeMap<String, Vec<u8>>) {
        for (name, bytes) in files {
            let inode = self.open(&name);
            self.append(inode, bytes.into());
            self.appended(inode);
            self.sync(inode);
            self.sync_dir(folder_of(&name));
        }
    }

    fn change_name(&mut self, change: NameChange) {
        self.written = None;
        change.apply(&mut self.names);
        self.name_changes.push(change);
    }
}

fn folder_of(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(folder, _)| folder)
}

#[cfg(test)]
mod tests;
