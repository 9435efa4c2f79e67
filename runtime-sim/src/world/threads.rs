//! The threads of a member, on which work costs time.
//!
//! The work of a poll is what [`detcd_core::meter`] counted during it. It keeps the task's thread busy afterwards: the
//! thread's other tasks, and the task itself, wait until then and run in the order in which they were woken. The effects
//! of a poll are not delayed by its own work, and threads do not compete for CPUs.
use super::{Deferred, Life, Slot, World};
use crate::{event::WorldEvent, timers::Timer};
use detcd_core::meter::Work;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    task::Waker,
};

/// This many bytes cost as much as one record.
const BYTES_PER_RECORD: u64 = 1024;

const WORKERS: u64 = 2;

/// The kind of thread that a task runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Thread {
    Consensus,
    Serving,
    Worker,
    /// A thread that runs no other task.
    Dedicated,
}

#[derive(Clone, Copy, Debug)]
pub struct Task {
    /// Unique within one life of the member.
    pub number: u64,
    pub name: &'static str,
    pub thread: Thread,
}

impl Task {
    fn thread_id(self) -> (Thread, u64) {
        match self.thread {
            Thread::Consensus | Thread::Serving => (self.thread, 0),
            Thread::Worker => (self.thread, self.number % WORKERS),
            Thread::Dedicated => (self.thread, self.number),
        }
    }
}

/// The threads of one life of a member.
#[derive(Default)]
pub(super) struct Threads {
    queues: BTreeMap<(Thread, u64), RunQueue>,
    /// The task that is being polled; `None` if a checker calls the member from outside its tasks.
    running: Option<u64>,
    /// For each task on a worker thread, the task that spawned it.
    parents: BTreeMap<u64, u64>,
    /// The tasks on worker threads whose parents have ended.
    orphans: BTreeSet<u64>,
}

#[derive(Default)]
struct RunQueue {
    busy_until: u64,
    /// Tasks that wait for the thread. The first has always been woken, or has a timer for `busy_until`.
    waiting: VecDeque<(u64, Waker)>,
}

impl World {
    /// Makes each record that the member visits cost this much time. Call it before the member starts: members whose work
    /// is metered run as tasks on every engine.
    pub fn set_work_cost(&mut self, member: Slot, record_ns: u64) {
        self.members[member].record_ns = Some(record_ns);
    }

    pub fn is_metered(&self, member: Slot) -> bool {
        self.members[member].record_ns.is_some()
    }

    /// Makes the member's work free from now on, and its threads idle. Observers still see the work.
    pub fn waive_work_cost(&mut self, member: Slot) {
        let machine = &mut self.members[member];
        machine.record_ns = machine.record_ns.and(Some(0));
        for queue in machine.threads.queues.values_mut() {
            queue.busy_until = 0;
            queue.waiting.front().into_iter().for_each(|(_, waker)| waker.wake_by_ref());
        }
    }

    pub(super) fn reset_threads(&mut self, member: Slot) {
        if self.is_metered(member) {
            // Drop outside the lock: a waker may hold the last reference to a task.
            let threads = std::mem::take(&mut self.members[member].threads);
            self.defer(Deferred::Drop(Box::new(threads)));
        }
    }

    /// Notes that the running task has spawned a task on a worker thread.
    pub(super) fn adopt(&mut self, life: &Life, task: Task) {
        if self.is_alive(life) {
            let threads = &mut self.members[life.member].threads;
            threads.parents.extend(threads.running.map(|parent| (task.number, parent)));
        }
    }

    /// Whether the task's thread is free for it. If not, the task is woken when it is.
    pub(super) fn acquire_thread(&mut self, member: Slot, task: Task, waker: &Waker) -> bool {
        let now = self.now();
        let threads = &mut self.members[member].threads;
        let queue = threads.queues.entry(task.thread_id()).or_default();
        let is_next = queue.waiting.front().is_none_or(|(next, _)| *next == task.number);
        if is_next && queue.busy_until <= now {
            queue.waiting.pop_front();
            threads.running = Some(task.number);
            return true;
        }
        if queue.waiting.iter().all(|(waiting, _)| *waiting != task.number) {
            queue.waiting.push_back((task.number, waker.clone()));
            if is_next {
                let busy_until = queue.busy_until;
                self.add_timer(busy_until, Timer::Wake(waker.clone()));
            }
        }
        false
    }

    /// Charges the work of a poll to the task's thread, and passes the thread on to the next task.
    pub(super) fn release_thread(&mut self, life: &Life, task: Task, work: Work, has_ended: bool) {
        if !self.is_alive(life) {
            return;
        }
        let (member, now) = (life.member, self.now());
        let machine = &mut self.members[member];
        let record_ns = machine.record_ns.unwrap_or(0);
        let cost_ns = work.records * record_ns + work.bytes * record_ns / BYTES_PER_RECORD;
        let threads = &mut machine.threads;
        threads.running = None;
        let is_orphan = threads.orphans.contains(&task.number);
        if has_ended {
            threads.end(task);
        }
        if let Some(queue) = threads.queues.get_mut(&task.thread_id()) {
            queue.busy_until = now + cost_ns;
            match queue.waiting.front() {
                Some((_, next)) if cost_ns == 0 => next.wake_by_ref(),
                Some((_, next)) => {
                    let timer = Timer::Wake(next.clone());
                    self.add_timer(now + cost_ns, timer);
                }
                None => {}
            }
        }
        if work != Work::default() {
            self.observe(&WorldEvent::Worked { member, task, work, is_orphan });
        }
    }
}

impl Threads {
    fn end(&mut self, task: Task) {
        self.parents.remove(&task.number);
        self.orphans.remove(&task.number);
        let children = self.parents.iter().filter(|(_, parent)| **parent == task.number);
        self.orphans.extend(children.map(|(child, _)| *child));
        if task.thread == Thread::Dedicated {
            self.queues.remove(&task.thread_id());
        }
    }
}
