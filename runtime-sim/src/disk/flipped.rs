//! A temporary bit flip in synced data. It can be undone, so unlike permanent corruption it costs the cluster no
//! member.
use super::{DiskContents, Inode};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flip {
    /// The offset of the byte in its file.
    pub at: usize,
    /// The bit within the byte, as a mask.
    pub mask: u8,
    /// The field that the bit belongs to, for reports.
    pub field: &'static str,
    /// The flip changes the meaning of the file, so a reader must reject it.
    pub changes_meaning: bool,
    /// A member that accepts the flipped bit bases its next writes on it. The flip must then be kept.
    pub is_continued: bool,
}

impl DiskContents {
    /// Returns false if another bit is already flipped, or the file has no synced data at this offset.
    pub fn flip(&mut self, name: &str, flip: Flip) -> bool {
        let Some(&file) = self.durable_names.get(name).filter(|&file| self.names.get(name) == Some(file))
        else {
            return false;
        };
        let content = &self.files[file];
        if self.flipped.is_some() || flip.at >= content.durable.len().min(content.cached.len()) {
            return false;
        }
        self.toggle(file, flip);
        self.flipped = Some((file, flip));
        true
    }

    /// The flipped bit, and the name of its file unless that was removed.
    pub fn flipped(&self) -> Option<(Flip, Option<&str>)> {
        self.flipped.map(|(file, flip)| (flip, self.name_of(file)))
    }

    /// Flips the bit back.
    pub fn correct_flip(&mut self) {
        if let Some((file, flip)) = self.flipped.take() {
            self.toggle(file, flip);
        }
    }

    /// Makes the flip permanent, and stops tracking it.
    pub fn keep_flip(&mut self) {
        self.flipped = None;
    }

    fn toggle(&mut self, file: Inode, flip: Flip) {
        let content = &mut self.files[file];
        for bytes in [&mut content.durable, &mut content.cached].into_iter().chain(&mut content.promised) {
            if let Some(byte) = bytes.get_mut(flip.at) {
                *byte ^= flip.mask;
            }
        }
    }
}
