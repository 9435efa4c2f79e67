//! Preallocates the space after the last record of a WAL segment.
//!
//! An fdatasync of a file that has grown must also write its inode, which costs another disk round trip. Overwriting
//! durable zeros avoids that, but writes each byte twice. So only small appends get zeros, and large ones get etcd's
//! `fallocate`. Every reader treats a zero length word as the end.
use detcd_core::{budget::SEGMENT_SHARE_DIVISOR, config::SEGMENT_BYTES};
use std::{
    fs::File,
    io::{self, Seek as _, Write as _},
    mem,
    os::unix::fs::FileExt as _,
};

/// Up to this size, an append's zeros are less than the commit to the file system's journal that they save.
const SMALL_APPEND_BYTES_MAX: usize = 16 << 10;
/// A preallocation fits this many usual appends.
const APPENDS_PER_PREALLOCATION: usize = 32;
/// An fsync of this many bytes takes hardly longer than an fsync of a single record.
const PREALLOCATION_BYTES_MIN: usize = 64 << 10;
/// Linux sizes a page cache folio by the write that creates it, and each later append dirties the whole folio.
static ZEROS: [u8; 8 << 10] = [0; 8 << 10];
/// The disk budget does not count allocated blocks beyond a file's end, and cuts segments early on smaller disks.
const FREE_BYTES_MIN: u64 = SEGMENT_SHARE_DIVISOR * SEGMENT_BYTES;

/// Tracks the preallocated space at the end of one file.
#[derive(Debug)]
pub struct Preallocation {
    is_enabled: bool,
    /// The number of zeros between the content and the end of the file.
    bytes_left: u64,
    /// A moving average of the sizes of appends.
    usual_bytes: usize,
    has_tried_fallocate: bool,
}

impl Preallocation {
    /// If `is_enabled`, the file must be opened without `O_APPEND` and positioned at its end.
    pub fn new(is_enabled: bool) -> Preallocation {
        Preallocation { is_enabled, bytes_left: 0, usual_bytes: 0, has_tried_fallocate: false }
    }

    pub fn bytes_left(&self) -> u64 {
        self.bytes_left
    }

    /// Resets the count of preallocated bytes, for a truncation that removes them.
    pub fn clear(&mut self) {
        self.bytes_left = 0;
    }

    /// Writes at the file's position, which is the end of the content. `volume` returns the free bytes, and whether they
    /// are memory.
    pub fn append(
        &mut self,
        file: &mut File,
        bytes: &[u8],
        volume: impl FnOnce() -> io::Result<(u64, bool)>,
    ) -> io::Result<()> {
        // After a failed write the whole file counts as content, so that a truncation removes what was written.
        let bytes_left = mem::take(&mut self.bytes_left);
        file.write_all(bytes)?;
        self.bytes_left = bytes_left.saturating_sub(bytes.len() as u64);
        // A single large append does not change what is usual.
        self.usual_bytes = (7 * self.usual_bytes + bytes.len().min(4 * SMALL_APPEND_BYTES_MAX)) / 8;
        if !self.is_enabled || self.bytes_left > 0 {
            return Ok(());
        }
        if self.usual_bytes <= SMALL_APPEND_BYTES_MAX {
            return self.write_zeros(file);
        }
        // A tmpfs would charge the blocks to the memory limit.
        if !mem::replace(&mut self.has_tried_fallocate, true)
            && matches!(volume(), Ok((FREE_BYTES_MIN.., false)))
        {
            // In one piece: with more than four extents, each fdatasync on ext4 writes another block.
            detcd_platform::allocate_beyond_end(file, SEGMENT_BYTES);
        }
        Ok(())
    }

    fn write_zeros(&mut self, file: &mut File) -> io::Result<()> {
        let end = file.stream_position()?;
        let len = (APPENDS_PER_PREALLOCATION * self.usual_bytes).max(PREALLOCATION_BYTES_MIN);
        let len = len.next_multiple_of(ZEROS.len()) as u64;
        match (end..end + len).step_by(ZEROS.len()).try_for_each(|offset| file.write_all_at(&ZEROS, offset)) {
            Ok(()) => self.bytes_left = len,
            // A disk that is too full to preallocate can still have room for records.
            Err(_) => file.set_len(end)?,
        }
        Ok(())
    }
}
