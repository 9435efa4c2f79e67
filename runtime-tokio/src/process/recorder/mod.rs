//! `--record`: writes the files of a recording ([`detcd_driver::recorder`]).
//!
//! A dedicated thread writes the files. The member only appends to an in-memory buffer and never waits for the
//! recording's disk. If the thread cannot keep up or hits an error, the recording stops and the reason is logged.
mod files;
#[cfg(test)]
mod tests;

use detcd_driver::recorder::{DeferredRecords, RecordingOptions, Sink, SinkDemand};
use files::RecordingFiles;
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

const THREAD_NAME: &str = "recorder";
/// How often the recorder thread polls for records. Waking it for each turn would cost the member more than the records
/// do.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum bytes of records queued for the disk. They pile up during the seconds that a large state snapshot takes to
/// write.
const QUEUED_BYTES_MAX: usize = 256 << 20;
/// Maximum number of state snapshots queued for the disk. Each pins a version of the member's data in memory.
const QUEUED_STATES_MAX: usize = 8;
/// How long an exiting process waits for the recorder thread's final writes.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub dir: PathBuf,
    /// The limit on the total size of all files. Beyond it, the oldest files are removed.
    pub bytes_max: u64,
    /// Files whose last record is older than this are removed. Zero sets no limit.
    pub age_max: Duration,
    /// Whether clients' values, passwords and tokens are redacted.
    pub is_redacted: bool,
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
    is_redacted: bool,
    started_ns_min: u64,
}

#[derive(Default)]
struct Queue {
    items: Vec<QueueItem>,
    /// The bytes of records that are not written yet.
    queued_bytes: usize,
    queued_states: usize,
    /// An emptied buffer, reused for the next records.
    spare_buffer: Vec<u8>,
    is_stopping: bool,
    is_done: bool,
}

enum QueueItem {
    Records(Vec<u8>),
    Deferred(DeferredRecords),
}

const DEMAND_RECORDS: u8 = 0;
const DEMAND_NEW_GROUP: u8 = 1;
const DEMAND_STOP: u8 = 2;

/// The active recorders of this process, which [`finish`] flushes at exit.
static ACTIVE_RECORDERS: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Recorder {
    /// Creates the recording directory if it is missing, and starts the recorder thread.
    pub fn start(settings: Settings) -> io::Result<Recorder> {
        let files = RecordingFiles::open(&settings)?;
        let shared = Arc::new(Shared {
            build: settings.build,
            queue: Mutex::default(),
            done: Condvar::new(),
            demand: AtomicU8::new(DEMAND_RECORDS),
            is_redacted: settings.is_redacted,
            started_ns_min: files.started_ns_min(),
        });
        let mut writer = Writer { shared: shared.clone(), files };
        thread::Builder::new().name(THREAD_NAME.to_string()).spawn(move || {
            if catch_unwind(AssertUnwindSafe(|| writer.run())).is_err() {
                writer.shared.abort(format_args!("the recorder has panicked"));
            }
            writer.shared.close();
        })?;
        lock(&ACTIVE_RECORDERS).push(Arc::downgrade(&shared));
        Ok(Recorder(shared))
    }

    /// The sink that the driver writes to.
    pub fn recording(&self) -> RecordingOptions {
        let redaction_key = self.0.is_redacted.then(|| {
            let mut key = [0; 32];
            if let Err(error) = getrandom::fill(&mut key) {
                self.0.abort(format_args!("cannot read random bytes from the system: {error}"));
            }
            key
        });
        RecordingOptions { sink: Box::new(QueueSink(self.0.clone())), redaction_key }
    }

    /// Flushes the queued records and stops the recording. The last turns matter most: they explain why a member
    /// stopped.
    pub fn finish(&self) {
        self.0.finish();
    }
}

/// Whether this is the recorder's thread. A panic in it ends the recording and not the process.
pub fn is_recording_thread() -> bool {
    thread::current().name() == Some(THREAD_NAME)
}

/// Calls [`Recorder::finish`] on every recorder of a process that is about to exit.
pub fn finish() {
    let recordings = mem::take(&mut *lock(&ACTIVE_RECORDERS));
    recordings.iter().filter_map(Weak::upgrade).for_each(|shared| shared.finish());
}

impl Shared {
    fn finish(&self) {
        let mut queue = lock(&self.queue);
        queue.is_stopping = true;
        let done = self.done.wait_timeout_while(queue, LAST_WRITE_TIMEOUT, |queue| !queue.is_done);
        drop(done);
    }

    fn abort(&self, reason: std::fmt::Arguments<'_>) {
        if self.demand.swap(DEMAND_STOP, Ordering::Relaxed) != DEMAND_STOP {
            tracing::error!(error = reason.to_string(), "the recording has ended; the member continues");
        }
    }

    /// Stops accepting records, discards the queue, and wakes callers of `finish`.
    fn close(&self) {
        self.demand.store(DEMAND_STOP, Ordering::Relaxed);
        let ended = Queue { is_done: true, ..Queue::default() };
        let rest = mem::replace(&mut *lock(&self.queue), ended);
        self.done.notify_all();
        // Dropping a queued state snapshot is slow, so it happens outside the lock that the member may be waiting for.
        drop(rest);
    }
}

struct QueueSink(Arc<Shared>);

impl Sink for QueueSink {
    fn build(&self) -> &'static str {
        self.0.build
    }

    fn append_records(&mut self, records: &[u8]) {
        let mut queue = lock(&self.0.queue);
        queue.queued_bytes += records.len();
        if queue.queued_bytes > QUEUED_BYTES_MAX {
            drop(queue);
            return self.0.abort(format_args!("the disk is too slow: {QUEUED_BYTES_MAX} bytes wait for it"));
        }
        // Cap the buffer's size: reallocating a large buffer would stall the member.
        if let Some(QueueItem::Records(last)) = queue.items.last_mut()
            && last.len() < SPARE_BUFFER_BYTES_MAX
        {
            last.extend_from_slice(records);
        } else {
            let mut buffer = mem::take(&mut queue.spare_buffer);
            buffer.extend_from_slice(records);
            queue.items.push(QueueItem::Records(buffer));
        }
    }

    fn append_deferred(&mut self, work: DeferredRecords) {
        let begins_file = work.file_name().is_some();
        let mut queue = lock(&self.0.queue);
        queue.queued_states += 1;
        if queue.queued_states > QUEUED_STATES_MAX {
            drop(queue);
            return self
                .0
                .abort(format_args!("the disk is too slow: {QUEUED_STATES_MAX} states wait for it"));
        }
        queue.items.push(QueueItem::Deferred(work));
        drop(queue);
        // The requested rotation is now queued, which keeps the recorder thread from requesting it again.
        if begins_file {
            self.0
                .demand
                .compare_exchange(DEMAND_NEW_GROUP, DEMAND_RECORDS, Ordering::Relaxed, Ordering::Relaxed)
                .ok();
        }
    }

    fn started_ns_min(&self) -> u64 {
        self.0.started_ns_min
    }

    fn demand(&self) -> SinkDemand {
        match self.0.demand.load(Ordering::Relaxed) {
            DEMAND_RECORDS => SinkDemand::Records,
            DEMAND_NEW_GROUP => SinkDemand::NewGroup,
            _ => SinkDemand::Stop,
        }
    }
}

struct Writer {
    shared: Arc<Shared>,
    files: RecordingFiles,
}

impl Writer {
    /// Writes queued items until the recording stops.
    fn run(&mut self) {
        loop {
            thread::sleep(POLL_INTERVAL);
            // If the member has dropped its handles, the queue already has its last records.
            let is_abandoned = Arc::strong_count(&self.shared) == 1;
            let mut queue = lock(&self.shared.queue);
            let (items, is_stopping) = (mem::take(&mut queue.items), queue.is_stopping);
            drop(queue);
            let is_last = is_stopping || is_abandoned;
            // A recording that has lost records writes nothing after the gap.
            if self.shared.demand.load(Ordering::Relaxed) != DEMAND_STOP {
                let mut written = self.write(items);
                if written.is_ok() && is_last {
                    written = self.files.finish();
                }
                if let Err(error) = written {
                    self.shared.abort(format_args!("{}: {error}", self.files.dir.display()));
                }
            }
            if is_last || self.shared.demand.load(Ordering::Relaxed) == DEMAND_STOP {
                return;
            }
        }
    }

    fn write(&mut self, items: Vec<QueueItem>) -> io::Result<()> {
        for item in items {
            match item {
                QueueItem::Records(mut records) => {
                    self.files.append(&records)?;
                    let mut queue = lock(&self.shared.queue);
                    queue.queued_bytes -= records.len();
                    if records.capacity() <= SPARE_BUFFER_BYTES_MAX {
                        records.clear();
                        queue.spare_buffer = records;
                    }
                }
                QueueItem::Deferred(work) => {
                    if let Some(name) = work.file_name() {
                        self.files.check_state_fits(work.bytes_min())?;
                        self.files.start_file(&name)?;
                    }
                    let (mut result, files) = (Ok(()), &mut self.files);
                    work.write(&mut |records| {
                        if result.is_ok() {
                            result = files.append(records);
                        }
                    });
                    result?;
                    self.files.mark_state_written();
                    lock(&self.shared.queue).queued_states -= 1;
                }
            }
        }
        self.files.remove_old()?;
        if self.files.is_rotation_due() && lock(&self.shared.queue).queued_states == 0 {
            self.shared
                .demand
                .compare_exchange(DEMAND_RECORDS, DEMAND_NEW_GROUP, Ordering::Relaxed, Ordering::Relaxed)
                .ok();
        }
        Ok(())
    }
}

/// Maximum capacity of a buffer that is reused, in bytes.
const SPARE_BUFFER_BYTES_MAX: usize = 4 << 20;
