//! Prefetches records in batches.
//!
//! Each record is a separate allocation, so a large range spends much of its time on cache misses. The CPU overlaps the
//! misses of back-to-back loads.
use super::encoded::SHARED_BYTES;
use crate::prefetch::prefetch;
use crate::store::Record;

pub const BATCH: usize = 32;
const LINE: usize = 64;
/// After this many consecutive cache lines, the hardware prefetcher takes over.
const LINES: usize = 6;

/// Prefetches the first cache lines of `bytes` by reading one byte of each.
#[inline]
fn touch(bytes: &[u8]) -> u8 {
    let Some(last) = bytes.len().checked_sub(1) else { return 0 };
    (0..LINES).fold(0, |sum, line| sum ^ bytes[last.min(line * LINE)])
}

/// Prefetches keys and revisions. Never waits for the disk.
pub fn prefetch_heads(records: &[&Record]) {
    // Two passes, because the second pass's loads depend on data that the first pass prefetches.
    records.iter().for_each(|record| record.fetch());
    records.iter().for_each(|record| record.fetch_cold());
}

/// Prefetches the values of at most [`BATCH`] records. May wait for the disk.
pub fn prefetch_values(records: &[&Record]) {
    let mut all = [&[][..]; BATCH];
    all.iter_mut().zip(records).for_each(|(bytes, record)| *bytes = record.encoded_bytes());
    // Skip long values: responses share them instead of copying them.
    let short = all.into_iter().filter(|bytes| bytes.len() < SHARED_BYTES);
    prefetch(short.fold(0, |sum, bytes| sum ^ touch(bytes)));
}
