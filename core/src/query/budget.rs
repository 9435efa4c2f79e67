//! Divides a read into slices of bounded work.
//!
//! A read is an `async fn` that borrows from its keyspace and awaits no I/O: `Pending` only marks the end of a slice,
//! and no waker is used. [`SlicedRead`] runs a read slice by slice, [`run_to_completion`] without pausing.
use crate::{Limits, store::Record};
use alloc::{boxed::Box, sync::Arc};
use core::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    task::{Context, Poll, Waker},
};

// Not in `Limits`: an estimate, which is compared with a limit.
/// The budget cost, in records, of an mmapped value that may miss the page cache. Limits page faults per slice.
const UNCACHED_VALUE_COST: usize = 16;

/// Tells a read whether cold (mmapped) values are resident in the page cache.
#[derive(Clone, Copy, Debug)]
pub struct PageCache {
    /// Whether these bytes can be read without waiting for the disk. Costs a system call.
    pub is_resident: fn(&[u8]) -> bool,
    /// Whether values that were not checked are presumed to be resident.
    pub is_presumed_resident: bool,
}

/// The statistics of a running read, shared with other threads.
#[derive(Debug, Default)]
pub struct ReadProgress {
    records_visited: AtomicUsize,
    missed_cache: AtomicBool,
}

impl ReadProgress {
    /// Records visited or compared in the finished slices.
    pub fn records_visited(&self) -> usize {
        self.records_visited.load(Relaxed)
    }

    /// Whether a residency check found a value that was not in the page cache.
    pub fn missed_cache(&self) -> bool {
        self.missed_cache.load(Relaxed)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct WorkAmount {
    records: usize,
    bytes: usize,
}

/// Limits the records and bytes that a read processes before it yields.
#[derive(Debug)]
pub struct ReadBudget {
    spent: WorkAmount,
    budget: WorkAmount,
    /// The budget of every slice after the first.
    next_budget: WorkAmount,
    cache: PageCache,
    /// How many more page cache residency checks an inline read may make. `None` on the worker pool.
    residency_checks_left: Option<usize>,
    progress: Option<Arc<ReadProgress>>,
}

impl ReadBudget {
    /// The budget for a read that runs entirely on the worker pool.
    pub fn pooled(limits: &Limits, cache: PageCache, progress: Arc<ReadProgress>) -> ReadBudget {
        let budget = WorkAmount { records: limits.reads.slice_pairs, bytes: limits.reads.slice_bytes };
        let spent = WorkAmount::default();
        ReadBudget {
            spent,
            budget,
            next_budget: budget,
            cache,
            residency_checks_left: None,
            progress: Some(progress),
        }
    }

    /// The budget for a read that starts on a serving thread. The read yields before any value that may need disk I/O.
    pub fn inline(limits: &Limits, cache: PageCache, progress: Arc<ReadProgress>) -> ReadBudget {
        let mut read_budget = ReadBudget::pooled(limits, cache, progress);
        read_budget.budget =
            WorkAmount { records: limits.reads.inline_records, bytes: limits.reads.inline_bytes };
        read_budget.residency_checks_left = Some(limits.reads.residency_checks);
        read_budget
    }

    /// A budget with which the read never yields.
    pub fn unlimited() -> ReadBudget {
        let budget = WorkAmount { records: usize::MAX, bytes: usize::MAX };
        let cache = PageCache { is_resident: |_| true, is_presumed_resident: true };
        ReadBudget {
            spent: WorkAmount::default(),
            budget,
            next_budget: budget,
            cache,
            residency_checks_left: None,
            progress: None,
        }
    }

    /// Charges work to the budget, yielding first if the current slice's budget is exhausted.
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
        self.spent.records >= self.budget.records || self.is_byte_budget_spent()
    }

    #[inline]
    pub(super) fn is_byte_budget_spent(&self) -> bool {
        self.spent.bytes >= self.budget.bytes
    }

    /// Yields if reading the record's value could block a serving thread on disk I/O. Call before accessing the value.
    #[inline]
    pub(super) async fn yield_if_not_resident(&mut self, record: &Record) {
        if record.is_cold() && !self.may_read_cold_value(record) {
            self.end_slice().await;
        }
    }

    fn may_read_cold_value(&mut self, record: &Record) -> bool {
        match &mut self.residency_checks_left {
            None if self.cache.is_presumed_resident => true,
            None => {
                self.charge(UNCACHED_VALUE_COST, 0);
                true
            }
            Some(0) => self.cache.is_presumed_resident,
            Some(residency_checks_left) => {
                *residency_checks_left -= 1;
                let row = record.unverified_bytes();
                let is_resident = row.is_empty() || (self.cache.is_resident)(row);
                if !is_resident && let Some(progress) = &self.progress {
                    progress.missed_cache.store(true, Relaxed);
                }
                is_resident
            }
        }
    }

    pub(super) async fn end_slice(&mut self) {
        self.report_progress();
        (self.budget, self.residency_checks_left) = (self.next_budget, None);
        let mut is_resumed = false;
        poll_fn(|_| if core::mem::replace(&mut is_resumed, true) { Poll::Ready(()) } else { Poll::Pending })
            .await;
    }

    fn report_progress(&mut self) {
        let spent = core::mem::take(&mut self.spent);
        if let Some(progress) = &self.progress {
            progress.records_visited.fetch_add(spent.records, Relaxed);
        }
    }
}

impl Drop for ReadBudget {
    fn drop(&mut self) {
        self.report_progress();
    }
}

/// A read that owns its keyspace and its [`ReadBudget`], so it can move to another thread between slices.
pub struct SlicedRead<T>(Pin<Box<dyn Future<Output = T> + Send>>);

impl<T> SlicedRead<T> {
    pub fn new(read: impl Future<Output = T> + Send + 'static) -> SlicedRead<T> {
        SlicedRead(Box::pin(read))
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

/// Polls a read until it completes, without pausing between slices.
pub fn run_to_completion<T>(read: impl Future<Output = T>) -> T {
    let mut read = pin!(read);
    loop {
        // Not simulated: a read that yields; with an unlimited budget, the first poll completes it.
        if let Some(done) = step(read.as_mut()) {
            return done;
        }
    }
}
