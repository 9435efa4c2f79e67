//! An in-memory POSIX file system for the driver's start-up, with directories, symbolic links and several devices.
//!
//! It gives only POSIX's guarantees. A power loss keeps any subset of the unsynced directory entries, and any prefix of
//! unsynced file content. Mutating operations are counted as steps, and a test can fail a chosen step. Any call can
//! also return an [`Errno`].
mod data_dir;
mod errors;
mod file;
mod tree;

pub use data_dir::MemoryDataDir;
pub use errors::{CallError, Errno, Step};

use crate::Rng;
use bytes::Bytes;
use detcd_driver::startup::{FileSystem, FileType, Metadata, OpenFile, OpenMode, Scratch};
use errors::Calls;
use file::MemoryFile;
use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};
use tree::{Inode, Tree};

/// The features that some file systems lack.
#[derive(Clone, Copy, Debug)]
pub struct Features {
    /// `RENAME_EXCHANGE`
    pub exchange: bool,
    pub flock: bool,
    pub birth_times: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    PowerLoss,
    /// The last name change stays in the cache while later changes reach the disk. Power fails at that change's fsync.
    LostChange,
    /// The process dies, and the page cache survives.
    Kill,
    /// Nothing more can be created or written.
    DiskFull,
}

/// Clones share their state.
#[derive(Clone)]
pub struct MemoryFileSystem(Arc<Mutex<State>>);

#[derive(Clone)]
struct State {
    tree: Tree,
    features: Features,
    steps: u64,
    /// The first step that fails.
    fuse: Option<(u64, Failure)>,
    /// The operation at which `fuse` fired, if it has.
    failed: Option<String>,
    calls: Calls,
    free_bytes: u64,
    locks: BTreeMap<Inode, Weak<()>>,
}

impl State {
    /// Counts a mutating operation, and fails it if a failure is due. `grows`: the operation needs disk space.
    fn step(&mut self, what: &str, path: &Path, grows: bool) -> io::Result<&mut Tree> {
        self.steps += 1;
        self.calls.trace_step(path.into());
        if let Some((at, Failure::LostChange)) = self.fuse {
            if self.steps == at + 1 {
                self.tree.hold_last_change();
            }
        } else if let Some((_, failure)) = self.fuse.filter(|(at, _)| self.steps > *at) {
            self.failed.get_or_insert_with(|| format!("{what} {}", path.display()));
            if failure != Failure::DiskFull {
                return Err(io::Error::other("the process has ended"));
            } else if grows {
                return Err(ErrorKind::StorageFull.into());
            }
        }
        Ok(&mut self.tree)
    }

    fn facts(&self, inode: Inode) -> Metadata {
        let facts = self.tree.nodes[inode].facts;
        Metadata { birth_time: facts.birth_time.filter(|_| self.features.birth_times), ..facts }
    }
}

impl MemoryFileSystem {
    pub fn new(features: Features) -> MemoryFileSystem {
        MemoryFileSystem(Arc::new(Mutex::new(State {
            tree: Tree::new(),
            features,
            steps: 0,
            fuse: None,
            failed: None,
            calls: Calls::default(),
            free_bytes: u64::MAX,
            locks: BTreeMap::new(),
        })))
    }

    /// A deep copy of the content, without injected failures.
    pub fn fork(&self) -> MemoryFileSystem {
        let state = self.state();
        let fork = MemoryFileSystem::new(state.features);
        fork.state().tree = state.tree.clone();
        fork
    }

    /// Copies as `cp -a` does, preserving only modification times. With `is_snapshot`, birth times are preserved too,
    /// as in a file system snapshot.
    pub fn copy(&self, from: &Path, to: &Path, is_snapshot: bool) -> io::Result<()> {
        let tree = &mut self.state().tree;
        tree.copy(tree.find(from, false)?.existing()?, to, is_snapshot)
    }

    /// Creates a directory that is the root of another device.
    pub fn mount(&self, path: &Path) -> io::Result<()> {
        let tree = &mut self.state().tree;
        let inode = tree.create(&tree.find(path, false)?, FileType::Directory, Bytes::new())?;
        tree.nodes[inode].facts.device = inode as u64;
        Ok(())
    }

    /// The steps since the last repair, in order.
    pub fn steps(&self) -> Vec<Step> {
        self.state().calls.steps.clone()
    }

    /// The most space that was in use after a write, since the last repair.
    pub fn peak_bytes(&self) -> u64 {
        self.state().calls.peak_bytes
    }

    /// Sets the free space that is reported. Writes do not use it up.
    pub fn set_free_bytes(&self, bytes: u64) {
        self.state().free_bytes = bytes;
    }

    /// All paths, each with its type and length. Symbolic links are not followed.
    pub fn listing(&self) -> Vec<(String, FileType, u64)> {
        self.state().tree.listing()
    }

    /// Injects `failure` after `steps` more successful steps.
    pub fn fail_after(&self, steps: u64, failure: Failure) {
        let mut state = self.state();
        state.fuse = Some((state.steps + steps, failure));
    }

    /// Announces an fsync that runs [`reliably`](Self::reliably), so that a [`Failure::LostChange`] can strike before it.
    pub fn announce_sync(&self, directory: &Path) {
        let mut state = self.state();
        if state.tree.look_up(directory, true).is_ok_and(|inode| state.tree.holds_change_in(inode)) {
            state.fuse = Some((0, Failure::PowerLoss));
            state.failed.get_or_insert_with(|| format!("fsync {}", directory.display()));
        }
    }

    pub fn fail_call(&self, error: CallError) {
        self.state().calls.planned = Some(error);
    }

    /// The methods that were called since the last repair, in order.
    pub fn calls(&self) -> Vec<&'static str> {
        self.state().calls.trace.clone()
    }

    /// Whether a failure has begun that lasts until the repair.
    pub fn is_broken(&self) -> bool {
        let state = self.state();
        state.calls.is_denied || state.fuse.is_some() && state.failed.is_some()
    }

    /// The operation at which the failure began, if it has.
    pub fn failed(&self) -> Option<String> {
        self.state().failed.clone()
    }

    /// Runs operations that are not counted and do not fail.
    pub fn reliably<T>(&self, work: impl FnOnce() -> T) -> T {
        let steps = self.state().steps;
        let fuse = self.state().fuse.take();
        let calls = std::mem::take(&mut self.state().calls);
        let result = work();
        let mut state = self.state();
        (state.steps, state.fuse, state.calls) = (steps, fuse, calls);
        result
    }

    /// Clears the injected failure, so that the next process finds a working file system.
    pub fn repair(&self) {
        let mut state = self.state();
        (state.fuse, state.failed, state.calls) = Default::default();
    }

    pub fn lose_power(&self, rng: &mut Rng) {
        self.state().tree.lose_power(rng);
    }

    pub fn sync_all(&self) {
        self.state().tree.sync_all();
    }

    pub fn content(&self, path: &Path) -> io::Result<Bytes> {
        let tree = &mut self.state().tree;
        tree.look_up(path, true).map(|inode| tree.nodes[inode].data.clone())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Traces a call of a port's method, and returns the error injected for it, if any.
    fn call(&self, method: &'static str, path: &Path) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.state();
        if let Err(errno) = state.calls.enter(method) {
            state.failed.get_or_insert_with(|| format!("{method} {}", path.display()));
            return Err(errno.error());
        }
        Ok(state)
    }

    fn facts(&self, path: &Path, follows: bool) -> io::Result<Metadata> {
        let mut state = self.call(if follows { "FileSystem::stat" } else { "FileSystem::lstat" }, path)?;
        path.clone_into(&mut state.calls.last_stat);
        state.tree.look_up(path, follows).map(|inode| state.facts(inode))
    }

    fn create(&self, what: &'static str, path: &Path, kind: FileType, data: Bytes) -> io::Result<()> {
        let mut state = self.call(what, path)?;
        let tree = state.step(what, path, true)?;
        tree.create(&tree.find(path, false)?, kind, data).map(drop)
    }

    fn remove(&self, what: &'static str, path: &Path, is_directory: bool) -> io::Result<()> {
        let mut state = self.call(what, path)?;
        let found = state.tree.find(path, false)?;
        let inode = found.existing()?;
        let tree = state.step(what, path, false)?;
        may_replace(tree, inode, is_directory)?;
        tree.change(vec![(found.place()?, None)], Some(inode));
        Ok(())
    }

    fn relocate(&self, from: &Path, to: &Path, swaps: bool) -> io::Result<()> {
        let what = if swaps { "FileSystem::exchange" } else { "FileSystem::rename" };
        let mut state = self.call(what, from)?;
        let tree = state.step(what, from, false)?;
        let (from, to) = (tree.find(from, false)?, tree.find(to, false)?);
        let (inode, place) = (from.existing()?, to.place()?);
        if tree.nodes[inode].facts.device != tree.nodes[place.0].facts.device {
            return Err(ErrorKind::CrossesDevices.into());
        }
        let (left, replaced) = if swaps { (Some(to.existing()?), None) } else { (None, to.inode) };
        replaced.map_or(Ok(()), |replaced| may_replace(tree, replaced, tree.is_directory(inode)))?;
        tree.change(vec![(from.place()?, left), (place, Some(inode))], replaced);
        Ok(())
    }
}

/// Checks that `inode` may be removed or replaced: its type must match `is_directory`, and a directory must be empty.
fn may_replace(tree: &Tree, inode: Inode, is_directory: bool) -> io::Result<()> {
    match (tree.is_directory(inode), is_directory) {
        (true, false) => Err(ErrorKind::IsADirectory.into()),
        (false, true) => Err(ErrorKind::NotADirectory.into()),
        _ if tree.nodes[inode].entries.is_empty() => Ok(()),
        _ => Err(ErrorKind::DirectoryNotEmpty.into()),
    }
}

impl FileSystem for MemoryFileSystem {
    fn stat(&self, path: &Path) -> io::Result<Metadata> {
        self.facts(path, true)
    }

    fn lstat(&self, path: &Path) -> io::Result<Metadata> {
        self.facts(path, false)
    }

    fn realpath(&self, path: &Path) -> io::Result<PathBuf> {
        let found = self.call("FileSystem::realpath", path)?.tree.find(path, true)?;
        found.existing().map(|_| found.path())
    }

    fn read_link(&self, link: &Path) -> io::Result<PathBuf> {
        let tree = &self.call("FileSystem::read_link", link)?.tree;
        tree.target(tree.find(link, false)?.existing()?).ok_or(ErrorKind::InvalidInput.into())
    }

    fn symlink(&self, target: &Path, link: &Path) -> io::Result<()> {
        self.create("FileSystem::symlink", link, FileType::Symlink, target.display().to_string().into())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let tree = &self.call("FileSystem::list", directory)?.tree;
        Ok(tree.nodes[tree.directory(&tree.find(directory, true)?)?].entries.keys().rev().cloned().collect())
    }

    fn mkdir(&self, path: &Path) -> io::Result<()> {
        self.create("FileSystem::mkdir", path, FileType::Directory, Bytes::new())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.relocate(from, to, false)
    }

    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        let can = self.state().features.exchange;
        if can { self.relocate(one, other, true) } else { Err(ErrorKind::InvalidInput.into()) }
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        self.remove("FileSystem::unlink", path, false)
    }

    fn rmdir(&self, path: &Path) -> io::Result<()> {
        self.remove("FileSystem::rmdir", path, true)
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        let mut state = self.call("FileSystem::sync_dir", directory)?;
        let tree = state.step("fsync", directory, false)?;
        let inode = tree.look_up(directory, true)?;
        if tree.holds_change_in(inode) && state.fuse.is_some() {
            state.fuse = Some((0, Failure::PowerLoss));
            state.step("fsync", directory, false)?;
        }
        state.tree.sync(inode);
        Ok(())
    }

    fn open(&self, path: &Path, access: OpenMode) -> io::Result<Box<dyn OpenFile>> {
        let mut state = self.call("FileSystem::open", path)?;
        let found = state.tree.find(path, true)?;
        let inode = match (found.inode, access) {
            (None, OpenMode::Create | OpenMode::Truncate) => {
                state.step("create", path, true)?.create(&found, FileType::File, Bytes::new())?
            }
            (Some(inode), OpenMode::Truncate) => {
                state.step("truncate", path, false)?.write(inode, Bytes::new());
                inode
            }
            _ => found.existing()?,
        };
        Ok(Box::new(MemoryFile {
            system: self.clone(),
            inode,
            path: path.to_path_buf(),
            token: Arc::default(),
        }))
    }

    fn free_bytes(&self, directory: &Path) -> io::Result<u64> {
        let state = self.call("FileSystem::free_bytes", directory)?;
        Ok(if state.fuse.is_some() && state.failed.is_some() { 0 } else { state.free_bytes })
    }

    fn scratch(&self, directory: &Path, _: Option<detcd_core::MemoryBudget>) -> io::Result<Box<dyn Scratch>> {
        drop(self.call("FileSystem::scratch", directory)?);
        Ok(Box::new(Vec::new()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Concern;
    use std::collections::BTreeSet;

    const FEATURES: Features = Features { exchange: true, flock: true, birth_times: true };

    #[test]
    fn the_file_system_keeps_its_contract() {
        detcd_driver::conformance::file_system(&MemoryFileSystem::new(FEATURES), Path::new("/"));
    }

    #[test]
    fn a_power_loss_keeps_any_unsynced_names_and_never_half_a_rename() {
        let (fs, at) = (MemoryFileSystem::new(FEATURES), Path::new);
        fs.mkdir(at("/a")).and_then(|()| fs.sync_dir(at("/"))).unwrap();
        fs.rename(at("/a"), at("/b")).and_then(|()| fs.mkdir(at("/c"))).unwrap();
        let after = |seed| {
            let fs = fs.fork();
            fs.lose_power(&mut Rng::new(seed, Concern::Disk));
            fs.list(at("/")).unwrap().concat()
        };
        assert_eq!(
            (0..100).map(after).collect::<BTreeSet<_>>(),
            ["a", "b", "ca", "cb"].map(String::from).into()
        );
    }
}
