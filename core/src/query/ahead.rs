//! Touches records some time before they are used.
//!
//! Each record is somewhere else in memory, and a large range spends much of its time waiting for them. The processor
//! fetches several at once if it is asked for them in a row.
use super::encoded::SHARED_BYTES;
use crate::store::Record;
use core::hint::black_box;

const BATCH: usize = 16;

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
            for record in self.batch.iter().flatten() {
                black_box(record.key().first().copied());
            }
            // The head of a cold record says where its value is.
            for record in self.batch.iter().flatten().filter(|_| self.with_values) {
                let value = record.unverified_value();
                // A longer value is shared and not read, and touching it could wait for the disk.
                if value.len() < SHARED_BYTES {
                    black_box((value.first().copied(), value.last().copied()));
                }
            }
            self.used = 0;
        }
        let next = *self.batch.get(self.used)?;
        self.used += usize::from(next.is_some());
        next
    }
}
