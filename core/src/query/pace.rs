//! Divides a read into slices.
//!
//! A read is an `async fn` that borrows from its keyspace and waits for nothing: `Pending` only marks the end of a slice,
//! and no waker is used. [`Sliced`] runs it slice by slice, [`at_once`] in one piece.
use crate::{Limits, store::Record};
use alloc::{boxed::Box, sync::Arc};
use core::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    task::{Context, Poll, Waker},
};

/// The weight of a cold value that may come from the disk, in records. A slice then has few page faults.
const UNCACHED_WEIGHT: usize = 16;

/// A read's view of the page cache, which holds the cold values.
#[derive(Clone, Copy, Debug)]
pub struct PageCache {
    /// Whether these bytes can be read without waiting for the disk. Costs a system call.
    pub is_resident: fn(&[u8]) -> bool,
    /// Whether values that were not checked are presumed to be resident.
    pub is_trusted: bool,
}

/// The state of a read that other threads can see.
#[derive(Debug, Default)]
pub struct Progress {
    visited: AtomicUsize,
    missed_cache: AtomicBool,
}

impl Progress {
    /// Records visited or compared in the finished slices.
    pub fn visited(&self) -> usize {
        self.visited.load(Relaxed)
    }

    /// Whether a checked value was not resident.
    pub fn missed_cache(&self) -> bool {
        self.missed_cache.load(Relaxed)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Amount {
    records: usize,
    bytes: usize,
}

/// The budget of a read.
#[derive(Debug)]
pub struct Pace {
    spent: Amount,
    budget: Amount,
    /// The budget of each later slice.
    next_budget: Amount,
    cache: PageCache,
    /// While the read is on a serving thread: the residency checks that it may still make.
    checks: Option<usize>,
    progress: Option<Arc<Progress>>,
}

impl Pace {
    /// For a read that runs on the worker pool from its start.
    pub fn pooled(limits: &Limits, cache: PageCache, progress: Arc<Progress>) -> Pace {
        let budget = Amount { records: limits.range_slice_pairs, bytes: limits.range_slice_bytes };
        let spent = Amount::default();
        Pace { spent, budget, next_budget: budget, cache, checks: None, progress: Some(progress) }
    }

    /// For a read whose first slice runs on a serving thread. That slice ends before a value that may need the disk.
    pub fn inline(limits: &Limits, cache: PageCache, progress: Arc<Progress>) -> Pace {
        let mut pace = Pace::pooled(limits, cache, progress);
        pace.budget = Amount { records: limits.read_inline_records, bytes: limits.read_inline_bytes };
        pace.checks = Some(limits.read_residency_checks);
        pace
    }

    /// Never ends a slice.
    pub fn unlimited() -> Pace {
        let budget = Amount { records: usize::MAX, bytes: usize::MAX };
        let cache = PageCache { is_resident: |_| true, is_trusted: true };
        Pace { spent: Amount::default(), budget, next_budget: budget, cache, checks: None, progress: None }
    }

    /// Charges work, in a new slice if the budget of this one is spent.
    #[inline]
    pub(super) async fn spend(&mut self, records: usize, bytes: usize) {
        if self.is_spent() {
            self.end_slice().await;
        }
        self.charge(records, bytes);
    }

    #[inline]
    pub(super) fn charge(&mut self, records: usize, bytes: usize) {
        self.spent.records += records;
        self.spent.bytes = self.spent.bytes.saturating_add(bytes);
    }

    #[inline]
    pub(super) fn is_spent(&self) -> bool {
        self.spent.records >= self.budget.records || self.has_spent_bytes()
    }

    #[inline]
    pub(super) fn has_spent_bytes(&self) -> bool {
        self.spent.bytes >= self.budget.bytes
    }

    /// Must precede the first access to the value of a record.
    #[inline]
    pub(super) async fn before_value(&mut self, record: &Record) {
        if record.is_cold() && !self.admits_cold(record) {
            self.end_slice().await;
        }
    }

    fn admits_cold(&mut self, record: &Record) -> bool {
        match &mut self.checks {
            None if self.cache.is_trusted => true,
            None => {
                self.charge(UNCACHED_WEIGHT, 0);
                true
            }
            Some(0) => self.cache.is_trusted,
            Some(checks) => {
                *checks -= 1;
                let row = record.encoded_bytes();
                let is_resident = row.is_empty() || (self.cache.is_resident)(row);
                if !is_resident && let Some(progress) = &self.progress {
                    progress.missed_cache.store(true, Relaxed);
                }
                is_resident
            }
        }
    }

    pub(super) async fn end_slice(&mut self) {
        self.report();
        (self.budget, self.checks) = (self.next_budget, None);
        let mut is_resumed = false;
        poll_fn(|_| if core::mem::replace(&mut is_resumed, true) { Poll::Ready(()) } else { Poll::Pending })
            .await;
    }

    fn report(&mut self) {
        let spent = core::mem::take(&mut self.spent);
        if let Some(progress) = &self.progress {
            progress.visited.fetch_add(spent.records, Relaxed);
        }
    }
}

impl Drop for Pace {
    fn drop(&mut self) {
        self.report();
    }
}

/// A read that owns its keyspace and its [`Pace`], and can move to another thread between slices.
pub struct Sliced<T>(Pin<Box<dyn Future<Output = T> + Send>>);

impl<T> Sliced<T> {
    pub fn new(read: impl Future<Output = T> + Send + 'static) -> Sliced<T> {
        Sliced(Box::pin(read))
    }

    /// Runs one slice. Must not be called again once it has returned the result.
    pub fn step(&mut self) -> Option<T> {
        step(self.0.as_mut())
    }
}

fn step<T>(read: Pin<&mut (impl Future<Output = T> + ?Sized)>) -> Option<T> {
    match read.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(done) => Some(done),
        Poll::Pending => None,
    }
}

/// Runs all slices of a read.
pub fn at_once<T>(read: impl Future<Output = T>) -> T {
    let mut read = pin!(read);
    loop {
        if let Some(done) = step(read.as_mut()) {
            return done;
        }
    }
}
