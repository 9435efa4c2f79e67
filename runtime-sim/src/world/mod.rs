//! The simulated world: members, their machines and links, and the timers of everything that happens to them.
//!
//! One lock guards it, and one thread enters it. Nothing that can run a member's code (killing its tasks, dropping what
//! it waits for) may happen inside the lock: it is deferred, and done by [`WorldHandle`].
mod handle;
mod lives;
mod observers;
mod threads;

pub use crate::slot::Slot;
pub use handle::WorldHandle;
pub use observers::Observer;
pub use threads::{Task, Thread};

use crate::{
    chance::Generators,
    clock::{Clock, RunningClock},
    counters::Counters,
    disk::DiskContents,
    engine::Time,
    event::{Event, WorldEvent},
    fuse::Fuse,
    links::{Links, Weather},
    mailbox::Mailbox,
    net::Endpoint,
    overrides::Overrides,
    timers::{Key, Timer, Timers},
    transcript::{Digest, Keep, Recorded, Transcript},
};
use detcd_core::MemberId;
use detcd_driver::{
    ArchiveTarget, CallFailed, Fault, InboundSnapshot, PeerCall, PeerResponse, recorder::RecordingOptions,
    runtime::pipe::PipeWriter, transport,
};
use observers::Observers;
use std::{
    collections::BTreeMap,
    future::Future,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Waker},
};
use threads::Threads;

pub(crate) type Pending<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Starts a member's process for a new life.
pub(crate) type Boot = Arc<dyn Fn(WorldHandle, Arc<Life>) -> Pending<Result<(), Fault>> + Send + Sync>;

/// Answers the calls of peers.
pub type Serve = Arc<dyn Fn(PeerCall) -> Pending<Result<PeerResponse, CallFailed>> + Send + Sync>;

/// Shuts a member down, and returns when it has stopped.
pub type Stop = Arc<dyn Fn() -> Pending<()> + Send + Sync>;

/// Asks a member to transfer its leadership.
pub type TransferLeadership = Arc<dyn Fn(MemberId) -> Pending<()> + Send + Sync>;

/// Makes a recorder for a life that begins.
pub type MakeRecording = Arc<dyn Fn(Slot) -> RecordingOptions + Send + Sync>;

pub struct Setup {
    pub seed: u64,
    pub members: Vec<MemberId>,
    pub clocks: Vec<Clock>,
    pub weather: Weather,
    pub keep: Keep,
    /// Maximum number of polls of member tasks; more are reported as a violation.
    pub budget: u64,
}

/// One life of a member, from boot to death.
pub(crate) struct Life {
    pub member: Slot,
    pub number: u64,
    alive: AtomicBool,
    /// Every live mmap holds a clone, so the reference count tells whether the member has any.
    pub mapped: Arc<()>,
    /// Caches the member's clock during a poll, in which no time passes; `NOT_RUNNING` between polls.
    shown_ns: AtomicU64,
    /// The number of times that the running task has read the clock.
    clock_reads: AtomicU64,
    /// The number of times that the clock was set.
    clock_changes: AtomicU64,
    /// Whether the endpoint needed polling when the current poll began.
    has_mail: AtomicBool,
    /// Whether work is counted and costs time.
    is_metered: bool,
    /// The number of tasks that were spawned.
    tasks: AtomicU64,
}

/// A machine and the member on it. Outlives the member's process.
pub(crate) struct Machine {
    fuse: Option<Fuse>,
    has_failed_permanently: bool,
    /// `start` has no effect for now.
    is_kept_down: bool,
    is_stopping: bool,
    is_excluded: bool,
    id: MemberId,
    /// Past and future member IDs that also route to this machine.
    other_ids: Vec<MemberId>,
    address: String,
    life: Option<Arc<Life>>,
    lives: u64,
    paused: bool,
    clock: RunningClock,
    /// The time that visiting a record costs. None: work is not metered.
    record_ns: Option<u64>,
    threads: Threads,
    pub(crate) disk: DiskContents,
    pub(crate) endpoint: Endpoint,
    pub(crate) streams: Mailbox<InboundSnapshot>,
    serve: Option<Serve>,
    stop: Option<Stop>,
    transfer_leadership: Option<TransferLeadership>,
}

impl Machine {
    fn new(id: MemberId, clock: Clock) -> Machine {
        Machine {
            fuse: None,
            has_failed_permanently: false,
            is_kept_down: false,
            is_stopping: false,
            is_excluded: false,
            id,
            other_ids: Vec::new(),
            address: String::new(),
            life: None,
            lives: 0,
            paused: false,
            clock: RunningClock::new(clock),
            record_ns: None,
            threads: Threads::default(),
            disk: DiskContents::default(),
            endpoint: Endpoint::new(id, transport::Settings::default()),
            streams: Mailbox::default(),
            serve: None,
            stop: None,
            transfer_leadership: None,
        }
    }
}

/// Work for [`WorldHandle`], outside the lock.
enum Deferred {
    Kill(Arc<Life>),
    Pause(Arc<Life>),
    Resume(Arc<Life>),
    Boot(Slot),
    Stop(Arc<Life>, Stop),
    TransferLeadership(Arc<Life>, TransferLeadership, MemberId),
    Drop(Box<dyn std::any::Any + Send>),
}

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the checker or invariant.
    pub checker: String,
    pub text: String,
    /// Simulated nanoseconds.
    pub at: u64,
    /// The length of the transcript at that time.
    pub event: u64,
}

pub struct World {
    time: Time,
    pub(crate) members: Vec<Machine>,
    pub(crate) timers: Timers<World>,
    /// Times for which madsim has a timer that wakes the clockwork.
    armed: Vec<u64>,
    clockwork: Option<Waker>,
    deferred: Vec<Deferred>,
    /// Whether `deferred` has items: the queue engine checks that after each poll, without the lock.
    has_deferred: Arc<AtomicBool>,
    pub links: Links,
    pub(crate) generators: Generators,
    /// Applies to members that start from now on.
    pub link_settings: transport::Settings,
    /// After a cut heals, some streams that lost bytes stay half-open until the transport times them out.
    pub keeps_half_open: bool,
    /// Set by an observer of a delivery, to delay the message.
    pub(crate) delay_ns: Option<u64>,
    /// The writing ends of streams whose readers must not notice that the connection is lost.
    pub(crate) hanging: Vec<PipeWriter>,
    transcript: Transcript,
    observers: Observers,
    pub(crate) boot: Option<Boot>,
    budget: u64,
    violations: Vec<Violation>,
    counts: Counters,
    over: bool,
    /// The phase of faults is over: nothing may fail any more.
    pub is_calm: bool,
    /// Members that start from now on are recorded.
    pub record_life: Option<MakeRecording>,
    /// Members that start from now on write to this archive.
    pub archive: Option<Arc<dyn Fn(Slot) -> ArchiveTarget + Send + Sync>>,
    /// Members that start from now on report every Raft step to observers.
    pub traces_raft: bool,
    /// If set, only this checker's violations are reported.
    pub only_checker: Option<&'static str>,
    /// The checks of the run are over, and a script stops and starts the members.
    pub is_in_epilogue: bool,
    pub overrides: Overrides,
}

impl World {
    /// Nanoseconds since the run began.
    pub fn now(&self) -> u64 {
        self.time.now()
    }

    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn id_of(&self, member: Slot) -> MemberId {
        self.members[member].id
    }

    /// The machine of a member. Also resolves a machine's past and future member IDs.
    pub fn slot_of(&self, id: MemberId) -> Option<Slot> {
        let now = self.members.iter().position(|machine| machine.id == id);
        now.or_else(|| self.members.iter().position(|machine| machine.other_ids.contains(&id)))
    }

    pub fn is_up(&self, member: Slot) -> bool {
        self.members[member].life.is_some()
    }

    pub fn is_paused(&self, member: Slot) -> bool {
        self.members[member].paused
    }

    /// The number of the current or last life, from 1; 0 if the member never booted.
    pub fn life_of(&self, member: Slot) -> u64 {
        self.members[member].lives
    }

    pub fn disk(&self, member: Slot) -> &DiskContents {
        &self.members[member].disk
    }

    pub fn disk_mut(&mut self, member: Slot) -> &mut DiskContents {
        &mut self.members[member].disk
    }

    pub fn add_observer(&mut self, observer: impl Observer + 'static) {
        self.observers.add(Box::new(observer));
    }

    pub fn record(&mut self, event: &Event<&str>) {
        let at = self.now();
        self.transcript.record(at, event);
    }

    /// See [`Transcript::record_as`].
    pub fn record_as(&mut self, hashed: &Event<&str>, shown: &Event<&str>) {
        let at = self.now();
        self.transcript.record_as(at, hashed, shown);
    }

    pub fn digest(&self) -> Digest {
        self.transcript.digest()
    }

    pub fn events(&self) -> u64 {
        self.transcript.events()
    }

    pub fn take_text(&mut self) -> Option<String> {
        self.transcript.take_text()
    }

    pub fn take_events(&mut self) -> Option<Vec<Recorded>> {
        self.transcript.take_events()
    }

    pub fn count(&mut self, what: &'static str) {
        self.count_many(what, 1);
    }

    pub fn count_many(&mut self, what: &'static str, n: u64) {
        if n > 0 {
            self.counts.add(what, n);
        }
    }

    pub fn counts(&self) -> &BTreeMap<&'static str, u64> {
        self.counts.all()
    }

    /// The number of timers that are set, by members, clients and the world itself.
    pub fn timers(&self) -> usize {
        self.timers.len()
    }

    /// Reports a broken rule. The run may go on; its verdict is the first violation.
    #[cold]
    pub fn report_violation(&mut self, checker: &str, text: impl Into<String>) {
        if self.only_checker.is_some_and(|only| only != checker) {
            return;
        }
        let (at, event, text) = (self.now(), self.events(), text.into());
        if self.is_excused(checker) {
            return self.count("loss by a lying disk");
        }
        // Deduplicate: a periodic checker reports the same violation on every pass.
        let is_new = self.violations.last().is_none_or(|last| last.text != text);
        if is_new && self.violations.len() < 16 {
            let line = format!("{checker}: {text}");
            self.record(&Event::Harness { line: &line });
            self.violations.push(Violation { checker: checker.to_owned(), text, at, event });
        }
    }

    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Whether this checker's violations are ignored because a disk has lost fsynced data. A member can then forget its
    /// vote and acknowledged entries, so only rules that do not rely on durability still hold.
    pub fn is_excused(&self, checker: &str) -> bool {
        !matches!(checker, "panic" | "event-budget" | "lost-tail" | "canary")
            && self.members.iter().any(|machine| machine.disk.broke_a_promise())
    }

    /// Shows observers what is about to happen. They may kill members.
    pub fn observe(&mut self, what: &WorldEvent<'_>) {
        if self.over {
            return;
        }
        let mut observers = std::mem::take(&mut self.observers);
        observers.show(what, self);
        let added = std::mem::replace(&mut self.observers, observers);
        self.observers.append(added);
        self.burn_fuse(what);
    }

    pub fn after(&mut self, ns: u64, action: impl FnOnce(&mut World) + Send + 'static) {
        self.at(self.now().saturating_add(ns), action);
    }

    pub(crate) fn at(&mut self, at: u64, action: impl FnOnce(&mut World) + Send + 'static) {
        self.add_timer(at, Timer::Run(Box::new(action)));
    }

    pub(crate) fn add_timer(&mut self, at: u64, timer: Timer<World>) -> Key {
        let key = self.timers.add(at, timer);
        if self.clockwork.is_some() && self.armed.iter().all(|&armed| at < armed) {
            self.arm(at);
        }
        key
    }

    #[cold]
    fn defer(&mut self, deferred: Deferred) {
        self.deferred.push(deferred);
        self.has_deferred.store(true, Ordering::Relaxed);
        if let Some(waker) = &self.clockwork {
            waker.wake_by_ref();
        }
    }

    fn take_deferred(&mut self) -> Vec<Deferred> {
        self.has_deferred.store(false, Ordering::Relaxed);
        std::mem::take(&mut self.deferred)
    }

    /// Fires the timers that are due by `now`. True if it stopped early, because something was deferred.
    fn fire_due(&mut self, now: u64) -> bool {
        while let Some(timer) = self.timers.pop_due(now) {
            timer.fire(self);
            if !self.deferred.is_empty() {
                return true;
            }
        }
        false
    }

    /// Wakes the clockwork at the next timer.
    fn wait(&mut self, cx: &Context<'_>) {
        if !self.clockwork.as_ref().is_some_and(|known| known.will_wake(cx.waker())) {
            self.clockwork = Some(cx.waker().clone());
        }
        let now = self.now();
        self.armed.retain(|&at| at > now);
        if let Some(earliest) = self.timers.earliest()
            && self.armed.iter().all(|&armed| earliest < armed)
        {
            self.arm(earliest);
        }
    }

    /// Sets a madsim timer. It cannot be cancelled, but a spurious wakeup is harmless.
    fn arm(&mut self, at: u64) {
        let (Some(waker), Time::Madsim(clock)) = (&self.clockwork, &self.time) else { return };
        let now = self.time.now();
        if at <= now {
            waker.wake_by_ref();
            return;
        }
        if clock.wake_after(at - now, waker) {
            self.armed.push(at);
        }
    }
}
