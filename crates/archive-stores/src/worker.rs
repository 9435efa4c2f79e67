//! Dedicated threads for store requests, so that a request cannot delay, block or crash its caller.
use detcd_archive::{Answer, StoreError};
use std::{
    panic,
    path::PathBuf,
    sync::{Arc, LazyLock, Once},
    thread,
    time::Duration,
};
use tokio::{
    runtime::{Builder, Runtime},
    sync::{Semaphore, watch},
    task::{JoinError, JoinSet},
    time::timeout,
};

/// A request fails after this time without progress.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Low enough for two uploads that share a link of 50 kB/s.
const BYTES_PER_SECOND_MIN: u64 = 20_000;
/// Bounds the threads that a hung file system can hold.
const BLOCKING_CALLS_MAX: usize = 16;
const THREAD_NAME: &str = "archive-store";

/// Never dropped, so that shutdown does not wait for a hung request.
static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    silence_panics();
    Builder::new_multi_thread().worker_threads(1).thread_name(THREAD_NAME).enable_all().build()
});

/// Extra time for a transfer whose progress is hidden by socket buffers, a proxy or the page cache.
pub fn transfer_time(bytes: u64) -> Duration {
    Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

/// A member's panic hook exits the process. Store threads hold no member state, and their panics become errors.
fn silence_panics() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if thread::current().name() != Some(THREAD_NAME) {
                previous(panic);
            }
        }));
    });
}

/// Runs `work` to its end, and turns a panic into an error.
pub fn catch_panic<T: Send>(work: impl FnOnce() -> Result<T, String> + Send) -> Result<T, String> {
    silence_panics();
    thread::scope(|scope| {
        let thread = thread::Builder::new().name(THREAD_NAME.to_owned()).spawn_scoped(scope, work);
        let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        thread.join().map_err(|_| "the store's client cannot use the value")?
    })
}

fn crashed(error: JoinError) -> StoreError {
    StoreError::Failed(format!("internal error of the store's client: {error}"))
}

/// Dropping the returned future cancels the request.
pub fn run<T: Send + 'static>(
    request: impl Future<Output = Result<T, StoreError>> + Send + 'static,
) -> Answer<'static, T> {
    Box::pin(async move {
        let runtime = RUNTIME
            .as_ref()
            .map_err(|error| StoreError::Failed(format!("cannot start a thread: {error}")))?;
        // Unlike a JoinHandle, a JoinSet aborts its task on drop.
        let mut task = JoinSet::new();
        task.spawn_on(request, runtime.handle());
        task.join_next().await.expect("the set has a task").map_err(crashed)?
    })
}

/// Lets a blocking call extend its timeout and notice its cancellation.
pub struct Progress(watch::Sender<u64>);

impl Progress {
    /// Restarts the timeout for a step that transfers `bytes`. Fails if the caller has left.
    pub fn advance(&self, bytes: u64) -> std::io::Result<()> {
        self.0.send(bytes).map_err(|_| std::io::Error::other("the request was cancelled"))
    }
}

/// Runs calls to a file system that may hang.
#[derive(Debug)]
pub struct BlockingCalls {
    path: PathBuf,
    permits: Arc<Semaphore>,
    idle_timeout: Duration,
}

impl BlockingCalls {
    pub fn new(path: PathBuf) -> BlockingCalls {
        BlockingCalls {
            path,
            permits: Arc::new(Semaphore::new(BLOCKING_CALLS_MAX)),
            idle_timeout: IDLE_TIMEOUT,
        }
    }

    pub fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Progress) -> Result<T, StoreError> + Send + 'static,
    ) -> Answer<'static, T> {
        let (path, permits, idle_timeout) = (self.path.clone(), self.permits.clone(), self.idle_timeout);
        run(async move {
            let hung =
                |_| StoreError::Failed(format!("{}: the file system does not respond", path.display()));
            let permit = timeout(idle_timeout, permits.acquire_owned()).await.map_err(hung)?;
            let (sender, mut steps) = watch::channel(0);
            let task = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                call(&Progress(sender))
            });
            loop {
                let allowed = idle_timeout + transfer_time(*steps.borrow_and_update());
                if timeout(allowed, steps.changed()).await.map_err(hung)?.is_err() {
                    return task.await.map_err(crashed)?;
                }
            }
        })
    }
}

#[cfg(test)]
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    Builder::new_current_thread().build().unwrap().block_on(future)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{FutureExt as _, future::join_all};
    use std::sync::{RwLock, mpsc};

    #[test]
    fn a_dropped_request_is_cancelled() {
        let (sender, receiver) = mpsc::channel::<()>();
        let request = run::<()>(async move {
            let _sender = sender;
            std::future::pending().await
        });
        assert_eq!(request.now_or_never(), None);
        assert_eq!(receiver.recv_timeout(IDLE_TIMEOUT), Err(mpsc::RecvTimeoutError::Disconnected));
    }

    #[test]
    fn hung_calls_time_out_and_hold_few_threads() {
        static DISK: RwLock<()> = RwLock::new(());
        let _hung = DISK.write().unwrap();
        let calls =
            BlockingCalls { idle_timeout: Duration::from_millis(10), ..BlockingCalls::new("/nfs".into()) };
        let results = block_on(join_all((0..1000).map(|_| calls.run(|_| Ok(DISK.read().is_ok())))));
        let hung = Err(StoreError::Failed("/nfs: the file system does not respond".to_owned()));
        assert!(results.iter().all(|result| *result == hung));
        assert_eq!(block_on(BlockingCalls::new("/other".into()).run(|_| Ok(()))), Ok(()));
    }
}
