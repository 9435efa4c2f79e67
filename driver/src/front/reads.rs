//! Decides whether a read runs inline or on the worker pool.
//!
//! The cost of a read is estimated from the keyspace's trees. A read within the inline budget starts on the serving
//! thread, and moves to the pool if it exceeds the byte budget or reaches a value that may need disk I/O. Any other
//! read starts on the pool.
use crate::{Node, Runtime, node::pool::Job};
use detcd_core::{
    ClientError, Outcome, SeededBug, Span,
    deferred::Deferred,
    query::{self, EncodedRange, Pace, PageCache, Progress, RangeAnswer, Sliced, Unread, cost},
    store::Keyspace,
};
use detcd_proto::etcdserverpb::RangeRequest;
use std::sync::{Arc, atomic::Ordering::Relaxed};

/// Without a memory limit, a response of up to this many times `range_slice_bytes` is buffered whole, which saves a
/// second pass to compute its length.
const HELD_SLICES: usize = 8;
/// A keyspace no larger than the memory limit divided by this is assumed to stay in the page cache.
const CACHED_ONE_IN: u64 = 4;
/// An inline read slower than this may have hit a major page fault.
const SLOW: Span = Span(100_000);

/// Where a read starts executing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    Inline,
    /// On the worker pool, in the queue for brief jobs.
    Brief,
    /// On the worker pool, in the queue for long jobs.
    Long,
    /// Seeded bug only: on the serving thread, without yielding.
    Unsliced,
}

/// Reports the number of records that a read visited on drop, so that cancelled reads count too.
struct Report<'a, R: Runtime>(&'a R, Arc<Progress>);

impl<R: Runtime> Drop for Report<'_, R> {
    fn drop(&mut self) {
        self.0.note_visited(self.1.visited());
    }
}

impl<R: Runtime> Node<R> {
    /// Whether mmapped values are assumed to be in the page cache. Checking each value would cost a system call.
    pub fn trusts_page_cache(&self, keyspace: &Keyspace) -> bool {
        self.inner.pool.wary_reads.load(Relaxed) == 0
            && self
                .config()
                .memory
                .is_none_or(|budget| keyspace.bytes_total() <= budget.limit / CACHED_ONE_IN)
    }

    /// Stops trusting the page cache if a slow inline read had a page fault. The kernel is queried because preemption
    /// also makes a read slow.
    pub(super) fn note_inline_read(&self, took: Span) {
        if took > SLOW && self.inner.rt.had_page_fault() {
            self.distrust_page_cache();
        }
    }

    fn distrust_page_cache(&self) {
        self.inner.pool.wary_reads.store(self.config().limits.reads_after_cache_miss, Relaxed);
    }

    /// Chooses where a read starts. `is_light`: it is estimated to visit at most `read_inline_records` records.
    pub(super) fn start_of(&self, is_light: bool, is_plain_range: bool) -> Start {
        if !is_plain_range && self.config().bugs.has(SeededBug::HeavyReadOnServingThread) {
            Start::Unsliced
        } else if is_light {
            Start::Inline
        } else {
            Start::Long
        }
    }

    pub(super) fn start_of_range(&self, keyspace: &Keyspace, request: &RangeRequest) -> Start {
        let most = self.config().limits.read_inline_records;
        // Most paginated reads are bounded by their limit, which saves the tree search for a cost estimate.
        let is_plain = query::divisible(request).is_ok();
        let is_page =
            is_plain && keyspace.is_newest(request.revision) && (1..=most as i64).contains(&request.limit);
        self.start_of(is_page || cost::visits_of_range(keyspace, request) <= most, is_plain)
    }

    /// Runs a read, yielding between bounded steps. With `is_admitted`, the read is queued even if the pool's queue is
    /// full.
    pub(super) async fn evaluate<F: Future<Output: Send + 'static> + Send + 'static>(
        &self,
        start: Start,
        is_admitted: bool,
        read: impl FnOnce(Pace) -> F,
    ) -> Result<F::Output, ClientError> {
        let (rt, limits) = (&self.inner.rt, &self.config().limits);
        let is_trusted = self.trusts_page_cache(&self.latest().view.keyspace);
        self.inner.pool.wary_reads.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).ok();
        let (cache, report) =
            (PageCache { is_resident: R::is_resident, is_trusted }, Report(rt, Arc::default()));
        let mut read = Sliced::new(read(match start {
            Start::Inline => Pace::inline(limits, cache, report.1.clone()),
            Start::Brief | Start::Long => Pace::pooled(limits, cache, report.1.clone()),
            Start::Unsliced => Pace::unlimited(),
        }));
        if matches!(start, Start::Inline | Start::Unsliced) {
            let begun = rt.now();
            let done = read.step();
            self.note_inline_read(rt.now() - begun);
            if report.1.missed_cache() {
                self.distrust_page_cache();
            }
            if let Some(done) = done {
                return Ok(done);
            }
        }
        let rt = rt.clone();
        let slices = async move {
            loop {
                match read.step() {
                    Some(done) => return done,
                    None => rt.yield_now().await,
                }
            }
        };
        self.offload_as(Job { is_brief: start != Start::Long, is_admitted }, slices).await
    }

    /// Evaluates a range at a readable revision, and buffers the whole response.
    pub(super) async fn read_whole<A: RangeAnswer>(
        &self,
        keyspace: Keyspace,
        request: RangeRequest,
    ) -> Result<A, ClientError> {
        let _reserved = self.reserve(|keyspace, samples| cost::of_range(keyspace, &request, samples))?;
        let start = self.start_of_range(&keyspace, &request);
        self.evaluate(
            start,
            false,
            |mut pace| async move { query::read(&keyspace, &request, &mut pace).await },
        )
        .await
    }

    /// Like [`Node::read_buffered`], but encodes only the start of a large range in key order. [`Node::read_chunks`]
    /// reads the rest.
    pub(super) async fn read_encoded(
        &self,
        keyspace: Keyspace,
        request: RangeRequest,
    ) -> Result<EncodedRange, ClientError> {
        if request.count_only || query::divisible(&request).is_err() {
            return self.read_whole(keyspace, request).await;
        }
        let slice = self.config().limits.range_slice_bytes;
        let held = slice * if self.config().memory.is_some() { 1 } else { HELD_SLICES };
        let start = self.start_of_range(&keyspace, &request);
        let read =
            |mut pace| async move { EncodedRange::begin(keyspace, request, (held, slice), &mut pace).await };
        self.evaluate(start, false, read).await
    }

    /// Reads the next chunks of a [`Node::range_encoded`] response. Also returns the remainder, if any.
    pub async fn read_chunks(
        &self,
        unread: Unread,
    ) -> Result<(Vec<bytes::Bytes>, Option<Unread>), ClientError> {
        self.evaluate(Start::Brief, true, |mut pace| async move { unread.read(&mut pace).await }).await
    }

    /// Evaluates the reads that were deferred when a write was applied. The write has taken effect, so they are never
    /// rejected for overload.
    pub(crate) async fn read_deferred(&self, deferred: Deferred) -> Outcome {
        let is_light = cost::are_reads_within(&deferred.reads, self.config().limits.read_inline_records);
        let read = |mut pace| async move { query::read_deferred(deferred, &mut pace).await };
        self.evaluate(self.start_of(is_light, true), true, read).await
    }
}
