//! The handle through which tasks enter the world, and the tasks that keep it going.
use super::{Deferred, Life, Machine, Pending, Setup, Slot, Task, Thread, World, observers::Observers};
use crate::{
    chance::Generators,
    counters::Counters,
    engine::{Clockwork, Engine, Time},
    links::Links,
    panics::{panic_text, take_place},
    sleep::{Deadline, Sleep},
    timers::{Key, Timers},
    transcript::Transcript,
};
use detcd_core::meter::{self, Work};
use detcd_driver::{Fault, transport};
use std::{
    any::Any,
    future::Future,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::{
        Arc, Mutex, TryLockError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

/// A handle to the world, for ports, clients and the nemesis.
#[derive(Clone)]
pub struct WorldHandle {
    world: Arc<Mutex<World>>,
    engine: Engine,
}

impl WorldHandle {
    /// Creates a world inside the running scenario.
    pub fn new(setup: Setup) -> WorldHandle {
        let seed = setup.seed;
        let n = setup.members.len();
        let engine = Engine::current(n);
        let has_deferred = Arc::new(AtomicBool::new(false));
        let machines = setup.members.iter().zip(setup.clocks).map(|(&id, clock)| Machine::new(id, clock));
        let world = World {
            time: engine.time(),
            members: machines.collect(),
            timers: Timers::default(),
            armed: Vec::new(),
            clockwork: None,
            deferred: Vec::new(),
            has_deferred: has_deferred.clone(),
            links: Links::new(n, setup.weather),
            generators: Generators::new(seed, n),
            link_settings: transport::Settings::default(),
            keeps_half_open: false,
            delay_ns: None,
            hanging: Vec::new(),
            transcript: Transcript::new(setup.keep),
            observers: Observers::default(),
            boot: None,
            budget: setup.budget,
            violations: Vec::new(),
            counts: Counters::default(),
            over: false,
            is_calm: false,
            record_life: None,
            archive: None,
            traces_raft: false,
            only_checker: None,
            is_in_epilogue: false,
            overrides: Default::default(),
        };
        let handle = WorldHandle { world: Arc::new(Mutex::new(world)), engine };
        match &handle.engine {
            Engine::Madsim(_) => handle.engine.spawn(None, "clockwork", Box::pin(handle.clone().clockwork())),
            Engine::Queue(queue) => {
                queue.attach(Arc::new(QueuedWorld { handle: handle.clone(), has_deferred }));
            }
        }
        handle
    }

    /// Runs `f` under the world's lock.
    ///
    /// # Panics
    /// If it is called reentrantly.
    pub fn enter<T>(&self, f: impl FnOnce(&mut World) -> T) -> T {
        let mut world = match self.world.try_lock() {
            Ok(world) => world,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => panic!("the world was entered from within"),
        };
        world.time.forget();
        // Observers run inside members' tasks and read their state. That work must not be charged to the member.
        meter::unmetered(|| f(&mut world))
    }

    pub fn now(&self) -> u64 {
        self.enter(|world| world.now())
    }

    pub(crate) fn is_queued(&self) -> bool {
        matches!(&self.engine, Engine::Queue(queue) if queue.calls_members())
    }

    /// Waits until a world time, in nanoseconds.
    pub fn sleep_until(&self, at: u64) -> Sleep {
        Sleep::new(self.clone(), Deadline::World(at))
    }

    pub fn sleep(&self, ns: u64) -> Sleep {
        self.sleep_until(self.now().saturating_add(ns))
    }

    /// Cancels a timer. It is dropped outside the lock: a waker may hold the last reference to a task.
    pub(crate) fn cancel(&self, key: Key) {
        let timer = self.enter(|world| world.timers.remove(key));
        drop(timer);
    }

    /// Starts a task that belongs to no member: a client, a nemesis.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.engine.spawn(None, "harness", Box::pin(task));
    }

    /// Starts a task in the current life of a member, as an arriving request would. False if the member is down.
    pub fn spawn_on(
        &self,
        member: Slot,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> bool {
        let Some(life) = self.enter(|world| world.members[member].life.clone()) else { return false };
        self.spawn_boxed(&life, Thread::Serving, name, Box::pin(task));
        true
    }

    pub(crate) fn spawn_in(
        &self,
        life: &Arc<Life>,
        thread: Thread,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_boxed(life, thread, name, Box::pin(task));
    }

    /// Takes a boxed future, because futures are large and costly to move.
    fn spawn_boxed(&self, life: &Arc<Life>, thread: Thread, name: &'static str, future: Pending<()>) {
        let task = Task { number: life.tasks.fetch_add(1, Ordering::Relaxed), name, thread };
        if life.is_metered && thread == Thread::Worker {
            self.enter(|world| world.adopt(life, task));
        }
        let (handle, life, member) = (self.clone(), life.clone(), life.member);
        self.engine.spawn(Some(member), name, Box::pin(Guarded { handle, life, task, future }));
    }

    /// Fires timers and runs deferred work, for as long as the run lasts.
    async fn clockwork(self) {
        std::future::poll_fn(|cx| {
            loop {
                // None: nothing is due.
                let deferred = self.enter(|world| {
                    let now = world.now();
                    loop {
                        let timer = world.timers.pop_due(now);
                        let is_due = timer.is_some();
                        if let Some(timer) = timer {
                            timer.fire(world);
                        }
                        if !world.deferred.is_empty() {
                            return Some(world.take_deferred());
                        }
                        if !is_due {
                            world.wait(cx);
                            return None;
                        }
                    }
                });
                let Some(deferred) = deferred else { return Poll::<()>::Pending };
                for deferred in deferred {
                    self.perform(deferred);
                }
            }
        })
        .await;
    }

    fn perform(&self, deferred: Deferred) {
        let engine = &self.engine;
        match deferred {
            // The engine kills by member, not by life: a stale kill would hit the next life's tasks.
            Deferred::Kill(life) if self.enter(|world| world.is_latest(&life)) => engine.kill(life.member),
            Deferred::Pause(life) if self.enter(|world| world.is_alive(&life)) => engine.pause(life.member),
            Deferred::Resume(life) if self.enter(|world| world.is_alive(&life)) => engine.resume(life.member),
            Deferred::Stop(life, stop) => {
                let (handle, stopping) = (self.clone(), life.clone());
                self.spawn_in(&life, Thread::Serving, "stop", async move {
                    stop().await;
                    handle.enter(|world| world.exited(&stopping, "member: stopped in good order"));
                });
            }
            Deferred::TransferLeadership(life, transfer, to) => {
                self.spawn_in(&life, Thread::Serving, "hand-over", async move { transfer(to).await });
            }
            Deferred::Kill(_) | Deferred::Pause(_) | Deferred::Resume(_) => {}
            Deferred::Drop(held) => drop(held),
            Deferred::Boot(member) => {
                let Some(boot) =
                    self.enter(|world| world.may_boot(member).then(|| world.boot.clone()).flatten())
                else {
                    return;
                };
                engine.restart(member);
                let life = self.enter(|world| world.begin_life(member));
                let (handle, booting) = (self.clone(), life.clone());
                self.spawn_in(&life, Thread::Dedicated, "boot", async move {
                    if let Err(Fault(why)) = boot(handle.clone(), booting.clone()).await {
                        handle.enter(|world| world.halt(&booting, &why));
                    }
                });
            }
        }
    }

    /// Ends the run: kills every member and drops what it held. Without it, each run would leak its members.
    pub async fn end(&self) {
        let left = self.enter(|world| {
            world.over = true;
            let mut left: Vec<Box<dyn Any + Send>> = Vec::new();
            for machine in &mut world.members {
                if let Some(life) = machine.life.take() {
                    life.alive.store(false, Ordering::Relaxed);
                }
                left.push(Box::new(std::mem::take(&mut machine.endpoint.packets)));
                left.push(Box::new(std::mem::take(&mut machine.threads)));
                left.push(Box::new(machine.serve.take()));
                left.push(Box::new(machine.stop.take()));
                left.push(Box::new(machine.transfer_leadership.take()));
            }
            left.push(Box::new(world.take_deferred()));
            left.push(Box::new(world.boot.take()));
            left.push(Box::new(world.archive.take()));
            left.push(Box::new(world.record_life.take()));
            left.push(Box::new(std::mem::take(&mut world.observers)));
            left.push(Box::new(world.timers.take_all()));
            left
        });
        self.engine.kill_all();
        drop(left);
        self.engine.settle().await;
    }
}

/// The world, as the queue engine drives it.
struct QueuedWorld {
    handle: WorldHandle,
    has_deferred: Arc<AtomicBool>,
}

impl QueuedWorld {
    #[cold]
    fn perform_deferred(&self) {
        while self.has_deferred.load(Ordering::Relaxed) {
            for deferred in self.handle.enter(World::take_deferred) {
                self.handle.perform(deferred);
            }
        }
    }
}

impl Clockwork for QueuedWorld {
    fn advance(&self) -> bool {
        let Some((now, mut has_deferred)) = self.handle.enter(|world| {
            let now = world.now().max(world.timers.earliest()?);
            world.time = Time::Own(now);
            Some((now, world.fire_due(now)))
        }) else {
            return false;
        };
        while has_deferred {
            self.run_deferred();
            has_deferred = self.handle.enter(|world| world.fire_due(now));
        }
        true
    }

    fn run_deferred(&self) {
        // This runs after every poll and rarely has work, so check a flag before taking the lock.
        if self.has_deferred.load(Ordering::Relaxed) {
            self.perform_deferred();
        }
    }
}

/// A task of one life of a member, not polled after that life. Its panic ends the life and is reported as a violation.
struct Guarded {
    handle: WorldHandle,
    life: Arc<Life>,
    task: Task,
    future: Pending<()>,
}

impl Future for Guarded {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let (handle, life) = (&this.handle, &*this.life);
        if !handle.enter(|world| world.may_poll(life, this.task, cx.waker())) {
            return Poll::Pending;
        }
        let future = this.future.as_mut();
        meter::replace(Work::default());
        let polled = catch_unwind(AssertUnwindSafe(|| future.poll(cx)));
        life.rest();
        match polled {
            Ok(poll) if life.is_metered => {
                let work = meter::replace(Work::default());
                handle.enter(|world| world.release_thread(life, this.task, work, poll.is_ready()));
                poll
            }
            Ok(poll) => poll,
            Err(panic) => {
                let what = format!("in {}: {}", this.task.name, panic_text(panic.as_ref()));
                let place = take_place().map_or(String::new(), |place| format!(" at {place}"));
                handle.enter(|world| world.panicked(life.member, life.number, &what, &place));
                Poll::Pending
            }
        }
    }
}
