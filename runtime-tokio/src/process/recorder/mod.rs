//! `--record`: writes the files of a recording ([`detcd_driver::recorder`]).
//!
//! A dedicated thread writes the files. The member only appends to an in-memory buffer and never waits for the
//! recording's disk. If the thread cannot keep up or hits an error, the recording stops and the reason is logged.
mod files;
#[cfg(test)]
mod tests;

use detcd_driver::recorder::{Demand, Recording, Sink, Work};
use files::Files;
use std::{
    io, mem,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU8, Ordering},
    },
    thread,
    time::Duration,
};

const THREAD: &str = "recorder";
/// How often the recorder thread polls for records. Waking it for each turn would cost the member more than the records
/// do.
const INTERVAL: Duration = Duration::from_millis(20);
/// Maximum bytes of records queued for the disk. They pile up during the seconds that a large state snapshot takes to
/// write.
const WAITING_MAX: usize = 256 << 20;
/// Maximum number of state snapshots queued for the disk. Each pins a version of the member's data in memory.
const STATES_MAX: usize = 8;
/// How long an exiting process waits for the recorder thread's final writes.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub folder: PathBuf,
    /// The limit on the total size of all files. Beyond it, the oldest files are removed.
    pub bytes_max: u64,
    /// Files whose last record is older than this are removed. Zero sets no limit.
    pub age_max: Duration,
    /// Whether clients' values, passwords and tokens are redacted.
    pub hides_values: bool,
    /// The version and commit of the program.
    pub build: &'static str,
}

/// Writes one recording. Clones are handles to the same recorder.
#[derive(Clone)]
pub struct Recorder(Arc<Shared>);

struct Shared {
    build: &'static str,
    queue: Mutex<Queue>,
    /// Signalled when the recorder thread has finished its final writes.
    done: Condvar,
    demand: AtomicU8,
    hides_values: bool,
    started_ns_min: u64,
}

#[derive(Default)]
struct Queue {
    items: Vec<Item>,
    /// The bytes of records that are not written yet.
    waiting: usize,
    states: usize,
    /// An emptied buffer, reused for the next records.
    spare: Vec<u8>,
    is_ending: bool,
    is_done: bool,
}

enum Item {
    Records(Vec<u8>),
    Work(Work),
}

const RECORDS: u8 = 0;
const GROUP: u8 = 1;
const NOTHING: u8 = 2;

/// The active recorders of this process, which [`finish`] flushes at exit.
static UNDER_WAY: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Recorder {
    /// Creates the recording directory if it is missing, and starts the recorder thread.
    pub fn start(settings: Settings) -> io::Result<Recorder> {
        let files = Files::open(&settings)?;
        let shared = Arc::new(Shared {
            build: settings.build,
            queue: Mutex::default(),
            done: Condvar::new(),
            demand: AtomicU8::new(RECORDS),
            hides_values: settings.hides_values,
            started_ns_min: files.started_ns_min(),
        });
        let mut writer = Writer { shared: shared.clone(), files };
        thread::Builder::new().name(THREAD.to_string()).spawn(move || {
            if catch_unwind(AssertUnwindSafe(|| writer.run())).is_err() {
                writer.shared.end(format_args!("the recorder has panicked"));
            }
            writer.shared.close();
        })?;
        lock(&UNDER_WAY).push(Arc::downgrade(&shared));
        Ok(Recorder(shared))
    }

    /// The sink that the driver writes to.
    pub fn recording(&self) -> Recording {
        let hidden_by = self.0.hides_values.then(|| {
            let mut key = [0; 32];
            if let Err(error) = getrandom::fill(&mut key) {
                self.0.end(format_args!("cannot read random bytes from the system: {error}"));
            }
            key
        });
        Recording { sink: Box::new(Port(self.0.clone())), hidden_by }
    }

    /// Flushes the queued records and stops the recording. The last turns matter most: they explain why a member
    /// stopped.
    pub fn finish(&self) {
        self.0.finish();
    }
}

/// Whether this is the recorder's thread. A panic in it ends the recording and not the process.
pub fn is_recording_thread() -> bool {
    thread::current().name() == Some(THREAD)
}

/// Calls [`Recorder::finish`] on every recorder of a process that is about to exit.
pub fn finish() {
    let recordings = mem::take(&mut *lock(&UNDER_WAY));
    recordings.iter().filter_map(Weak::upgrade).for_each(|shared| shared.finish());
}

impl Shared {
    fn finish(&self) {
        let mut queue = lock(&self.queue);
        queue.is_ending = true;
        let done = self.done.wait_timeout_while(queue, LAST_WRITE_TIMEOUT, |queue| !queue.is_done);
        drop(done);
    }

    fn end(&self, why: std::fmt::Arguments<'_>) {
        if self.demand.swap(NOTHING, Ordering::Relaxed) != NOTHING {
            tracing::error!(error = why.to_string(), "the recording has ended; the member continues");
        }
    }

    /// Stops accepting records, discards the queue, and wakes callers of `finish`.
    fn close(&self) {
        self.demand.store(NOTHING, Ordering::Relaxed);
        let ended = Queue { is_done: true, ..Queue::default() };
        let rest = mem::replace(&mut *lock(&self.queue), ended);
        self.done.notify_all();
        // Dropping a queued state snapshot is slow, so it happens outside the lock that the member may be waiting for.
        drop(rest);
    }
}

struct Port(Arc<Shared>);

impl Sink for Port {
    fn build(&self) -> &'static str {
        self.0.build
    }

    fn records(&mut self, records: &[u8]) {
        let mut queue = lock(&self.0.queue);
        queue.waiting += records.len();
        if queue.waiting > WAITING_MAX {
            drop(queue);
            return self.0.end(format_args!("the disk is too slow: {WAITING_MAX} bytes wait for it"));
        }
        // Cap the buffer's size: reallocating a large buffer would stall the member.
        if let Some(Item::Records(last)) = queue.items.last_mut()
            && last.len() < SPARE
        {
            last.extend_from_slice(records);
        } else {
            let mut buffer = mem::take(&mut queue.spare);
            buffer.extend_from_slice(records);
            queue.items.push(Item::Records(buffer));
        }
    }

    fn work(&mut self, work: Work) {
        let begins_file = work.file_name().is_some();
        let mut queue = lock(&self.0.queue);
        queue.states += 1;
        if queue.states > STATES_MAX {
            drop(queue);
            return self.0.end(format_args!("the disk is too slow: {STATES_MAX} states wait for it"));
        }
        queue.items.push(Item::Work(work));
        drop(queue);
        // The requested rotation is now queued, which keeps the recorder thread from requesting it again.
        if begins_file {
            self.0.demand.compare_exchange(GROUP, RECORDS, Ordering::Relaxed, Ordering::Relaxed).ok();
        }
    }

    fn started_ns_min(&self) -> u64 {
        self.0.started_ns_min
    }

    fn demand(&self) -> Demand {
        match self.0.demand.load(Ordering::Relaxed) {
            RECORDS => Demand::Records,
            GROUP => Demand::Group,
            _ => Demand::Nothing,
        }
    }
}

struct Writer {
    shared: Arc<Shared>,
    files: Files,
}

impl Writer {
    /// Writes queued items until the recording stops.
    fn run(&mut self) {
        loop {
            thread::sleep(INTERVAL);
            // If the member has dropped its handles, the queue already has its last records.
            let is_abandoned = Arc::strong_count(&self.shared) == 1;
            let mut queue = lock(&self.shared.queue);
            let (items, is_ending) = (mem::take(&mut queue.items), queue.is_ending);
            drop(queue);
            let is_last = is_ending || is_abandoned;
            // A recording that has lost records writes nothing after the gap.
            if self.shared.demand.load(Ordering::Relaxed) != NOTHING {
                let mut written = self.write(items);
                if written.is_ok() && is_last {
                    written = self.files.finish();
                }
                if let Err(error) = written {
                    self.shared.end(format_args!("{}: {error}", self.files.folder.display()));
                }
            }
            if is_last || self.shared.demand.load(Ordering::Relaxed) == NOTHING {
                return;
            }
        }
    }

    fn write(&mut self, items: Vec<Item>) -> io::Result<()> {
        for item in items {
            match item {
                Item::Records(mut records) => {
                    self.files.append(&records)?;
                    let mut queue = lock(&self.shared.queue);
                    queue.waiting -= records.len();
                    if records.capacity() <= SPARE {
                        records.clear();
                        queue.spare = records;
                    }
                }
                Item::Work(work) => {
                    if let Some(name) = work.file_name() {
                        self.files.require_room(work.bytes_min())?;
                        self.files.begin(&name)?;
                    }
                    let (mut result, files) = (Ok(()), &mut self.files);
                    work.write(&mut |records| {
                        if result.is_ok() {
                            result = files.append(records);
                        }
                    });
                    result?;
                    self.files.state_written();
                    lock(&self.shared.queue).states -= 1;
                }
            }
        }
        self.files.remove_old()?;
        if self.files.wants_group() && lock(&self.shared.queue).states == 0 {
            self.shared.demand.compare_exchange(RECORDS, GROUP, Ordering::Relaxed, Ordering::Relaxed).ok();
        }
        Ok(())
    }
}

/// Maximum capacity of a buffer that is reused, in bytes.
const SPARE: usize = 4 << 20;
