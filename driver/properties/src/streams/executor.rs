//! Tasks that a script polls by hand, so that it sees each wake-up and the work of each poll.
use bytes::Bytes;
use detcd_core::{Line, Moment, Span};
use detcd_driver::{Fault, Level, Runtime};
use detcd_runtime_sim::{Rng, Sim};
use detcd_testkit::metered;
use detcd_testkit::property::{Checked, same};
use futures_util::future::BoxFuture;
use std::{
    future::poll_fn,
    mem::take,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker},
};

/// Tracks whether a task is parked: its last poll was pending, and nothing has woken it since.
#[derive(Default)]
pub struct Parker(AtomicBool);

impl Wake for Parker {
    fn wake(self: Arc<Self>) {
        self.0.store(false, Relaxed);
    }
}

impl Parker {
    pub fn is_parked(&self) -> bool {
        self.0.load(Relaxed)
    }

    /// Fails if a parked task makes progress, because a real executor would not have polled it.
    pub fn poll<T>(self: &Arc<Self>, poll: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Checked<Option<T>> {
        let was_parked = self.0.swap(true, Relaxed);
        let Poll::Ready(output) = poll(&mut Context::from_waker(&self.clone().into())) else {
            return Ok(None);
        };
        ensure!(!was_parked, "a task that can progress was not woken");
        self.wake_by_ref();
        Ok(Some(output))
    }
}

pub struct Task<'a, T>(BoxFuture<'a, T>, Arc<Parker>);

impl<'a, T> Task<'a, T> {
    pub fn new(future: impl Future<Output = T> + Send + 'a) -> Self {
        Task(Box::pin(future), Arc::default())
    }

    pub fn poll(&mut self) -> Checked<Option<T>> {
        self.1.poll(|cx| self.0.as_mut().poll(cx))
    }
}

/// Polls tasks that wait for the same condition.
pub fn check_waiters(subject: &str, waiters: &mut Vec<Task<'_, ()>>, holds: bool) -> Checked {
    waiters.iter_mut().try_for_each(|waiter| same(subject, waiter.poll()?.is_some(), holds))?;
    waiters.retain(|_| !holds);
    Ok(())
}

/// A runtime with only a clock and tasks.
#[derive(Clone, Default)]
pub struct Executor(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    now_ns: u64,
    sleepers: Vec<Waker>,
    tasks: Vec<(&'static str, Task<'static, ()>)>,
}

impl Executor {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn advance(&self, span: Span) {
        self.lock().now_ns += span.0;
        take(&mut self.lock().sleepers).into_iter().for_each(Waker::wake);
    }

    pub fn task_count(&self) -> usize {
        self.lock().tasks.len()
    }

    /// Polls a random runnable task whose name has this prefix. Returns its name and its work.
    pub fn step(&self, prefix: &str, rng: &mut Rng) -> Checked<Option<(&'static str, usize)>> {
        let mut state = self.lock();
        state.tasks = rng.shuffled(take(&mut state.tasks));
        let next =
            state.tasks.iter().position(|(name, task)| name.starts_with(prefix) && !task.1.is_parked());
        let Some((name, mut task)) = next.map(|at| state.tasks.swap_remove(at)) else { return Ok(None) };
        drop(state);
        let (output, work) = metered(|| task.poll());
        if output?.is_none() {
            self.lock().tasks.push((name, task));
        }
        Ok(Some((name, work)))
    }
}

impl Runtime for Executor {
    type Disk = <Sim as Runtime>::Disk;
    type Net = <Sim as Runtime>::Net;

    fn now(&self) -> Moment {
        Moment(self.lock().now_ns)
    }
    fn sleep_until(&self, at: Moment) -> impl Future<Output = ()> + Send {
        poll_fn(move |cx| {
            self.lock().sleepers.push(cx.waker().clone());
            if self.now() < at { Poll::Pending } else { Poll::Ready(()) }
        })
    }
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.lock().tasks.push((name, Task::new(task)));
    }
    fn spawn_pinned(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(name, task);
    }
    fn log(&self, _: Level, _: Line) {}
    fn wall_nanos(&self) -> u64 {
        unsupported()
    }
    fn entropy(&self) -> u64 {
        unsupported()
    }
    fn random_secret(&self) -> [u8; 32] {
        unsupported()
    }
    async fn hash_password(&self, _: String, _: u32) -> String {
        unsupported()
    }
    async fn check_password(&self, _: String, _: Bytes) -> bool {
        unsupported()
    }
    fn disk(&self) -> &Self::Disk {
        unsupported()
    }
    fn net(&self) -> &Self::Net {
        unsupported()
    }
    async fn halt(&self, _: Fault) {
        unsupported()
    }
}

fn unsupported() -> ! {
    unreachable!("hubs and queues need only a clock and tasks")
}
