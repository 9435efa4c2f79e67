//! Pages of mapped files that change. The system drops pages and reads them again, and the disk returns other bytes
//! than those that the member wrote or verified. The file itself stays sound, so reading it again shows nothing.
//!
//! Safe Rust cannot change memory that others refer to. So the pages are changed when the file is mapped, in those
//! mappings that a member keeps for later: all of a backend but the first, from which it loads the state.
use super::{DiskContents, Inode};
use crate::{event::Event, slot::Slot, world::World};
use bytes::Bytes;
use std::collections::BTreeSet;

const PAGE: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Pages {
    /// The bit that flips in each page, while pages change.
    bit: Option<u64>,
    /// The images that the running process has written or mapped since pages began to change.
    known: BTreeSet<Inode>,
    /// The running process has mapped changed pages.
    has_changed: bool,
}

impl Pages {
    /// A file has got a new name.
    pub(super) fn named(&mut self, file: Inode, name: &str) {
        if self.bit.is_some() && is_image(name) {
            self.known.insert(file);
        }
    }

    /// The process has died.
    pub(super) fn unmap(&mut self) {
        self.known.clear();
        self.has_changed = false;
    }
}

fn is_image(name: &str) -> bool {
    name.ends_with(".snap.db") || name.ends_with("/db")
}

impl DiskContents {
    /// Flips this bit in each page of the files that are mapped from now on; the number wraps around. `None` ends that.
    pub fn change_pages(&mut self, bit: Option<u64>) {
        self.pages.bit = bit;
    }

    /// Whether the running process has mapped changed pages.
    pub fn has_changed_pages(&self) -> bool {
        self.pages.has_changed
    }
}

impl World {
    /// The memory that a member gets for a file with this content.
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
