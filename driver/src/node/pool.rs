//! The worker pool, which keeps expensive requests off the serving threads.
//!
//! A job waits for a slot in its caller's task, so cancelling the caller dequeues the job. A running job is dropped on
//! its worker at its next yield.
use crate::{Node, Runtime, sync::latch::Latch};
use detcd_core::{ClientError, Limits, SeededBug};
use std::{
    collections::BTreeMap,
    future::{Future, poll_fn},
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, atomic::AtomicUsize},
    task::{Context, Poll, Waker},
};

pub struct WorkerPool {
    long_job_slots: SlotSemaphore,
    /// Brief jobs have separate slots, so that a get of an on-disk value does not wait for long scans.
    brief_job_slots: SlotSemaphore,
    /// How many more reads must check that values are in the page cache. Reset after each cache miss.
    pub page_cache_checks_left: AtomicUsize,
}

impl WorkerPool {
    pub fn new(limits: &Limits) -> WorkerPool {
        let [long_job_slots, brief_job_slots] = [limits.pool_jobs; 2].map(SlotSemaphore::new);
        WorkerPool { long_job_slots, brief_job_slots, page_cache_checks_left: AtomicUsize::new(0) }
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

/// A FIFO semaphore.
#[derive(Clone)]
struct SlotSemaphore(Arc<Mutex<SlotQueue>>);

struct SlotQueue {
    /// The number of free slots. Zero whenever `waiters` is not empty.
    free_slots: usize,
    /// The queued claims, in FIFO order. A claim that is not listed holds a slot.
    waiters: BTreeMap<u64, Waker>,
    last_claim_id: u64,
}

/// A slot, or a place in the queue for one. Released on drop.
struct SlotClaim {
    slots: SlotSemaphore,
    id: u64,
}

impl SlotSemaphore {
    fn new(free_slots: usize) -> SlotSemaphore {
        SlotSemaphore(Arc::new(Mutex::new(SlotQueue {
            free_slots,
            waiters: BTreeMap::new(),
            last_claim_id: 0,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, SlotQueue> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }

    /// Takes a slot or joins the queue. Returns `None` if `waiting_max` claims are already queued.
    fn claim(&self, waiting_max: usize) -> Option<SlotClaim> {
        let mut queue = self.lock();
        queue.last_claim_id += 1;
        let id = queue.last_claim_id;
        if queue.free_slots > 0 {
            queue.free_slots -= 1;
        } else if queue.waiters.len() < waiting_max {
            queue.waiters.insert(id, Waker::noop().clone());
        } else {
            return None;
        }
        Some(SlotClaim { slots: self.clone(), id })
    }
}

impl SlotClaim {
    fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut queue = self.slots.lock();
        let Some(waker) = queue.waiters.get_mut(&self.id) else { return Poll::Ready(()) };
        let previous = std::mem::replace(waker, cx.waker().clone());
        drop(queue);
        // Drop the waker outside the lock: it may own the last reference to a task with a claim, whose drop takes the
        // lock.
        drop(previous);
        Poll::Pending
    }
}

impl Drop for SlotClaim {
    fn drop(&mut self) {
        let mut queue = self.slots.lock();
        if let Some(waker) = queue.waiters.remove(&self.id) {
            drop(queue);
            return drop(waker);
        }
        let Some((_, next)) = queue.waiters.pop_first() else { return queue.free_slots += 1 };
        drop(queue);
        next.wake();
    }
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
        JobOptions { is_brief, is_admitted }: JobOptions,
        job: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, ClientError> {
        let slots = if is_brief { &self.inner.pool.brief_job_slots } else { &self.inner.pool.long_job_slots };
        let waiting_max = if is_admitted { usize::MAX } else { self.config().limits.pool_jobs_waiting };
        let claim = slots.claim(waiting_max).ok_or(ClientError::TooManyRequests)?;
        poll_fn(|cx| claim.poll(cx)).await;
        let (cancelled, job_ended) = (Latch::default(), Latch::default());
        let outlives_caller = self.config().bugs.has(SeededBug::ReadOutlivesCaller);
        let _cancel = (!outlives_caller).then(|| OpenOnDrop(cancelled.clone()));
        let output = Arc::new(Mutex::new(None));
        let (job_output, ended) = (output.clone(), OpenOnDrop(job_ended.clone()));
        self.inner.rt.spawn_worker("pool-job", async move {
            let _held = (claim, ended);
            let mut job = pin!(job);
            let unless_cancelled =
                poll_fn(|cx| if cancelled.is_open() { Poll::Pending } else { job.as_mut().poll(cx) });
            let done = cancelled.run_until_open(unless_cancelled).await;
            *job_output.lock().expect("nothing panics while it holds this lock") = done;
        });
        job_ended.wait().await;
        let done = output.lock().expect("nothing panics while it holds this lock").take();
        // The output is missing only if the runtime dropped the job while shutting down.
        done.ok_or(ClientError::Timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::counting_waker::CountingWaker;
    use std::sync::atomic::Ordering::Relaxed;

    fn holds_slot(claim: &SlotClaim) -> bool {
        claim.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn slots_are_granted_in_order_of_arrival() {
        let slots = SlotSemaphore::new(1);
        let [first, second, third, fourth] = [(); 4].map(|()| slots.claim(3).unwrap());
        assert!(slots.claim(3).is_none(), "the queue is full");
        assert_eq!([&first, &second, &third, &fourth].map(holds_slot), [true, false, false, false]);
        let woken = Arc::<CountingWaker>::default();
        assert!(third.poll(&mut Context::from_waker(&woken.clone().into())).is_pending());
        drop(second);
        assert_eq!(woken.0.load(Relaxed), 0, "a claim that waited frees no slot");
        drop(first);
        assert_eq!(woken.0.load(Relaxed), 1);
        let fifth = slots.claim(3).unwrap();
        assert_eq!([&third, &fourth, &fifth].map(holds_slot), [true, false, false]);
        drop((third, fourth, fifth));
        assert_eq!(slots.lock().free_slots, 1);
    }
}
