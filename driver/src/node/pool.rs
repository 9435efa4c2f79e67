//! The worker pool, which keeps expensive requests off the serving threads.
//!
//! A job waits for a slot in its caller's task, so cancelling the caller dequeues the job. A running job is dropped on
//! its worker at its next yield.
use crate::{
    Node, Runtime,
    load::{
        cost,
        demand::Resource,
        fair_queue::{Bid, Claim, FairQueue},
    },
    sync::{latch::Latch, lock},
};
use detcd_core::{ClientError, Limits, Span, seeded};
use futures_util::{FutureExt as _, future::BoxFuture};
use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

// Not in `Limits`: relative to a setting or a measurement.
/// Output beyond this many pauses is forgiven, such as the output from before reads were shared.
const PAUSES_OWED_MAX: u64 = 256;

pub struct WorkerPool {
    long_job_slots: FairQueue,
    /// Brief jobs have separate slots, so that a get of an on-disk value does not wait for long scans.
    brief_job_slots: FairQueue,
    /// While reads are shared, each slice of a heavy client's job takes a turn. Slices cost about the same, so this shares
    /// the cost, and leaves the other CPUs to light clients.
    slice_turns: FairQueue,
    has_few_cpus: bool,
    password_slots: FairQueue,
    /// How many more reads must check that values are in the page cache. Reset after each cache miss.
    pub page_cache_checks_left: AtomicUsize,
}

impl WorkerPool {
    pub(super) fn slots_in_use(&self) -> u64 {
        [&self.long_job_slots, &self.brief_job_slots, &self.slice_turns, &self.password_slots]
            .into_iter()
            .map(FairQueue::in_use)
            .sum()
    }

    pub fn new(limits: &Limits, cpus: usize) -> WorkerPool {
        let [long_job_slots, brief_job_slots] = [limits.pool.jobs as u64; 2].map(FairQueue::new);
        let [slice_turns, password_slots] = [(cpus as u64 / 2).max(1); 2].map(FairQueue::new);
        WorkerPool {
            long_job_slots,
            brief_job_slots,
            slice_turns,
            has_few_cpus: cpus < 4,
            password_slots,
            page_cache_checks_left: AtomicUsize::new(0),
        }
    }
}

/// How a job is queued.
#[derive(Clone, Copy)]
pub struct JobOptions {
    /// Whether the job is expected to finish within a few time slices.
    pub is_brief: bool,
    /// Whether the job bypasses the queue limit, because its write has taken effect or its response has begun. The
    /// limits on such requests bound the number of these jobs.
    pub is_admitted: bool,
}

struct OpenOnDrop(Latch);

impl Drop for OpenOnDrop {
    fn drop(&mut self) {
        self.0.open();
    }
}

impl<R: Runtime> Node<R> {
    /// Runs `job` on the worker pool. The job must yield between bounded slices and must not wait for another job.
    /// Dropping this future cancels it.
    ///
    /// Errors: [`ClientError::TooManyRequests`] if the queue is full.
    pub async fn offload<T: Send + 'static>(
        &self,
        job: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, ClientError> {
        self.offload_with(JobOptions { is_brief: false, is_admitted: false }, job).await
    }

    pub(crate) async fn offload_with<T: Send + 'static>(
        &self,
        options: JobOptions,
        job: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, ClientError> {
        let output = Arc::new(Mutex::new(None));
        let job_output = output.clone();
        let job = job.map(move |done| *lock(&job_output) = Some(done));
        self.run_job(options, Box::pin(job)).await?;
        let done = lock(&output).take();
        // The output is missing only if the runtime dropped the job while shutting down.
        done.ok_or(ClientError::Timeout)
    }

    /// Takes a boxed job, so that it is compiled once for all jobs.
    async fn run_job(
        &self,
        JobOptions { is_brief, is_admitted }: JobOptions,
        job: BoxFuture<'static, ()>,
    ) -> Result<(), ClientError> {
        let slots = if is_brief { &self.inner.pool.brief_job_slots } else { &self.inner.pool.long_job_slots };
        let waiting_max = if is_admitted { usize::MAX } else { self.config().limits.pool.jobs_waiting };
        if !is_brief {
            self.caller.call().iter().for_each(|call| call.mark_heavy_read());
        }
        let claim = self.wait_for_slot(slots, waiting_max).await?;
        let (payer, mut turn) = (self.caller.call().map(|_| self.clone()), None);
        let (cancelled, job_ended) = (Latch::default(), Latch::default());
        let _cancel =
            seeded!(Some(OpenOnDrop(cancelled.clone())), self.config().bugs, ReadOutlivesCaller = None);
        let ended = OpenOnDrop(job_ended.clone());
        self.inner.rt.spawn_worker("pool-job", async move {
            let _held = (claim, ended);
            let mut job = pin!(job);
            let unless_cancelled = poll_fn(|cx| match &payer {
                _ if cancelled.is_open() => Poll::Pending,
                Some(payer) => payer.poll_slice(&mut turn, job.as_mut(), cx),
                None => job.as_mut().poll(cx),
            });
            cancelled.run_until_open(unless_cancelled).await;
        });
        job_ended.wait().await;
        Ok(())
    }

    fn job_bid(&self) -> Bid {
        let call = seeded!(self.caller.call(), self.config().bugs, JobsInArrivalOrder = None);
        let light_demand = call.and_then(|call| call.light_demand(Resource::HeavyReads));
        Bid {
            is_light: light_demand.is_some_and(|demand| demand <= 2 * cost::HEAVY_READ),
            ..Bid::one_slot(call.map(|call| call.share_key()).unwrap_or_default())
        }
    }

    async fn wait_for_slot(&self, slots: &FairQueue, waiting_max: usize) -> Result<Claim, ClientError> {
        // Not simulated: an accounted call that finds the queue full.
        let refusal = || self.caller.call().map_or(ClientError::TooManyRequests, |call| call.shed());
        let mut claim = slots.claim(self.job_bid(), waiting_max).ok_or_else(refusal)?;
        poll_fn(|cx| claim.poll(cx)).await;
        Ok(claim)
    }

    /// Runs one slice of a client's job when it is the client's turn, and charges its time.
    fn poll_slice<F: Future>(
        &self,
        turn: &mut Option<Claim>,
        job: Pin<&mut F>,
        cx: &mut Context<'_>,
    ) -> Poll<F::Output> {
        let is_heavy_read = self.caller.call().is_some_and(|call| call.is_heavy_read());
        // Reads that wait for the disk need all workers, and little CPU.
        let is_cached = || self.inner.pool.page_cache_checks_left.load(Relaxed) == 0;
        if turn.is_none() && is_heavy_read && is_cached() && self.load().is_sharing(Resource::HeavyReads) {
            let bid = Some(self.job_bid()).filter(|bid| !bid.is_light);
            *turn = bid.and_then(|bid| self.inner.pool.slice_turns.claim(bid, usize::MAX));
        }
        if let Some(turn) = turn {
            // Not simulated: a heavy read that has to wait for its turn.
            ready!(turn.poll(cx));
        }
        let (turn, started_at) = (turn.take(), self.inner.rt.now());
        let output = job.poll(cx);
        let micros = ((self.inner.rt.now() - started_at).0 / Span::micros(1).0).max(cost::SLICE_MIN);
        self.charge(micros);
        turn.into_iter().for_each(|turn| self.end_turn(turn));
        output
    }

    /// On a small machine, shared reads pause for their output: sending it at full speed would take the remaining CPU.
    fn end_turn(&self, turn: Claim) {
        let limits = &self.config().limits;
        let (bytes, slice) = (limits.reads.slice_bytes as u64 / 2, limits.pool.time_slice);
        let pay = |unpaced: u64| unpaced.min(PAUSES_OWED_MAX * bytes).checked_sub(bytes.max(1));
        if self.inner.pool.has_few_cpus
            && self.load().unpaced_bytes.fetch_update(Relaxed, Relaxed, pay).is_ok()
        {
            // Not simulated: this pause; no simulated heavy read counts its sent bytes.
            let rt = self.inner.rt.clone();
            self.inner.rt.spawn_worker("read-pause", async move {
                rt.sleep_until(rt.now() + slice.times(2)).await;
                drop(turn);
            });
        }
    }

    /// Waits for a turn to run bcrypt, so that one client's logins do not delay all others.
    pub(crate) async fn wait_for_password_turn(&self) -> Result<Option<Claim>, ClientError> {
        let Some(call) = self.caller.call() else { return Ok(None) };
        // Not simulated: a refusal; this queue has no length limit.
        let claim = self.wait_for_slot(&self.inner.pool.password_slots, usize::MAX).await?;
        call.charge(cost::bcrypt(self.inner.credentials.bcrypt_cost));
        Ok(Some(claim))
    }
}
