//! Members as madsim's nodes. madsim supplies a deterministic executor, simulated time, and nodes whose tasks can be
//! killed and paused.
use super::{Engine, Time};
use crate::{
    chance::{Concern, Rng},
    panics::panic_text,
    slot::Slot,
};
use madsim::{
    runtime::{Handle, NodeHandle, Runtime},
    time::{Duration, TimeHandle, sleep},
};
use std::{
    cell::Cell,
    future::Future,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Waker},
};

/// Runs a scenario on a dedicated thread, with members as tasks. If the scenario itself panics, returns the message.
pub fn perform<T, F, S>(seed: u64, scenario: S) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = T>,
    S: FnOnce() -> F + Send + 'static,
{
    let schedule = Rng::new(seed, Concern::Schedule).u64();
    // std's hash seeds are per thread, and madsim draws them from the seed: a run on a used thread would inherit them.
    let run = std::thread::Builder::new().name(format!("seed {seed:#x}")).spawn(move || {
        Runtime::with_seed_and_config(schedule, madsim::Config::default()).block_on(scenario())
    });
    let run = run.map_err(|error| format!("no thread for the run: {error}"))?;
    run.join().map_err(|panic| panic_text(panic.as_ref()))
}

pub(crate) struct Clock {
    time: TimeHandle,
    /// Caches the current time, which does not advance while a task runs.
    now: Cell<Option<u64>>,
}

impl Clock {
    pub fn now(&self) -> u64 {
        let now = self.now.get().unwrap_or_else(|| self.time.elapsed().as_nanos() as u64);
        self.now.set(Some(now));
        now
    }

    /// Invalidates the cached time, which may have advanced since another task read it.
    pub fn forget(&self) {
        self.now.set(None);
    }

    /// Sets a timer, which cannot be cancelled. Returns false if it is already due.
    pub fn wake_after(&self, ns: u64, waker: &Waker) -> bool {
        // madsim's arithmetic overflows in the far future.
        let deadline = self.time.now_instant() + Duration::from_nanos(ns.min(1 << 55));
        let mut sleep = pin!(self.time.sleep_until(deadline));
        // madsim rounds a new sleep up to a millisecond, but not one that is reset.
        sleep.as_mut().reset(deadline);
        sleep.as_mut().poll(&mut Context::from_waker(waker)).is_pending()
    }
}

#[derive(Clone)]
pub(crate) struct Madsim(Arc<Nodes>);

struct Nodes {
    /// Replaced at every restart: tasks that an old handle starts never run.
    members: Mutex<Vec<NodeHandle>>,
    /// Runs clients, the nemesis and the world's timers. Killed with the world, or waiting tasks would leak all they
    /// hold.
    harness: NodeHandle,
}

impl Madsim {
    /// Creates the engine for a world in the calling scenario.
    pub fn engine(members: usize) -> Engine {
        let handle = Handle::current();
        let harness = handle.create_node().name("harness").build();
        let member = |slot| handle.create_node().name(format!("m{}", slot + 1)).build();
        let members = Mutex::new((0..members).map(member).collect());
        Engine::Madsim(Madsim(Arc::new(Nodes { members, harness })))
    }

    pub fn time(&self) -> Time {
        Time::Madsim(Clock { time: TimeHandle::current(), now: Cell::new(None) })
    }

    fn members(&self) -> MutexGuard<'_, Vec<NodeHandle>> {
        self.0.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn spawn(&self, member: Option<Slot>, task: impl Future<Output = ()> + Send + 'static) {
        let node = match member {
            Some(member) => self.members()[member].clone(),
            None => self.0.harness.clone(),
        };
        node.spawn(task);
    }

    pub fn kill(&self, member: Slot) {
        let id = self.members()[member].id();
        Handle::current().kill(id);
    }

    /// Kills first: a restart alone would leave the tasks of the old life to die later.
    pub fn restart(&self, member: Slot) {
        let handle = Handle::current();
        let id = self.members()[member].id();
        handle.kill(id);
        handle.restart(id);
        let node = handle.get_node(id).expect("the node was created with the world");
        self.members()[member] = node;
    }

    pub fn pause(&self, member: Slot) {
        let id = self.members()[member].id();
        Handle::current().pause(id);
    }

    pub fn resume(&self, member: Slot) {
        let id = self.members()[member].id();
        Handle::current().resume(id);
    }

    pub fn kill_all(&self) {
        let members: Vec<_> = self.members().iter().map(NodeHandle::id).collect();
        for node in members.into_iter().chain([self.0.harness.id()]) {
            Handle::current().kill(node);
        }
    }

    /// Waits until killed tasks are dropped.
    pub async fn settle(&self) {
        sleep(Duration::from_secs(1)).await;
    }
}
