//! The terms of the entries that have left the memory, and can be read back from the WAL.
use alloc::collections::VecDeque;

#[derive(Clone, Debug)]
pub struct EvictedTerms {
    /// The entries up to this index cannot be read back. It may be above the log's base.
    floor: u64,
    /// The first known index of each term, and the term. Ascending, never empty, and complete up to the log's base.
    starts: VecDeque<(u64, u64)>,
}

impl EvictedTerms {
    pub fn new(base: (u64, u64)) -> EvictedTerms {
        EvictedTerms { floor: base.0, starts: [base].into() }
    }

    pub fn floor(&self) -> u64 {
        self.floor
    }

    pub fn push(&mut self, index: u64, term: u64) {
        if self.starts.back().is_some_and(|(_, last)| *last != term) {
            self.starts.push_back((index, term));
        }
    }

    pub fn forget_upto(&mut self, index: u64) {
        self.floor = self.floor.max(index);
        while self.starts.get(1).is_some_and(|(first, _)| *first <= self.floor) {
            self.starts.pop_front();
        }
    }

    /// `index` must not be above the log's base.
    pub fn term(&self, index: u64) -> Option<u64> {
        let started = self.starts.partition_point(|(first, _)| *first <= index);
        (index >= self.floor).then(|| self.starts[started - 1].1)
    }

    /// The index before the first evicted entry of a term above `term`, or `u64::MAX`.
    pub fn end_of_term(&self, term: u64) -> u64 {
        let next = self.starts.get(self.starts.partition_point(|(_, known)| *known <= term));
        next.map_or(u64::MAX, |(first, _)| first.saturating_sub(1))
    }
}

crate::saved::saved!(struct EvictedTerms { floor, starts });
