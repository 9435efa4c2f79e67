//! The worker threads: a fixed number of low-priority threads for the heavy work of requests.
//!
//! All workers share one FIFO run queue, and a job that yields goes to its end. So a worker that waits for a page fault
//! holds up only the job that it polls. With tokio's work stealing, the jobs in that worker's local queue would wait too.
use crate::{
    BoxedFuture,
    process::{log::fatal, threads},
};
use bytes::Bytes;
use detcd_driver::Fault;
use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard, Once, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Wake, Waker},
};
use tokio::{
    sync::{Semaphore, oneshot},
    task::yield_now,
};

/// The number of workers. It ignores the CPU count, because workers also wait for the disk. Their combined scheduler
/// weight is less than half that of a serving thread.
const WORKER_COUNT: usize = 4;
/// Maximum bytes to process inline on a reactor. More would stall the reactor's other connections.
pub const INLINE_BYTES_MAX: usize = 64 * 1024;
const FREED_BY_WORKER_BYTES: usize = 4 << 20;

static RUN_QUEUE: Mutex<VecDeque<Arc<Job>>> = Mutex::new(VecDeque::new());
/// One permit for each job in the run queue.
static RUNNABLE_JOBS: Semaphore = Semaphore::const_new(0);
/// Limits the jobs that never yield, so that one worker remains for the jobs that do yield.
static NON_YIELDING_PERMITS: Semaphore = Semaphore::const_new(WORKER_COUNT - 1);

struct Job {
    /// The job's future; `None` once it has finished.
    task: Mutex<Option<BoxedFuture<()>>>,
    is_queued: AtomicBool,
}

impl Wake for Job {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            lock(&RUN_QUEUE).push_back(self);
            RUNNABLE_JOBS.add_permits(1);
        }
    }
}

impl Job {
    fn poll(self: Arc<Self>) {
        let mut task = lock(&self.task);
        self.is_queued.swap(false, Ordering::AcqRel);
        let waker = Waker::from(self.clone());
        if task.as_mut().is_some_and(|task| task.as_mut().poll(&mut Context::from_waker(&waker)).is_ready()) {
            *task = None;
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn work() {
    detcd_platform::lower_thread_priority();
    loop {
        RUNNABLE_JOBS.acquire().await.expect("nothing closes it").forget();
        let job = lock(&RUN_QUEUE).pop_front().expect("a permit stands for a job");
        job.poll();
        // Tokio defers the wake-up of a job that has yielded until this thread's task yields too.
        yield_now().await;
    }
}

/// Runs a task on the workers, which start on first use.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    spawn_boxed(Box::pin(task));
}

fn spawn_boxed(task: BoxedFuture<()>) {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        if let Err(error) = (0..WORKER_COUNT).try_for_each(|_| threads::spawn_dedicated("worker", work())) {
            fatal(&Fault(format!("cannot start the thread worker: {error}")));
        }
    });
    Arc::new(Job { task: Mutex::new(Some(task)), is_queued: AtomicBool::new(false) }).wake();
}

/// Runs a job on the workers. Dropping the returned future cancels the job at its next yield; a worker drops it.
pub async fn run<T: Send + 'static>(job: impl Future<Output = T> + Send + 'static) -> T {
    let (mut sender, receiver) = oneshot::channel();
    spawn(async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            // Sending fails only if the caller was just cancelled.
            output = job => drop(sender.send(output)),
        }
    });
    receiver.await.expect("the job does not panic")
}

/// Runs `work`, whose cost is proportional to `bytes`: inline if small, else on a worker. The work does not start once
/// the returned future is dropped.
pub async fn offload_if_large<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if bytes <= INLINE_BYTES_MAX {
        return work();
    }
    run(async move {
        // Wait for the permit inside the job, so that a worker frees the captured data if the work is cancelled.
        let _permit = NON_YIELDING_PERMITS.acquire().await.expect("nothing closes it");
        work()
    })
    .await
}

/// Converts a buffer to `Bytes`. A large buffer is freed on a worker, because returning its pages to the kernel takes
/// milliseconds.
pub fn into_shared_bytes(buffer: Vec<u8>) -> Bytes {
    struct FreedByWorker(Vec<u8>);
    impl AsRef<[u8]> for FreedByWorker {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    impl Drop for FreedByWorker {
        fn drop(&mut self) {
            let buffer = std::mem::take(&mut self.0);
            spawn(async move { drop(buffer) });
        }
    }
    if buffer.len() < FREED_BY_WORKER_BYTES {
        buffer.into()
    } else {
        Bytes::from_owner(FreedByWorker(buffer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{sync::mpsc, thread};

    #[tokio::test]
    async fn a_blocked_job_does_not_stall_other_jobs() {
        let (unblock, blocked) = mpsc::channel::<()>();
        spawn(async move { blocked.recv().unwrap() });
        let jobs = (0..4 * WORKER_COUNT).map(|_| {
            run(async {
                for _ in 0..10 {
                    yield_now().await;
                }
                thread::current().name().map(str::to_string)
            })
        });
        for name in futures_util::future::join_all(jobs).await {
            assert_eq!(name.as_deref(), Some("worker"));
        }
        unblock.send(()).unwrap();
    }

    #[tokio::test]
    async fn an_endless_job_is_dropped_with_its_caller() {
        let ((started, has_started), (alive, dropped)) = (oneshot::channel(), oneshot::channel::<()>());
        let caller = tokio::spawn(run(async move {
            started.send(()).unwrap();
            while !alive.is_closed() {
                yield_now().await;
            }
        }));
        has_started.await.unwrap();
        caller.abort();
        assert!(dropped.await.is_err());
    }
}
