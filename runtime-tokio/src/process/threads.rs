//! Threads: reactors serve client connections, the consensus thread runs the core and the peer links, and tasks that may
//! block, such as the WAL writer, have dedicated threads. `workers` has the threads for heavy requests.
//!
//! Each reactor is a single-threaded runtime. Measurements showed it faster than tokio's work stealing.
use crate::process::{log::fatal, wake_relay::WakeRelay};
use detcd_driver::Fault;
use std::{
    future::{Future, pending},
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    task::Waker,
    thread,
    time::Duration,
};
use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
    time::sleep,
};

static MEMORY_TRIM_HOOK: OnceLock<fn()> = OnceLock::new();
const MEMORY_TRIM_INTERVAL: Duration = Duration::from_secs(2);

/// Sets a hook that every thread started afterwards calls periodically, between its tasks. The allocator caches free
/// memory per thread, and only the owning thread can release it.
pub fn set_memory_trim_hook(trim: fn()) {
    MEMORY_TRIM_HOOK.set(trim).expect("a program says this once");
}

/// Calls the hook from [`set_memory_trim_hook`] periodically on the current thread. Never returns.
pub async fn trim_memory_periodically() {
    let Some(trim) = MEMORY_TRIM_HOOK.get() else { return pending().await };
    loop {
        sleep(MEMORY_TRIM_INTERVAL).await;
        trim();
    }
}

/// The event-loop threads that serve connections. They exit when this is dropped.
pub struct Reactors {
    handles: Vec<Handle>,
    relays: Vec<Arc<WakeRelay>>,
    next: AtomicUsize,
    /// The consensus thread. It starts on first use, because a proxy does not need it.
    consensus: OnceLock<(Handle, oneshot::Sender<()>)>,
    _stop: Vec<oneshot::Sender<()>>,
}

impl Reactors {
    /// The number of reactors to start: half of the CPUs, at most four. The WAL writer and other blocking tasks have
    /// dedicated threads.
    pub fn count_for_this_machine() -> usize {
        thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, 4))
    }

    pub fn start(count: usize) -> io::Result<Reactors> {
        let started = (0..count.max(1)).map(|number| start_reactor(format!("reactor-{number}")));
        let (handles, stops) = started.collect::<io::Result<(Vec<_>, Vec<_>)>>()?;
        let relays: Vec<Arc<WakeRelay>> = handles.iter().map(|_| Arc::default()).collect();
        for (handle, relay) in handles.iter().zip(&relays) {
            handle.spawn(relay.clone().run());
        }
        Ok(Reactors { handles, relays, next: AtomicUsize::new(0), consensus: OnceLock::new(), _stop: stops })
    }

    /// The thread that runs the core and the peer links. It never serves client connections, however few CPUs there
    /// are.
    pub fn consensus(&self) -> &Handle {
        let start = || {
            start_reactor("consensus".to_string())
                .unwrap_or_else(|error| fatal(&Fault(format!("cannot start the thread consensus: {error}"))))
        };
        &self.consensus.get_or_init(start).0
    }

    /// Wakes tasks of the reactors from another thread, and empties `wakers`.
    pub fn wake_together(&self, wakers: &mut Vec<Waker>) {
        match &self.relays[..] {
            [only] if wakers.len() > 1 => only.wake_all(wakers.drain(..)),
            // A waker does not reveal its reactor, so wake it directly. Several reactors imply idle CPUs, so no thread
            // is preempted.
            _ => wakers.drain(..).for_each(Waker::wake),
        }
    }

    /// The next reactor, round robin.
    pub fn next_reactor(&self) -> &Handle {
        let number = self.next.fetch_add(1, Ordering::Relaxed) % self.handles.len();
        self.handles.get(number).expect("a remainder is below the length, and there is at least one reactor")
    }

    pub fn first(&self) -> &Handle {
        self.handles.first().expect("there is at least one reactor")
    }
}

/// Starts a single-threaded runtime with sockets and timers. The thread exits when the sender is dropped.
pub(crate) fn start_reactor(name: String) -> io::Result<(Handle, oneshot::Sender<()>)> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.spawn(trim_memory_periodically());
    let (handle, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel::<()>());
    thread::Builder::new().name(name).spawn(move || {
        // An error means that the sender was dropped.
        runtime.block_on(stopped).ok();
        // Shut down without waiting for a blocked DNS lookup.
        runtime.shutdown_background();
    })?;
    Ok((handle, stop))
}

/// Runs a task on a dedicated thread.
pub fn spawn_dedicated(
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    spawn_boxed(name, Box::pin(task))
}

fn spawn_boxed(name: &'static str, task: crate::BoxedFuture<()>) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_time().build()?;
    runtime.spawn(trim_memory_periodically());
    thread::Builder::new().name(name.to_string()).spawn(move || runtime.block_on(task))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn tasks_run_on_the_chosen_thread() {
        let reactors = Reactors::start(2).unwrap();
        let (sender, receiver) = mpsc::channel();
        for handle in
            [reactors.next_reactor(), reactors.next_reactor(), reactors.first(), reactors.consensus()]
        {
            let sender = sender.clone();
            handle.spawn(async move { sender.send(thread::current().name().map(str::to_string)).unwrap() });
        }
        let dedicated_sender = sender.clone();
        spawn_dedicated("alone", async move {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            dedicated_sender.send(thread::current().name().map(str::to_string)).unwrap();
        })
        .unwrap();
        let mut names: Vec<_> = (0..5).map(|_| receiver.recv().unwrap().unwrap()).collect();
        names.sort();
        assert_eq!(names, ["alone", "consensus", "reactor-0", "reactor-0", "reactor-1"]);
    }
}
