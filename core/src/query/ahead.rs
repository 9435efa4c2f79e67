//! Prefetches records in batches.
//!
//! Each record is a separate allocation, and a large range spends much of its time on cache misses. The processor
//! overlaps the misses of loads that follow each other.
use super::encoded::SHARED_BYTES;
use crate::store::Record;
use core::hint::black_box;

pub const BATCH: usize = 32;
/// The length of a cache line.
const LINE: usize = 64;
/// After this many consecutive lines, the hardware prefetcher takes over.
const LINES: usize = 6;

/// Reads a byte of each of the first lines.
#[inline]
fn touch(bytes: &[u8]) -> u8 {
    let Some(last) = bytes.len().checked_sub(1) else { return 0 };
    (0..LINES).fold(0, |sum, line| sum ^ bytes[last.min(line * LINE)])
}

/// Prefetches keys and revisions. Never waits for the disk.
pub fn prefetch_heads(records: &[&Record]) {
    // The second loop needs what the first has loaded.
    records.iter().for_each(|record| record.fetch());
    records.iter().for_each(|record| record.fetch_cold());
}

/// Prefetches the values of at most [`BATCH`] records. May wait for the disk.
pub fn prefetch_values(records: &[&Record]) {
    let mut all = [&[][..]; BATCH];
    all.iter_mut().zip(records).for_each(|(bytes, record)| *bytes = record.encoded_bytes());
    // A longer value is shared instead of copied.
    let short = all.into_iter().filter(|bytes| bytes.len() < SHARED_BYTES);
    black_box(short.fold(0, |sum, bytes| sum ^ touch(bytes)));
}
