//! Zeros behind the last record of a log segment.
//!
//! A sync of a file that has grown writes its inode too, which is one more wait for the disk. A record that overwrites
//! synced zeros spares that. etcd preallocates its segments, so every reader takes a length word of zero for the end.
use std::{
    fs::File,
    io::{self, Seek as _, Write as _},
    os::unix::fs::FileExt as _,
};

/// Longer appends use an existing reserve, but get no new one: it would hold few of them, and its zeros cost writes too.
const SHORT_BYTES_MAX: usize = 64 << 10;
/// A reserve holds this many appends like the one that exhausted the last reserve, within the two bounds below.
const APPENDS: usize = 32;
/// A sync of this many bytes takes hardly longer than the sync of a single record.
const RESERVE_BYTES_MIN: usize = 64 << 10;
static ZEROS: [u8; 512 << 10] = [0; 512 << 10];

/// The reserve of one file.
#[derive(Debug)]
pub struct Reserve {
    is_wanted: bool,
    /// The number of zeros between the content and the end of the file.
    left: u64,
}

impl Reserve {
    /// With `is_wanted`, the file must be opened without `O_APPEND` and positioned at its end.
    pub fn new(is_wanted: bool) -> Reserve {
        Reserve { is_wanted, left: 0 }
    }

    pub fn left(&self) -> u64 {
        self.left
    }

    /// Forgets the reserve after the file was truncated within its content.
    pub fn clear(&mut self) {
        self.left = 0;
    }

    /// Writes at the file's position, which is the end of the content.
    pub fn append(&mut self, file: &mut File, bytes: &[u8]) -> io::Result<()> {
        // After a failed write the whole file counts as content, so that a truncation removes what was written.
        let left = std::mem::take(&mut self.left);
        file.write_all(bytes)?;
        self.left = left.saturating_sub(bytes.len() as u64);
        if self.is_wanted && self.left == 0 && bytes.len() <= SHORT_BYTES_MAX {
            let end = file.stream_position()?;
            let len = (APPENDS * bytes.len()).clamp(RESERVE_BYTES_MIN, ZEROS.len());
            match file.write_all_at(&ZEROS[..len], end) {
                Ok(()) => self.left = len as u64,
                // A disk without room for a reserve can still have room for records.
                Err(_) => file.set_len(end)?,
            }
        }
        Ok(())
    }
}
