//! The worker threads: a fixed number of low-priority threads for the heavy work of requests.
use tokio::{sync::Semaphore, task::spawn_blocking};

pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(task);
}

/// Work on more bytes than this would hold up the other connections of a reactor.
const SHORT_BYTES_MAX: usize = 64 * 1024;

/// Limits how many jobs run on other threads at once. More would compete with the core and the log, and hold more memory.
static PERMITS: Semaphore = Semaphore::const_new(4);

/// Does work that takes time in proportion to this many bytes: at once if there are few, else on another thread.
pub async fn work_on<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    if bytes <= SHORT_BYTES_MAX {
        return work();
    }
    let permit = PERMITS.acquire().await.expect("nothing closes it");
    let work = move || {
        let _place = permit;
        work()
    };
    spawn_blocking(work).await.expect("the work does not panic, and is not cancelled")
}
