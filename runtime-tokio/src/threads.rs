//! Threads: reactors carry connections, the replica and small tasks; the log writer and other tasks that may block have
//! threads of their own.
//!
//! Each reactor is a single-threaded runtime. Measurements showed it faster than tokio's work stealing.
use std::{
    future::{Future, pending},
    io,
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};
use tokio::{
    runtime::{Builder, Handle},
    sync::{Semaphore, oneshot},
    task::spawn_blocking,
    time::sleep,
};

static TIDY: OnceLock<fn()> = OnceLock::new();
const TIDY_INTERVAL: Duration = Duration::from_secs(2);

/// Every thread that starts after this calls `tidy` periodically, between its tasks. An allocator keeps free memory for each
/// thread, and only the thread itself can give it back.
pub fn tidy_with(tidy: fn()) {
    TIDY.set(tidy).expect("a program says this once");
}

/// Calls the function of [`tidy_with`] periodically on the current thread. Never ends.
pub async fn keep_tidy() {
    let Some(tidy) = TIDY.get() else { return pending().await };
    loop {
        sleep(TIDY_INTERVAL).await;
        tidy();
    }
}

/// The threads that carry connections. They end on drop.
pub struct Reactors {
    handles: Vec<Handle>,
    next: AtomicUsize,
    _stop: Vec<oneshot::Sender<()>>,
}

impl Reactors {
    /// Half of the cores, at most four: the log writer and other tasks that may block have threads of their own.
    pub fn count_for_this_machine() -> usize {
        thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, 4))
    }

    pub fn start(count: usize) -> io::Result<Reactors> {
        let (mut handles, mut stops) = (Vec::new(), Vec::new());
        for number in 0..count.max(1) {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            runtime.spawn(keep_tidy());
            let (stop, stopped) = oneshot::channel::<()>();
            handles.push(runtime.handle().clone());
            stops.push(stop);
            thread::Builder::new().name(format!("reactor-{number}")).spawn(move || {
                // An error means that `Reactors` was dropped.
                runtime.block_on(stopped).ok();
                // Does not wait for a hanging name lookup.
                runtime.shutdown_background();
            })?;
        }
        Ok(Reactors { handles, next: AtomicUsize::new(0), _stop: stops })
    }

    /// The next reactor, round robin.
    pub fn pick(&self) -> &Handle {
        let number = self.next.fetch_add(1, Ordering::Relaxed) % self.handles.len();
        self.handles.get(number).expect("a remainder is below the length, and there is at least one reactor")
    }

    pub fn first(&self) -> &Handle {
        self.handles.first().expect("there is at least one reactor")
    }
}

/// Runs a task on a thread of its own.
pub fn pinned(name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_time().build()?;
    runtime.spawn(keep_tidy());
    thread::Builder::new().name(name.to_string()).spawn(move || runtime.block_on(task))?;
    Ok(())
}

/// Lets the other threads go before this one. It still gets a tenth of a busy core, so its work ends.
pub fn lower_priority() {
    // A unit with `SystemCallFilter=~@resources` ends a process for this call. Outside Linux it would lower all threads.
    let Ok(status) = std::fs::read_to_string("/proc/self/status") else { return };
    let is_filtered = status.lines().any(|line| line.split_whitespace().eq(["Seccomp:", "2"]));
    if !(is_filtered && std::env::var_os("INVOCATION_ID").is_some()) {
        // If it fails, requests are only a little slower.
        rustix::process::nice(10).ok();
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn tasks_run_on_the_chosen_thread() {
        let reactors = Reactors::start(2).unwrap();
        let (sender, receiver) = mpsc::channel();
        for handle in [reactors.pick(), reactors.pick(), reactors.first()] {
            let sender = sender.clone();
            handle.spawn(async move { sender.send(thread::current().name().map(str::to_string)).unwrap() });
        }
        let say_pinned = sender.clone();
        pinned("alone", async move {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            say_pinned.send(thread::current().name().map(str::to_string)).unwrap();
        })
        .unwrap();
        let mut names: Vec<_> = (0..4).map(|_| receiver.recv().unwrap().unwrap()).collect();
        names.sort();
        assert_eq!(names, ["alone", "reactor-0", "reactor-0", "reactor-1"]);
    }
}
