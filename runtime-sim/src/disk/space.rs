//! Disks of a fixed size. A removed file keeps its space while a handle or a mapping holds it.
use super::{DiskContents, Inode, folder_of};
use detcd_driver::DirUsage;
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

#[derive(Debug, Default)]
pub struct Space {
    /// Capacity in bytes; `None`: unlimited.
    pub size: Option<u64>,
    /// Bytes used by other programs.
    pub foreign: u64,
    /// Whether a fault has ever taken space away.
    pub was_crowded: bool,
    /// Whether mmap works in every life, as a member with a memory limit requires.
    pub always_maps: bool,
    /// Whether the disk poses as a tmpfs.
    pub is_in_memory: bool,
    /// The first file that an append did not fit into.
    pub overflowed: Option<String>,
    /// The files that the running process has opened, with their directories.
    pub(super) held: BTreeMap<Inode, (Weak<()>, String)>,
}

impl DiskContents {
    /// Returns a guard that keeps the file's space in use, even after the file is unlinked.
    pub(super) fn hold(&mut self, file: Inode, name: &str) -> Arc<()> {
        let held = &mut self.space.held;
        held.retain(|_, (holder, _)| holder.strong_count() > 0);
        let holder = held.get(&file).and_then(|(holder, _)| holder.upgrade()).unwrap_or_default();
        if self.space.size.is_some() {
            held.insert(file, (Arc::downgrade(&holder), folder_of(name).to_owned()));
        }
        holder
    }

    fn unlinked(&self) -> impl Iterator<Item = (&str, u64)> {
        let held = self
            .space
            .held
            .iter()
            .filter(|(file, (holder, _))| holder.strong_count() > 0 && self.name_of(**file).is_none());
        held.map(|(file, (_, folder))| (folder.as_str(), self.len(*file)))
    }

    pub fn free_bytes(&self) -> Option<u64> {
        let size = self.space.size?;
        let files =
            self.names.values().map(|file| self.len(*file)).chain(self.unlinked().map(|(_, bytes)| bytes));
        Some(size.saturating_sub(files.sum::<u64>() + self.space.foreign))
    }

    pub(super) fn overflows(&mut self, file: Inode, bytes: usize) -> bool {
        let overflows = self.free_bytes().is_some_and(|free| free < bytes as u64);
        if overflows && self.space.overflowed.is_none() {
            self.space.overflowed = self.name_of(file).map(str::to_owned);
        }
        overflows
    }

    pub(super) fn usage(&self, folder: &str) -> Option<DirUsage> {
        let lens = self.cached(folder).map(|(_, bytes)| bytes.len() as u64);
        Some(DirUsage {
            free: self.free_bytes()?,
            is_in_memory: self.space.is_in_memory,
            files: self.list(folder).into_iter().zip(lens).collect(),
            unlinked_bytes: self.unlinked().filter(|(of, _)| *of == folder).map(|(_, bytes)| bytes).sum(),
            ..DirUsage::default()
        })
    }
}
