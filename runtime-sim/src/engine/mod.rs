//! Executors: they run tasks in an order that depends on the seed alone, kill and pause a member's tasks, and advance
//! time when no task can run. Timers belong to the world.
//!
//! There are two executors. madsim runs members as tasks on its nodes, with the production code. The queue is a plain
//! list of woken tasks; it either calls members directly, which is faster, or runs them as tasks too.
#[cfg(madsim)]
mod madsim;
#[cfg(not(madsim))]
#[path = "without_madsim.rs"]
mod madsim;
mod queue;

pub(crate) use self::{
    madsim::Madsim,
    queue::{Clockwork, Queue},
};
pub use self::{
    madsim::perform,
    queue::{perform as perform_queued, perform_tasks},
};

use crate::{slot::Slot, world::Pending};

/// Whether [`perform`] uses madsim. It does in a checkout, whose .cargo/config.toml sets `--cfg madsim`. Other builds
/// fall back to [`perform_tasks`], where the same seed produces a different run.
pub const HAS_MADSIM: bool = cfg!(madsim);

/// The world's clock.
pub(crate) enum Time {
    #[cfg_attr(not(madsim), expect(dead_code, reason = "it has no values"))]
    Madsim(madsim::Clock),
    /// Nanoseconds since the run began.
    Own(u64),
}

impl Time {
    pub fn now(&self) -> u64 {
        match self {
            Time::Madsim(clock) => clock.now(),
            Time::Own(now) => *now,
        }
    }

    /// Invalidates the cached time. Called when a task enters the world, since time may have passed.
    pub fn forget(&self) {
        if let Time::Madsim(clock) = self {
            clock.forget();
        }
    }
}

#[derive(Clone)]
pub(crate) enum Engine {
    #[cfg_attr(not(madsim), expect(dead_code, reason = "it has no values"))]
    Madsim(Madsim),
    Queue(Queue),
}

impl Engine {
    /// The engine that runs the calling scenario.
    pub fn current(members: usize) -> Engine {
        match Queue::current() {
            Some(queue) => Engine::Queue(queue),
            None => Madsim::engine(members),
        }
    }

    pub fn time(&self) -> Time {
        match self {
            Engine::Madsim(nodes) => nodes.time(),
            Engine::Queue(_) => Time::Own(0),
        }
    }

    /// Starts a task of a member, or of the harness: a client, a nemesis.
    pub fn spawn(&self, member: Option<Slot>, name: &str, task: Pending<()>) {
        match self {
            Engine::Madsim(nodes) => nodes.spawn(member, task),
            Engine::Queue(queue) => queue.spawn(member, name, task),
        }
    }

    /// Kills every task of a member.
    pub fn kill(&self, member: Slot) {
        match self {
            Engine::Madsim(nodes) => nodes.kill(member),
            Engine::Queue(queue) => queue.kill(member),
        }
    }

    /// Lets a member that was killed start tasks again.
    pub fn restart(&self, member: Slot) {
        match self {
            Engine::Madsim(nodes) => nodes.restart(member),
            Engine::Queue(queue) => queue.kill(member),
        }
    }

    pub fn pause(&self, member: Slot) {
        match self {
            Engine::Madsim(nodes) => nodes.pause(member),
            Engine::Queue(queue) => queue.pause(member),
        }
    }

    pub fn resume(&self, member: Slot) {
        match self {
            Engine::Madsim(nodes) => nodes.resume(member),
            Engine::Queue(queue) => queue.resume(member),
        }
    }

    /// Kills every task but the scenario itself.
    pub fn kill_all(&self) {
        match self {
            Engine::Madsim(nodes) => nodes.kill_all(),
            Engine::Queue(queue) => queue.kill_all(),
        }
    }

    /// Waits until killed tasks are dropped.
    pub async fn settle(&self) {
        match self {
            Engine::Madsim(nodes) => nodes.settle().await,
            Engine::Queue(_) => {}
        }
    }
}
