//! Touches records some time before they are used.
//!
//! Each record is somewhere else in memory, and a large range spends much of its time waiting for them. The processor
//! fetches several at once if it is asked for them in a row.
use super::encoded::SHARED_BYTES;
use crate::store::Record;
use core::hint::black_box;

const BATCH: usize = 32;
/// The length of a line in the processor's cache.
const LINE: usize = 64;
/// Behind so many lines in a row, the processor fetches the next ones by itself.
const LINES: usize = 6;

/// Reads a byte of each of the first lines.
#[inline]
fn touch(bytes: &[u8]) -> u8 {
    let Some(last) = bytes.len().checked_sub(1) else { return 0 };
    (0..LINES).fold(0, |sum, line| sum ^ bytes[last.min(line * LINE)])
}

pub struct Ahead<'a, I> {
    records: I,
    with_values: bool,
    batch: [Option<&'a Record>; BATCH],
    used: usize,
}

/// Passes the records on, and touches them in advance. `with_values`: their values are used too.
pub fn ahead<'a, I: Iterator<Item = &'a Record>>(records: I, with_values: bool) -> Ahead<'a, I> {
    Ahead { records, with_values, batch: [None; BATCH], used: BATCH }
}

impl<'a, I: Iterator<Item = &'a Record>> Iterator for Ahead<'a, I> {
    type Item = &'a Record;

    fn next(&mut self) -> Option<&'a Record> {
        if self.used == BATCH {
            self.batch.fill_with(|| self.records.next());
            let records = self.batch.iter().flatten();
            // Each loop is short, and needs what the one before it has fetched.
            records.clone().for_each(|record| record.fetch());
            records.clone().for_each(|record| record.fetch_cold());
            if self.with_values {
                let all = self.batch.map(|record| record.map_or(&[][..], Record::encoded_bytes));
                // A longer value is shared and not read, and touching it could wait for the disk.
                let short = all.into_iter().filter(|bytes| bytes.len() < SHARED_BYTES);
                black_box(short.fold(0, |sum, bytes| sum ^ touch(bytes)));
            }
            self.used = 0;
        }
        let next = *self.batch.get(self.used)?;
        self.used += usize::from(next.is_some());
        next
    }
}
