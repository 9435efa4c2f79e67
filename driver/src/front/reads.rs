//! Decides whether a read runs inline or on the worker pool.
//!
//! The cost of a read is estimated from the keyspace's trees. A read within the inline budget starts on the serving
//! thread, and moves to the pool if it exceeds the byte budget or reaches a value that may need disk I/O. Any other
//! read starts on the pool.
use crate::{Node, Runtime, node::pool::JobOptions};
use detcd_core::{
    ClientError, Outcome, Span,
    deferred::DeferredReply,
    query::{
        self, EncodedRange, PageCache, RangeSink, ReadBudget, ReadProgress, SlicedRead, UnreadTail, cost,
    },
    seeded,
    store::Keyspace,
};
use detcd_proto::etcdserverpb::RangeRequest;
use std::sync::{Arc, atomic::Ordering::Relaxed};

// Not in `Limits`: relative to a setting or a measurement.
/// A keyspace no larger than the memory limit divided by this is assumed to stay in the page cache.
const PAGE_CACHE_SHARE_DIVISOR: u64 = 4;

/// Where a read starts executing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadPlacement {
    Inline,
    /// On the worker pool, in the queue for brief jobs.
    BriefPoolJob,
    /// On the worker pool, in the queue for long jobs.
    LongPoolJob,
    /// Seeded bug only: on the serving thread, without yielding.
    InlineWithoutYield,
}

/// Reports the number of records that a read visited on drop, so that cancelled reads count too.
struct VisitedRecordsReporter<'a, R: Runtime>(&'a R, Arc<ReadProgress>);

impl<R: Runtime> Drop for VisitedRecordsReporter<'_, R> {
    fn drop(&mut self) {
        self.0.note_records_visited(self.1.records_visited());
    }
}

impl<R: Runtime> Node<R> {
    /// Whether mmapped values are assumed to be in the page cache. Checking each value would cost a system call.
    pub fn trusts_page_cache(&self, keyspace: &Keyspace) -> bool {
        self.inner.pool.page_cache_checks_left.load(Relaxed) == 0
            && self
                .config()
                .memory
                .is_none_or(|budget| keyspace.bytes_total() <= budget.limit / PAGE_CACHE_SHARE_DIVISOR)
    }

    /// Stops trusting the page cache if a slow inline read had a page fault. The kernel is queried because preemption
    /// also makes a read slow.
    pub(super) fn note_inline_read(&self, took: Span) {
        if took > self.config().limits.reads.slow && self.inner.rt.had_page_fault() {
            self.distrust_page_cache();
        }
    }

    fn distrust_page_cache(&self) {
        self.inner.pool.page_cache_checks_left.store(self.config().limits.reads.after_cache_miss, Relaxed);
    }

    /// Chooses where a read starts. `is_light`: it is estimated to visit at most `read_inline_records` records.
    pub(super) fn place_read(&self, is_light: bool, is_plain_range: bool) -> ReadPlacement {
        let placement = if is_light { ReadPlacement::Inline } else { ReadPlacement::LongPoolJob };
        seeded!(
            placement,
            self.config().bugs,
            HeavyReadOnServingThread =
                if is_plain_range { placement } else { ReadPlacement::InlineWithoutYield }
        )
    }

    pub(super) fn place_range(&self, keyspace: &Keyspace, request: &RangeRequest) -> ReadPlacement {
        let inline_records_max = self.config().limits.reads.inline_records;
        // Most paginated reads are bounded by their limit, which saves the tree search for a cost estimate.
        let is_plain = query::check_divisible(request).is_ok();
        let is_page = is_plain
            && keyspace.is_newest(request.revision)
            && (1..=inline_records_max as i64).contains(&request.limit);
        self.place_read(
            is_page || cost::estimate_range_visits(keyspace, request) <= inline_records_max,
            is_plain,
        )
    }

    /// Runs a read, yielding between bounded steps. With `is_admitted`, the read is queued even if the pool's queue is
    /// full.
    pub(super) async fn run_read<F: Future<Output: Send + 'static> + Send + 'static>(
        &self,
        placement: ReadPlacement,
        is_admitted: bool,
        read: impl FnOnce(ReadBudget) -> F,
    ) -> Result<F::Output, ClientError> {
        let (rt, limits) = (&self.inner.rt, &self.config().limits);
        let is_presumed_resident = self.trusts_page_cache(&self.latest().view.keyspace);
        self.inner
            .pool
            .page_cache_checks_left
            .fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1))
            .ok();
        let (cache, report) = (
            PageCache { is_resident: R::is_resident, is_presumed_resident },
            VisitedRecordsReporter(rt, Arc::default()),
        );
        let mut read = SlicedRead::new(read(match placement {
            ReadPlacement::Inline => ReadBudget::inline(limits, cache, report.1.clone()),
            ReadPlacement::BriefPoolJob | ReadPlacement::LongPoolJob => {
                ReadBudget::pooled(limits, cache, report.1.clone())
            }
            // Not simulated: this placement; only a seeded bug chooses it.
            ReadPlacement::InlineWithoutYield => ReadBudget::unlimited(),
        }));
        if matches!(placement, ReadPlacement::Inline | ReadPlacement::InlineWithoutYield) {
            let started_at = rt.now();
            let done = read.step();
            self.note_inline_read(rt.now() - started_at);
            self.charge(crate::load::cost::records_read(report.1.records_visited()));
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
        self.offload_with(
            JobOptions { is_brief: placement != ReadPlacement::LongPoolJob, is_admitted },
            slices,
        )
        .await
    }

    /// Evaluates a range at a readable revision, and buffers the whole response.
    pub(super) async fn read_buffered<A: RangeSink>(
        &self,
        keyspace: Keyspace,
        request: RangeRequest,
    ) -> Result<A, ClientError> {
        let _reserved =
            self.reserve_memory(|keyspace, samples| cost::range_memory(keyspace, &request, samples))?;
        let placement = self.place_range(&keyspace, &request);
        self.run_read(placement, false, |mut pace| async move {
            query::read(&keyspace, &request, &mut pace).await
        })
        .await
    }

    /// Like [`Node::read_buffered`], but encodes only the start of a large range in key order. [`Node::read_chunks`]
    /// reads the rest.
    pub(super) async fn read_encoded(
        &self,
        keyspace: Keyspace,
        request: RangeRequest,
    ) -> Result<EncodedRange, ClientError> {
        if request.count_only || query::check_divisible(&request).is_err() {
            return self.read_buffered(keyspace, request).await;
        }
        let slice = self.config().limits.reads.slice_bytes;
        let buffered_bytes_max = slice
            * if self.config().memory.is_some() { 1 } else { self.config().limits.reads.buffered_slices };
        let placement = self.place_range(&keyspace, &request);
        let read = |mut pace| async move {
            EncodedRange::read_prefix(keyspace, request, (buffered_bytes_max, slice), &mut pace).await
        };
        self.run_read(placement, false, read).await
    }

    /// Reads the next chunks of a [`Node::range_encoded`] response. Also returns the remainder, if any.
    pub async fn read_chunks(
        &self,
        unread: UnreadTail,
    ) -> Result<(Vec<bytes::Bytes>, Option<UnreadTail>), ClientError> {
        self.caller.call().iter().for_each(|call| call.mark_heavy_read());
        self.run_read(
            ReadPlacement::BriefPoolJob,
            true,
            |mut pace| async move { unread.read(&mut pace).await },
        )
        .await
    }

    /// Evaluates the reads that were deferred when a write was applied. The write has taken effect, so they are never
    /// rejected for overload.
    pub(crate) async fn read_deferred(&self, deferred: DeferredReply) -> Outcome {
        let is_light = cost::reads_fit_budget(&deferred.reads, self.config().limits.reads.inline_records);
        let read = |mut pace| async move { query::read_deferred(deferred, &mut pace).await };
        self.run_read(self.place_read(is_light, true), true, read).await
    }
}
