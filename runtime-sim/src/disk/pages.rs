//! Corruption of mmapped pages: the kernel evicts a page and faults it in again, and the disk returns different bytes
//! than the member wrote or verified. The file itself stays intact, so rereading it reveals nothing.
//!
//! Safe Rust cannot mutate borrowed memory, so pages are corrupted when the file is mapped. Only long-lived mappings
//! are affected: every mapping of a backend except the first, from which the member loads its state.
use super::{DiskContents, Inode};
use crate::{event::Event, slot::Slot, world::World};
use bytes::Bytes;
use std::collections::BTreeSet;

const PAGE: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Pages {
    /// The bit to flip in each page; `None` while the fault is inactive.
    bit: Option<u64>,
    /// The images that the running process has written or mapped since the fault began.
    known: BTreeSet<Inode>,
    /// The running process has mapped corrupt pages.
    has_changed: bool,
}

impl Pages {
    /// Handles a rename. A file that becomes an image was written by this process, so even its first mmap is corrupted.
    pub(super) fn named(&mut self, file: Inode, name: &str) {
        if self.bit.is_some() && is_image(name) {
            self.known.insert(file);
        }
    }

    /// Forgets the mappings of a process that has died.
    pub(super) fn unmap(&mut self) {
        self.known.clear();
        self.has_changed = false;
    }
}

fn is_image(name: &str) -> bool {
    name.ends_with(".snap.db") || name.ends_with("/db")
}

impl DiskContents {
    /// Flips this bit, modulo the page size, in each page of images that are mapped from now on. `None` ends the fault.
    pub fn change_pages(&mut self, bit: Option<u64>) {
        self.pages.bit = bit;
    }

    /// Whether the running process has mapped corrupt pages.
    pub fn has_changed_pages(&self) -> bool {
        self.pages.has_changed
    }
}

impl World {
    /// The bytes that an mmap of `file` shows: `content`, corrupted if the fault applies.
    pub(super) fn map(&mut self, member: Slot, file: Inode, content: Bytes) -> Bytes {
        let disk = self.disk_mut(member);
        let Some(bit) = disk.pages.bit else { return content };
        let name = disk.name_of(file).unwrap_or_default();
        if !is_image(name) || disk.pages.known.insert(file) {
            return content;
        }
        disk.pages.has_changed = true;
        let mut pages = content.to_vec();
        for byte in pages.iter_mut().skip((bit / 8) as usize % PAGE).step_by(PAGE) {
            *byte ^= 1 << (bit % 8);
        }
        self.record(&Event::Disk { member, what: "mapped-pages-changed", name: "" });
        self.count("disk: mapped pages changed");
        pages.into()
    }
}
