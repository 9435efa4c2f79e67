//! Preallocates zeros after the last record of a WAL segment.
//!
//! An fdatasync of a file that has grown must also write its inode, which costs another disk round trip. Overwriting
//! durable zeros avoids that. etcd preallocates its segments too, so every reader treats a zero length word as the end.
use std::{
    fs::File,
    io::{self, Seek as _, Write as _},
    os::unix::fs::FileExt as _,
};

/// Larger appends use preallocated space but do not extend it: few of them would fit, and writing the zeros has a cost
/// too.
const SMALL_APPEND_BYTES_MAX: usize = 64 << 10;
/// A preallocation fits this many appends the size of the latest, within `PREALLOCATION_BYTES_MIN..=ZEROS.len()` bytes.
const APPENDS_PER_PREALLOCATION: usize = 32;
/// An fsync of this many bytes takes hardly longer than an fsync of a single record.
const PREALLOCATION_BYTES_MIN: usize = 64 << 10;
static ZEROS: [u8; 512 << 10] = [0; 512 << 10];
/// Linux sizes a page cache folio by the write that creates it, and each later append dirties the whole folio.
const ZEROS_PER_WRITE: usize = 8 << 10;

/// Tracks the preallocated zeros at the end of one file.
#[derive(Debug)]
pub struct Preallocation {
    is_enabled: bool,
    /// The number of zeros between the content and the end of the file.
    bytes_left: u64,
}

impl Preallocation {
    /// If `is_enabled`, the file must be opened without `O_APPEND` and positioned at its end.
    pub fn new(is_enabled: bool) -> Preallocation {
        Preallocation { is_enabled, bytes_left: 0 }
    }

    pub fn bytes_left(&self) -> u64 {
        self.bytes_left
    }

    /// Resets the count of preallocated bytes, for a truncation that removes them.
    pub fn clear(&mut self) {
        self.bytes_left = 0;
    }

    /// Writes at the file's position, which is the end of the content.
    pub fn append(&mut self, file: &mut File, bytes: &[u8]) -> io::Result<()> {
        // After a failed write the whole file counts as content, so that a truncation removes what was written.
        let bytes_left = std::mem::take(&mut self.bytes_left);
        file.write_all(bytes)?;
        self.bytes_left = bytes_left.saturating_sub(bytes.len() as u64);
        if self.is_enabled && self.bytes_left == 0 && bytes.len() <= SMALL_APPEND_BYTES_MAX {
            let end = file.stream_position()?;
            let len = (APPENDS_PER_PREALLOCATION * bytes.len()).clamp(PREALLOCATION_BYTES_MIN, ZEROS.len());
            let mut pieces = ZEROS[..len].chunks(ZEROS_PER_WRITE).zip((end..).step_by(ZEROS_PER_WRITE));
            match pieces.try_for_each(|(zeros, offset)| file.write_all_at(zeros, offset)) {
                Ok(()) => self.bytes_left = len as u64,
                // A disk that is too full to preallocate can still have room for records.
                Err(_) => file.set_len(end)?,
            }
        }
        Ok(())
    }
}
