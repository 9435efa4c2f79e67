//! A plain executor: polls woken tasks in an order drawn from the seed. When no task is woken, the world's time jumps
//! to the next timer.
//!
//! Each task draws its own place in that order, so a new task does not reorder the others.
//!
//! A run has one thread, which also calls the wakers of all its tasks. So the tasks belong to the thread and need no
//! lock.
use crate::{chance::mix, choices, panics::panic_text, slot::Slot, transcript::StableHasher};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    future::Future,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::{Pin, pin},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The task number reserved for the scenario.
const SCENARIO: usize = usize::MAX;

/// The world, as this executor sees it.
pub(crate) trait Clockwork: Send + Sync {
    /// Advances time to the next timer, and fires all timers that are due then. Returns false if no timer is set.
    fn advance(&self) -> bool;
    /// Runs the deferred work, which must not run under the world's lock.
    fn run_deferred(&self);
}

#[derive(Clone)]
pub(crate) struct Queue(Arc<Shared>);

struct Shared {
    world: Mutex<Option<Arc<dyn Clockwork>>>,
    /// `world` has changed since the run loop last read it.
    has_new_world: AtomicBool,
    /// Members take their turns when called, instead of running as tasks.
    calls_members: bool,
    seed: u64,
}

#[derive(Default)]
struct Tasks {
    entries: Vec<Entry>,
    free: Vec<usize>,
    paused: BTreeSet<Slot>,
    /// The number of spawned tasks, by the hash of their parent, member and name.
    siblings: BTreeMap<u64, u64>,
}

struct Entry {
    /// The member that owns the task; `None` for tasks of the harness.
    member: Option<Slot>,
    wakeup: Arc<Wakeup>,
    /// The task and its waker. None while it is polled, and in a free entry.
    task: Option<(Task, Waker)>,
}

impl Entry {
    fn end(&mut self) {
        self.wakeup.is_ready.store(true, Ordering::Relaxed);
        self.member = None;
    }
}

/// Wakes one task.
struct Wakeup {
    number: usize,
    /// Identifies the task in every run of the seed, whichever other tasks exist.
    key: u64,
    wakes: AtomicU64,
    /// Stays true once the task has ended, so that its old wakers do not wake the next task in this entry.
    is_ready: AtomicBool,
}

impl Wakeup {
    fn new(number: usize, key: u64) -> Arc<Wakeup> {
        Arc::new(Wakeup { number, key, wakes: AtomicU64::new(0), is_ready: AtomicBool::new(false) })
    }
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_ready.load(Ordering::Relaxed) {
            self.is_ready.store(true, Ordering::Relaxed);
            READY.with_borrow_mut(|ready| ready.push(self));
        }
    }
}

/// Runnable tasks. Each gets a random delay on a logical clock, which orders polls and is unrelated to world time.
struct Ready {
    /// When each task is due, its key and its number.
    tasks: Vec<(u64, u64, usize)>,
    now: u64,
    /// The key of the running task.
    running: u64,
}

impl Ready {
    const IDLE: Ready = Ready { tasks: Vec::new(), now: 0, running: 0 };

    fn push(&mut self, wakeup: &Wakeup) {
        let wakes = wakeup.wakes.load(Ordering::Relaxed);
        wakeup.wakes.store(wakes + 1, Ordering::Relaxed);
        // Most delays are short, so that a chain of tasks can overtake a single task.
        let delay = (mix(wakeup.key.wrapping_add(wakes)) >> 48).pow(2);
        self.tasks.push((self.now + delay, wakeup.key, wakeup.number));
    }

    fn pop(&mut self) -> Option<usize> {
        let first =
            (0..self.tasks.len()).min_by_key(|&at| self.tasks[at]).map(|at| self.tasks.swap_remove(at));
        (self.now, self.running, _) = first.unwrap_or_default();
        first.map(|(.., number)| number)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

thread_local! {
    /// The queue of this thread's run.
    static CURRENT: RefCell<Option<Queue>> = const { RefCell::new(None) };
    static TASKS: RefCell<Tasks> =
        const { RefCell::new(Tasks { entries: Vec::new(), free: Vec::new(), paused: BTreeSet::new(), siblings: BTreeMap::new() }) };
    static READY: RefCell<Ready> = const { RefCell::new(Ready::IDLE) };
}

/// As [`super::perform`], on the queue, which calls members directly, and on the calling thread.
pub fn perform<T, F, S>(seed: u64, scenario: S) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = T>,
    S: FnOnce() -> F + Send + 'static,
{
    run(seed, true, scenario)
}

/// As [`super::perform`], on the queue, with members as tasks, and on the calling thread.
pub fn perform_tasks<T, F, S>(seed: u64, scenario: S) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = T>,
    S: FnOnce() -> F + Send + 'static,
{
    run(seed, false, scenario)
}

fn run<T, F, S>(seed: u64, calls_members: bool, scenario: S) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = T>,
    S: FnOnce() -> F + Send + 'static,
{
    // Unlike madsim, the queue reuses the calling thread, so the next run can reuse the allocator's memory.
    let result = catch_unwind(AssertUnwindSafe(|| {
        let queue = Queue(Arc::new(Shared {
            world: Mutex::default(),
            has_new_world: AtomicBool::new(false),
            calls_members,
            seed,
        }));
        CURRENT.set(Some(queue.clone()));
        let result = queue.run(scenario());
        queue.kill_all();
        drop(TASKS.take());
        lock(&queue.0.world).take();
        result
    }));
    // A run that panicked leaves the thread's state behind. Leak its tasks: dropping them could panic again.
    CURRENT.set(None);
    mem::forget(TASKS.take());
    READY.set(Ready::IDLE);
    choices::finish();
    result.map_err(|panic| panic_text(panic.as_ref()))
}

impl Queue {
    pub fn current() -> Option<Queue> {
        CURRENT.with_borrow(Clone::clone)
    }

    pub fn calls_members(&self) -> bool {
        self.0.calls_members
    }

    /// Sets the world whose time advances when no task can run.
    pub fn attach(&self, world: Arc<dyn Clockwork>) {
        *lock(&self.0.world) = Some(world);
        self.0.has_new_world.store(true, Ordering::Relaxed);
    }

    fn run<T>(&self, scenario: impl Future<Output = T>) -> T {
        let mut scenario = pin!(scenario);
        let wakeup = Wakeup::new(SCENARIO, mix(self.0.seed));
        let waker = Waker::from(wakeup.clone());
        waker.wake_by_ref();
        let mut world: Option<Arc<dyn Clockwork>> = None;
        loop {
            match READY.with_borrow_mut(Ready::pop) {
                Some(SCENARIO) => {
                    wakeup.is_ready.store(false, Ordering::Relaxed);
                    if let Poll::Ready(result) = scenario.as_mut().poll(&mut Context::from_waker(&waker)) {
                        // Stale wakers of this scenario must not wake the scenario of the next run.
                        wakeup.is_ready.store(true, Ordering::Relaxed);
                        return result;
                    }
                }
                Some(number) => self.poll(number),
                None => {
                    let world = world.as_ref().expect("a scenario that waits has a world to wait in");
                    assert!(world.advance(), "every task waits, and no timer is set");
                    continue;
                }
            }
            if self.0.has_new_world.load(Ordering::Relaxed) {
                self.0.has_new_world.store(false, Ordering::Relaxed);
                world = lock(&self.0.world).clone();
            }
            if let Some(world) = &world {
                world.run_deferred();
            }
        }
    }

    fn poll(&self, number: usize) {
        let taken = TASKS.with_borrow_mut(|tasks| {
            let entry = &mut tasks.entries[number];
            if entry.member.is_some_and(|member| tasks.paused.contains(&member)) {
                // The paused task stays woken: `resume` queues it again.
                return None;
            }
            let task = entry.task.take()?;
            entry.wakeup.is_ready.store(false, Ordering::Relaxed);
            Some(task)
        });
        let Some((mut task, waker)) = taken else { return };
        let done = task.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
        if done {
            drop(task);
            self.remove(number);
        } else {
            TASKS.with_borrow_mut(|tasks| tasks.entries[number].task = Some((task, waker)));
        }
    }

    fn remove(&self, number: usize) {
        TASKS.with_borrow_mut(|tasks| {
            tasks.entries[number].end();
            tasks.free.push(number);
        });
    }

    pub fn spawn(&self, member: Option<Slot>, name: &str, task: Task) {
        let parent = READY.with_borrow(|ready| ready.running);
        let family =
            mix(parent ^ member.map_or(0, |member| member as u64 + 1)) ^ StableHasher::of(name.as_bytes());
        let wakeup = TASKS.with_borrow_mut(|tasks| {
            let siblings = tasks.siblings.entry(family).or_default();
            *siblings += 1;
            let key = mix(mix(family ^ *siblings) ^ self.0.seed);
            let number = tasks.free.pop().unwrap_or(tasks.entries.len());
            let wakeup = Wakeup::new(number, key);
            let waker = Waker::from(wakeup.clone());
            let entry = Entry { member, wakeup: wakeup.clone(), task: Some((task, waker)) };
            if number == tasks.entries.len() {
                tasks.entries.push(entry);
            } else {
                tasks.entries[number] = entry;
            }
            wakeup
        });
        wakeup.wake();
    }

    pub fn kill(&self, member: Slot) {
        self.kill_if(|owner| owner == Some(member));
        self.resume(member);
    }

    pub fn kill_all(&self) {
        self.kill_if(|_| true);
    }

    fn kill_if(&self, is_killed: impl Fn(Option<Slot>) -> bool) {
        let mut dropped = Vec::new();
        TASKS.with_borrow_mut(|tasks| {
            for (number, entry) in tasks.entries.iter_mut().enumerate() {
                if is_killed(entry.member)
                    && let Some(task) = entry.task.take()
                {
                    entry.end();
                    tasks.free.push(number);
                    dropped.push(task);
                }
            }
        });
        // Drop the tasks last: a destructor may spawn new tasks.
        drop(dropped);
    }

    pub fn pause(&self, member: Slot) {
        TASKS.with_borrow_mut(|tasks| tasks.paused.insert(member));
    }

    pub fn resume(&self, member: Slot) {
        TASKS.with_borrow_mut(|tasks| {
            if !tasks.paused.remove(&member) {
                return;
            }
            READY.with_borrow_mut(|ready| {
                for (number, entry) in tasks.entries.iter().enumerate() {
                    let is_of_member = entry.member == Some(member) && entry.task.is_some();
                    let is_ready = entry.wakeup.is_ready.load(Ordering::Relaxed);
                    if is_of_member && is_ready && ready.tasks.iter().all(|task| task.2 != number) {
                        ready.push(&entry.wakeup);
                    }
                }
            });
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The order in which three tasks take ten steps each, beside tasks that only yield.
    fn order(seed: u64, bystanders: usize) -> Vec<Slot> {
        let steps = |mut left: u32, step: Box<dyn Fn() + Send>| {
            std::future::poll_fn(move |cx| {
                step();
                cx.waker().wake_by_ref();
                left -= 1;
                if left == 0 { Poll::Ready(()) } else { Poll::Pending }
            })
        };
        let scenario = move || async move {
            let (queue, order) = (Queue::current().unwrap(), Arc::new(Mutex::new(Vec::new())));
            (0..bystanders).for_each(|_| queue.spawn(Some(0), "new", Box::pin(steps(7, Box::new(|| ())))));
            for (member, order) in (0..3).map(|member| (member, order.clone())) {
                queue.spawn(
                    Some(member),
                    "old",
                    Box::pin(steps(10, Box::new(move || lock(&order).push(member)))),
                );
            }
            steps(1000, Box::new(|| ())).await;
            lock(&order).clone()
        };
        perform(seed, scenario).unwrap()
    }

    #[test]
    fn the_seed_orders_tasks_and_a_new_task_reorders_none() {
        for seed in 0..20 {
            assert_eq!(order(seed, 0), order(seed, 2));
            assert_ne!(order(seed, 0), order(seed + 1, 0));
        }
    }

    #[test]
    fn a_run_that_panicked_leaves_nothing_to_the_next_on_its_thread() {
        let ran = perform(1, || async {
            choices::record();
            assert!(Queue::current().is_none(), "on purpose");
        });
        assert_eq!(ran, Err("on purpose".to_owned()));
        assert!(Queue::current().is_none() && choices::finish().is_none());
    }
}
