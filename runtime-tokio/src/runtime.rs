//! [`Runtime`](detcd_driver::Runtime) on tokio.
use crate::{
    disk::DataDir,
    peer::Net,
    process::BoxedFuture,
    process::{
        clock::{self, Clock},
        handoff::Handoff,
        log::{fatal, log_line},
        passwords::PasswordHasher,
        recorder::Recorder,
        steps,
        threads::{self, Reactors},
    },
};
use bytes::Bytes;
use detcd_core::{Line, Moment};
use detcd_driver::{ArchiveTarget, Fault, Level, RequestStep, Runtime, recorder::RecordingOptions};
use std::{
    future::Future,
    hash::BuildHasher as _,
    sync::{Arc, Mutex},
    task::Waker,
};

/// The production runtime: clock, disk, network and threads. Cheap to clone.
#[derive(Clone)]
pub struct Tokio(Arc<Shared>);

struct Shared {
    clock: Clock,
    disk: DataDir,
    net: Net,
    reactors: Arc<Reactors>,
    hashers: PasswordHasher,
    /// The handoff between the consensus and WAL threads of the most recently started member.
    handoff: Mutex<Arc<Handoff>>,
    recorder: Option<Recorder>,
    archiving: Option<ArchiveTarget>,
}

impl Tokio {
    pub fn new(disk: DataDir, net: Net, reactors: Arc<Reactors>) -> Tokio {
        Tokio::for_server(disk, net, reactors, None, None)
    }

    /// Creates a runtime with an optional recorder and archive for its member.
    pub fn for_server(
        disk: DataDir,
        net: Net,
        reactors: Arc<Reactors>,
        recorder: Option<Recorder>,
        archiving: Option<ArchiveTarget>,
    ) -> Tokio {
        let (clock, hashers) = (Clock::start(), PasswordHasher::default());
        Tokio(Arc::new(Shared {
            clock,
            disk,
            net,
            reactors,
            hashers,
            handoff: Mutex::default(),
            recorder,
            archiving,
        }))
    }

    pub fn reactors(&self) -> &Reactors {
        &self.0.reactors
    }
}

impl Runtime for Tokio {
    type Disk = DataDir;
    type Net = Net;

    fn now(&self) -> Moment {
        self.0.clock.now()
    }

    fn cpus(&self) -> usize {
        std::thread::available_parallelism().map_or(1, |cpus| cpus.get())
    }

    fn wall_nanos(&self) -> u64 {
        clock::wall_nanos()
    }

    fn entropy(&self) -> u64 {
        // `RandomState` has new random keys each time.
        std::collections::hash_map::RandomState::new().hash_one(clock::wall_nanos())
    }

    fn random_secret(&self) -> [u8; 32] {
        let mut secret = [0; 32];
        if let Err(error) = getrandom::fill(&mut secret) {
            fatal(&Fault(format!("cannot read random bytes from the system: {error}")));
        }
        secret
    }

    async fn hash_password(&self, password: String, cost: u32) -> String {
        self.0.hashers.hash(password, cost).await
    }

    async fn check_password(&self, password: String, hash: Bytes) -> bool {
        self.0.hashers.verify(password, hash).await
    }

    async fn sleep_until(&self, at: Moment) {
        // A timer would round up to the next millisecond, which is far longer than one slice of background work.
        if at <= self.now() {
            return self.yield_now().await;
        }
        tokio::time::sleep_until(self.0.clock.instant(at).into()).await;
    }

    /// Yields so that the reactor polls its sockets. A task that only wakes itself does not ensure that.
    async fn yield_now(&self) {
        tokio::task::yield_now().await;
    }

    fn wake_after_batch(waker: Waker) {
        crate::process::wake_relay::wake_after_ready_tasks(waker);
    }

    fn wake_batch(&self, wakers: &mut Vec<Waker>) {
        self.0.reactors.wake_together(wakers);
    }

    fn spawn(&self, _name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        // With one type of task, tokio's code for tasks is compiled once.
        self.0.reactors.next_reactor().spawn(Box::pin(task) as BoxedFuture<()>);
    }

    fn spawn_consensus(&self, _name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.0.reactors.consensus().spawn(Box::pin(task) as BoxedFuture<()>);
    }

    fn spawn_turns(&self, task: impl Future<Output = ()> + Send + 'static) {
        let handoff = self.0.handoff.lock().expect("nothing panics while it holds this lock").clone();
        handoff.spawn_core_task(self.0.reactors.consensus(), Box::pin(task));
    }

    fn spawn_wal_writer(&self, task: impl Future<Output = ()> + Send + 'static) {
        let handoff = Arc::<Handoff>::default();
        *self.0.handoff.lock().expect("nothing panics while it holds this lock") = handoff.clone();
        if let Err(error) = handoff.spawn_wal_writer(self.0.reactors.consensus().clone(), Box::pin(task)) {
            fatal(&Fault(format!("cannot start the thread log-writer: {error}")));
        }
    }

    fn spawn_worker(&self, _name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        crate::process::workers::spawn(task);
    }

    fn spawn_pinned(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        if let Err(error) = threads::spawn_dedicated(name, task) {
            fatal(&Fault(format!("cannot start the thread {name}: {error}")));
        }
    }

    fn disk(&self) -> &DataDir {
        &self.0.disk
    }

    fn net(&self) -> &Net {
        &self.0.net
    }

    fn log(&self, level: Level, line: Line) {
        log_line(level, &line);
    }

    fn announce(&self, line: Line) {
        log_line(Level::Info, &line);
    }

    fn memory_used(&self) -> Option<u64> {
        detcd_platform::memory_used()
    }

    fn recording(&self) -> Option<RecordingOptions> {
        self.0.recorder.as_ref().map(Recorder::recording)
    }

    fn archiving(&self) -> Option<ArchiveTarget> {
        self.0.archiving.clone()
    }

    fn note_steps(&self, ended: &[(RequestStep, Moment)]) {
        // `Moment(0)` marks a step whose turn never ran.
        let ended = ended.iter().filter(|(_, at)| *at > Moment(0));
        steps::record_step_ends(ended.map(|(step, at)| (*step, self.0.clock.instant(*at))));
    }

    fn note_records_visited(&self, records: usize) {
        steps::note_visited(records);
    }

    fn is_resident(mapped: &[u8]) -> bool {
        crate::disk::mmap::is_resident(mapped)
    }

    fn had_page_fault(&self) -> bool {
        crate::disk::mmap::had_major_fault()
    }

    async fn halt(&self, fault: Fault) {
        fatal(&fault)
    }
}
