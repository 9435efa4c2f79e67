//! Prefetches records in batches.
//!
//! Each record is a separate allocation, so a large range spends much of its time on cache misses. The CPU overlaps the
//! misses of back-to-back loads.
use super::encoded::ZERO_COPY_BYTES_MIN;
use crate::prefetch::prefetch;
use crate::store::RecordRef;

// Not in `Limits` (3 constants): a memory layout that simulated data exceeds.
pub const RECORD_BATCH: usize = 32;
const CACHE_LINE_BYTES: usize = 64;
/// After this many consecutive cache lines, the hardware prefetcher takes over.
const PREFETCH_LINES: usize = 6;

/// Prefetches the first cache lines of `bytes` by reading one byte of each.
#[inline]
fn prefetch_bytes(bytes: &[u8]) -> u8 {
    let Some(last) = bytes.len().checked_sub(1) else { return 0 };
    (0..PREFETCH_LINES).fold(0, |sum, line| sum ^ bytes[last.min(line * CACHE_LINE_BYTES)])
}

/// Prefetches keys and revisions. Never waits for the disk.
pub fn prefetch_metadata(records: &[RecordRef<'_>]) {
    // Two passes, because the second pass's loads depend on data that the first pass prefetches.
    records.iter().for_each(|record| record.prefetch_refcount());
    records.iter().for_each(|record| record.prefetch_cold_header());
}

/// Prefetches the values of at most [`BATCH`] records. May wait for the disk.
pub fn prefetch_values(records: &[RecordRef<'_>]) {
    let mut values = [&[][..]; RECORD_BATCH];
    values.iter_mut().zip(records).for_each(|(bytes, record)| *bytes = record.unverified_bytes());
    // Skip long values: responses share them instead of copying them.
    let short_values = values.into_iter().filter(|bytes| bytes.len() < ZERO_COPY_BYTES_MIN);
    prefetch(short_values.fold(0, |sum, bytes| sum ^ prefetch_bytes(bytes)));
}
